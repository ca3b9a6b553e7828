"""One attempt of a read, and commit polling, between a scripted driver and applier."""

from types import SimpleNamespace

import pytest
import trio

from telegraft.impl.node.alarms import Action, AlarmKind, Alarms
from telegraft.impl.node.replication.futures import DeadlineExceeded, Tokens
from telegraft.impl.node.requests.reads import POLL_PAUSES_S, Reads, ReadsStatistics
from telegraft.impl.node.tests.steps import outcome_of, settle, summary
from telegraft.impl.raft.events import ReadReady, Refused

BROKEN = AlarmKind("broken", Action.FIX, "Check it", stops_service=True)
DEADLINE = 2.0


class Surroundings:
    def __init__(self):
        self.core = SimpleNamespace(role="follower", commit_index=4, log=SimpleNamespace(stable=5))
        self.answer = 7  # of the core: a read index, a reason, or None
        self.leases = []  # for each request to the core, whether a lease suffices
        self.withdrawn = []
        self.withdraw = self.withdrawn.append
        self.during_query = lambda: None
        self.alarms = Alarms(1)
        self.tokens = Tokens()
        self.reads = Reads(self, self, self.tokens, self.alarms)

    def read(self, token, *, lease=False):
        self.leases.append(lease)
        assert self.reads.statistics().waiting == 1
        if isinstance(self.answer, int):
            self.reads.ready(ReadReady(token, self.answer))
        elif self.answer:
            assert self.reads.refused(Refused(token, self.answer))

    async def query(self, query, index, deadline):
        assert deadline == DEADLINE
        self.during_query()
        return query, index

    async def ask(self, consistency):
        return summary(await outcome_of(self.reads.query("what", consistency, DEADLINE)))


@pytest.fixture
async def node(nursery):
    node = Surroundings()
    nursery.start_soon(node.tokens.deadlines.run)
    nursery.start_soon(node.reads.poll_commits)
    return node


@pytest.mark.parametrize(
    ("consistency", "answer", "outcome", "leases", "counters"),
    [
        ("linearizable", 7, ("what", 7), [False], {"confirmed": 1}),
        ("lease", 7, ("what", 7), [True], {"confirmed": 1}),
        ("stale", 7, ("what", 0), [], {"stale": 1}),
        ("linearizable", "overloaded", "overloaded", [False], {"refused": 1}),
        ("lease", "transferring", "transferring", [True], {"refused": 1}),
        ("linearizable", None, "read-timeout", [False], {}),
    ],
)
async def test_read_ends_with_the_answer_of_the_core_or_at_its_deadline(
    node, consistency, answer, outcome, leases, counters, autojump_clock
):
    node.answer = answer
    assert await node.ask(consistency) == outcome
    assert trio.current_time() == (0 if answer else DEADLINE)
    assert node.leases == leases
    assert node.withdrawn == ([] if answer else [node.tokens.last])

    # Answers to a read that has ended do not count.
    node.reads.ready(ReadReady(node.tokens.last, 8))
    assert not node.reads.refused(Refused(node.tokens.last, "not-leader"))
    assert node.reads.statistics() == ReadsStatistics(**counters)


async def test_read_whose_index_is_not_applied_in_time_is_not_done(node, autojump_clock):
    def time_out():
        raise DeadlineExceeded

    node.during_query = time_out
    assert await node.ask("linearizable") == "read-timeout"


async def test_alarm_refuses_the_waiting_read_and_keeps_the_next_from_the_core(node, autojump_clock):
    node.during_query = lambda: node.alarms.activate(BROKEN, "for a test")
    assert await node.ask("lease") == BROKEN.name
    assert await node.ask("lease") == BROKEN.name
    assert len(node.leases) == 1


@pytest.mark.parametrize("answer", [4, "not-leader"])
@pytest.mark.parametrize(
    ("change", "polls"), [({}, len(POLL_PAUSES_S)), ({"commit_index": 5}, 1), ({"role": "leader"}, 1)]
)
async def test_follower_polls_a_few_times_until_its_entries_commit_or_it_leads(
    node, answer, change, polls, autojump_clock
):
    node.answer = answer
    await settle(1.0)
    node.reads.poll_soon()
    await settle(POLL_PAUSES_S[0] + POLL_PAUSES_S[1] / 2)
    vars(node.core).update(change)
    await settle(1.0)
    assert node.leases == [False] * polls
