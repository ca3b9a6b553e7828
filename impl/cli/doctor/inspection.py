"""Inspects a stopped node's data directory for corruption.

It uses the startup recovery code but repairs nothing: torn tails and temporary files stay. It holds the directory lock
unless the file system is read-only or full. Only one log segment and one snapshot block are in memory at a time. For a
corrupt log, the segments are listed up to the corruption, and all intact entries are indexed to find the best copy.

Without write access, the chat database is read without its journal, so the applied index may be lower than at startup.
"""

import errno
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec

from telegraft.impl.chat.node.data_directory import stored_databases
from telegraft.impl.chat.node.write_times import time_of_copy, time_of_database
from telegraft.impl.chat.rules.registration import EVERY_NAME
from telegraft.impl.chat.store.database import StateUnusable, open_read_only
from telegraft.impl.node.disk.copies import Inventory
from telegraft.impl.node.disk.data_directory import FILES_WITH_COPY
from telegraft.impl.node.disk.state_marker import read_marker
from telegraft.impl.node.integrity.copy_keeper import reported
from telegraft.impl.node.service import SafetyCopy
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.codec import Record
from telegraft.impl.storage.disk import DiskLock, RealDisk, file_exists
from telegraft.impl.storage.errors import (
    NO_SPACE_ERRNOS,
    RECOVERY_ADVICE,
    DirectoryInUse,
    FormatTooNew,
    LogDamaged,
    NotFormatted,
    OrphanedNodeFiles,
    SnapshotDamaged,
    StorageError,
    StorageFailed,
    disk_operation,
)
from telegraft.impl.storage.identity import IDENTITY_FORMAT, Identity, lock_directory, read_identity_file
from telegraft.impl.storage.incarnation_file import INCARNATION_FILE, IncarnationFile
from telegraft.impl.storage.initialization import SNAPSHOTS_FOLDER, STATE_FILE, check_formatted, last_quarantine_number
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.storage.recovery import Recovery
from telegraft.impl.storage.repair.integrity_file import INTEGRITY_FILE, IntegrityFile
from telegraft.impl.storage.repair.quarantine import NODE_FILE_PREFIXES, read_owner
from telegraft.impl.storage.repair.safety_copies import list_copies
from telegraft.impl.storage.snapshot_file import intact_bytes, read_header, verify_snapshot
from telegraft.impl.storage.snapshots import PART_SUFFIX
from telegraft.impl.storage.spare_copy import needs_repair
lazy from telegraft.impl.cli.doctor.state_comparison import NotComparable, differences

Verdict: TypeAlias = Literal["healthy", "torn tail", "damaged", "not formatted", "in use", "unreadable"]

REPAIR_ADVICE = "Start the node and its peers. If no majority is intact, stop all nodes and run `telegraft recover`."

NEEDS_SESSIONS = "EXISTS (SELECT 1 FROM claims) OR EXISTS (SELECT 1 FROM administrators)"
NOBODY_CLOSED_REGISTRATION = f"NOT EXISTS (SELECT 1 FROM closed_names WHERE name = '{EVERY_NAME}')"
REGISTRATION_CLOSED_BY_DEFAULT = "NOT EXISTS (SELECT 1 FROM opened_registration)"


class SegmentReport(msgspec.Struct):
    """What the inspection found in one log segment file. Indexes and terms are 0 if it has no entries."""

    name: str
    first_index: int = 0
    last_index: int = 0
    first_term: int = 0
    last_term: int = 0
    frames: int = 0
    used_bytes: int = 0
    free_bytes: int = 0


class SnapshotReport(msgspec.Struct):
    """What the inspection found in one snapshot file, which may be complete or partial."""

    name: str
    size_bytes: int
    index: int = 0
    term: int = 0
    complete: bool = True
    problem: str = ""  # empty if all blocks were verified


class CertificateReport(msgspec.Struct):
    """The days until expiry of one certificate file that the node's configuration names."""

    file: str
    days: int | None  # until expiry; None if unreadable


