"""Checks that a node's queues and caches stay within their limits, and that its messages do not multiply.

The table reads private attributes: the true size of a collection counts, not the size that its owner reports.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import count
from typing import Any

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.network import Socket
from impl.raft import Core
from impl.raft.events import Effects, Event, Loaded, Receive
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import AppendEntries, Entry

STEPS_PER_SAMPLE = 16

MAX_FAST_PATH_WEIGHT = 65
"""The weight of the largest page, which is more than that of any message."""

QUOTA_PROBLEM = re.compile(rb"too-many-(writes|requests)")

MAX_RESENDS_PER_S = 500
"""How often a leader may send one entry to one follower within a second. A storm reaches many thousands."""

COVERAGE = (
    "limit reached: unapplied entries",
    "limit reached: pending reads",
    "limit reached: entries in one append",
    "limit reached: appends in flight",
    "limit reached: cached memberships",
    "limit reached: cached sessions",
    "limit reached: cached tokens",
    "limit reached: open requests",
    "request waited for its turn",
    "request refused as overloaded",
    "write queued for room in the log",
    "log segment rolled over",
    "database checkpoint",
    "entries read from disk for a member",
    "entries read from disk for the state machine",
)


def sizes_and_bounds(process: NodeProcess) -> Iterable[tuple[str, int, int]]:
    """Return the name, size and bound of each queue and cache of a node."""
    assert process.server is not None
    server, raft, dispatcher = process.server, process.node.raft, process.node.subscriptions
    limits, http, core = raft.limits, server.counters, raft.driver.core.statistics()
    cache = process.state_machine.cache
    yield "open requests", raft.requests.open, limits.max_open_requests
    yield "pending reads", core.pending_reads, limits.max_pending_reads
    yield "queued snapshot chunks", len(raft.transfers._received), limits.max_queued_chunks
    yield "cached memberships", len(cache._members) + len(cache._lengths), limits.max_cached_members + 1
    yield "cached sessions", len(cache.sessions), limits.max_cached_sessions
    yield "buffered responses", len(cache._new_responses), limits.max_buffered_responses - 1
    yield "buffered bytes", cache._buffered_bytes, limits.max_buffered_bytes - 1
    yield "queued peer messages", sum(type(event) is Receive for event in raft.driver._inbox), limits.max_inbox
    yield "bytes of recent messages", sum(size for _, size in dispatcher._recent), limits.recent_bytes
    yield "cached tokens", len(server.authenticator._cache), limits.token_cache_size
    for quota in server.quotas.writes, server.quotas.reads:  # the last request to be admitted may exceed the limit
        excess = max(server.quotas.max_entry_cost, MAX_FAST_PATH_WEIGHT) - 1
        if math.isfinite(quota.max_in_flight):
            yield "cost in flight", max(quota._in_flight.values(), default=0), int(quota.max_in_flight) + excess
    yield "connections of one address", http.address_connections, limits.address_connections_max
    yield "streams of one address", http.peak_address_streams, limits.address_streams_max
    yield "connections that wait for a slot", http.waiting_connections, limits.refusals_max
    yield "connection slots", http.slots, min(http.open_connections, limits.connections_max + limits.streams_max)
    if len(cache.pages) > 1:  # a single page may exceed the limit
        yield "characters of cached pages", cache._pages_characters, limits.max_cached_page_characters
    for progress in raft.driver.core.progress.values():
        sizes = [size for _, size in progress._in_flight]
        yield "appends in flight", len(sizes), limits.max_in_flight_appends
        yield "bytes in flight before the last append", sum(sizes[:-1]), limits.max_in_flight_bytes - 1
    for link in server.network._links.all().values():
        if link._frames and link._queued_bytes > len(link._frames[-1]):  # a single message may exceed the limit
            yield "bytes queued for a peer", link._queued_bytes, limits.peer_queue_bytes
    for subscriber in dispatcher._subscribers:
        yield "messages queued for a subscriber", len(subscriber._queue), limits.queue_events


def _batch_bytes(entries: Sequence[Entry]) -> int:
    """Return the size of the entries' payloads, or 0 for a single entry, which may exceed any limit."""
    return sum(len(entry.payload) for entry in entries) if len(entries) > 1 else 0


