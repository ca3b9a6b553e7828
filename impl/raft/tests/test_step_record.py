"""The records of a trace, field by field, as ``docs/conformance/trace_validation.md`` describes them."""

import json

import pytest

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.events import (
    Accepted,
    ChunkStored,
    Compact,
    Completed,
    DiskSpace,
    Effects,
    Persist,
    Persisted,
    Propose,
    Read,
    ReadReady,
    Receive,
    Reconfigure,
    Refused,
    SendChunk,
    Tick,
    Transfer,
    Unreachable,
)
from telegraft.impl.raft.messages import Base, Configuration, Entry, HardState, InstallSnapshot, Member, TimeoutNow
from telegraft.impl.raft.step_record import TraceEncoder, digest
from telegraft.impl.raft.tests.single_member import (
    append,
    committed,
    configuration_entry,
    leader,
    pre_candidate,
    started,
)

JOINT = Configuration((Member(1, 5, "peer", "url"), Member(2), Member(4)), (1, 4), (1, 2), (2,))
JOINT_JSON = {"members": [[1, 5], [2, 1], [4, 1]], "voters": [1, 4], "outgoing": [1, 2], "leaving": [2]}
BASE = Base(9, 4, initial_configuration((1, 2, 3)), 7)
ENTRIES = (Entry(3, 2, b""), Entry(4, 2, b"x"), configuration_entry(5, 2, JOINT))
ENTRIES_JSON = [[3, 2, ""], [4, 2, digest(b"x")], [5, 2, JOINT_JSON]]
PIECE = InstallSnapshot(0, 2, 1, 5, BASE, 6, b"abc", 20, 8)


def step(core=None, event=None, effects=None):
    encoder = TraceEncoder(1, "a")
    return json.loads(encoder.step(core or started(), event or Tick(7, 50), effects or Effects()))


@pytest.mark.parametrize(
    ("event", "json"),
    [
        (Tick(7, 50, 3), {"now_ms": 50, "count": 3}),
        (Read((7, 8), True, 50), {"tokens": [7, 8], "lease": True, "now_ms": 50}),
        (Persisted(3), {"sequence": 3}),
        (Unreachable(2), {"peer": 2, "is_link_at_fault": True}),
        (Transfer(7, 2), {"token": 7, "target": 2}),
        (DiskSpace(full=True), {"full": True}),
        (Propose(((7, b"x"), (8, b"y"))), {"proposals": [[7, digest(b"x")], [8, digest(b"y")]]}),
        (
            Reconfigure(7, 4, (Member(1, 5), Member(2)), (2,), 3),
            {"token": 7, "expected_index": 4, "expected_term": 3, "members": [[1, 5], [2, 1]], "voters": [2]},
        ),
        (Compact(BASE, 6), {"snapshot": [9, 4], "up_to": 6}),
        (ChunkStored(BASE, 6, complete=True), {"base": [9, 4], "received_bytes": 6, "complete": True}),
        (
            Receive(TimeoutNow(0, 2, 1, 5)),
            {"message": {"type": "TimeoutNow", "source": 2, "target": 1, "term": 5}},
        ),
    ],
    ids=lambda value: type(value).__name__,
)
def test_an_event_keeps_its_fields(event, json):
    assert step(event=event)["event"] == {"type": type(event).__name__, **json}


def test_messages_have_digests_and_sizes_in_place_of_their_payloads():
    message = append(2, (2, 1), commit=1, round=3)
    sent = step(effects=Effects(send=[message, PIECE]))["effects"]["send"]
    assert sent == [
        {
            "type": "AppendEntries",
            "source": 2,
            "target": 1,
            "term": 2,
            "entries": [],
            "prev_log_index": 2,
            "prev_log_term": 1,
            "leader_commit": 1,
            "round": 3,
        },
        {
            "type": "InstallSnapshot",
            "source": 2,
            "target": 1,
            "term": 5,
            "base": [9, 4],
            "offset": 6,
            "data": 3,
            "total_bytes": 20,
            "round": 8,
        },
    ]


