"""Opens a data directory and reconciles its log, snapshots and state machine after a crash.

The log is authoritative; a snapshot at least as new as its base covers the earlier entries. Recovery handles two cases:

- A snapshot was fully received, but the log lacks its last entry and was not yet reset. A snapshot holds only committed
  entries, so the log is reset to start there.
- The stored state is behind the log's base, damaged, or from another log. The application rebuilds it from the newest
  snapshot and the log.

States that no crash can produce go to ``log_repair``. Entries are applied only once locally durable, so a log that
ends before the applied index has lost acknowledged entries and possibly votes.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable
from typing import Generic, TypeAlias, TypeVar

import msgspec
import structlog

from impl.node.integrity.log_repair import LogRepair, OpenState, is_log_damage, no_stored_state
from impl.node.state_machine import StateMachine
from impl.raft.messages import NOBODY, Base, Entry, HardState
from impl.runtime import log_events
from impl.runtime.config import NodeConfig
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.storage.disk import Disk
from impl.storage.errors import EntriesLost, NotFormatted, SnapshotNeeded, StorageError, WrongIdentity
from impl.storage.identity import IDENTITY_FILE, Identity, ensure_directory_id, read_identity
from impl.storage.initialization import SNAPSHOTS_FOLDER, check_formatted
from impl.storage.integrity_file import IntegrityFile
from impl.storage.peer_pins import PINS_FILE, Pins
from impl.storage.snapshots import Snapshot, SnapshotStore
from impl.storage.spare_copy import needs_repair, repair
from impl.storage.wal import Wal

M = TypeVar("M", bound=StateMachine)

OpenMachine: TypeAlias = Callable[[Identity, Base, list[Entry], Callable[[], Iterable[bytes] | None]], M]

MAX_REPAIRS = 2
"""A damaged snapshot can hide that the log has lost entries."""

log = structlog.get_logger()


class OpenDirectory(msgspec.Struct, Generic[M], frozen=True):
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
    was_state_replaced: bool = False  # because it differed from the snapshot and the log

    def close(self) -> None:
        self.machine.close()
        self.wal.close()


def open_directory(
    disk: Disk,
    config: NodeConfig,
    open_machine: OpenMachine[M],
    stored_index: Callable[[Identity], int] = lambda identity: 0,
    limits: Limits = DEFAULT_LIMITS,
    open_state: OpenState = no_stored_state,
) -> OpenDirectory[M]:
    """Open and recover the configured data directory. Raises ``StorageError``, and any error of the callbacks.

    ``open_machine`` receives the log's base and entries and a function that reads the newest snapshot, if any. It must
    return a state machine whose applied index lies within that log. ``stored_index`` returns the applied index of the
    state that the application keeps on disk, and ``open_state`` opens that state for a repair.
    """
    identity = check_owner(disk, config)
    for _ in range(MAX_REPAIRS):
        try:
            return _open(disk, config, identity, open_machine, stored_index, limits)
        except StorageError as error:
            if not is_log_damage(error):
                raise
            LogRepair(disk, config, identity, open_state, limits).run(error)
    return _open(disk, config, identity, open_machine, stored_index, limits)


def _open(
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
        newest = snapshots.newest()
        integrity = IntegrityFile(disk, config.data_dir)

        hard_state = recovered.hard_state
        base = recovered.base
        entries = recovered.entries
        applied_index = stored_index(identity)
        if applied_index > last_index(base, entries) and not integrity.stored.fenced:
            raise EntriesLost(config.data_dir, last_index(base, entries), applied_index)
        if newest is not None and not log_contains(newest.base, base, entries):
            hard_state, base, entries = reset_log_to(wal, newest.base, hard_state)
        snapshot_index = newest.base.index if newest is not None else 0
        if base is not None and base.index > snapshot_index:
            raise SnapshotNeeded(config.data_dir, base.index)

        machine = open_machine(identity, base or Base(), entries, lambda: _verified(snapshots, newest))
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
    )


def _verified(snapshots: SnapshotStore, snapshot: Snapshot | None) -> Iterable[bytes] | None:
    """Check a whole snapshot before returning its payload, so that no application restores a part of a damaged one."""
    if snapshot is None:
        return None
    for _ in snapshots.open(snapshot.base):
        pass
    return snapshots.open(snapshot.base)


def repair_small_files(disk: Disk, config: NodeConfig) -> None:
    """Restore ``identity`` and ``pins`` from their spare copies, or the copies from them."""
    for name in (IDENTITY_FILE, PINS_FILE):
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
