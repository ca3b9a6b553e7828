"""Checks that a node's queues and caches stay within their limits, and that its messages do not multiply.

Each component computes the sizes in its statistics from the containers themselves.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import count
from typing import Any, TypeAlias

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.network import Socket
from impl.cli.node_process import NodeServer
from impl.raft import Core
from impl.raft.events import Effects, Event, Loaded
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import AppendEntries, Entry
from impl.runtime.limits import Limits

STEPS_PER_SAMPLE = 16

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


Size: TypeAlias = tuple[str, int, int]
"""The name of a queue or cache, its size, and its bound."""


def sizes_and_bounds(process: NodeProcess) -> Iterable[Size]:
    assert process.server is not None
    limits = process.node.raft.limits
    yield from _raft_sizes(process, limits)
    yield from _chat_sizes(process, limits)
    yield from _server_sizes(process.server, limits)


def _raft_sizes(process: NodeProcess, limits: Limits) -> Iterable[Size]:
    """Yield the name, current size and upper bound of each queue in a node's Raft layer."""
    raft = process.node.raft
    core = raft.driver.core
    yield "open requests", raft.requests.open, limits.max_open_requests
    yield "pending reads", core.statistics().pending_reads, limits.max_pending_reads
    yield "queued snapshot chunks", raft.transfers.statistics().queued_chunks, limits.max_queued_chunks
    yield "queued peer messages", raft.driver.statistics().queued_messages, limits.max_inbox

    for progress in core.progress.values():
        sizes = progress.in_flight_sizes
        yield "appends in flight", len(sizes), limits.max_in_flight_appends
        # An append may be sent while the total is below the limit, so only the last one can exceed it.
        yield "bytes in flight before the last append", sum(sizes[:-1]), limits.max_in_flight_bytes - 1


def _chat_sizes(process: NodeProcess, limits: Limits) -> Iterable[Size]:
    """Yield the name, current size and upper bound of each cache, write buffer and subscriber queue of a node."""
    cache = process.state_machine.cache
    cached = cache.statistics()
    yield "cached memberships", cached.memberships, limits.max_cached_members + 1
    yield "cached positions", cached.positions, limits.max_cached_positions
    yield "cached sessions", len(cache.sessions), limits.max_cached_sessions
    # The write buffer is flushed as soon as it reaches a limit, so it always stays below.
    yield "buffered responses", cached.buffered_responses, limits.max_buffered_responses - 1
    yield "buffered bytes", cached.buffered_bytes, limits.max_buffered_bytes - 1
    if len(cache.pages) + len(cache.timelines.chats) + len(cache.users) > 1:  # a single page may exceed the limit
        yield "characters of cached pages", cached.page_characters, limits.max_cached_page_characters

    queues = process.node.subscriptions.queue_statistics()
    yield "bytes of recent messages", queues.recent_bytes, limits.recent_bytes
    yield "messages queued for a subscriber", queues.longest_queue, limits.queue_events


def _server_sizes(server: NodeServer, limits: Limits) -> Iterable[Size]:
    """Yield the name, current size and upper bound of each resource of a node's HTTP server and peer links."""
    yield "cached tokens", server.authenticator.cached_tokens, limits.token_cache_size

    # The last request to be admitted may exceed the limit.
    excess = server.quotas.max_entry_cost - 1
    for quota in (server.quotas.writes, server.quotas.reads):
        if math.isfinite(quota.max_in_flight):
            yield "cost in flight", quota.statistics().greatest_in_flight, int(quota.max_in_flight) + excess

    http = server.counters
    yield "connections of one address", http.address_connections, limits.address_connections_max
    yield "streams of one address", http.peak_address_streams, limits.address_streams_max
    yield "connections that wait for a slot", http.waiting_connections, limits.refusals_max
    yield "connection slots", http.slots, min(http.open_connections, limits.connections_max + limits.streams_max)

    for link in server.network.statistics().links.values():
        if 0 < link.last_frame_bytes < link.queued_bytes:  # a single message may exceed the limit
            yield "bytes queued for a peer", link.queued_bytes, limits.peer_queue_bytes


def _batch_bytes(entries: Sequence[Entry]) -> int:
    """Return the size of the entries' payloads, or 0 for a single entry, which may exceed any limit."""
    if len(entries) == 1:
        return 0
    return sum(len(entry.payload) for entry in entries)


