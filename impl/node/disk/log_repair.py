"""Writes a new log from what is left of a damaged one, before the node starts. The old segments are kept.

If that gives the same term, vote and entries as before, the node has forgotten nothing. Otherwise it is fenced, and its
peers send the rest. A node that has never had a peer continues from its database instead, or does not start.
"""

from collections.abc import Callable, Iterable

import structlog
from msgspec.structs import replace

from telegraft.impl.node.disk.copies import (
    Copy,
    FindDatabases,
    StateUnreadable,
    StoredState,
    TimeOfCopy,
    no_time,
    ranked_copies,
)
from telegraft.impl.raft.configuration import all_voters, initial_configuration
from telegraft.impl.raft.messages import Base, HardState
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import EntriesLost, LogDamaged, SnapshotNeeded, StorageError
from telegraft.impl.storage.identity import FIRST_INCARNATION, Identity
from telegraft.impl.storage.incarnation_file import IncarnationFile
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.storage.repair.integrity_file import IntegrityFile
from telegraft.impl.storage.repair.log_replacement import folder_for_segments, replace_log, segment_names
from telegraft.impl.storage.repair.safety_copies import keep_for_operator
from telegraft.impl.storage.repair.salvage import Salvage
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.spans import Position

log = structlog.get_logger()


class LogRepair:
    """One attempt to repair a stopped node's log. The caller must hold the directory's lock."""

    def __init__(
        self,
        disk: Disk,
        config: NodeConfig,
        identity: Identity,
        find_databases: FindDatabases,
        limits: Limits,
        time_of: TimeOfCopy = no_time,
    ) -> None:
        directory = config.data_dir
        self._disk = disk
        self._config = config
        self._identity = identity
        self._limits = limits
        self._time_of = time_of
        self._integrity = IntegrityFile(disk, directory)
        self._salvage = Salvage(disk, directory, segment_names(disk, directory), identity)
        self._databases = [
            state
            for state in find_databases(identity)
            if not state.is_set_aside and state.position.term <= self._salvage.max_term
        ]

        self._snapshots = SnapshotStore(disk, directory / SNAPSHOTS_FOLDER, identity)
        newest = self._snapshots.newest_intact()
        base = newest.base if newest is not None else self._salvage.initial_base()
        self._newest = newest
        self._is_base_known = base is not None
        self._base = base or self._configured_base()

        end = self._salvage.base_at(max(self._salvage.last_index, self._base.index), 0, self._base)
        self._is_sole_voter = all_voters(end.configuration) == {identity.node_id}
        self._reached = max([self._salvage.last_position(), *(state.position for state in self._databases)])

    def _configured_base(self) -> Base:
        """Return the base of this node's empty log. No entry holds the initial members, so no leader will send them."""
        if self._identity.incarnation == FIRST_INCARNATION:
            return Base(configuration=initial_configuration(self._config.voters))
        return Base()

    def _read_snapshot(self) -> Iterable[bytes] | None:
        return self._snapshots.open(self._newest.base) if self._newest is not None else None

    def _copies(self, *databases: StoredState) -> list[Copy]:
        states = (StoredState(Position.of(self._base), self._read_snapshot), *databases)
        return ranked_copies(states, self._salvage.spans(), is_strict=not self._is_sole_voter)

    def run(self, damage: LogDamaged | EntriesLost | SnapshotNeeded) -> bool:
        """Repair the log, and return True. Return False if it is intact, but the node needs a peer's snapshot.

        Raises ``damage`` if entries are missing that no peer can send.
        """
        self._integrity.forget_acknowledged_loss()
        (copy,) = self._copies()
        if not isinstance(damage, EntriesLost) and self._is_whole(copy):
            self._replace_log(self._base, copy, damage)
        elif isinstance(damage, SnapshotNeeded):
            if self._is_sole_voter:
                raise damage
            return False
        elif self._is_sole_voter and not Pins(self._disk, self._config.data_dir).all:
            self._continue_alone(damage)
        else:
            # Even a seemingly sole voter gets here, because a lost entry may have made a peer a voter.
            # The fence comes first: the new log no longer shows that anything is missing.
            self._integrity.fence(_summary(damage), max(self._reached, self._salvage.lost_end))
            self._replace_log(self._base, copy, damage)
        return True

    def _is_whole(self, copy: Copy) -> bool:
        """Return whether a copy and the salvaged term and vote are certainly all that the node had stored."""
        salvage = self._salvage
        if copy.end < self._reached or salvage.may_lack_end or not self._is_base_known:
            return False
        return not salvage.may_lack_vote or self._is_sole_voter

    def _continue_alone(self, damage: LogDamaged | EntriesLost) -> None:
        """Bridge the damage with the database. Raises ``damage`` if more than the last moments may be lost."""
        salvage = self._salvage
        copy = self._copies(*self._databases)[0]
        applied_index = max((state.position.log_index for state in self._databases), default=0)
        if isinstance(damage, EntriesLost):
            raise damage  # the log shows no damage, so it may be the database that is wrong
        if copy.end < self._reached or (salvage.is_cut and applied_index < max(salvage.last_index, 1)):
            raise damage

        def export(write: Callable[[bytes], None]) -> None:
            for block in copy.state.read() or ():
                write(block)

        base = self._base
        if copy.state.database is not None:
            term, index = copy.state.position
            base = salvage.base_at(index, term, base)
            try:
                self._snapshots.save(base, export)
            except StateUnreadable as error:
                raise damage from error

        if salvage.may_lack_end:
            folder = folder_for_segments(self._disk, self._config.data_dir)
            keep_for_operator(self._disk, folder)
            name = str(folder.relative_to(self._config.data_dir))
            lost_entries = max(salvage.lost_end.log_index - copy.end.log_index, 0)
            loss = replace(
                self._integrity.stored,
                unrepaired=name,
                lost_entries=lost_entries,
                kept_index=copy.end.log_index,
                kept_time_ms=self._time_of(copy),
            )
            self._integrity.save(loss)
        self._replace_log(base, copy, damage)

    def _replace_log(self, base: Base, copy: Copy, damage: StorageError) -> None:
        disk = self._disk
        directory = self._config.data_dir
        hard_state = self._salvage.hard_state
        if hard_state.term < copy.end.term:  # the record of that term was lost
            hard_state = HardState(copy.end.term)
        if self._is_sole_voter and self._salvage.may_lack_vote and hard_state.term and not hard_state.voted_for:
            hard_state = HardState(hard_state.term, self._identity.node_id)  # so that it cannot vote twice in this term

        incarnation = IncarnationFile(disk, directory, self._identity)
        if not self._integrity.stored.fenced and not incarnation.was_damaged:
            incarnation.save(incarnation.stored)  # shows that the old segments were not left by a fence

        folder = folder_for_segments(disk, directory)
        replace_log(
            disk, directory, self._identity, hard_state, base, copy.entries(), segment_bytes=self._limits.segment_bytes
        )
        log.warning(
            log_events.DAMAGED_LOG_REPLACED, damage=_summary(damage), last_index=copy.end.log_index, kept_in=str(folder)
        )


def _summary(damage: StorageError) -> str:
    """Describe the damage without paths and advice."""
    if isinstance(damage, LogDamaged):
        return f"{damage.file.name} was damaged at byte {damage.offset}"
    if isinstance(damage, EntriesLost):
        return f"its log ended at entry {damage.last_index}, but it had applied entry {damage.applied_index}"
    return "its snapshot was damaged or missing"
