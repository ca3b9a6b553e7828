"""Sends and receives snapshots in chunks.

*Sending.* The core requests a window of chunks for each member, which are read and sent in order. Each transfer, or
restart after corruption, first verifies the whole file. If the snapshot is gone, the core gets ``Unreachable`` and
starts over with the newest. The same happens if the snapshot is so old that a new one is taken for the member, which is
done only while no other transfer is active. A member that needs a snapshot meanwhile waits for the new one too.

*Receiving.* Chunks are stored in arrival order, and progress is reported to the core. If the queue or the disk is full,
the chunk is dropped and the leader resends it. Once the snapshot is complete and verified, the core resets its log to
it and has ``applier`` restore the state.
"""

from collections import deque
from collections.abc import Awaitable, Callable

import msgspec
import structlog
import trio

from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.node.threads.disk_io import RunBlocking, run_once_space_allows
from telegraft.impl.raft.events import ChunkStored, SendChunk, StoreChunk, Unreachable
from telegraft.impl.raft.messages import Base, InstallSnapshot, Message, NodeId
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.errors import DiskFull, SnapshotMissing
from telegraft.impl.storage.snapshots import SnapshotStore

log = structlog.get_logger()


class ChunkRequests[T]:
    """A bounded queue of requests for each peer. Peers take turns."""

    def __init__(self, limits: Limits) -> None:
        self._max_requests = 2 * limits.max_queued_chunks  # a window, and one that was given up
        self._queues: dict[NodeId, deque[T]] = {}
        self._wake = Wakeup()

    def put(self, peer: NodeId, request: T) -> None:
        """Queue a request. If the queue is full, the request is lost, and a later probe finds the gap."""
        queue = self._queues.setdefault(peer, deque())
        if len(queue) < self._max_requests:
            queue.append(request)
            self._wake.notify()

    def discard(self, peer: NodeId) -> None:
        self._queues.pop(peer, None)

    async def take(self) -> tuple[NodeId, T]:
        while not self._queues:
            await self._wake.wait()
        peer = next(iter(self._queues))
        queue = self._queues.pop(peer)
        request = queue.popleft()
        if queue:
            self._queues[peer] = queue
        return peer, request


class SnapshotTransferStatistics(msgspec.Struct):
    """Counters of the snapshot chunks and bytes sent and received since process start."""

    sent_chunks: int = 0
    sent_bytes: int = 0
    received_chunks: int = 0
    received_bytes: int = 0


class SnapshotTransfers:
    """Handles a node's outgoing and incoming snapshot transfers."""

    def __init__(
        self,
        store: SnapshotStore,
        progress: TransferProgress,
        driver: Driver,
        run_blocking: RunBlocking,
        send: Callable[[Message], object],
        missing: Callable[[Base, SnapshotMissing], None],
        renew: Callable[[], Awaitable[bool]],
        limits: Limits = DEFAULT_LIMITS,
    ) -> None:
        self._store = store
        self.progress = progress
        self._driver = driver
        self._run_blocking = run_blocking
        self._send = send
        self._missing = missing  # called when a snapshot cannot be read
        self._renew = renew  # see ``Snapshotter.renew``
        self._limits = limits

        self._requests: ChunkRequests[SendChunk] = ChunkRequests(limits)
        self._renewed_for: set[NodeId] = set()  # members that have got nothing of the snapshot taken for them
        self._received: deque[StoreChunk] = deque()
        self._store_wake = trio.Event()
        self._counters = SnapshotTransferStatistics()

    def check_invariants(self) -> None:
        assert len(self._received) <= self._limits.max_queued_chunks, "the received chunks fit their queue"
        self.progress.check_invariants()

    # --- sending -----------------------------------------------------------------------------------------------------

    def send_chunk(self, request: SendChunk) -> None:
        """Queue the Raft core's request to read a chunk of a snapshot and send it to another member."""
        self._requests.put(request.target, request)
        self.progress.note_request(request.target, request.base.index, request.offset)

    async def send_chunks(self) -> None:
        """Background task: read the requested snapshot chunks and send them to peers. Raises ``StorageError``."""
        while True:
            _, request = await self._requests.take()
            await self._serve(request)

    async def _serve(self, request: SendChunk) -> None:
        """Read the requested snapshot chunk and send it to the peer.

        If the snapshot is gone or a newer one has just been taken, report the peer as unreachable instead. That makes
        the Raft core restart the transfer with the newest snapshot.
        """
        peer = request.target
        if self._may_renew(request) and await self._renew():
            self._renewed_for.add(peer)
            self._requests.discard(peer)
            self._driver.post(Unreachable(peer, is_link_at_fault=False))
            return

        try:
            data, total_bytes = await run_once_space_allows(
                self._run_blocking,
                self._store.read,
                request.base,
                request.offset,
                request.limit_bytes,
                self.progress.begins(request),
            )
        except SnapshotMissing as error:
            self.progress.end(peer)
            self._requests.discard(peer)
            self._missing(request.base, error)
            self._driver.post(Unreachable(peer, is_link_at_fault=False))
            return

        assert len(data) <= request.limit_bytes, "a chunk is no larger than requested"

        # After the last chunk, a request for offset 0 is a restart, even if the snapshot has only one chunk.
        is_last = request.offset + len(data) >= total_bytes
        position = total_bytes if is_last else request.offset
        self.progress.note_sent(peer, request.base, position)
        self._renewed_for.discard(peer)

        self._counters.sent_chunks += 1
        self._counters.sent_bytes += len(data)
        self._send(self._message(request, data, total_bytes))

    def _may_renew(self, request: SendChunk) -> bool:
        """Return whether a fresh snapshot may be taken before this chunk request is served.

        That is allowed once, at the start of a transfer, and only if it would interrupt no transfer to another peer.
        A transfer that resumes on a new connection keeps its snapshot.
        """
        if self.progress.partly_sent():
            return False
        is_alone = self.progress.receivers() <= {request.target}
        return is_alone and self.progress.begins(request) and request.target not in self._renewed_for

    def _message(self, request: SendChunk, data: bytes, total_bytes: int) -> InstallSnapshot:
        settings = self._driver.core.settings
        return InstallSnapshot(
            group=settings.group,
            source=settings.node_id,
            target=request.target,
            term=request.term,
            base=request.base,
            offset=request.offset,
            data=data,
            total_bytes=total_bytes,
            round=request.round,
        )

    # --- receiving ---------------------------------------------------------------------------------------------------

    def store_chunk(self, chunk: StoreChunk) -> None:
        """Queue a received chunk, or drop it if the queue is full."""
        if len(self._received) < self._limits.max_queued_chunks:
            self._received.append(chunk)
            self._store_wake.set()

    async def store_chunks(self) -> None:
        """Background task: write the received snapshot chunks to disk. Raises ``StorageError``."""
        while True:
            await self._store_wake.wait()
            self._store_wake = trio.Event()
            while self._received:
                chunk = self._received.popleft()
                try:
                    progress = await self._run_blocking(
                        self._store.store, chunk.base, chunk.offset, chunk.data, chunk.total_bytes
                    )
                except DiskFull as error:
                    log.warning("no space for a snapshot chunk; the leader will resend it", error=str(error))
                    continue
                self._counters.received_chunks += 1
                self._counters.received_bytes += len(chunk.data)
                self._driver.post(ChunkStored(chunk.base, progress.bytes, progress.complete))

    def statistics(self) -> SnapshotTransferStatistics:
        return msgspec.structs.replace(self._counters)