class Report(msgspec.Struct):
    """The result of inspecting a data directory."""

    directory: str
    verdict: Verdict = "healthy"
    advice: str = ""
    identity: Identity | None = None
    directory_id: str = ""
    incarnation: int = 0  # the current one, which a repair changes; 0 if unknown
    format: int = IDENTITY_FORMAT
    segments: list[SegmentReport] = []
    term: int = 0
    voted_for: int = 0
    last_index: int = 0
    base: Base | None = None
    torn_bytes: int = 0
    damaged_file: str = ""
    damaged_offset: int = 0
    snapshots: list[SnapshotReport] = []
    applied_index: int | None = None  # a lower bound; None without a readable database
    recoverable_index: int | None = None  # in a damaged directory, the last entry of its best copy
    reached_index: int | None = None  # and the last entry that the node is known to have had
    pins: int = 0  # number of peers with a pinned incarnation
    state_problem: str = ""  # why the database is unreadable, if it is
    state_differences: list[str] | None = None  # between the state and the log; None if not compared
    certificates: list[CertificateReport] = []
    needs_sessions: bool | None = None  # whether login is required; None if unknown
    is_registration_open: bool | None = None  # where login is required; None if unknown
    safety_copies: list[SafetyCopy] = []
    # The Unix time of the last write up to each of these indexes; None if it is unknown.
    applied_time_ms: int | None = None
    recoverable_time_ms: int | None = None
    reached_time_ms: int | None = None

    def mark_damaged(self, advice: str) -> None:
        self.verdict = "damaged"
        self.advice = advice


class Inspection(Recovery):
    """Reads the write-ahead log as startup does, but keeps only a summary of each segment file, not its entries."""

    def __init__(self, directory: Path, names: list[str], read: Callable[[Path], bytes], identity: Identity) -> None:
        super().__init__(directory, names, read, identity)
        self.reports: dict[str, SegmentReport] = {}

    def _follow(self, record: Record) -> None:
        entries = record.entries
        super()._follow(Record(record.hard_state, (), record.base, record.drops))
        if entries:
            self.end.follow(None, entries)
            self.first_index = min(self.first_index, entries[0].index)
            name = self.segments.newest.name
            report = self.reports.setdefault(name, SegmentReport(name, entries[0].index, 0, entries[0].term, 0))
            report.first_index = min(report.first_index, entries[0].index)
            report.last_index = entries[-1].index
            report.last_term = entries[-1].term

    def segment_reports(self) -> list[SegmentReport]:
        found = []
        for segment in self.segments.files:
            report = self.reports.get(segment.name, SegmentReport(segment.name))
            report.frames = segment.frames
            report.used_bytes = segment.used_bytes
            report.free_bytes = segment.size_bytes - segment.used_bytes
            found.append(report)
        return found


def examine(directory: Path, *, compare_state: bool = False, program: Path | None = None) -> Report:
    """Inspect a data directory without changing it. Corruption is reported, not raised. If the log is intact,
    ``compare_state`` checks the chat state against it, using the state-machine plug-in ``program``, if any."""
    if directory.exists() and not directory.is_dir():
        return Report(str(directory), "not formatted", f"{directory} is not a directory: specify a node's data_dir.")

    report = Report(str(directory))
    disk = RealDisk()
    lock = None
    try:
        lock = _lock(disk, directory)
        report.safety_copies = [reported(copy, erases=True) for copy in list_copies(disk, directory)]
        _examine_snapshots(disk, directory / SNAPSHOTS_FOLDER, report)
        report.applied_index, report.state_problem = _applied_index(directory / STATE_FILE)
        if report.applied_index is not None:
            report.applied_time_ms = time_of_database(directory / STATE_FILE)
            report.needs_sessions = _holds(directory / STATE_FILE, NEEDS_SESSIONS)
            report.is_registration_open = _is_registration_open(directory / STATE_FILE)
        try:
            _examine_log(disk, directory, report)
        except LogDamaged as error:
            report.damaged_file = str(error.file)
            report.damaged_offset = error.offset
            report.mark_damaged(str(error))
        _examine_pins(disk, directory, report)
        if compare_state and report.verdict in ("healthy", "torn tail"):
            _compare_state(disk, directory, program, report)
        _examine_spare_copies(disk, directory, report)
        if report.verdict == "damaged":
            _examine_copies(disk, directory, report)
    except DirectoryInUse as error:
        report.verdict = "in use"
        report.advice = str(error)
    except NotFormatted as error:
        report.verdict = "not formatted"
        report.advice = str(error)
    except OrphanedNodeFiles as error:
        report.mark_damaged(str(error))
    except StorageError as error:
        report.verdict = "unreadable"
        report.advice = str(error)
    finally:
        if lock is not None:
            lock.release()
    return report


def _lock(disk: RealDisk, directory: Path) -> DiskLock | None:
    """Lock a data directory, or return None if the file system is read-only or full. Raises ``StorageError``."""
    with suppress(OSError):  # locking will hit the same error and report it
        names = disk.list_directory(directory)
        if not any(name.startswith(NODE_FILE_PREFIXES) for name in names) and not last_quarantine_number(names):
            raise NotFormatted(directory)  # avoids creating a lock file in an unrelated directory
    try:
        return lock_directory(disk, directory)
    except StorageFailed as error:
        if error.error.errno not in NO_SPACE_ERRNOS | {errno.EROFS}:
            raise
        return None