@pytest.mark.parametrize(
    ("effects", "json"),
    [
        (Effects(), None),
        (Effects(persist=Persist(3, None, ())), {"persist": {"sequence": 3}}),
        (
            Effects(persist=Persist(3, HardState(4, 2), ENTRIES, BASE)),
            {"persist": {"sequence": 3, "hard_state": [4, 2], "entries": ENTRIES_JSON, "base": [9, 4]}},
        ),
        (Effects(restore=BASE), {"restore": [9, 4]}),
        (Effects(apply=list(ENTRIES)), {"apply": ENTRIES_JSON}),
        (Effects(accepted=[Accepted(7, 4, 2)]), {"accepted": [[7, 4, 2]]}),
        (Effects(refused=[Refused(7, "overloaded")]), {"refused": [[7, "overloaded"]]}),
        (Effects(reads=[ReadReady(7, 4)]), {"reads": [[7, 4]]}),
        (Effects(completed=[Completed(7, 4)]), {"completed": [[7, 4]]}),
        (
            Effects(chunks=[SendChunk(3, 5, BASE, 6, 100, 8)]),
            {"chunks": [{"target": 3, "term": 5, "base": [9, 4], "round": 8}]},
        ),
    ],
)
def test_a_record_omits_empty_effects(effects, json):
    assert step(effects=effects).get("effects") == json


def test_a_leader_shows_what_it_knows_of_the_others_and_which_reads_wait():
    core = committed(leader(started(1, 1)), 2, 3)
    for event in (Propose(((1, b"x"),)), Read((7,)), Read((8, 9))):
        core.step(event)
    record = step(core)
    assert record["after"] == {
        "role": "Leader",
        "current_term": 2,
        "voted_for": 1,
        "leader": 1,
        "last_index": 4,
        "last_term": 2,
        "commit_index": 3,
        "stable_index": 3,
        "match_index": [[2, 3], [3, 3]],
        "acked": [[2, 1], [3, 1]],
        "round": 2,
        "waiting": 2,
        "reads": [[2, 3]],
    }
    assert record["aside"] == {"promised": True, "heard": [2, 3]}


def test_a_follower_shows_what_comes_in_and_what_waits_for_its_disk():
    core = started(1, 1, applied=1)
    core.step(Receive(append(5, (1, 1), (5,))))
    core.step(Receive(PIECE))
    record = step(core)
    assert record["after"] == {
        "role": "Follower",
        "current_term": 5,
        "leader": 2,
        "last_index": 2,
        "last_term": 5,
        "commit_index": 1,
        "stable_index": 1,
        "held": 1,
    }
    assert record["aside"] == {"promised": True, "heard": [1, 2, 3], "receiving": [2, 5, 9, 8]}


def test_a_snapshot_that_is_not_on_the_disk_yet_leaves_nothing_there():
    core = started(1, term=5)
    core.step(Receive(PIECE))
    core.step(ChunkStored(BASE, 20, complete=True))
    assert step(core)["after"] == {
        "role": "Follower",
        "current_term": 5,
        "leader": 2,
        "last_index": 9,
        "last_term": 4,
        "base_index": 9,
        "snapshot_index": 9,
        "commit_index": 9,
        "stable_index": -1,
        "held": 1,
    }


def test_a_trace_begins_with_what_was_on_the_disk():
    core = pre_candidate(started(1, term=4, incarnation=5, base=Base(configuration=JOINT)))
    encoder = TraceEncoder(1, "a")
    start = json.loads(encoder.start(core, "office", 3, 2, Base(2, 1, JOINT), ENTRIES))
    assert start == {
        "record": "start",
        "node": 1,
        "life": "a",
        "seq": 0,
        "format": 1,
        "cluster": "office",
        "incarnation": 5,
        "term": 3,
        "voted_for": 2,
        "base": [2, 1],
        "group": JOINT_JSON,
        "entries": ENTRIES_JSON,
        "after": {
            "role": "PreCandidate",
            "current_term": 4,
            "last_index": 1,
            "last_term": 1,
            "stable_index": 1,
            "votes": [1],
        },
        "aside": {"heard": [1, 2, 4]},
        "timing": [core.settings.election_ticks, core.settings.heartbeat_ticks, core.settings.lease_ms],
        "gives_way": True,
    }
    ends = [json.loads(line) for line in (encoder.step(core, Tick(0), Effects()), encoder.end("enough"))]
    assert [record["seq"] for record in ends] == [1, 2]
    assert ends[1] == {"record": "end", "node": 1, "life": "a", "seq": 2, "why": "enough"}
