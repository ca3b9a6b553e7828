"""The checks of queue bounds, on correct nodes and on nodes with an injected bug."""

import inspect
import re
from dataclasses import fields, replace

import msgspec
import pytest

from harness.chat.workloads.subscribers import Behavior
from harness.simulation.checks import bounds
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.small_limits import HARMLESS
from impl.api.quotas import Quota
from impl.chat.store.cache import TableCache
from impl.http.connection_limiter import ConnectionLimiter
from impl.http.server import Connections
from impl.node import applier
from impl.node.driver import Driver
from impl.raft.leader import Leader
from impl.raft.log import RaftLog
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
    ("limits", "replacement", "detail"),
    [
        (
            {"max_unapplied_entries": 1},
            wrap(Driver, "_room_in_log", lambda original, self: (original(self)[0] + 1, original(self)[1])),
            "node 1 has 2 unapplied entries, but the limit is 1",
        ),
        (
            {"max_buffered_responses": 1},
            wrap(TableCache, "end_batch", lambda original, self, size_bytes: self.forget_responses()),
            "buffered responses",
        ),
        (
            {"keep_alive_max_requests": 1},
            wrap(ConnectionLimiter, "release", lambda original, self, slot: None),
            "connection slots",
        ),
    ],
    ids=["log too long", "buffer never written", "slot never released"],
)
def test_overfull_queue_violates_its_bound(limits, replacement, detail):
    failure = outcome_with(limits, replacement).failure
    assert failure.property == "queue-bound"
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


UNCHECKED = {
    "snapshot_block_bytes": "the snapshot-store workload compares whole files",
    "snapshot_chunk_bytes": "the length of a read from the snapshot file",
    "backup_piece_bytes": "the length of a read from the snapshot file",
    "min_watched_deadlines": "a threshold for pruning, not a bound",
    "max_group_bytes": "a group is never stored; the limits on unapplied and uncommitted bytes bound what it holds",
    "max_inline_entries": "chooses the task that applies a batch; the applier workload checks it",
    "commit_entries": "a threshold that the last batch may exceed",
    "max_items_in_place": "chooses the thread of a query",
    "max_scanned_in_place": "chooses the thread of a query",
    "max_query_instructions": "chooses the thread of a query",
    "encode_batch": "the work of one step",
    "segment_bytes": "a segment grows to hold a larger record",
    "checkpoint_bytes": "a threshold that starts a checkpoint",
    "max_wal_bytes": "a threshold that the last transaction may exceed",
    "scrub_step_pages": "a step also clears the pages that have changed",
    "snapshot_wal_bytes": "doubles after each abandoned snapshot",
    "search_index_batch": "the work of one step, not the size of a collection",
    "search_index_bytes": "a threshold that the last read may exceed",
    "search_max_backlog": "a threshold for refusing a search",
    "search_window_messages": "the work of one step",
    "dispatch_batch": "the work of one step",
    "max_turn_queries": "the work of one step",
    "fan_out_batch": "the work of one step",
    "catch_up_rows": "the work of one step",
    "catch_up_chats": "the work of one step",
    "step_units": "the work of one step",
    "max_entry_cost": "the work of one step",
    "max_cost_in_flight": "a threshold that the last request may exceed",
    "wake_batch": "the work of one step",
    "read_events": "the work of one step",
    "skip_events": "a threshold for sending a gap",
    "keep_alive_max_requests": "counts requests that are no longer held",
    "head_max_bytes": "a limit on input, which the HTTP parser's tests check",
    "startup_check_bytes": "it only selects whether a check runs",
    "backlog": "the kernel enforces it",
}


def test_every_limit_on_a_size_is_checked_or_has_a_reason():
    sizes = {field.name for field in fields(DEFAULT_LIMITS) if not field.name.endswith("_s")}
    assert sizes - set(re.findall(r"limits\.(\w+)", inspect.getsource(bounds))) == UNCHECKED.keys()


def with_default_settings(original, self, *arguments):
    core = self._core
    defaults = {name: getattr(DEFAULT_LIMITS, name) for name in ("max_append_bytes", "max_uncommitted_bytes")}
    self._settings = core.settings = msgspec.structs.replace(core.settings, **defaults)
    return original(self, *arguments)


def with_room(original, self, *arguments):
    self._streams_for_address = 100
    return original(self, *arguments)


def with_refusals(original, self, stream):
    self._limits = replace(self._limits, refusals_max=100)
    return original(self, stream)


def never_flushing(original, self, size_bytes):
    self._buffered_bytes += size_bytes
    self.forget_responses()


def queueing(original, self, event):
    self._inbox.extend([event] * 3)
    original(self, event)


BYTE_CASES = {
    "unapplied bytes": ({"max_unapplied_bytes": 1}, wrap(Driver, "_room_in_log", lambda *_: (9, 9999))),
    "uncommitted bytes": ({"max_uncommitted_bytes": 1}, wrap(Leader, "propose", with_default_settings)),
    "bytes in one append": (
        {"max_append_bytes": 1, "max_in_flight_appends": 1},
        wrap(Leader, "_batch", with_default_settings),
    ),
    "bytes in one applied batch": (
        {"max_apply_bytes": 1, "max_inline_entries": 0},
        wrap(applier.Applier, "_batch_length", lambda original, self, entries: len(entries)),
    ),
    "log in memory": ({"max_log_memory_bytes": 1}, wrap(RaftLog, "trim", lambda *_: None)),
    "buffered bytes": ({"max_buffered_bytes": 1}, wrap(TableCache, "end_batch", never_flushing)),
    "cost in flight": (
        {"max_cost_in_flight": 1, "max_entry_cost": 1},
        wrap(Quota, "leave", lambda original, quota, client, weight: original(quota, client, -40)),
    ),
    "queued peer messages": ({"max_inbox": 1}, wrap(Driver, "take", queueing)),
    "streams of one address": ({"address_streams_max": 1}, wrap(ConnectionLimiter, "convert_to_stream", with_room)),
    "wait for a slot": ({"refusals_max": 0, "connections_max": 4}, wrap(Connections, "_acquire_slot", with_refusals)),
}


def without_earlier_checks(original, journal, name, *arguments, **options):
    """Two of the bugs also violate these properties, which would end the run before a bound is exceeded."""
    if name not in ("quota", "peer-delivery"):
        original(journal, name, *arguments, **options)


@pytest.mark.parametrize("name", BYTE_CASES)
def test_an_ignored_limit_is_found(name):
    limits, replacement = BYTE_CASES[name]
    load = {"clients": 4, "rate_per_client": 30.0, "subscribers": (Behavior(transport="events"),) * 4}
    with injected(Bug("test", "a bug of this test", (replacement, wrap(Journal, "fail", without_earlier_checks)))):
        failure = run_plan(Plan(seed=1, duration_s=0.5, voters=2, disk_latency_s=0.02, limits=limits, **load)).failure
    assert (failure.property, name in failure.detail) == ("queue-bound", True), failure
