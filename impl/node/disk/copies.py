"""Finds the copies of the replicated state in stopped nodes' data directories, and the best of them. Read-only.

A *copy* is a state and the entries that continue it. The state is a snapshot, the application's database, or the
initial state. The entries come from any log, intact, damaged or set aside. A starting node, the doctor, a backup and a
recovery all choose with ``ranked_copies``.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.storage.codec import frame_seed
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import LogDamaged, OrphanedNodeFiles, SnapshotDamaged, StorageError, disk_operation
from telegraft.impl.storage.identity import Identity, read_identity_file
from telegraft.impl.storage.incarnation_file import IncarnationFile
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER, check_formatted
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.storage.recovery import Recovery, read_extent
from telegraft.impl.storage.repair.integrity_file import IntegrityFile
from telegraft.impl.storage.repair.log_replacement import damaged_log_folders, segment_names
from telegraft.impl.storage.repair.salvage import Salvage
from telegraft.impl.storage.snapshot_file import payload, read_header, verify_snapshot
from telegraft.impl.storage.snapshots import SNAPSHOT_NAME
from telegraft.impl.storage.spans import Position, Span, longest_log


class StateUnreadable(StorageError):
    """The application's database has turned out to be damaged."""


class StoredState(NamedTuple):
    """The state after a committed entry. The defaults give the initial state."""

    position: Position = Position()
    read: Callable[[], Iterable[bytes] | None] = lambda: None
    """Returns it as the payload of a snapshot. Iterating over a database's may raise ``StateUnreadable``."""
    database: Path | None = None
    """Its file, if that has no checksums."""
    is_set_aside: bool = False
    """If so, it may be wrong, and is only a last resort."""


FindDatabases: TypeAlias = Callable[[Identity], Sequence[StoredState]]
"""Returns the states that the application keeps on disk."""


def no_databases(identity: Identity) -> Sequence[StoredState]:
    return ()


class Copy(NamedTuple):
    """A state, and the entries that follow it."""

    state: StoredState
    spans: list[Span]

    @property
    def end(self) -> Position:
        return self.spans[-1].end if self.spans else self.state.position

    def entries(self) -> Iterator[Entry]:
        for span in self.spans:
            yield from span.read(span.first, span.last)

    def excludes(self, position: Position) -> bool:
        """Return whether this copy certainly belongs to another history than an entry."""
        term, index = position
        if index > self.end.log_index:
            return term < self.end.term
        if index < self.state.position.log_index:
            return term > self.state.position.term
        if index == self.state.position.log_index:
            return term != self.state.position.term
        return any(span.term != term for span in self.spans if span.first <= index <= span.last)


TimeOfCopy: TypeAlias = Callable[[Copy], int | None]
"""Returns the Unix time in milliseconds of a copy's last write, if it is known. Only the application can read it."""


def no_time(copy: Copy) -> int | None:
    return None


def ranked_copies(states: Iterable[StoredState], spans: Sequence[Span], *, is_strict: bool = False) -> list[Copy]:
    """Continue each state as far as possible, and return the copies, the best first.

    The best reaches furthest. Of equals, it is the most trustworthy, and then the one with the least to replay.
    """

    def rank(copy: Copy) -> tuple[Position, bool, bool, Position]:
        state = copy.state
        return copy.end, state.database is None, not state.is_set_aside, state.position

    copies = [Copy(state, longest_log(state.position, spans, is_strict=is_strict)) for state in states]
    return sorted(copies, key=rank, reverse=True)


