"""Repairs a data directory whose log or snapshot is damaged, before the node starts. Nothing is deleted.

A damaged snapshot is set aside. If the log depends on it, the log counts as damaged too.

A damaged log is replaced with the entries that still follow the newest snapshot. The node is fenced first
(``impl.node.integrity.log_guard``), and the leader sends it the rest. A sole voter has no such source. It bridges the
damage with its stored state, and does not start if entries that it certainly had are still missing.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple, TypeAlias

import structlog
from msgspec.structs import replace

from impl.node.state_machine import SnapshotSource
from impl.raft.configuration import all_voters, initial_configuration
from impl.raft.log import RaftLog
from impl.raft.messages import Base, Entry, HardState
from impl.runtime import log_events
from impl.runtime.config import NodeConfig
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.storage.codec import first_sequence_of
from impl.storage.disk import Disk
from impl.storage.errors import EntriesLost, LogDamaged, SnapshotDamaged, SnapshotNeeded, StorageError, disk_operation
from impl.storage.identity import FIRST_INCARNATION, Identity, lock_directory, read_identity_file
from impl.storage.initialization import SNAPSHOTS_FOLDER, check_formatted
from impl.storage.integrity_file import IntegrityFile
from impl.storage.log_replacement import finish_replacement, folder_for_segments, replace_log, segment_names
from impl.storage.peer_pins import Pins
from impl.storage.recovery import Recovery
from impl.storage.salvage import Salvage
from impl.storage.snapshots import SnapshotStore

log = structlog.get_logger()


class StoredState(NamedTuple):
    """The state that an application keeps on disk."""

    applied_term: int
    source: SnapshotSource


OpenState: TypeAlias = Callable[[Identity], AbstractContextManager[StoredState | None]]
"""Opens the stored state, or gives None if there is no usable one."""


def no_stored_state(identity: Identity) -> AbstractContextManager[None]:
    return nullcontext()


def is_log_damage(error: StorageError) -> bool:
    """Return whether an error says that a part of the log or of its snapshot is damaged or missing."""
    if isinstance(error, LogDamaged):
        return first_sequence_of(error.file.name) is not None
    return isinstance(error, EntriesLost | SnapshotDamaged | SnapshotNeeded)


class LogRepair:
    """One attempt to repair a stopped node's directory. With ``for_backup`` it is a copy that no peer will complete."""

    def __init__(
        self,
        disk: Disk,
        config: NodeConfig,
        identity: Identity,
        open_state: OpenState,
        limits: Limits = DEFAULT_LIMITS,
        *,
        for_backup: bool = False,
    ) -> None:
        self._disk = disk
        self._config = config
        self._directory = config.data_dir
        self._identity = identity
        self._open_state = open_state
        self._limits = limits
        self._for_backup = for_backup
        self._snapshots = SnapshotStore(disk, config.data_dir / SNAPSHOTS_FOLDER, identity)
        owner = read_identity_file(disk, config.data_dir)
        self._snapshots.has_accounts = owner is not None and owner.has_accounts

    def run(self, damage: StorageError) -> None:
        """Repair the data directory after opening it failed with ``damage``. Re-raises ``damage`` if that fails."""
        lock = lock_directory(self._disk, self._directory)
        try:
            finish_replacement(self._disk, self._directory)
            newest = self._snapshots.newest_intact()
            snapshot = newest.base if newest is not None else None
            intact = self._intact_log()
            if intact is not None and not isinstance(damage, EntriesLost) and self._ensure_snapshot(intact, snapshot):
                log.warning("damaged snapshot replaced", damage=_summary(damage))
            else:
                self._replace_log(damage, snapshot)
        finally:
            lock.release()

    def _intact_log(self) -> RaftLog | None:
        """Return the stored log, or None if it is damaged."""
        try:
            names = check_formatted(self._disk, self._directory)
            recovery = Recovery(self._directory, names, self._disk.read_file, self._identity, max_memory_bytes=0)
            with disk_operation("read", self._directory):
                recovery.run()
            recovery.check_tail(self._disk)
        except LogDamaged:
            return None
        return RaftLog(recovery.entries, recovery.base)

    def _ensure_snapshot(self, intact: RaftLog, snapshot: Base | None) -> bool:
        """Make sure that a snapshot holds the entries before an intact log, exporting the stored state if necessary.
        Return False if that is impossible."""
        covered_index = snapshot.index if snapshot else 0
        if intact.base.index <= covered_index:
            return True

        is_sole_voter = all_voters(intact.configuration) == {self._identity.node_id}
        if not is_sole_voter and not self._for_backup:
            return False  # the state may be damaged too, and its snapshot could replace a peer's good one

        with self._open_state(self._identity) as state:
            if state is None:
                return False
            applied_index = state.source.applied_index
            if not intact.matches(applied_index, state.applied_term):
                return False  # the log does not continue this state
            self._snapshots.save(intact.base_at(applied_index), state.source.write_to)
        return True

    def _replace_log(self, damage: StorageError, snapshot: Base | None) -> None:
        """Fence the node, set the damaged log aside, and write a new one from the entries that can be salvaged."""
        disk = self._disk
        directory = self._directory
        file = IntegrityFile(disk, directory)
        salvage = Salvage(disk, directory, segment_names(disk, directory), self._identity)
        base = snapshot or self._initial_base(salvage)
        end = salvage.base_at(max(salvage.last_index, base.index), 0, base)
        is_sole_voter = all_voters(end.configuration) == {self._identity.node_id}

        if self._for_backup:
            base = self._base_past_damage(salvage, base, damage, is_sole_voter=is_sole_voter)
        elif is_sole_voter:
            if isinstance(damage, EntriesLost):
                raise damage  # the log shows no damage, so it may be the state that is wrong
            # A lost entry may have made a peer a voter, and the state does not tell.
            has_had_peers = bool(Pins(disk, directory).all)
            base = self._base_past_damage(salvage, base, damage, is_sole_voter=True, may_export=not has_had_peers)
        entries = salvage.entries_after(base, is_sole_voter=is_sole_voter)

        # The fence comes first: the new log no longer shows that anything is missing.
        folder = folder_for_segments(disk, directory)
        damaged_end = max(file.stored.damaged_end, salvage.last_position())
        integrity = replace(file.stored, fenced=_summary(damage), damaged_end=damaged_end)
        if is_sole_voter and salvage.may_lack_end:
            integrity = replace(integrity, unrepaired=folder.name)
        if not is_sole_voter:  # the new log may end before the other voters were added
            integrity = replace(integrity, shared_index=max(integrity.shared_index, end.configuration_index))
        file.save(integrity)

        last = _last(base, entries)
        hard_state = salvage.hard_state
        if hard_state.term < last.term:  # the record of that term was lost
            hard_state = HardState(last.term)
        replace_log(
            disk, directory, self._identity, hard_state, base, entries, segment_bytes=self._limits.segment_bytes
        )
        if not self._for_backup:
            log.warning(
                log_events.DAMAGED_LOG_REPLACED, damage=_summary(damage), last_index=last.index, kept_in=str(folder)
            )

    def _initial_base(self, salvage: Salvage) -> Base:
        """Return the base of this node's empty log. No entry holds the initial members, so no leader will send them."""
        for base in salvage.bases:
            if base.configuration_index == 0:
                return Base(configuration=base.configuration)
        if self._identity.incarnation == FIRST_INCARNATION:
            return Base(configuration=initial_configuration(self._config.voters))
        return Base()

    def _base_past_damage(
        self, salvage: Salvage, base: Base, damage: StorageError, *, is_sole_voter: bool, may_export: bool = True
    ) -> Base:
        """Return a snapshot position from which the salvaged entries reach the end of the log without a gap.

        That is ``base`` if possible. Otherwise, if ``may_export``, the stored state is saved as a new snapshot that
        covers the gap. Raises ``damage`` if neither works.
        """

        def last_index_from(start: Base) -> int:
            return _last(start, salvage.entries_after(start, is_sole_voter=is_sole_voter)).index

        with self._open_state(self._identity) as state:
            applied_index = state.source.applied_index if state is not None else 0
            # Only a state that is ahead of a truncated log limits the loss to the last moments.
            if salvage.is_cut and not self._for_backup and applied_index < max(salvage.last_index, 1):
                raise damage
            if last_index_from(base) >= max(salvage.last_index, applied_index):
                return base
            if state is None or not may_export or applied_index <= base.index:
                raise damage

            exported = salvage.base_at(applied_index, state.applied_term, base)
            if last_index_from(exported) < salvage.last_index:
                raise damage
            self._snapshots.save(exported, state.source.write_to)
            return exported


def _last(base: Base, entries: list[Entry]) -> Base | Entry:
    return entries[-1] if entries else base


def _summary(damage: StorageError) -> str:
    """Describe the damage without paths and advice."""
    if isinstance(damage, LogDamaged | SnapshotDamaged):
        return f"{damage.file.name} was damaged at byte {damage.offset}"
    if isinstance(damage, EntriesLost):
        return f"its log ended at entry {damage.last_index}, but it had applied entry {damage.applied_index}"
    return "its snapshot was missing"
