"""A simulated node keeps to its smallest limits, and a run fails if it exceeds one."""

import pytest

from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.small_limits import HARMLESS
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.api.quotas import Quota
from telegraft.impl.chat.store.cache import TableCache
from telegraft.impl.http.connection_limiter import ConnectionLimiter
from telegraft.impl.node.requests.writes import Writes
from telegraft.impl.raft.log import RaftLog
from telegraft.model_checks.mutants import Bug, injected, wrap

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


def with_more_room(entries, size_bytes):
    def take_proposals(original, writes, room, room_bytes):
        return original(writes, room + entries, room_bytes + size_bytes)

    return wrap(Writes, "take_proposals", take_proposals)


def never_flushing(original, self, size_bytes):
    self._buffered_bytes += size_bytes
    self.forget_responses()


CASES = {
    "unapplied entries": ({"max_unapplied_entries": 1}, with_more_room(1, 0)),
    "unapplied bytes": ({"max_unapplied_bytes": 1}, with_more_room(0, 9999)),
    "buffered responses": (
        {"max_buffered_responses": 1},
        wrap(TableCache, "end_batch", lambda original, cache, size_bytes: cache.forget_responses()),
    ),
    "buffered bytes": ({"max_buffered_bytes": 1}, wrap(TableCache, "end_batch", never_flushing)),
    "connection slots": ({"keep_alive_max_requests": 1}, wrap(ConnectionLimiter, "release", lambda *_: None)),
}


@pytest.mark.parametrize("name", CASES)
def test_exceeded_limit_stops_the_node_with_an_assertion(name):
    failure = outcome_with(*CASES[name]).failure
    assert failure.property == "assertion"
    assert "AssertionError" in failure.detail


def test_log_that_stays_in_memory_breaks_the_contract_of_the_core():
    failure = outcome_with({"max_log_memory_bytes": 1}, wrap(RaftLog, "trim", lambda *_: None)).failure
    assert failure.property == "wrong-replication"


def test_weight_that_stays_in_flight_blocks_the_clients():
    failure = outcome_with({"max_cost_in_flight": 1}, wrap(Quota, "leave", lambda *_: None)).failure
    assert "SetUpFailed" in failure.detail