class Inventory:
    """All that one data directory holds. The caller must hold its lock. Raises ``StorageError``.

    Entries are read from the segments when they are needed.
    """

    def __init__(
        self,
        disk: Disk,
        directory: Path,
        identity: Identity,
        find_databases: FindDatabases = no_databases,
        time_of: TimeOfCopy = no_time,
    ) -> None:
        self.time_of = time_of
        self._disk = disk
        self.directory = directory
        self.identity = identity
        self.states = [StoredState()]
        self.spans: list[Span] = []
        self.end = Base()
        """The last entry of the log or of a later snapshot, with the latest configuration that is intact."""
        self.may_lack_end = False
        """Whether the node may have stored entries of which no trace is left."""
        self.damage = ""
        """Why the snapshot and the log alone do not hold all that the node had; empty if they do."""
        self.own_pin: Pin | None = None
        self.pins: tuple[Pin, ...] = ()
        """Its own and those of its peers, or none if they are unknown."""
        self.integrity = IntegrityFile(disk, directory).stored
        self._lost_end = Position()

        self._read_identities()
        self._read_log()
        self._read_snapshots()
        self._read_recorded_losses()
        databases = find_databases(identity)
        self._add_databases(state for state in databases if not state.is_set_aside)

        ends = [state.position for state in self.states]
        ends += [Position(landmark.term, landmark.log_index) for landmark in self.integrity.landmarks]
        self.reached = max(Position.of(self.end), Position(*self.integrity.damaged_end), self._lost_end, *ends)
        """The last entry that the node is known to have had."""
        if self.reached > Position.of(self.end):
            self._note_lost_end(f"its log ends before entry {self.reached.log_index}")

        best = self.copies()[0]
        if best.state.database or best.end < self.reached:
            self.damage = self.damage or "its snapshot is damaged or missing"
        if self.damage:
            # Even the segments of an intact log may hold more: entries that were compacted, but not yet removed.
            for folder in (directory, *damaged_log_folders(disk, directory)):
                self.spans += self._salvage(folder).spans()
            self._add_databases(state for state in databases if state.is_set_aside)

    def copies(self) -> list[Copy]:
        return ranked_copies(self.states, self.spans)

    def time_at(self, end: Position) -> int | None:
        """Return the time of the last write up to ``end``, if a copy or a piece of a log ends there."""
        copies = self.copies()
        for copy in copies:
            if copy.end == end:
                return self.time_of(copy)

        # A piece after a gap cannot be replayed, but it shows when the lost writes were made.
        best = copies[0]
        for span in self.spans:
            if span.end == end and end > best.end:
                time_ms = self.time_of(Copy(best.state, [*best.spans, span]))
                has_later_write = time_ms != self.time_of(best)
                return time_ms if has_later_write else None
        return None

    def describe(self, end: Position) -> str:
        return describe_entry(end.log_index, self.time_at(end))

    def contradicts(self, copy: Copy) -> bool:
        """Return whether a copy has certainly replaced entries that this node has committed."""
        committed = [state.position for state in self.states if self._is_confirmed(state)]
        committed += [Position(landmark.term, landmark.log_index) for landmark in self.integrity.landmarks]
        return any(map(copy.excludes, committed))

    def _is_confirmed(self, state: StoredState) -> bool:
        """Return whether checksummed data shows a state's position, which a database stores without a checksum."""
        term, index = state.position
        is_in_log = any(span.term == term and span.first <= index <= span.last for span in self.spans)
        return state.database is None or is_in_log

    def _note_lost_end(self, damage: str) -> None:
        self.damage = self.damage or damage
        self.may_lack_end = True

    def _read_recorded_losses(self) -> None:
        integrity = self.integrity
        incarnation = IncarnationFile(self._disk, self.directory, self.identity)
        fenced = integrity.fenced or incarnation.stored.fenced
        if fenced and not integrity.diverged:
            self._note_lost_end(f"the node awaits its repair, because {fenced}")
        if incarnation.is_lost(integrity.incarnation):
            self._note_lost_end("the record of its incarnation is lost")
        if integrity.unrepaired:
            self.damage = self.damage or "the end of its log was once damaged"

    def _add_databases(self, databases: Iterable[StoredState]) -> None:
        """Add the databases, except any whose position the log contradicts: that has no checksum either."""
        for state in databases:
            term, index = state.position
            if self.may_lack_end or term <= self.end.term or index > self.end.index:
                self.states.append(state)

    def _salvage(self, folder: Path) -> Salvage:
        return Salvage(self._disk, folder, segment_names(self._disk, folder), self.identity)

    def _read_identities(self) -> None:
        with suppress(LogDamaged):
            owner = read_identity_file(self._disk, self.directory)
            if owner is not None and owner.directory_id:
                self.own_pin = Pin(self.identity.node_id, self.identity.incarnation, owner.directory_id)
                self.pins = (self.own_pin, *Pins(self._disk, self.directory).all)

    def _read_log(self) -> None:
        try:
            self._read_intact_log()
        except LogDamaged as error:
            salvage = self._salvage(self.directory)
            term, index = salvage.last_position()
            self.end = salvage.base_at(index, term, Base())
            self.may_lack_end = salvage.may_lack_end
            self._lost_end = salvage.lost_end
            self.damage = f"{error.file.name} is damaged or missing"
        except OrphanedNodeFiles:
            self._note_lost_end("its log and its identity are missing")

    def _read_intact_log(self) -> None:
        disk = self._disk
        directory = self.directory
        names = check_formatted(disk, directory)
        recovery = Recovery(directory, names, disk.read_file, self.identity, max_memory_bytes=0)
        with disk_operation("read", directory):
            recovery.run()
        recovery.check_tail(disk)

        def read(first: int, last: int) -> Iterator[Entry]:
            for extent in recovery.segments.extents(first, last):
                entries = read_extent(disk, directory, frame_seed(self.identity), extent)
                yield from (entry for entry in entries if first <= entry.index <= last)

        log = RaftLog(recovery.entries, recovery.base)
        self.end = log.base_at(log.last_index)
        first = log.base.index + 1
        while (term := log.term_at(first)) is not None:
            last = log.agreement_before(log.last_index, term)
            self.spans.append(Span(term, first, last, log.term_at(first - 1), read))
            first = last + 1

    def _read_snapshots(self) -> None:
        disk = self._disk
        folder = self.directory / SNAPSHOTS_FOLDER
        names = []
        with disk_operation("list", folder), suppress(FileNotFoundError):
            names = disk.list_directory(folder)
        for name in filter(SNAPSHOT_NAME.fullmatch, names):
            path = folder / name
            try:
                with disk_operation("read", path):
                    header, _ = read_header(disk, path)
                    verify_snapshot(disk, path)
            except SnapshotDamaged:
                continue
            self.states.append(StoredState(Position.of(header.base), partial(payload, disk, path)))

            # A node that stopped just after receiving a snapshot has not reset its log yet.
            self.end = max(self.end, header.base, key=Position.of)
            if header.base.configuration_index > self.end.configuration_index:  # its entry is damaged
                self.end = replace(header.base, index=self.end.index, term=self.end.term)