def _examine_log(disk: RealDisk, directory: Path, report: Report) -> None:
    names = check_formatted(disk, directory)
    file = read_identity_file(disk, directory)
    assert file is not None
    report.identity = file.identity
    report.directory_id = file.directory_id
    report.incarnation = IncarnationFile(disk, directory, file.identity).stored.current
    report.format = file.format

    def read(path: Path) -> bytes:
        with disk_operation("read", path):
            return disk.read_file(path)

    found = Inspection(directory, names, read, report.identity)
    try:
        found.run()
    finally:
        report.segments = found.segment_reports()
        report.term = found.hard_state.term
        report.voted_for = found.hard_state.voted_for
        report.base = found.base
        report.last_index = found.end.last_index
        report.torn_bytes = found.torn_bytes
    found.check_tail(disk)
    if report.torn_bytes:
        report.verdict = "torn tail"
        report.advice = (
            f"{report.torn_bytes} bytes of an incomplete write are at the end of the log. This "
            "is normal after a crash of the machine: the write had not been acknowledged, and the next start removes "
            "it. Without a crash the last write may have been damaged later, and an acknowledged entry may be "
            "lost: then replace the node."
        )
    if report.applied_index is not None and report.applied_index > report.last_index:
        report.mark_damaged(
            f"The log ends at entry {report.last_index}, and chat.db has applied entries up to {report.applied_index}: "
            "the end of the log is lost, and with it entries that may have been acknowledged. "
            f"{RECOVERY_ADVICE}"
        )
    if problem := _recorded_problem(disk, directory, file.identity, report.last_index):
        report.mark_damaged(problem)
    if report.verdict != "damaged":
        _check_snapshots(directory / SNAPSHOTS_FOLDER, report)


def _recorded_problem(disk: RealDisk, directory: Path, identity: Identity, last_index: int) -> str:
    """Describe what the node itself has found wrong and not yet repaired, or return ""."""
    integrity_file = IntegrityFile(disk, directory)
    integrity = integrity_file.stored
    incarnation = IncarnationFile(disk, directory, identity)
    if integrity.diverged:
        return (
            f"The log has diverged: {integrity.diverged}. It may hold the only copy of acknowledged writes. Save them "
            "with `telegraft backup FILE --config FILE`; then restore that, or replace the node with --set-aside."
        )
    if fenced := integrity.fenced or incarnation.stored.fenced:
        return f"The node is fenced, because {fenced}. {REPAIR_ADVICE}"
    if any(landmark.log_index > last_index for landmark in integrity.landmarks):
        return f"The log has lost committed entries after entry {last_index}. {REPAIR_ADVICE}"
    if integrity.unrepaired:
        return (
            f"The end of the log was damaged, so {integrity.unrepaired_loss}. Check them, and move "
            f"{integrity.unrepaired} out of the data directory."
        )
    if reason := read_marker(disk, directory):
        return f"The node is out of service, because {reason}. {REPAIR_ADVICE}"
    if incarnation.is_lost(integrity.incarnation):
        return f"The file {INCARNATION_FILE} and its copy are damaged or missing. {REPAIR_ADVICE}"
    if integrity_file.was_damaged:
        return f"The file {INTEGRITY_FILE} is damaged. {REPAIR_ADVICE}"
    return ""


def _examine_copies(disk: RealDisk, directory: Path, report: Report) -> None:
    database = directory / STATE_FILE
    with suppress(StateUnusable, LogDamaged):  # the report says already that the database or the owner is unreadable
        identity = report.identity or read_owner(disk, directory)
        inventory = Inventory(disk, directory, identity, partial(stored_databases, database, database), time_of_copy)
        best = inventory.copies()[0]
        report.recoverable_index = best.end.log_index
        report.recoverable_time_ms = time_of_copy(best)
        report.reached_index = inventory.reached.log_index
        report.reached_time_ms = inventory.time_at(inventory.reached)


