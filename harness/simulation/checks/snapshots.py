"""Checks every snapshot that a node takes, sends or installs, whatever its state machine.

A snapshot names the term and the configuration of its index, and installing one never moves a node back. A chunk is
sent only as the core has requested it. Progress is reported only for chunks that have arrived.
"""

from collections import Counter
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft import Core
from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.events import ChunkStored, Compact, Effects, Event, Receive, SendChunk
from telegraft.impl.raft.messages import NORMAL, Base, Configuration, InstallSnapshot

MANY_CHUNKS = "snapshot received in many chunks"
RESUMED = "snapshot transfer resumed"
STARTED_OVER = "damaged snapshot transfer started over"
OVERTAKEN = "snapshot transfer overtaken by another"

COVERAGE = (MANY_CHUNKS, RESUMED, STARTED_OVER, OVERTAKEN)


@dataclass
class _Node:
    """What has passed through the core of one process."""

    released_index: int
    unstored_chunks: Counter[Base] = field(default_factory=Counter)
    progress: ChunkStored | None = None  # of an incomplete transfer


class SnapshotChecks:
    """Observes each core."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._journal = journal
        self._terms: dict[int, int] = {}  # of the committed entries, by index
        self._configurations: dict[int, Configuration] = {}  # likewise
        self._requests: Counter[tuple[int, SendChunk]] = Counter()  # the largest size, by sender and sizeless request
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: NodeProcess) -> None:
        node = _Node(process.node.raft.applier.applied_index)
        self._journal.observe(process.node.raft.driver.on_step, partial(self._check_step, process, node))

    def _fail(self, process: NodeProcess, name: str, detail: str) -> None:
        self._journal.fail(name, f"node {process.node_id} {detail}")

    def _check_step(self, process: NodeProcess, node: _Node, _: Core, event: Event, effects: Effects) -> None:
        if process.has_ended:
            return

        if type(event) is Receive and type(event.message) is InstallSnapshot:
            self._check_chunk(process, event.message)
        elif type(event) is Compact:
            self._check_base(process, "takes", event.snapshot)
        elif type(event) is ChunkStored:
            self._check_progress(process, node, event)
        for request in effects.chunks:
            key = (process.node_id, replace(request, limit_bytes=0))
            self._requests[key] = max(self._requests[key], request.limit_bytes)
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

    def _check_chunk(self, process: NodeProcess, chunk: InstallSnapshot) -> None:
        got = f"gets {len(chunk.data)} bytes at {chunk.offset} of snapshot {chunk.base.index} from node {chunk.source}"
        request = SendChunk(chunk.target, chunk.term, chunk.base, chunk.offset, 0, chunk.round)
        if self._requests[chunk.source, request] < max(len(chunk.data), 1):
            self._fail(process, "snapshot-transfer", f"{got}, whose core did not request that in term {chunk.term}")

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
