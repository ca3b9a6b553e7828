"""Snapshots on their way between members, piece by piece.

Theory of operation
-------------------
*Sending.* The core asks for one piece at a time for each member and waits for the answer, so at most one read for each
member waits here; a later request replaces an earlier one. A transfer that begins, or starts over because what arrived
was damaged, begins with reading the whole snapshot: the file may have been damaged since it was last read. If the
snapshot is gone, because a newer one has replaced it, the core is told that the piece did not arrive (``Unreachable``),
and begins again with the newest.

*Receiving.* Pieces are stored in the order in which they arrive, and the core is told how far the snapshot has got. A
piece that does not fit the queue, or the disk, is dropped like a lost message: the leader sends it again. When all is
there and verified, the core makes the snapshot the beginning of its log and has the state machine replaced
(``applying``).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import msgspec
import structlog
import trio

from impl.node.disk_io import RunBlocking
from impl.node.driver import Driver
from impl.raft.events import ChunkStored, SendChunk, StoreChunk, Unreachable
from impl.raft.messages import Base, InstallSnapshot, Message, NodeId
from impl.storage.errors import DiskFull, SnapshotMissing
from impl.storage.snapshots import SnapshotStore

MAX_RECEIVED_PIECES = 8
"""Pieces that wait to be stored: the leader sends one at a time, and repeats one only after an election timeout."""

SENDING_S = 5.0
"""How long a snapshot counts as being sent after a piece was last asked for: a lost piece is asked for again sooner."""

STUCK_S = 30.0
"""The same after the transfer last got further: on the slowest usable link, a piece takes less."""

log = structlog.get_logger()


class TransfersStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    sent_pieces: int
    sent_bytes: int
    received_pieces: int
    received_bytes: int


class _Transfer(msgspec.Struct):
    """A snapshot on its way to a member."""

    reached: tuple[int, int]  # the snapshot's last index, and the greatest offset that was asked for
    moved_s: float  # when that offset was asked for first
    asked_s: float  # when any piece was asked for last

    @property
    def ends_s(self) -> float:
        """The time until which it counts as being sent, if no further piece is asked for."""
        return min(self.asked_s + SENDING_S, self.moved_s + STUCK_S)


class Transfers:
    """Both ends of the transfers of one node."""

    def __init__(
        self,
        store: SnapshotStore,
        driver: Driver,
        run_blocking: RunBlocking,
        send: Callable[[Message], object],
        missing: Callable[[Base, SnapshotMissing], None],
    ) -> None:
        """``missing`` is told of a snapshot that cannot be read."""
        self._store = store
        self._driver = driver
        self._run_blocking = run_blocking
        self._send = send
        self._missing = missing
        self._wanted: dict[NodeId, SendChunk] = {}
        self._transfers: dict[NodeId, _Transfer] = {}  # those that could be read
        self._begun: dict[NodeId, tuple[Base, int]] = {}  # by member: the snapshot sent last, and how far, in bytes
        self._send_wake = trio.Event()
        self._received: deque[StoreChunk] = deque()
        self._store_wake = trio.Event()
        self._sent_pieces = self._sent_bytes = self._received_pieces = self._received_bytes = 0

    # --- sending -----------------------------------------------------------------------------------------------------

    def sends_until_s(self) -> float:
        """The time until which any transfer counts as being sent, if no further piece is asked for (trio's time)."""
        return max((transfer.ends_s for transfer in self._transfers.values()), default=float("-inf"))

    def start_over(self) -> None:
        """There is another snapshot to send: each transfer begins with reading all of it."""
        self._begun.clear()

    def send_chunk(self, wanted: SendChunk) -> None:
        """Read and send a piece, soon."""
        self._wanted[wanted.target] = wanted
        now, reached = trio.current_time(), (wanted.base.index, wanted.offset)
        transfer = self._transfers.get(wanted.target)
        if transfer is None or now >= transfer.asked_s + SENDING_S:
            transfer = self._transfers[wanted.target] = _Transfer(reached, now, now)  # the one before is over
        transfer.asked_s = now
        if reached > transfer.reached:
            transfer.reached, transfer.moved_s = reached, now
        self._send_wake.set()

    async def send_pieces(self) -> None:
        """Send the pieces that are asked for, for ever. Raises ``StorageError``."""
        while True:
            await self._send_wake.wait()
            self._send_wake = trio.Event()
            while self._wanted:
                wanted = self._wanted.pop(next(iter(self._wanted)))
                try:
                    data, total_bytes = await self._run_blocking(
                        self._store.read, wanted.base, wanted.offset, wanted.limit_bytes, self._begins(wanted)
                    )
                except SnapshotMissing as error:
                    self._transfers.pop(wanted.target, None)
                    self._missing(wanted.base, error)
                    self._driver.post(Unreachable(wanted.target))
                    continue
                end = wanted.offset + len(data)
                self._begun[wanted.target] = wanted.base, (end if end == total_bytes else wanted.offset)
                self._sent_pieces += 1
                self._sent_bytes += len(data)
                self._send(self._piece(wanted, data, total_bytes))

    def _begins(self, wanted: SendChunk) -> bool:
        """Whether a transfer begins, or starts over; not if a first piece of several is only sent again."""
        return wanted.offset == 0 and self._begun.get(wanted.target) != (wanted.base, 0)

    def _piece(self, wanted: SendChunk, data: bytes, total_bytes: int) -> InstallSnapshot:
        settings = self._driver.core.settings
        return InstallSnapshot(
            group=settings.group,
            source=settings.node_id,
            target=wanted.target,
            term=wanted.term,
            base=wanted.base,
            offset=wanted.offset,
            data=data,
            total_bytes=total_bytes,
            round=wanted.round,
        )

    # --- receiving ---------------------------------------------------------------------------------------------------

    def store_chunk(self, piece: StoreChunk) -> None:
        """Store a piece, soon; dropped if too many wait."""
        if len(self._received) < MAX_RECEIVED_PIECES:
            self._received.append(piece)
            self._store_wake.set()

    async def store_pieces(self) -> None:
        """Store the pieces that arrive, for ever. Raises ``StorageError``."""
        while True:
            await self._store_wake.wait()
            self._store_wake = trio.Event()
            while self._received:
                piece = self._received.popleft()
                try:
                    so_far = await self._run_blocking(
                        self._store.store, piece.base, piece.offset, piece.data, piece.total_bytes
                    )
                except DiskFull as error:
                    log.warning("no room for a snapshot: the leader will send it again", error=str(error))
                    continue
                self._received_pieces += 1
                self._received_bytes += len(piece.data)
                self._driver.post(ChunkStored(piece.base, so_far.bytes, so_far.complete))

    def statistics(self) -> TransfersStatistics:
        return TransfersStatistics(
            sent_pieces=self._sent_pieces,
            sent_bytes=self._sent_bytes,
            received_pieces=self._received_pieces,
            received_bytes=self._received_bytes,
        )