def _check_snapshots(directory: Path, report: Report) -> None:
    """Mark the report as damaged if a snapshot is corrupt or none covers the compacted part of the log."""
    begin = report.base.index if report.base is not None else 0
    complete = sorted(
        (snapshot for snapshot in report.snapshots if snapshot.complete), key=lambda snapshot: snapshot.name
    )
    damaged = next((snapshot for snapshot in complete if snapshot.problem), None)
    if damaged is not None:
        report.damaged_file = str(directory / damaged.name)

    is_covered = begin == 0 or any(snapshot.index >= begin and not snapshot.problem for snapshot in complete)
    if is_covered:
        if damaged is not None:
            report.mark_damaged(
                f"{report.damaged_file}: {damaged.problem}. The log does not depend on it: move this one file away, "
                "and leave the rest. --set-aside would discard more than is lost."
            )
        return

    cause = f"{report.damaged_file}: {damaged.problem}. " if damaged is not None else ""
    report.mark_damaged(
        f"{cause}The log begins after entry {begin}, and no snapshot covers the earlier entries. If one was moved "
        "away, put it back. Otherwise start the node: it takes another from chat.db, or fetches a peer's."
    )


def _examine_pins(disk: RealDisk, directory: Path, report: Report) -> None:
    """Report corruption in the file that records each peer's data directory id, unless other damage was found."""
    try:
        report.pins = len(Pins(disk, directory).all)
    except LogDamaged as error:
        if report.verdict in ("healthy", "torn tail"):
            report.damaged_file = str(error.file)
            report.damaged_offset = error.offset
            report.mark_damaged(
                f"{error.file} is damaged: {error.problem}. It records the data directory of each peer. Nothing else "
                "depends on it, but the node does not start with it. If you know that no node of this cluster was "
                "ever bootstrapped or restored a second time, move this one file away, with pins.copy if it exists, "
                "and start the node: it records the directories again as its peers connect. If you "
                "do not know, replace the node: `telegraft doctor --set-aside` keeps the files and prints the steps."
            )


def _examine_spare_copies(disk: RealDisk, directory: Path, report: Report) -> None:
    """Report a file that only its spare copy could replace, unless other damage was found."""
    for file in (directory / name for name in FILES_WITH_COPY):
        if report.verdict in ("healthy", "torn tail") and needs_repair(disk, file):
            report.damaged_file = str(file)
            report.mark_damaged(f"{file} is damaged or missing. Start the node: it restores the file from its copy.")


def _examine_snapshots(disk: RealDisk, directory: Path, report: Report) -> None:
    try:
        names = disk.list_directory(directory)
    except FileNotFoundError:
        return
    for name in names:
        path = directory / name
        found = SnapshotReport(name, disk.file_size(path), complete="." not in name)
        report.snapshots.append(found)
        try:
            header, _ = read_header(disk, path)
            found.index = header.base.index
            found.term = header.base.term
            if found.complete:
                verify_snapshot(disk, path)
            elif name.endswith(PART_SUFFIX):
                found.problem = f"being received: {intact_bytes(disk, path)} bytes are intact"
            else:
                found.problem = "never finished, or set aside"
        except SnapshotDamaged as error:
            found.problem = f"damaged at byte {error.offset}: {error.problem}"
        except FormatTooNew as error:
            found.problem = str(error)


def _is_registration_open(database: Path) -> bool | None:
    if _holds(database, REGISTRATION_CLOSED_BY_DEFAULT):  # None before format 12, which has no such default
        return False
    return _holds(database, NOBODY_CLOSED_REGISTRATION)


def _holds(database: Path, condition: str) -> bool | None:
    """Return whether an SQL condition holds in the node's state, or None if it is unreadable."""
    try:
        with open_read_only(database, journal=True) as connection:
            row = connection.execute(f"SELECT {condition}").fetchone()
            return bool(row[0])
    except sqlite3.Error:  # includes databases of the first release, which lack the tables of accounts
        return None


def _compare_state(disk: RealDisk, directory: Path, program: Path | None, report: Report) -> None:
    assert report.identity is not None
    try:
        report.state_differences = found = differences(disk, directory, report.identity, program)
    except NotComparable as error:
        report.verdict = "unreadable"
        report.advice = f"The state was not compared with the log: {error}."
        return
    if found:
        report.damaged_file = str(directory / STATE_FILE)
        report.mark_damaged(
            f"{report.damaged_file} does not match the log: {'; '.join(found)}. The log and snapshots "
            "are intact. Move this one file away, and start the node: it rebuilds the state from them."
        )


def _applied_index(database: Path) -> tuple[int | None, str]:
    """Return the chat state's applied index (None if unavailable) and the read error, if any."""
    if not file_exists(database):
        return None, ""
    problem = ""
    for journal in (True, False):
        try:
            with open_read_only(database, journal=journal) as connection:
                row = connection.execute("SELECT applied_index FROM progress").fetchone()
        except sqlite3.Error as error:
            problem = str(error)
        else:
            return (int(row[0]), "") if row is not None else (None, "")
    return None, problem
