"""Opens a data directory and reconciles its log, snapshots and state machine after a crash.

The log is authoritative; a snapshot at least as new as its base covers the earlier entries. Recovery handles two cases:

- A snapshot was fully received, but the log lacks its last entry and was not yet reset. A snapshot holds only committed
  entries, so the log is reset to start there.
- The stored state is behind the log's base, damaged, or from another log. The application rebuilds it from the newest
  snapshot and the log.

States that no crash can produce go to ``log_repair``. Entries are applied only once locally durable, so a log that
ends before the applied index has lost acknowledged entries and possibly votes. A lost snapshot costs nothing else: the
node starts from its database and takes another, or starts without a state and fetches a peer's.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import structlog
from msgspec.structs import replace

from telegraft.impl.node.disk.copies import FindDatabases, TimeOfCopy, no_databases, no_time
from telegraft.impl.node.disk.log_repair import LogRepair
from telegraft.impl.node.state_machine import StateMachine
from telegraft.impl.raft.configuration import all_voters
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import NOBODY, Base, Entry, HardState
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.codec import first_sequence_of
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import (
    DiskFull,
    EntriesLost,
    LogDamaged,
    NotFormatted,
    SnapshotDamaged,
    SnapshotNeeded,
    WrongIdentity,
)
from telegraft.impl.storage.identity import IDENTITY_FILE, Identity, ensure_directory_id, lock_directory, read_identity
from telegraft.impl.storage.incarnation_file import INCARNATION_FILE, IncarnationFile
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER, check_formatted
from telegraft.impl.storage.peer_pins import PINS_FILE, Pins
from telegraft.impl.storage.repair.integrity_file import IntegrityFile
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore
from telegraft.impl.storage.spare_copy import needs_repair, repair
from telegraft.impl.storage.wal import Wal

type OpenMachine[M: StateMachine] = Callable[[Identity, Base, list[Entry], Callable[[], Iterable[bytes] | None]], M]

FILES_WITH_COPY = (IDENTITY_FILE, INCARNATION_FILE, PINS_FILE)

FETCHED = "fetched"
"""The purpose of the snapshot store into which a rebuild downloads."""

MAX_REPAIRS = 3
"""One fault can hide another: a damaged snapshot, a missing state, and lost entries."""

log = structlog.get_logger()


class OpenDirectory[M: StateMachine](msgspec.Struct, frozen=True):
    """The parts of an open data directory, from which a node starts."""

    identity: Identity
    directory_id: str
    pins: Pins
    wal: Wal
    hard_state: HardState
    base: Base | None
    entries: list[Entry]  # of a long log, only the recent ones and an outline of the others
    snapshots: SnapshotStore
    newest: Snapshot | None
    machine: M
    integrity: IntegrityFile
    incarnation: IncarnationFile
    was_state_replaced: bool = False  # because it differed from the snapshot and the log
    needs_audit: bool = False  # the application has left that comparison to the running node

    @property
    def lacks_snapshot(self) -> bool:
        """Whether no snapshot holds the entries before the log."""
        return self.newest is None and self.base is not None and self.base.index > 0

    def close(self) -> None:
        self.machine.close()
        self.wal.close()


def open_directory[M: StateMachine](
    disk: Disk,
    config: NodeConfig,
    open_machine: OpenMachine[M],
    stored_index: Callable[[Identity], int] = lambda identity: 0,
    limits: Limits = DEFAULT_LIMITS,
    find_databases: FindDatabases = no_databases,
    time_of: TimeOfCopy = no_time,
) -> OpenDirectory[M]:
    """Open and recover the configured data directory. Raises ``StorageError``, and any error of the callbacks.

    ``open_machine`` receives the log's base and entries and a function that reads the newest snapshot, if any. It must
    return a state machine whose applied index lies within that log. ``stored_index`` returns the applied index of the
    state that the application keeps on disk, and ``find_databases`` offers that state for a repair. If that
    loses writes, ``time_of`` dates the loss.
    """
    identity = check_owner(disk, config)
    for _ in range(MAX_REPAIRS):
        try:
            return _open(disk, config, identity, open_machine, stored_index, limits)
        except (LogDamaged, EntriesLost, SnapshotDamaged, SnapshotNeeded) as error:
            damage = error
        if isinstance(damage, LogDamaged) and first_sequence_of(damage.file.name) is None:
            raise damage  # it is not in the log

        lock = lock_directory(disk, config.data_dir)
        try:
            if isinstance(damage, SnapshotDamaged):
                set_damaged_snapshot_aside(SnapshotStore(disk, config.data_dir / SNAPSHOTS_FOLDER, identity), damage)
            elif not LogRepair(disk, config, identity, find_databases, limits, time_of).run(damage):
                open_machine = _in_initial_state(open_machine)
        finally:
            lock.release()
    return _open(disk, config, identity, open_machine, stored_index, limits)


def _in_initial_state[M: StateMachine](open_machine: OpenMachine[M]) -> OpenMachine[M]:
    return lambda identity, *_: open_machine(identity, Base(), [], lambda: None)


def set_damaged_snapshot_aside(snapshots: SnapshotStore, damage: SnapshotDamaged) -> None:
    snapshots.newest_intact()
    log.warning("a damaged snapshot is set aside", file=damage.file.name, offset=damage.offset, do="check the disk")


def _open[M: StateMachine](
    disk: Disk,
    config: NodeConfig,
    identity: Identity,
    open_machine: OpenMachine[M],
    stored_index: Callable[[Identity], int],
    limits: Limits,
) -> OpenDirectory[M]:
    """Make one attempt to open the data directory. Damage to the log is raised for the caller to repair."""
    max_bytes = math.inf if config.trace_file else limits.max_log_memory_bytes  # a trace starts with all entries
    wal, recovered = Wal.open(
        disk, config.data_dir, identity, segment_bytes=limits.segment_bytes, max_memory_bytes=max_bytes, check_tail=True
    )
    try:
        if recovered.torn_bytes:
            log.warning(log_events.TORN_TAIL_REMOVED, bytes=recovered.torn_bytes)

        directory_id = ensure_directory_id(disk, config.data_dir)
        pins = Pins(disk, config.data_dir)
        repair_small_files(disk, config)
        snapshots = SnapshotStore(disk, config.data_dir / SNAPSHOTS_FOLDER, identity, limits=limits)
        with suppress(DiskFull):
            snapshots.sibling(FETCHED).clear()  # an interrupted download would keep deleted data
        newest = snapshots.newest()
        integrity = IntegrityFile(disk, config.data_dir)
        incarnation = IncarnationFile(disk, config.data_dir, identity)

        hard_state = recovered.hard_state
        base = recovered.base
        entries = recovered.entries
        applied_index = stored_index(identity)
        if applied_index > last_index(base, entries) and not integrity.stored.fenced:
            raise EntriesLost(config.data_dir, last_index(base, entries), applied_index)
        if newest is not None and not log_contains(newest.base, base, entries):
            hard_state, base, entries = reset_log_to(wal, newest.base, hard_state)
        begin = base or Base()
        if newest is not None and newest.base.index < begin.index:
            newest = None  # the log does not continue it
        assert newest is None or newest.base.index <= last_index(base, entries), "the log reaches the snapshot"

        def read_snapshot() -> Iterable[bytes] | None:
            if newest is None and begin.index:
                raise SnapshotNeeded(config.data_dir, begin.index)
            return _verified(snapshots, newest)

        machine = open_machine(identity, begin, entries, read_snapshot)
    except BaseException:
        wal.close()
        raise

    return OpenDirectory(
        identity=identity,
        directory_id=directory_id,
        pins=pins,
        wal=wal,
        hard_state=hard_state,
        base=base,
        entries=entries,
        snapshots=snapshots,
        newest=newest,
        machine=machine,
        integrity=integrity,
        incarnation=incarnation,
    )


def fence_if_forgetful(opened: OpenDirectory[Any], entropy: Random) -> None:
    """Give a starting node a new incarnation if its directory shows a loss. Raises ``StorageError``."""
    integrity = opened.integrity.stored
    incarnations = opened.incarnation.stored
    reason = integrity.fenced
    if opened.incarnation.is_lost(integrity.incarnation):
        reason = "the record of its incarnation was lost"
    if integrity.diverged and not incarnations.fenced:
        reason = integrity.diverged

    # A landmark is the checksum of a committed entry, so one beyond the end of the log proves a loss.
    end_index = last_index(opened.base, opened.entries)
    kept = tuple(landmark for landmark in integrity.landmarks if landmark.log_index <= end_index)
    lost = [(landmark.term, landmark.log_index) for landmark in integrity.landmarks if landmark not in kept]
    if lost:
        reason = reason or "its log had lost committed entries"
    if not reason:
        return

    # Version 0.5.0 also fenced a node that never had a peer, and so has promised nothing to anybody.
    voters = all_voters(RaftLog(opened.entries, opened.base).configuration)
    if opened.pins.all or voters != {opened.identity.node_id}:
        opened.incarnation.save(incarnations.renewed(reason, entropy))
    current = opened.incarnation.stored.current
    damaged_end = max([integrity.damaged_end, *lost])
    opened.integrity.save(replace(integrity, fenced="", incarnation=current, landmarks=kept, damaged_end=damaged_end))


def _verified(snapshots: SnapshotStore, snapshot: Snapshot | None) -> Iterable[bytes] | None:
    """Check a whole snapshot before returning its payload, so that no application restores a part of a damaged one."""
    if snapshot is None:
        return None
    for _ in snapshots.open(snapshot.base):
        pass
    return snapshots.open(snapshot.base)


def repair_small_files(disk: Disk, config: NodeConfig) -> None:
    """Restore the small files from their spare copies, or the copies from them."""
    for name in FILES_WITH_COPY:
        if needs_repair(disk, config.data_dir / name):
            log.warning("a damaged or missing file is restored from its copy", file=name, do="check the disk")
        repair(disk, config.data_dir / name)


def check_owner(disk: Disk, config: NodeConfig) -> Identity:
    """Return the data directory's identity after checking that it belongs to the configured cluster and node. Raises
    ``WrongIdentity`` if not, or an error of ``check_formatted`` or ``read_identity``."""
    stored = read_identity(disk, config.data_dir)
    if stored is None:
        check_formatted(disk, config.data_dir)  # raises a more specific error if it can
        raise NotFormatted(config.data_dir)
    configured = Identity(config.cluster, config.node_id, incarnation=stored.incarnation)
    if stored != configured:
        raise WrongIdentity(config.data_dir / IDENTITY_FILE, str(stored), str(configured))
    return stored


def last_index(base: Base | None, entries: list[Entry]) -> int:
    if entries:
        return entries[-1].index
    return base.index if base is not None else 0


def term_at(base: Base, entries: list[Entry], index: int) -> int:
    """Return the term at an index from the base to the last entry."""
    position = bisect_right(entries, index, key=lambda entry: entry.index)
    return entries[position - 1].term if position else base.term


def log_contains(snapshot: Base, base: Base | None, entries: list[Entry]) -> bool:
    """Return whether the log contains the snapshot's last entry or has already been compacted past that entry."""
    begin = base or Base()
    if snapshot.index <= begin.index:
        return True
    if snapshot.index > last_index(base, entries):
        return False
    return term_at(begin, entries, snapshot.index) == snapshot.term


def reset_log_to(wal: Wal, base: Base, hard_state: HardState) -> tuple[HardState, Base, list[Entry]]:
    """Discard the log's entries so that it continues from the snapshot ``base``. If the stored term is below the
    snapshot's, raise it: the node reached that term on receiving the snapshot but may not have persisted it."""
    if hard_state.term < base.term:
        hard_state = HardState(base.term, NOBODY)
    wal.append(hard_state, [], base)
    wal.sync()
    log.info("log reset to the last received snapshot", index=base.index)
    return hard_state, base, []