class Bounds:
    """Samples the sizes in every node after each applied batch, and every few steps of its core."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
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
        """Check the limits that one step of a node's Raft core could exceed, and record coverage events."""
        if effects.accepted:  # a new leader may inherit a larger backlog, but must not add to it
            self._check_backlog(process, core, effects.accepted[-1].index)
        if effects.apply:  # the entries that are released together may exceed the limit
            self._check_log_memory(process, core, effects.apply[0].index - 1)

        limits = process.node.raft.limits
        for message in effects.send:
            if type(message) is AppendEntries and message.entries:
                self._check(process, "entries in one append", len(message.entries), limits.max_entries_per_append)
                self._check(process, "bytes in one append", _batch_bytes(message.entries), limits.max_append_bytes)
                self._count_send(message)

        if type(event) is Loaded and effects.send:
            self._journal.coverage["entries read from disk for a member"] = 1
        if process.server is not None and process.server.quotas.writes.statistics().clients_waiting:
            self._journal.coverage["request waited for its turn"] = 1
        if next(self._steps) % STEPS_PER_SAMPLE == 0:
            self._sample(process)

    def _check_backlog(self, process: NodeProcess, core: Core, last_accepted: int) -> None:
        """Check that a leader's uncommitted and unapplied entries are within their limits.

        ``last_accepted`` is the log index of the last proposal that the leader has just accepted.
        """
        raft = process.node.raft
        limits = raft.limits
        log = core.log
        applied_index = raft.applier.applied_index
        self._check(process, "unapplied entries", log.last_index - applied_index, limits.max_unapplied_entries)
        self._check(process, "uncommitted entries", log.last_index - core.commit_index, limits.max_uncommitted_entries)

        unapplied_bytes = log.bytes_between(applied_index + 1, last_accepted - 1)
        self._check(process, "unapplied bytes before the last entry", unapplied_bytes, limits.max_unapplied_bytes)
        if log.bytes_between(core.commit_index + 1, last_accepted - 1):  # a single entry may exceed the limit
            uncommitted_bytes = log.bytes_between(core.commit_index + 1, last_accepted)
            self._check(process, "uncommitted bytes", uncommitted_bytes, limits.max_uncommitted_bytes)

        self._journal.cover_if("write queued for room in the log", bool(raft.driver.write_queue))

    def _check_log_memory(self, process: NodeProcess, core: Core, up_to_index: int) -> None:
        """Check that the log entries up to ``up_to_index`` that are still in memory fit the memory limit."""
        log = core.log
        later_entries = log.last_index - up_to_index
        entries = log.entries_in_memory - later_entries
        size_bytes = log.bytes_between(1, up_to_index) + entries * ENTRY_OVERHEAD_BYTES
        self._check(process, "bytes of the log in memory", size_bytes, process.node.raft.limits.max_log_memory_bytes)

    def _count_send(self, append: AppendEntries) -> None:
        key = int(self._cluster.clock.now), append.term, append.target, append.entries[0].index
        self._sends[key] += 1
        if self._sends[key] > MAX_RESENDS_PER_S:
            sent = f"node {append.source} sends entry {append.entries[0].index} to node {append.target}"
            self._journal.fail("message-storm", f"{sent} more than {MAX_RESENDS_PER_S} times in a second")

    def _on_applied(self, process: NodeProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        """Check the size of the batch that a node has just applied, check its queues, and record coverage events."""
        raft = process.node.raft
        coverage = self._journal.coverage
        limits = raft.limits
        self._check(process, "entries in one applied batch", len(entries), limits.max_apply_entries)
        self._check(process, "bytes in one applied batch", _batch_bytes(entries), limits.max_apply_bytes)
        if len(entries) > 1:  # a single entry may exceed the limit
            writes = sum(len(reply) if type(reply) is tuple else 1 for reply in replies)
            self._check(process, "writes in one applied batch", writes, limits.max_apply_entries)
        self._sample(process)

        if entries[0].index <= raft.driver.core.log.evicted:
            coverage["entries read from disk for the state machine"] = 1
        log = raft.persistence.statistics().log
        if log.segments + log.removed_segments > 1:
            coverage["log segment rolled over"] = 1
        if process.state_machine.has_checkpointed:
            coverage["database checkpoint"] = 1

    def _sample(self, process: NodeProcess) -> None:
        for name, size, bound in sizes_and_bounds(process):
            if size and size >= bound:
                self._check(process, name, size, bound)

    def _check(self, process: NodeProcess, name: str, size: int, bound: int) -> None:
        if size == bound:
            self._journal.coverage[f"limit reached: {name}"] = 1
        elif size > bound and not process.has_ended:
            self._journal.fail("queue-bound", f"node {process.node_id} has {size} {name}, but the limit is {bound}")
