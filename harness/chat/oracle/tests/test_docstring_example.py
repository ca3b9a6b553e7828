"""The example in the package's docstring does what its text says."""

import re

from linearizability import UNKNOWN, Operation, Outcome
from telegraft.harness.chat import oracle
from telegraft.harness.chat.oracle import decision
from telegraft.harness.chat.oracle.commands import DIRECTORY
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.history_records import reply_record
from telegraft.harness.chat.oracle.holes import Hole, schedule_holes
from telegraft.harness.chat.oracle.projection import without_guessed_logs
from telegraft.harness.chat.oracle.proposer import propose
from telegraft.harness.chat.oracle.requests import NEXT_ID, requests_of
from telegraft.harness.chat.oracle.tests.chat_histories import request_record
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.spec import chat as spec

ROW = re.compile(r"^ +(\d)  (\w+\(.*?\))  +(.+)$", re.MULTILINE)


def call(number, command, reply):
    request = request_record(command)
    if reply is None:
        return Operation(number, number, 10 * number, None, request, UNKNOWN, Outcome.UNKNOWN)
    return Operation(number, number, 10 * number, 10 * number + 5, request, reply_record(reply))


def calls(*numbers):
    """Return these rows of the docstring's table."""
    rows = [eval(", ".join(row), dict(vars(spec))) for row in ROW.findall(oracle.__doc__)]
    assert len(rows) == 5
    return [call(*row) for row in rows if row[0] in numbers]


def evidence_of(operations):
    return Evidence(operations, lambda: None)


def numbers_of(requests):
    return [request.call.index for request in requests]


def test_replies_show_three_entries_and_leave_one_hole():
    evidence = evidence_of(calls(1, 2, 3, 4))
    shown = [(sighting.log, sighting.seq, sighting.entry_id) for sighting in evidence.sightings]
    assert shown == [(DIRECTORY, 1, 10), (20, 1, 20), (20, 3, 40)]
    assert schedule_holes(evidence) == [Hole(before_id=40, log=20, seq=2)]


def test_lost_call_is_free_unless_a_read_shows_it():
    requests = requests_of(evidence_of(calls(1, 2, 3, 4)))
    assert [request.stamps for request in requests] == [(10,), (20,), (NEXT_ID,), (40,)]
    assert numbers_of(request for request in requests if request.is_free) == [3]

    page = spec.Messages((spec.Message(2, 30, "text", 10, "c", "hi"),), 3)
    lost = requests_of(evidence_of([*calls(1, 2, 3, 4), call(5, spec.ReadMessages(10, 20, 1, 1), page)]))[2]
    assert (lost.call.index, lost.stamps, lost.is_free) == (3, (30,), False)


def test_sweep_fills_the_hole_after_the_forced_prefix():
    evidence = evidence_of(calls(1, 2, 3, 4))
    furthest, forced = propose(evidence, requests_of(evidence))
    assert numbers_of(forced.order()) == [1, 2]
    assert numbers_of(furthest.order()) == [1, 2, 3, 4]
    assert furthest.state.service.query(spec.ReadMessages(10, 20, 1, 1)).items[0].message_id == 21

    assert judged(calls(1, 2, 3, 4)).verdict == "valid"
    assert judged(calls(1, 2, 4)).verdict == "invalid"


def test_projection_refutes_the_lookup_without_the_chat(monkeypatch):
    history = calls(1, 2, 3, 4, 5)
    evidence = evidence_of(history)
    requests = requests_of(evidence)
    sweep = propose(evidence, requests).furthest
    assert sweep.stuck.call.index == 5
    assert [kept.index for kept in without_guessed_logs(requests, sweep).calls] == [1, 5]

    monkeypatch.delattr(decision, "_search_whole")
    result = judged(history)
    assert (result.verdict, result.anomaly, [op.index for op in result.core]) == ("invalid", "stale-read", [1, 5])