class Bounds:
    """Samples the sizes in every node after each applied batch, and every few steps of its core."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster, self._journal = cluster, journal
        self._steps = count()
        self._sends: Counter[tuple[int, ...]] = Counter()  # by second, term, follower and first entry
        cluster.on_start.append(self._observe)
        cluster.network.on_send.append(self._count_refusal)

    def _observe(self, process: NodeProcess) -> None:
        process.node.raft.driver.on_step.append(partial(self._on_step, process))
        process.node.raft.on_applied.append(partial(self._on_applied, process))

    def _count_refusal(self, _: Socket, data: bytes) -> None:
        if b"overloaded" in data:
            self._journal.coverage["request refused as overloaded"] += 1
        if self._cluster.options.get("user_writes_per_s") == 0 and QUOTA_PROBLEM.search(data):
            self._journal.fail("queue-bound", "a node responds with 429, although its rate limits are disabled")

    def _on_step(self, process: NodeProcess, core: Core, event: Event, effects: Effects) -> None:
        raft, last_index = process.node.raft, core.log.last_index
        if effects.accepted:  # a new leader may inherit more, but must not add to them
            unapplied, uncommitted = last_index - raft.applier.applied_index, last_index - core.commit_index
            self._check(process, "unapplied entries", unapplied, raft.limits.max_unapplied_entries)
            self._check(process, "uncommitted entries", uncommitted, raft.limits.max_uncommitted_entries)
            last = effects.accepted[-1].index
            before_last = core.log.bytes_between(raft.applier.applied_index + 1, last - 1)
            self._check(process, "unapplied bytes before the last entry", before_last, raft.limits.max_unapplied_bytes)
            if core.log.bytes_between(core.commit_index + 1, last - 1):  # a single entry may exceed the limit
                size_bytes = core.log.bytes_between(core.commit_index + 1, last)
                self._check(process, "uncommitted bytes", size_bytes, raft.limits.max_uncommitted_bytes)
            self._journal.coverage["write queued for room in the log"] += bool(raft.driver.write_queue)
        if effects.apply:  # those that are released together may exceed the limit
            log, before = core.log, effects.apply[0].index - 1
            count = len(log._entries) - (last_index - before)
            size_bytes = log.bytes_between(1, before) + count * ENTRY_OVERHEAD_BYTES
            self._check(process, "bytes of the log in memory", size_bytes, raft.limits.max_log_memory_bytes)
        self._journal.coverage["entries read from disk for a member"] |= type(event) is Loaded and bool(effects.send)
        for message in effects.send:
            if type(message) is AppendEntries and message.entries:
                self._check(process, "entries in one append", len(message.entries), raft.limits.max_entries_per_append)
                self._check(process, "bytes in one append", _batch_bytes(message.entries), raft.limits.max_append_bytes)
                self._count_send(message)
        if process.server is not None and process.server.quotas.writes._waiting:
            self._journal.coverage["request waited for its turn"] = 1
        if not next(self._steps) % STEPS_PER_SAMPLE:
            self._sample(process)

    def _count_send(self, append: AppendEntries) -> None:
        key = int(self._cluster.clock.now), append.term, append.target, append.entries[0].index
        self._sends[key] += 1
        if self._sends[key] > MAX_RESENDS_PER_S:
            sent = f"node {append.source} sends entry {append.entries[0].index} to node {append.target}"
            self._journal.fail("message-storm", f"{sent} more than {MAX_RESENDS_PER_S} times in a second")

    def _on_applied(self, process: NodeProcess, entries: Sequence[Entry], _: Sequence[Any]) -> None:
        raft, coverage = process.node.raft, self._journal.coverage
        most = max(raft.limits.max_apply_entries, raft.limits.max_inline_entries)
        self._check(process, "entries in one applied batch", len(entries), most)
        if len(entries) > raft.limits.max_inline_entries:
            self._check(process, "bytes in one applied batch", _batch_bytes(entries), raft.limits.max_apply_bytes)
        self._sample(process)
        coverage["entries read from disk for the state machine"] |= entries[0].index <= raft.driver.core.log.evicted
        log = raft.persistence.statistics().log
        coverage["log segment rolled over"] |= log.segments + log.removed_segments > 1
        coverage["database checkpoint"] |= process.state_machine._checkpoints._begun_before > 0

    def _sample(self, process: NodeProcess) -> None:
        for name, size, bound in sizes_and_bounds(process):
            if size and size >= bound:
                self._check(process, name, size, bound)

    def _check(self, process: NodeProcess, name: str, size: int, bound: int) -> None:
        if size == bound:
            self._journal.coverage[f"limit reached: {name}"] = 1
        elif size > bound and not process.has_ended:
            self._journal.fail("queue-bound", f"node {process.node_id} has {size} {name}, but the limit is {bound}")
