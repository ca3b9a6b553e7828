"""The description of a violation of each Raft property."""

import pytest

from telegraft.model_checks.counterexamples.property_results import describe_failure
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Eventually
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.correctness_properties import PROPERTIES
from telegraft.spec.raft.server_actions import RULES
from telegraft.spec.raft.state import (
    CANDIDATE,
    LEADER,
    Action,
    Command,
    Committed,
    Configuration,
    Entry,
    History,
    Image,
    Machine,
    Served,
    Server,
    State,
)

BY_NAME = {
    one.name: one
    for _, one in PROPERTIES
    if isinstance(one, Always | EachServer | EachPair | EachStep | EachServerStep | Eventually)
}
A, B, C = Entry(2, 1), Entry(2, 2), Entry(3, 1)
ORDER = Command(1, 1)


def committed(*entries: Entry) -> History:
    return History(committed=tuple(Committed(2, entry) for entry in entries))


def image(term: int, vote: int) -> tuple[Image, ...]:
    return (Image(term, vote, (), 0),)


def of(*servers: Server, history: History | None = None) -> State:
    return State(servers, (), history or History())


F = Server(2)
CASES: dict[str, tuple[State, State, str]] = {
    "election safety": (
        of(F),
        of(F, history=History(((3, 1), (3, 2)))),
        "servers 1 and 2 were both elected leader of term 3",
    ),
    "leader append-only": (
        of(F, Server(2, 2, (A,), role=LEADER)),
        of(F, Server(2, 2, (B,), role=LEADER)),
        "server 2 leads term 2; it had entry 1 (value 1, term 2) and has entry 1 (value 2, term 2)",
    ),
    "log matching": (
        of(F),
        of(F, Server(3, log=(A, C)), Server(3, log=(B, C))),
        "servers 2 and 3 both have an entry 2 of term 3, yet server 2 has entry 1 (value 1, term 2) and server 3 has "
        "entry 1 (value 2, term 2)",
    ),
    "leader completeness": (
        of(F),
        of(F, Server(5, 2, role=LEADER), history=committed(A)),
        "server 2 leads term 5 without entry 1 (value 1, term 2), which was committed in term 2",
    ),
    "state machine safety": (
        of(F),
        of(Server(2, log=(B,), commit_index=1), history=committed(A)),
        "server 1 has applied entry 1 (value 2, term 2), and what was committed there is entry 1 (value 1, term 2)",
    ),
    "committed is durable": (
        of(F),
        of(Server(2, log=(A,)), F, F, history=committed(A)),
        "entry 1 (value 1, term 2) is committed and only on the disk of server 1, in the configuration {1 2 3}",
    ),
    "terms ascend along a log": (
        of(F),
        of(Server(3, log=(C, A))),
        "server 1 has entry 2 (value 1, term 2) after an entry of term 3",
    ),
    "candidates voted for themselves": (
        of(F),
        of(F, Server(2, 1, role=CANDIDATE)),
        "server 2 is Candidate in term 2 and voted for server 1",
    ),
    "committed within the log": (
        of(F),
        of(Server(2, log=(A,), commit_index=2)),
        "server 1 considers entry 2 committed, but its log ends with 1",
    ),
    "base within the snapshot": (
        of(F),
        of(Server(2, log=(A,), base_index=1)),
        "server 1 has dropped the entries up to 1, and its snapshot ends with 0",
    ),
    "next above match": (
        of(F),
        of(Server(2, next_index=(2, 1), match_index=(1, 1))),
        "server 1 is to send entry 1 to server 2, and knows that it has those up to 1",
    ),
    "term never goes back": (of(Server(3)), of(F), "server 1 was in term 3 and is in term 2"),
    "one vote per term": (
        of(Server(2, 1)),
        of(Server(2, 3)),
        "server 1 voted for server 1 in term 2, and now for server 3",
    ),
    "commit index never goes back": (
        of(Server(2, commit_index=2)),
        of(Server(2, commit_index=1)),
        "server 1 had committed up to entry 2, and now up to 1",
    ),
    "match index never goes back": (
        of(Server(2, 1, role=LEADER, match_index=(0, 2, 0))),
        of(Server(2, 1, role=LEADER, match_index=(0, 1, 0))),
        "server 1 knew that server 2 has the entries up to 2, and now knows of 1",
    ),
    "durable promises stand": (
        of(Server(2, disk=image(2, 1))),
        of(Server(2, disk=image(2, 0))),
        "the disk of server 1 had its vote in term 2 for server 1, and has one for nobody",
    ),
    "refines one log that only grows": (
        of(F, history=committed(A)),
        of(F, history=committed(B)),
        "the atomic log had entry 1 (value 1, term 2) and has entry 1 (value 2, term 2)",
    ),
    "linearizable reads": (
        of(F),
        of(F, history=History(served=Served(1, 2))),
        "a read was answered as of entry 1, and 2 were committed when it was requested",
    ),
    "leases exclude other leaders": (
        of(F),
        of(Server(2, 1, role=LEADER, lease=3), Server(4, 2, role=LEADER)),
        "server 1 holds a lease of term 2 for 3 more ticks, while server 2 leads term 4",
    ),
    "machines follow the one log": (
        of(F),
        of(Server(2, commit_index=1, machine=Machine()), history=committed(Entry(2, ORDER))),
        "server 1 has applied the entries up to 1; its state machine has done nothing, and should have done command 1 "
        "of client 1",
    ),
    "exactly once": (
        of(F),
        of(Server(2, log=(Entry(2, ORDER),), commit_index=1, machine=Machine((ORDER, ORDER)))),
        "server 1 has applied 2 times: command 1 of client 1",
    ),
    "promises are backed": (
        of(F),
        of(Server(3, 1, role=CANDIDATE, votes=(1,), disk=image(2, 0))),
        "server 1 counts its own vote in term 3 before it is durable",
    ),
    "servers are well formed": (of(F), of(Server(2, lease=1)), "server 1 is Follower and holds reads or a lease"),
    "forbidden actions are disabled": (of(F), of(F), "StepDown(1) is enabled, although server 1 is Follower"),
    "a leader emerges": (
        of(F),
        of(F, Server(3, role=CANDIDATE)),
        "there is no leader: server 1 is Follower in term 2, server 2 is Candidate in term 3",
    ),
    "what is accepted commits": (
        of(F),
        of(Server(2, log=(A,), role=LEADER)),
        "server 1 leads term 2, and entry 1 (value 1, term 2) is not committed",
    ),
    "a change of the group ends": (
        of(F),
        of(Server(2, log=(Entry(2, Configuration((1, 2), (1, 2, 3))),), role=LEADER)),
        "server 1 leads term 2 and is still in the joint configuration {1 2 & 1 2 3}",
    ),
}


@pytest.mark.parametrize("name", BY_NAME)
def test_each_property_describes_its_violation(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(RULES, "StepDown", lambda step: None)  # no state enables a forbidden action by itself
    before, state, words = CASES[name]
    features = Features(fsync=name == "durable promises stand", sessions=name == "machines follow the one log")
    constants, checked = Constants(features=features, max_term=4), BY_NAME[name]
    if isinstance(checked, Eventually):
        assert checked.after(constants, state)
    assert describe_failure(constants, checked, before, Action("Timeout", 1), state) == words
