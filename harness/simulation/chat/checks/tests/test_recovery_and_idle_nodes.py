"""The checks of recovery, of idle nodes and of latency, on nodes with an injected bug."""

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.node.disk.group_commit import LogWriter
from telegraft.impl.node.integrity import copy_keeper
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import Future
from telegraft.impl.node.snapshots.taker import Snapshotter
from telegraft.impl.raft.events import Compact
from telegraft.impl.storage.recovery import Recovery
from telegraft.impl.storage.segments import Segments
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.model_checks.mutants.storage import NEVER_SYNCED

pytestmark = pytest.mark.long


def outcome_with(*replacements, duration_s=0.5, **limits):
    options = {"snapshot_entries": 12, "keep_entries": 3}
    limits = {"segment_bytes": 1024} | limits
    plan = Plan(seed=1, duration_s=duration_s, voters=1, rate_per_client=30.0, options=options, limits=limits)
    with injected(Bug("test", "a bug of this test", replacements)):
        return run_plan(plan)


def skipped(owner, name, result=None):
    return wrap(owner, name, lambda *_, **__: result)


async def idling(*_):
    await trio.sleep_forever()


def keeping_the_log(original, driver, event):
    original(driver, Compact(event.snapshot, 0) if type(event) is Compact else event)


def test_a_correct_node_refuses_damaged_files():
    outcome = outcome_with(duration_s=3.0)  # most damage is repaired, so this needs many trials
    assert outcome.failure is None
    assert outcome.coverage["damaged directory refused"]


def test_a_missing_sync_is_found_without_a_power_loss():
    with injected(NEVER_SYNCED):
        assert outcome_with().failure.property == "log-durability"


def test_a_log_that_is_cut_at_a_damaged_frame_is_found():
    unchecked = skipped(Recovery, "_check_torn"), skipped(Recovery, "check_tail")  # either would refuse the log
    failure = outcome_with(*unchecked, duration_s=3.0, segment_bytes=16 * 1024).failure
    assert failure.property == "unnoticed-damage"


def test_a_lost_wakeup_that_a_timer_hides_is_found():
    late = wrap(Applier, "take", lambda original, *given, **named: original(*given, **named | {"may_delay": True}))
    assert outcome_with(late).failure.property == "latency"


@sampled("oldest segment")
@pytest.mark.parametrize(
    ("replacement", "figure"),
    [
        (skipped(SnapshotStore, "retain"), "count of snapshot files"),
        (skipped(Segments, "removable", 0), "last index of the oldest segment"),
        (wrap(Snapshotter, "take_when_due", idling), "count of entries that await a snapshot"),
        (wrap(Driver, "post", keeping_the_log), "count of entries that the log keeps"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_wrong_figure_of_an_idle_node_is_found(replacement, figure):
    failure = outcome_with(replacement).failure
    assert failure.property == "idle-node"
    assert figure in failure.detail


def test_a_future_that_is_never_closed_is_found():
    failure = outcome_with(skipped(Future, "close")).failure
    assert failure.property == "leak"
    assert "node 1 still holds waiting reads" in failure.detail


def test_entries_that_outlast_the_time_for_erasure_are_found():
    assert outcome_with(max_erase_s=4.0).failure is None
    assert "expired entries" in outcome_with(skipped(LogWriter, "begin_file"), max_erase_s=4.0).failure.detail


def test_safety_copies_that_outlast_the_time_for_erasure_are_found():
    faults = (Fault("damaged-log", 0.1, 0.05, 1, seed=1),)
    plan = Plan(seed=1, duration_s=0.5, rate_per_client=2.0, limits={"max_erase_s": 4.0}, faults=faults)
    assert run_plan(plan).failure is None
    with injected(Bug("test", "a bug of this test", (skipped(copy_keeper, "erase_copy"),))):
        assert "count of safety copies" in run_plan(plan).failure.detail
