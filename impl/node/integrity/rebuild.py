"""Rebuilds a state that differs from the majority's, and sends snapshots to peers that do so.

The node goes out of service, and creates the file ``diverged`` so that it stays so after a restart. It fetches a
confirmed snapshot from a member of the majority, sets its state aside, installs the snapshot, and applies its log from
there. It serves again once a comparison has confirmed the result. Any step may be interrupted and repeated.

A node that has lost both its snapshot and its state gets them back in the same way, from any peer.

Raft is not involved: the node keeps its log and its vote, and goes on replicating.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import structlog
import trio

from telegraft.impl.node.alarms import DIVERGED, Alarms
from telegraft.impl.node.comparison.rounds import Comparisons
from telegraft.impl.node.comparison.suspicion import Suspicion
from telegraft.impl.node.comparison.tally import TRUSTED
from telegraft.impl.node.disk.data_directory import FETCHED
from telegraft.impl.node.disk.state_marker import DIFFERED, create_marker, remove_marker
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.snapshots.attempts import Attempts
from telegraft.impl.node.snapshots.retention import RetainedSnapshots
from telegraft.impl.node.snapshots.taker import Snapshotter
from telegraft.impl.node.snapshots.transfer import ChunkRequests
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.chunk_schedule import ChunkSchedule
from telegraft.impl.raft.messages import Base, NodeId
from telegraft.impl.runtime import log_events
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.snapshots import MAX_CHUNK_BYTES, Snapshot

FETCH_KIND = 106
CHUNK_KIND = 107
"""Kinds of messages between nodes. The numbers are part of the wire format."""

POLL_S = 0.05

MIN_EXTRA_WAIT_S = 1.0
MAX_EXTRA_WAIT_S = 300.0
"""A peer verifies its whole snapshot before the first chunk, and a node without a state cannot tell how long that
takes. So it waits longer after each timeout, by up to this much."""

NO_STATE = "its snapshot and its state are lost, and it needs a peer's snapshot or its own back"


log = structlog.get_logger()


class _Fetch(msgspec.Struct, frozen=True, array_like=True):
    """Asks for a chunk of the confirmed snapshot at ``index``, or else for the first chunk of a later one."""

    index: int
    offset: int
    accepts_stored: bool = False  # the newest snapshot will do, even if no majority can confirm it again
    limit_bytes: int = MAX_CHUNK_BYTES  # the sender has its own limit too


class _Chunk(msgspec.Struct, frozen=True, array_like=True):
    base: Base
    offset: int
    data: bytes
    total_bytes: int


@dataclass(eq=False, repr=False, kw_only=True)
class Rebuilder:
    """Both sides of the rebuilding of a state."""

    data_dir: Path
    tick_s: float
    driver: Driver
    applier: Applier[Any]
    comparisons: Comparisons
    suspicion: Suspicion
    snapshots: RetainedSnapshots
    snapshotter: Snapshotter
    attempts: Attempts
    transfers: TransferProgress
    alarms: Alarms
    environment: Environment
    run_blocking: RunBlocking
    notify: Callable[[NodeId, int, bytes], None]
    loss_ticks: Callable[[NodeId], int]  # see ``Pings.loss_ticks``

    def __post_init__(self) -> None:
        # This node may have a wrong snapshot with the same name.
        self._incoming = self.snapshots.store.sibling(FETCHED)
        self._source: NodeId | None = None  # of the snapshot that is being fetched
        self._extra_wait_s = 0.0
        self._send_chunk, self._chunks = trio.open_memory_channel[_Chunk](self.environment.limits.max_queued_chunks)
        self._fetches: ChunkRequests[_Fetch] = ChunkRequests(self.environment.limits)
        self._served: dict[NodeId, Snapshot] = {}  # the snapshot that each peer has last got a chunk of
        if self._lacks_state:
            self.alarms.activate(DIVERGED, NO_STATE)
            self.suspicion.raised.notify()
        elif self.suspicion.reason is not None:
            self.suspicion.leave_service(self.suspicion.reason)

    @property
    def _lacks_state(self) -> bool:
        """Whether neither the state nor a snapshot reaches the start of the log."""
        return self.snapshots.newest is None and self.applier.applied_index < self.driver.core.log.base.index

    # --- on the node that has diverged -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Background task: rebuild the state whenever it has diverged. Raises ``StorageError``."""
        attempts = count()
        while True:
            await self.suspicion.raised.wait()
            while DIVERGED in self.alarms:
                is_rebuilding = self.suspicion.evidence is not None
                with suppress(DiskFull):
                    await self._try_to_return(next(attempts))
                if DIVERGED in self.alarms:
                    # The first rebuild starts at once. A repeated one pauses, because all members export for it.
                    is_first_evidence = self.suspicion.evidence is not None and not is_rebuilding
                    await trio.sleep(0 if is_first_evidence else self.comparisons.min_pause_s)

    async def _try_to_return(self, attempt: int) -> None:
        """Rebuild the state if it is known to differ, and return to service if a new comparison confirms it."""
        peers = self.driver.core.peers
        if self._lacks_state and peers:
            await self.driver.leader_known.wait()
            await self._rebuild(peers[attempt % len(peers)], 0)
        if self._lacks_state:
            return

        evidence = self.suspicion.evidence
        if evidence is not None:
            await self.run_blocking(create_marker, self.environment.disk, self.data_dir, DIFFERED)
            sources = evidence.tally.agreeing()
            await self._rebuild(sources[attempt % len(sources)], evidence.round.index)

        await self.driver.leader_known.wait()
        part = await self.comparisons.compare(is_full=True)
        if part is not None and part.result in TRUSTED:
            await self.run_blocking(self._remove_marker)
            has_diverged_again = self.suspicion.evidence is not None and self.suspicion.evidence.number >= part.number
            if not has_diverged_again:
                self.suspicion.evidence = None
                self.alarms.clear(DIVERGED)
        elif part is None or part.result != "diverged":
            # The state may be right by now, and must not replace the one that was set aside.
            self.suspicion.evidence = None

    def _remove_marker(self) -> None:
        self._incoming.clear()
        remove_marker(self.environment.disk, self.data_dir)

    async def _rebuild(self, source: NodeId, index: int) -> None:
        """Try to replace the state and the newest snapshot with a snapshot from ``source`` at ``index`` or later."""
        snapshot = await self._copy_snapshot(source, index)
        if snapshot is None:
            return
        assert DIVERGED in self.alarms, "a state is replaced only while it is out of service"
        with self.snapshots.held(snapshot):
            self.snapshots.adopt(snapshot, is_confirmed=not self._lacks_state)
            await self.applier.rebuild(snapshot.base)
        log.warning(log_events.STATE_REBUILT_FROM_PEER, peer=source, index=snapshot.base.index)

    async def _copy_snapshot(self, source: NodeId, index: int) -> Snapshot | None:
        """Fetch a snapshot at ``index`` or later from the peer ``source``, store it and return it.

        Return None if the transfer fails, or if the snapshot cannot become this node's newest.
        """
        core = self.driver.core
        await self.run_blocking(self._incoming.clear)
        newest_index = core.snapshot.index if core.snapshot else 0
        assert self._source is None, "one snapshot is fetched at a time"
        self._source = source
        try:
            base = await self._fetch(source, max(index, newest_index))
        finally:
            self._source = None
        if base is None:
            return None

        # The snapshot is usable only once this node has got as far. Without a state, it applies nothing.
        def reached() -> int:
            return core.released_index if self._lacks_state else self.applier.applied_index

        with trio.move_on_after(self.comparisons.peer_timeout_s) as waiting:
            while (before := reached()) < base.index:
                await trio.sleep(POLL_S)
                if reached() > before:
                    waiting.relative_deadline = self.comparisons.peer_timeout_s
        if reached() < base.index or core.log.term_at(base.index) != base.term:
            return None
        if self.comparisons.must_abstain:
            return None

        snapshot = await self.attempts.copy_from(self._incoming, base)
        await self.run_blocking(self._incoming.clear)
        if core.snapshot is not None and core.snapshot.index > base.index:
            return None  # the leader has sent a later one meanwhile
        return snapshot

    async def _fetch(self, source: NodeId, index: int) -> Base | None:
        """Download a snapshot at ``index`` or later from ``source``. Return its log position, or None on failure."""
        timeout_s = self.comparisons.peer_timeout_s + self._extra_wait_s
        schedule = ChunkSchedule(self.driver.core.settings, probe_ticks=math.ceil(timeout_s / 2 / self.tick_s))
        accepts_stored = self._lacks_state
        stalled_s = self.environment.limits.transfer_stalled_s
        started_s = trio.current_time()
        deadline = started_s + timeout_s
        while (began_s := trio.current_time()) < deadline:
            for offset, size_bytes in schedule.take_due():
                request = _Fetch(index, offset, accepts_stored, size_bytes)
                self.notify(source, FETCH_KIND, msgspec.msgpack.encode(request))

            chunk = await self._next_chunk(index, schedule.stored_bytes)
            stored_bytes = schedule.stored_bytes
            if chunk is not None:
                stored = await self.run_blocking(
                    self._incoming.store, chunk.base, chunk.offset, chunk.data, chunk.total_bytes
                )
                if stored.complete:
                    self._extra_wait_s = 0.0
                    return chunk.base
                if not stored.bytes:
                    return None  # it arrived damaged
                index = chunk.base.index
                stored_bytes = stored.bytes
                # The more time a restart would waste, the longer an outage may be.
                now_s = trio.current_time()
                deadline = now_s + timeout_s + min(now_s - started_s, stalled_s)

            schedule.tick(int(trio.current_time() / self.tick_s) - int(began_s / self.tick_s))
            schedule.allow_for_losses(self.loss_ticks(source))
            schedule.reported(stored_bytes)

        self._extra_wait_s = min(2 * self._extra_wait_s + MIN_EXTRA_WAIT_S, MAX_EXTRA_WAIT_S)
        return None

    async def _next_chunk(self, index: int, offset: int) -> _Chunk | None:
        """Return the chunk at this position or the first of a later snapshot, if one arrives within ``POLL_S``."""
        with trio.move_on_after(POLL_S):
            async for chunk in self._chunks:
                begins_later = chunk.base.index > index and chunk.offset == 0
                if begins_later or (chunk.base.index, chunk.offset) == (index, offset):
                    return chunk
        return None

    def receive_chunk(self, source: NodeId, body: bytes) -> None:
        if source == self._source:
            with suppress(msgspec.MsgspecError, ValueError, RecursionError, trio.WouldBlock):
                self._send_chunk.send_nowait(msgspec.msgpack.decode(body, type=_Chunk))

    # --- on its peers ------------------------------------------------------------------------------------------------

    def receive_fetch(self, source: NodeId, body: bytes) -> None:
        if self.driver.core.configuration.member(source) is not None:
            with suppress(msgspec.MsgspecError, ValueError, RecursionError):
                self._fetches.put(source, msgspec.msgpack.decode(body, type=_Fetch))

    async def serve(self) -> None:
        """Background task: send the chunks that peers ask for."""
        while True:
            peer, request = await self._fetches.take()
            with suppress(NotDone):  # the snapshot is gone, and the peer asks again
                await self._serve(peer, request)

    async def _serve(self, peer: NodeId, request: _Fetch) -> None:
        """Send ``peer`` the requested chunk of a confirmed snapshot, or else the first chunk of a newer one."""
        snapshot = self._served.pop(peer, None)
        if snapshot is None or snapshot.base.index != request.index or not request.offset:
            snapshot = self.snapshots.newest if request.accepts_stored else None
        if snapshot is None or snapshot.base.index < request.index or not self.snapshots.may_send(snapshot.base):
            snapshot = await self.snapshotter.confirmed(request.index)
        if snapshot is None:
            self._fetches.discard(peer)  # each would cost another comparison
            return

        offset = request.offset if snapshot.base.index == request.index else 0
        self.transfers.note_request(peer, snapshot.base.index, offset)
        limit_bytes = min(max(request.limit_bytes, 1), self.environment.limits.snapshot_chunk_bytes)
        with self.snapshots.held(snapshot):
            data = await self.snapshots.read(snapshot, offset, limit_bytes, reverify=offset == 0)
        if offset == 0:
            self._fetches.discard(peer)  # they were made without this chunk, and would each verify the file again
        self._served[peer] = snapshot
        self.notify(peer, CHUNK_KIND, msgspec.msgpack.encode(_Chunk(snapshot.base, offset, data, snapshot.size_bytes)))
