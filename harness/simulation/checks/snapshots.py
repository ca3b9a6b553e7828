"""Checks every snapshot that a node takes, sends or installs, whatever its state machine.

A snapshot names the term and the configuration of its index, and installing one never moves a node back. A chunk is
sent only as the core has requested it. Progress is reported only for chunks that have arrived.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import astuple

from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from impl.raft import Core
from impl.raft.configuration import configuration_of
from impl.raft.events import ChunkStored, Compact, Effects, Event, SendChunk
from impl.raft.messages import NORMAL, Base, Configuration, InstallSnapshot
from impl.storage.snapshots import MAX_CHUNK_BYTES
from impl.transport.framing import WireMessage

MANY_CHUNKS = "snapshot received in many chunks"
RESUMED = "snapshot transfer resumed"
STARTED_OVER = "damaged snapshot transfer started over"
OVERTAKEN = "snapshot transfer overtaken by another"

COVERAGE = (MANY_CHUNKS, RESUMED, STARTED_OVER, OVERTAKEN)


@dataclass
class _Node:
    """What has passed through the core of one process."""

    released_index: int
    requests: Counter[SendChunk] = field(default_factory=Counter)  # not served yet
    sent_chunks: int = 0
    sent_bytes: int = 0
    unstored_chunks: Counter[Base] = field(default_factory=Counter)
    progress: ChunkStored | None = None  # of an incomplete transfer


class SnapshotChecks:
    """Observes each core, and the chunks that each node gives to its transport."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._journal = journal
        self._terms: dict[int, int] = {}  # of the committed entries, by index
        self._configurations: dict[int, Configuration] = {}  # likewise
        cluster.on_start.append(self._observe)

    def _observe(self, process: NodeProcess) -> None:
        assert process.server is not None
        node = _Node(process.node.raft.applier.applied_index)
        self._check_counters_at_start(process)
        send = process.server.network.send

        def checked_send(message: WireMessage) -> bool:
            if type(message) is InstallSnapshot and not process.has_ended:
                self._check_chunk(process, node, message)
            return send(message)

        process.server.network.send = checked_send  # type: ignore[method-assign]
        process.node.raft.driver.on_step.append(partial(self._check_step, process, node))

    def _fail(self, process: NodeProcess, name: str, detail: str) -> None:
        self._journal.fail(name, f"node {process.node_id} {detail}")

    def _check_counters_at_start(self, process: NodeProcess) -> None:
        snapshots = process.node.raft.snapshotter.statistics()
        transfers = process.node.raft.transfers.statistics()
        if any((snapshots.taken, snapshots.failed, snapshots.lost, snapshots.last_seconds, *astuple(transfers))):
            self._fail(process, "snapshot-statistics", f"has not run yet, but reports {snapshots} and {transfers}")

    def _check_step(self, process: NodeProcess, node: _Node, _: Core, event: Event, effects: Effects) -> None:
        if process.has_ended:
            return

        if type(event) is Compact:
            self._check_base(process, "takes", event.snapshot)
        elif type(event) is ChunkStored:
            self._check_progress(process, node, event)
        for request in effects.chunks:
            node.requests[request] += 1
        for chunk in effects.store:
            node.unstored_chunks[chunk.base] += 1

        if (base := effects.restore) is not None:
            self._check_base(process, "installs", base)
            if base.index <= node.released_index:
                detail = f"installs a snapshot of entry {base.index}, but has reached entry {node.released_index}"
                self._fail(process, "snapshot-order", detail)
            node.released_index = base.index

        for entry in effects.apply:
            node.released_index = entry.index
            self._terms[entry.index] = entry.term
            if entry.kind != NORMAL and (configuration := configuration_of(entry)):
                self._configurations[entry.index] = configuration

    def _check_base(self, process: NodeProcess, verb: str, base: Base) -> None:
        """Compare a snapshot with the committed entries. Those that are released from disk are not observed."""
        snapshot = f"{verb} a snapshot of entry {base.index}"
        term = self._terms.get(base.index, base.term)
        if term != base.term:
            self._fail(process, "snapshot-base", f"{snapshot} with term {base.term}, but the entry has term {term}")

        changed_at = max((index for index in self._configurations if index <= base.index), default=0)
        configuration = self._configurations.get(base.configuration_index, base.configuration)
        if not changed_at <= base.configuration_index <= base.index or configuration != base.configuration:
            named = f"the voters {list(base.configuration.voters)} of entry {base.configuration_index}"
            self._fail(process, "snapshot-base", f"{snapshot} with {named}, not the members of entry {changed_at}")

    def _check_chunk(self, process: NodeProcess, node: _Node, chunk: InstallSnapshot) -> None:
        sent = f"sends node {chunk.target} {len(chunk.data)} bytes at {chunk.offset} of snapshot {chunk.base.index}"
        limit_bytes = process.node.raft.limits.snapshot_chunk_bytes
        request = SendChunk(chunk.target, chunk.term, chunk.base, chunk.offset, limit_bytes, chunk.round)
        node.requests[request] -= 1
        if node.requests[request] < 0:
            self._fail(process, "snapshot-transfer", f"{sent} in term {chunk.term}, which its core did not request")
        if len(chunk.data) > min(limit_bytes, MAX_CHUNK_BYTES):
            self._fail(process, "snapshot-transfer", f"{sent}, but the limit is {limit_bytes}")

        node.sent_chunks += 1
        node.sent_bytes += len(chunk.data)
        reported = process.node.raft.transfers.statistics()
        if (reported.sent_chunks, reported.sent_bytes) != (node.sent_chunks, node.sent_bytes):
            detail = f"has sent {node.sent_chunks} chunks with {node.sent_bytes} bytes, but reports {reported}"
            self._fail(process, "snapshot-transfer", detail)

    def _check_progress(self, process: NodeProcess, node: _Node, stored: ChunkStored) -> None:
        node.unstored_chunks[stored.base] -= 1
        if node.unstored_chunks[stored.base] < 0:
            detail = f"reports progress with snapshot {stored.base.index} without having received a chunk of it"
            self._fail(process, "snapshot-transfer", detail)

        cover_if = self._journal.cover_if
        chunk_bytes = process.node.raft.limits.snapshot_chunk_bytes
        if node.progress is None:
            cover_if(RESUMED, stored.received_bytes > chunk_bytes and not stored.complete)
        elif node.progress.base == stored.base:
            cover_if(STARTED_OVER, stored.received_bytes < node.progress.received_bytes)
            cover_if(MANY_CHUNKS, stored.complete and stored.received_bytes > 3 * chunk_bytes)
        else:
            cover_if(OVERTAKEN, has_occurred=True)
        node.progress = None if stored.complete else stored
