"""Long histories that grow: the work for a reply does not grow with them, and a violation at the end is found."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Operation, Outcome, Verdict
from linearizability.checker import check_part
from linearizability.models import find
from linearizability.online import check_scheduler
from linearizability.online.tests.recordings import events
from linearizability.search.frontier import Frontier
from telegraft.dev.sizes import sampled
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.objects import SUBJECTS

IMPOSSIBLE = {
    "register": (("read", None), 99),
    "cas-register": (("read", None), 99),
    "map": (("get", "a"), 99),
    "kv": (("get", "a"), "never written"),
    "queue": (("dequeue", None), -1),
    "stack": (("pop", None), -1),
    "priority-queue": (("dequeue", None), -1),
    "unordered-queue": (("dequeue", None), -1),
    "bounded-queue": (("dequeue", None), -1),
    "set": (("contains", -1), True),
    "mutex": (("acquire", None), None),
    "fenced-lock": (("acquire", None), 1),
    "lease": (("acquire", None), 1),
    "unique-ids": (("generate", None), 1),
    "counter": (("read", None), 10**9),
    "bank": (("read", None), {"a": 10**9}),
    "multi-register": (("txn", [["r", "a", None]]), [["r", "a", 99]]),
}
"""A last call, made twice when nothing else is under way, with replies that no order explains."""

EVENTS_PER_CHECK = 100

WORK_MOST = 6_000
"""Returns that are explained, and operations that are checked, for one hundred events: as many for any length."""


class Follower:
    """Feeds events to a ``Watcher`` and counts its work."""

    def __init__(self, name, monkeypatch):
        self.now_s = 0.0
        self.work = 0
        self.reported = {}
        self.watch = check_scheduler.Watcher(find(name), None, lambda: self.now_s, None)
        returned = Frontier.returned

        def counting_returns(frontier, op):
            self.work += 1
            return returned(frontier, op)

        def counting_operations(model, operations, **options):
            self.work += len(operations)
            return check_part(model, operations, **options)

        monkeypatch.setattr(Frontier, "returned", counting_returns)
        monkeypatch.setattr(check_scheduler, "check_part", counting_operations)

    def feed(self, op):
        self.reported[op.index] = op
        self.watch.add(1, [op])

    def is_violated(self):
        self.now_s += 10
        self.work = 0
        assert self.watch.is_due()
        return self.watch.is_violated(self.recorded)

    def recorded(self):
        return History("history", tuple(sorted(self.reported.values(), key=lambda op: (op.call, op.index))))


def follow_to_the_end(name, count, monkeypatch, unknown, clients=4):
    follower = Follower(name, monkeypatch)
    operations = history(SUBJECTS[name](), Shape(count, clients=clients, unknown=unknown))
    for place, op in enumerate(events(operations), start=1):
        follower.feed(op)
        if place % EVENTS_PER_CHECK == 0:
            assert not follower.is_violated(), place
    end = max(op.ret or op.call for op in operations) + 1
    request, reported = IMPOSSIBLE[name]
    for step in range(3):  # the last one shows that the instant of the return before is over
        call = Operation(10**6 + step, 10**6 + step, end + 3 * step, None, request, UNKNOWN, Outcome.PENDING)
        follower.feed(call)
        if step < 2:
            follower.feed(replace(call, ret=call.call + 1, output=reported, outcome=Outcome.OK))
    assert follower.is_violated()
    return follower


@pytest.mark.long
@sampled("register")
@pytest.mark.parametrize("name", ["register", "queue", "map", "mutex"])
def test_a_violation_after_a_long_history_takes_bounded_work(name, monkeypatch):
    follower = follow_to_the_end(name, 700, monkeypatch, 0.0 if name == "mutex" else 0.01)
    assert follower.work < WORK_MOST
    result = follower.watch.verdict(follower.recorded())
    assert result.verdict is Verdict.INVALID
    assert any(op.index >= 10**6 for op in result.core)


@pytest.mark.long
@sampled("kv", "multi-register")
@pytest.mark.parametrize("name", ["counter", "kv", "multi-register"])
def test_many_clients_with_lost_replies_need_no_full_check(name, monkeypatch):
    """All orders are followed to the end, so the violation is seen without a check of the whole."""
    follower = follow_to_the_end(name, 800, monkeypatch, 0.01, clients=20)
    assert follower.work == 0


@pytest.mark.long
@sampled("cas-register", "stack")
@pytest.mark.parametrize("name", IMPOSSIBLE)
def test_a_violation_beyond_the_recheck_limit_takes_bounded_work(name, monkeypatch):
    """Above ``MAX_RECHECK_OPERATIONS``, the reason is found without a full check."""
    follower = follow_to_the_end(name, check_scheduler.MAX_RECHECK_OPERATIONS + 1_000, monkeypatch, 0.0)
    assert follower.work < WORK_MOST
    result = follower.watch.verdict(follower.recorded())
    assert follower.work < 2 * WORK_MOST
    assert result.verdict is Verdict.INVALID
    assert any(op.index >= 10**6 for op in result.core)
    assert len(result.core) <= 4
