"""The checks of queue bounds and leaks, on correct nodes and on nodes with an injected bug."""

import pytest

from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.small_limits import HARMLESS
from impl.chat.store.cache import TableCache
from impl.http.connection_limiter import ConnectionLimiter
from impl.node.driver import Driver
from impl.node.futures import Future
from impl.runtime.limits import DEFAULT_LIMITS
from impl.transport.tcp import _Link
from model_checks.mutants import Bug, injected, wrap

pytestmark = pytest.mark.long


def outcome_with(limits, *replacements):
    plan = Plan(seed=1, duration_s=0.5, voters=1, clients=4, rate_per_client=30.0, disk_latency_s=0.02, limits=limits)
    with injected(Bug("test", "a bug of this test", replacements)):
        return run_plan(plan)


def test_a_correct_node_reaches_its_smallest_limits_and_keeps_to_them():
    outcome = outcome_with({name: min(values) for name, values in HARMLESS.items()})
    assert outcome.failure is None
    assert outcome.coverage["limit reached: unapplied entries"]
    assert outcome.coverage["database checkpoint"]


@pytest.mark.parametrize(
    ("limits", "replacement", "name", "detail"),
    [
        (
            {"max_unapplied_entries": 1},
            wrap(Driver, "_room_in_log", lambda original, self: (original(self)[0] + 1, original(self)[1])),
            "queue-bound",
            "node 1 has 2 unapplied entries, but the limit is 1",
        ),
        (
            {"max_buffered_responses": 1},
            wrap(TableCache, "end_batch", lambda original, self, size_bytes: self.forget_responses()),
            "queue-bound",
            "buffered responses",
        ),
        (
            {"keep_alive_max_requests": 1},
            wrap(ConnectionLimiter, "release", lambda original, self, slot: None),
            "queue-bound",
            "connection slots",
        ),
        ({}, wrap(Future, "close", lambda original, self: None), "leak", "node 1 still holds waiting writes"),
    ],
    ids=["log too long", "buffer never written", "slot never released", "future never closed"],
)
def test_an_injected_bug_is_found(limits, replacement, name, detail):
    failure = outcome_with(limits, replacement).failure
    assert failure.property == name
    assert detail in failure.detail


def test_a_peer_queue_that_ignores_its_limit_is_found():
    def queue(original, self, message):
        self._limits = DEFAULT_LIMITS
        return original(self, message)

    pause = Fault("pause", 0.0, 1.5, trigger="write", hits_peer=True)  # of a follower
    limits = {"peer_queue_bytes": 200}
    plan = Plan(seed=1, duration_s=1.5, rate_per_client=40.0, window_bytes=1024, limits=limits, faults=(pause,))
    with injected(Bug("test", "a bug of this test", (wrap(_Link, "queue", queue),))):
        assert "bytes queued for a peer" in run_plan(plan).failure.detail
    assert run_plan(plan).failure is None
