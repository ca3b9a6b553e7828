"""Stores what a node knows about the integrity of its own log and of its peers' logs (see ``impl/node/integrity``)."""

from pathlib import Path

import msgspec

from telegraft.impl.raft.divergence import Landmark
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.storage.checksummed_file import decode_line, encode_line, read_if_exists, replace_file
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import LogDamaged
from telegraft.impl.storage.identity import list_data_directory
from telegraft.impl.storage.incarnation_file import INCARNATION_FILE
from telegraft.impl.storage.repair.log_replacement import damaged_log_folders

INTEGRITY_FILE = "log.integrity"
INTEGRITY_DRAFT = "log.integrity.draft"
INTEGRITY_FORMAT = formats.INTEGRITY


class Mark(msgspec.Struct, frozen=True, array_like=True):
    """How far a data directory has durably come. No crash lowers ``runs``, ``term`` or ``index``."""

    incarnation: int
    run_id: str  # of the process that announced it
    runs: int
    term: int
    index: int  # of a committed entry
    reclaims_vote: bool = False  # it is being repaired, and was a voter


class Integrity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of the file."""

    format: int
    fenced: str = ""  # why the node may have forgotten votes or entries, until it has taken a new incarnation
    damaged_end: tuple[int, int] = (0, 0)  # while fenced, the term and index that its damaged log had reached
    incarnation: int = 0  # as last seen in the incarnation file, so that its loss shows
    diverged: str = ""  # how a leader has contradicted its log
    unrepaired: str = ""  # the folder with a damaged log of which no other voter had a copy
    lost_entries: int = 0  # how many entries of that log are known to be lost
    runs: int = 0  # the processes that have met a peer
    landmarks: tuple[Landmark, ...] = ()
    marks: dict[int, Mark] = {}  # the latest of each peer
    kept_index: int | None = None  # the last entry that was saved from the unrepaired log; None before format 10
    kept_time_ms: int | None = None  # the Unix time of the last write up to that entry

    @property
    def unrepaired_loss(self) -> str:
        when = "whose time is unknown"
        if self.kept_index is not None:
            when = f"made after {describe_entry(self.kept_index, self.kept_time_ms)}"
        if self.lost_entries:
            last = "entry" if self.lost_entries == 1 else f"{self.lost_entries} entries"
            return f"the writes in its last {last}, {when}, are lost"
        return f"its last writes, {when}, may be lost"


class IntegrityFile:
    """The file of one data directory. One thread at a time may call ``save``."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        """Load the file, if there is one. Raises ``FormatTooNew`` or ``StorageFailed``."""
        self._disk = disk
        self._directory = directory
        self.was_damaged = False
        self._has_acknowledged_loss = False  # which the file still names
        self.stored = self._read()

    def _read(self) -> Integrity:
        file = self._directory / INTEGRITY_FILE
        content = read_if_exists(self._disk, file)
        if content is None:
            return Integrity(INTEGRITY_FORMAT)
        try:
            stored = decode_line(file, content, Integrity, "it", oldest=INTEGRITY_FORMAT, newest=INTEGRITY_FORMAT)
        except LogDamaged:
            self.was_damaged = True
            # Version 0.5.0 kept a fence here for as long as it lasted, and had no incarnation file.
            is_of_earlier_release = INCARNATION_FILE not in list_data_directory(self._disk, self._directory)
            may_have_held_fence = is_of_earlier_release and bool(self._log_folders())
            return Integrity(INTEGRITY_FORMAT, fenced=f"{INTEGRITY_FILE} was damaged" if may_have_held_fence else "")
        if stored.unrepaired and self._directory / stored.unrepaired not in self._log_folders():
            self._has_acknowledged_loss = True
            return msgspec.structs.replace(stored, unrepaired="")  # the operator has taken the folder away
        return stored

    def _log_folders(self) -> list[Path]:
        return damaged_log_folders(self._disk, self._directory)

    def forget_acknowledged_loss(self) -> None:
        """Call this before a repair, whose folder may take the name of one that the operator has taken away."""
        if self._has_acknowledged_loss:
            self.save(self.stored)

    def fence(self, reason: str, reached: tuple[int, int]) -> None:
        """Record that the node must take a new incarnation, and the term and index that its log had reached."""
        damaged_end = max(self.stored.damaged_end, reached)
        self.save(msgspec.structs.replace(self.stored, fenced=reason, damaged_end=damaged_end))

    def save(self, integrity: Integrity) -> None:
        """Replace the file durably. Raises ``StorageFailed``, or ``DiskFull``, which changes nothing."""
        directory = self._directory
        replace_file(self._disk, directory / INTEGRITY_FILE, directory / INTEGRITY_DRAFT, encode_line(integrity))
        self.stored = integrity
        self.was_damaged = False
