"""Long histories take a few steps of the specification per call, whether they are valid or have one false reply."""

from dataclasses import replace

import pytest

from linearizability import Outcome
from telegraft.harness.bench.histories.chat import chat_history
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.chat.oracle import decision
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.incremental_spec import Service
from telegraft.harness.chat.oracle.proposer import Sweep
from telegraft.harness.chat.oracle.requests import requests_of
from telegraft.harness.chat.oracle.tests.chat_script import ANN, BOB, CHAT, OTHER, Script, judged, request


@pytest.fixture(scope="module")
def history():
    return chat_history(Shape(1500, clients=10))


@pytest.fixture
def executed(monkeypatch):
    """The commands that the specification is given."""
    commands = []
    excerpt = Service._excerpt

    def record(self, command, responses):
        commands.append(command)
        return excerpt(self, command, responses)

    monkeypatch.setattr(Service, "_excerpt", record)
    return commands


def test_every_answered_call_is_replayed_about_once(history, executed):
    (whole,) = judged(history, witness=True).partitions
    answered = {op.index for op in history if op.outcome is Outcome.OK}
    assert whole.method == decision.METHOD
    assert answered <= {op.index for op in whole.witness}
    assert len(answered) <= len(executed) < 1.1 * len(history)


def test_holes_are_filled_without_a_search(history):
    result = judged([op for op in history if op.input[0] != "read"])
    assert (result.verdict, result.partitions[0].method) == ("valid", decision.METHOD)


def test_a_late_false_reply_is_found_without_searching_the_past(history, executed):
    *_, listing = (op for op in history if op.input[0] == "list_members")
    false = replace(listing, output=listing.output | {"user_ids": []})
    result = judged([false if op is listing else op for op in history])
    assert result.anomaly == "wrong-membership"
    assert false in result.core
    assert len(executed) < 2 * len(history)


def test_an_order_that_omits_a_call_is_not_valid(monkeypatch):
    order = Sweep.order
    monkeypatch.setattr(Sweep, "order", lambda self: order(self)[:-1])
    assert judged(Script().operations).verdict == "unknown"


def test_the_usual_lost_calls_of_a_run_leave_nothing_to_guess():
    script = Script()
    script.lost(20, "send", request("send", ANN, "nowhere", chat=1))
    for name in ("pie", "cake"):
        script.lost(21, "create_chat", {"actor": str(ANN), "txn_id": name, "name": name})
    listed = [{"chat_id": str(CHAT), "name": "tea", "as_of": 5}, {"chat_id": str(OTHER), "name": "pie", "as_of": 1}]
    script.ok(30, 31, "list_chats", {"actor": str(ANN)}, type="chats", items=listed, as_of=2)
    assert not any(request.is_free for request in requests_of(Evidence(script.operations, lambda: None)))
    assert judged(script.operations).verdict == "valid"


def test_a_false_reply_after_many_holes_is_still_refuted(executed):
    script = Script()
    for number in range(24):  # half of these users and messages exist, and no reply says which
        script.lost(20, "create_user", {"username": f"user {number}", "txn_id": "u"})
        script.lost(20, "send", request("send", (ANN, BOB)[number % 2], f"lost {number}"))
    listed = [{"chat_id": str(CHAT), "name": "tea", "as_of": 17}]
    script.ok(30, 31, "list_chats", {"actor": str(ANN)}, type="chats", items=listed, as_of=14)
    assert judged(script.operations).verdict == "valid"

    asked = {"actor": str(ANN), "chat": str(CHAT)}
    script.ok(32, 33, "list_members", asked, type="members", user_ids=[str(ANN)], as_of=17)
    assert judged(script.operations).anomaly == "wrong-membership"
    assert len(executed) < 10_000


def test_lost_calls_that_fill_no_hole_are_not_tried_for_each(executed):
    script = Script()
    for time, f in ((20, "send"), (21, "join")):
        for number in range(100):
            script.lost(time, f, request(f, ANN, f"{f} {number}"))
    script.read(30, 31, ANN, [], 105, after=105)
    assert judged(script.operations).verdict == "valid"
    assert len(executed) < 400
