"""Writes the snapshots that no majority confirms, and verifies them with this node's own data.

The live state has no checksums, but the previous snapshot and the log do. So the application replays them into a
scratch state, and the snapshot is written from that. The live state is only hashed, to find out whether it differs.

If the previous snapshot or the log is lost, or the user's code provably gives other results than were acknowledged, the
live state is the best copy. It must then pass its full check, and its draft must be imported once, so that a node can
start from it. That does not reveal a changed value.

If the states differ and nothing shows whether that code did the same, either may be right. Then no snapshot is written,
and the state and the log both stay.

Every draft is read back before it is published. That is the only check for an application without ``replay``.

The work runs on an ordinary thread. The low-priority thread would hold the GIL for longer, and logins wait for it.
"""

import errno
import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

import structlog
import trio

from telegraft.impl.node.state_machine import (
    Application,
    CannotReplay,
    NotVerified,
    ReplayDisputed,
    SnapshotAbandoned,
    SnapshotSource,
    StateDigest,
)
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.storage.errors import StorageError, StorageFailed
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore
from telegraft.impl.storage.wal import Wal

TEMPORARY_ERRNOS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EACCES, errno.EPERM})
"""A read that fails with one of these says nothing about the file's content."""


log = structlog.get_logger()


class Written(NamedTuple):
    """A complete snapshot, and whether the live state was found to differ from it."""

    snapshot: Snapshot
    state_differs: bool = False


class _Live(NamedTuple):
    """What a replay is compared with."""

    digest: StateDigest | None  # None if the state is unreadable
    effects: frozenset[object]


def _unreadable(what: str, error: Exception | None = None) -> NotVerified:
    """Return the error for a part of a replay that cannot be read. Only a lost part lets the live state replace it."""
    if isinstance(error, StorageFailed) and error.error.errno in TEMPORARY_ERRNOS:
        return NotVerified(f"{what} cannot be read now: {error.error}")
    if isinstance(error, StorageFailed):  # the node goes on without this part, so nothing else reports the disk's error
        log.warning("a read for the verification of a snapshot failed", part=what, error=str(error))
    return CannotReplay(f"{what} is damaged or missing")


@dataclass(eq=False, repr=False, kw_only=True)
class SnapshotVerifier:
    """Writes one snapshot at a time. Each method may raise ``NotVerified``, ``SnapshotAbandoned`` or ``DiskFull``."""

    application: Application
    store: SnapshotStore
    log: RaftLog
    wal: Wal
    run_blocking: RunBlocking
    timer_s: Callable[[], float]
    note_export: Callable[[float], None]

    def __post_init__(self) -> None:
        self._check_started_s: float | None = None  # set during the full check of the live state
        self._is_canceled = False
        self._steps = 0

    @property
    def can_verify(self) -> bool:
        return self.application.replay is not None

    @property
    def progress(self) -> int:
        """A count that grows with the work. A full check reports no steps, so each of its seconds counts as one."""
        started_s = self._check_started_s
        return self._steps if started_s is None else self._steps + int(self.timer_s() - started_s)

    async def _run[T](self, state: SnapshotSource, function: Callable[..., T], *arguments: object) -> T:
        """Call a function on a thread. End it early if the caller is canceled, so that it does not delay shutdown."""
        self._is_canceled = False
        done = trio.Event()

        async def end_on_cancel() -> None:
            try:
                await done.wait()
            except trio.Cancelled:  # not raised again, because a snapshot that is complete must reach the caller
                self._is_canceled = True
                state.close()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_on_cancel)
            try:
                return await self.run_blocking(function, *arguments)
            except Exception as error:  # the nursery would wrap it in a group
                failure = error
            finally:
                done.set()

        if isinstance(failure, NotVerified | SnapshotAbandoned):
            await trio.lowlevel.checkpoint_if_cancelled()  # a cancellation is no failed attempt
        raise failure

    def _step(self) -> None:
        self._steps = self.progress + 1
        self._check_started_s = None
        if self._is_canceled:
            raise NotVerified("the snapshot was canceled")

    def _export(self, state: SnapshotSource, write: Callable[[bytes], object] = lambda _: None) -> bytes:
        """Pass a state to ``write``, and return the hash of its bytes."""
        exported = hashlib.sha256()

        def consume(block: bytes) -> None:
            self._step()
            exported.update(block)
            write(block)

        state.write_to(consume)
        return exported.digest()

    def _export_live(self, state: SnapshotSource, write: Callable[[bytes], object] = lambda _: None) -> bytes | None:
        """Like ``_export``, but return None if the state is unreadable."""
        started_s = self.timer_s()
        try:
            digest = self._export(state, write)
        except self.application.storage_errors as error:
            if not self.application.is_damage(error):
                raise
            return None
        finally:
            state.close()  # an open view keeps later writes from being checkpointed
        self.note_export(self.timer_s() - started_s)
        return digest

    def _read_back(self, blocks: Iterable[bytes], exported: bytes | None) -> Iterator[bytes]:
        """Yield the blocks of a draft, and raise at their end unless they have the hash ``exported``."""
        stored = hashlib.sha256()
        for block in blocks:
            self._step()
            stored.update(block)
            yield block
        if stored.digest() != exported:
            raise NotVerified("the new snapshot does not read back as it was written")

    # --- from the previous snapshot and the log ----------------------------------------------------------------------

    async def write_replayed(
        self,
        target: SnapshotStore,
        base: Base,
        state: SnapshotSource,
        effects: frozenset[object],
        previous: Snapshot | None,
    ) -> Written:
        """Write the snapshot at ``base`` from a replay, and compare ``state`` and its ``effects`` with it.

        Raises ``CannotReplay`` or ``ReplayDisputed``.
        """
        starts: list[Snapshot | None] = [previous] if previous else []
        if self.log.base.index == 0:
            starts.append(None)  # the whole log needs no snapshot
        if not starts:
            raise CannotReplay("the previous snapshot is lost")

        recent = self.log.slice(1, base.index)  # the entries in memory, which only the event loop may read
        return await self._run(state, self._write, base, state, effects, target, starts, recent)

    def _write(
        self,
        base: Base,
        state: SnapshotSource,
        effects: frozenset[object],
        target: SnapshotStore,
        starts: Sequence[Snapshot | None],
        recent: Sequence[Entry],
    ) -> Written:
        """Hash the live state, and replay the log from the first usable of ``starts``."""
        exported = self._export_live(state)
        live = _Live(None if exported is None else self.application.digest(state, exported), effects)
        for start in starts[:-1]:
            with suppress(CannotReplay):
                return self._replay(target, base, start, recent, live)
        return self._replay(target, base, starts[-1], recent, live)

    def _replay(
        self,
        target: SnapshotStore,
        base: Base,
        previous: Snapshot | None,
        recent: Sequence[Entry],
        live: _Live,
    ) -> Written:
        assert self.application.replay is not None
        blocks = self._blocks(previous.base) if previous else None
        first = previous.base.index + 1 if previous else 1
        entries = self._entries(first, base.index, recent)
        exported = b""
        state_differs = False

        def write_to(write: Callable[[bytes], None]) -> None:
            nonlocal exported, state_differs
            exported = self._export(replayed.state, write)
            state_differs = self.application.digest(replayed.state, exported) != live.digest
            if state_differs and live.digest is not None and replayed.departs_from(live.effects):
                raise CannotReplay("the program gives other results than before")
            if state_differs and not replayed.repeats(live.effects):
                raise ReplayDisputed("a replay of the log gives another state, and either may be wrong")

        def check(draft: Iterable[bytes]) -> None:
            _exhaust(self._read_back(draft, exported))

        with self.application.replay(blocks, entries, base.index, self._step) as replayed:
            snapshot = target.save(base, write_to, check)
        return Written(snapshot, state_differs)

    async def matches_replay(self, state: SnapshotSource, previous: Snapshot | None) -> bool:
        """Return whether an abridged view of the live state equals a replay from ``previous``. Writes no snapshot."""
        assert self.application.bulk is not None
        replay = self.application.bulk.replay_abridged
        index = state.applied_index
        blocks = self._blocks(previous.base) if previous else None
        first = previous.base.index + 1 if previous else 1
        entries = self._entries(first, index, self.log.slice(1, index))

        def compare() -> bool:
            live = self._export_live(state)
            with replay(blocks, entries, index, self._step) as replayed:
                return self._export(replayed.state) == live

        return await self._run(state, compare)

    def _blocks(self, base: Base) -> Iterator[bytes]:
        try:
            yield from self.store.open(base)
        except (StorageError, FileNotFoundError) as error:
            raise _unreadable(f"the snapshot of entry {base.index}", error) from error

    def _entries(self, first: int, last: int, recent: Sequence[Entry]) -> Iterator[Entry]:
        """Yield the entries from ``first`` to ``last``. Those before ``recent``, which ends there, are on disk."""
        last_on_disk = last - len(recent)
        while first <= last_on_disk:
            try:
                entries = self.wal.read(first, last_on_disk)
            except StorageError as error:
                raise _unreadable(f"log entry {first}", error) from error
            if not entries:
                raise _unreadable(f"log entry {first}")
            yield from entries
            first = entries[-1].index + 1
        yield from (entry for entry in recent if entry.index >= first)

    # --- from the live state -----------------------------------------------------------------------------------------

    async def write_live(self, target: SnapshotStore, base: Base, state: SnapshotSource) -> Written:
        """Write the snapshot at ``base`` from ``state``, which was opened with ``verify=can_verify``."""
        exported: bytes | None = None

        def write_to(write: Callable[[bytes], None]) -> None:
            nonlocal exported
            self._check_started_s = self.timer_s() if self.can_verify else None
            try:
                exported = self._export_live(state, write)
                if exported is None:
                    raise NotVerified("the state is damaged")
            finally:
                self._steps = self.progress
                self._check_started_s = None

        def check(draft: Iterable[bytes]) -> None:
            blocks = self._read_back(draft, exported)
            if self.application.replay is not None:
                with self.application.replay(blocks, (), base.index, self._step):
                    pass
            _exhaust(blocks)

        if not self.can_verify:
            return Written(await self.run_blocking(target.save, base, write_to, check))
        return Written(await self._run(state, target.save, base, write_to, check))


def _exhaust(blocks: Iterable[bytes]) -> None:
    for _ in blocks:
        pass
