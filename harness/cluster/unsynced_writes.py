"""Discards a killed node's unsynced writes, as a power failure would; SIGKILL alone leaves the page cache intact.

The preloaded library ``unsynced.c`` keeps a journal of what the node's processes overwrite and sync. After a kill,
``Journal.undo`` rolls back every unsynced write, the last one first. Writes through a shared mapping, stdio, io_uring
or direct system calls (Go, static linking) leave no record; ``Journal.bypass_reason`` detects them, and the run is
``unknown``.
"""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from harness.cluster import ld_preload
from harness.cluster.ld_preload import FaultUnsupported as FaultUnsupported

WRITTEN, SYNCED, ALL_SYNCED, MAPPED = 1, 2, 3, 4

NOT_DATA = ("*-shm", "lock.mdb", "*.mdb-lock", "pg_dynshmem/*")
"""Patterns of the files that SQLite, LMDB and PostgreSQL map only to share memory, and rebuild after a crash."""

RECORD = struct.Struct("=6Q")
"""Kind, inode, birth, offset, the number of old bytes that follow, and a size, as in ``unsynced.c``. The size is the
file's before a write, or the journal's before a sync."""

SHARED = struct.Struct("=ii")
"""Layout of the shared file: a lock, and a flag that marks a lost record."""

FileId = tuple[int, int]
"""Inode number and birth time in ns, since inode numbers are reused."""

ALL_FILES: FileId = (0, 0)

AT_FDCWD = -100
AT_SYMLINK_NOFOLLOW = 0x100
STATX_BTIME = 0x800
STATX_BYTES = 256
STATX_INODE = struct.Struct("=I28xQ")  # stx_mask and stx_ino
STATX_BIRTH = struct.Struct("=80xqI")


def compile_library(folder: Path) -> Path:
    """Compile the preload library ``unsynced.c`` into ``folder`` and return its path. Raises ``FaultUnsupported``."""
    library = ld_preload.compile_shared_library("unsynced.c", folder, "lose unsynced writes")
    if not file_id(folder.resolve())[1]:
        library.unlink()
        raise FaultUnsupported(f"cannot track unsynced writes in {folder}: its file system has no birth times")
    return library


class Journal:
    """An undo log of a node's writes under ``directory``, used to discard unsynced writes when the node is killed."""

    def __init__(self, directory: Path, library: Path) -> None:
        self._directory = directory.resolve()
        self._library = library
        self._journal = directory.with_suffix(".journal")
        self._shared = directory.with_suffix(".lock")
        self._before: dict[FileId, int] = {}  # file sizes when the node started
        self._checked: dict[FileId, int] = {}  # file sizes at the last call of ``bypass_reason``
        self._logs: set[Path] = set()  # files to which standard output or error is redirected
        self.has_seen_writes = False
        """Whether any check has found a recorded write to a file below the directory."""

    def begin(self) -> dict[str, str]:
        """Reset the journal before the node starts, and return the environment variables for its processes."""
        self._journal.write_bytes(b"")
        self._shared.write_bytes(bytes(SHARED.size))
        for file in (self._journal, self._shared):
            file.chmod(0o666)  # the node may run as another user
        self._before = self._checked = _sizes(self._files())
        return {
            ld_preload.PRELOAD: str(self._library.resolve()),
            "UNSYNCED_JOURNAL": str(self._journal.resolve()),
            "UNSYNCED_LOCK": str(self._shared.resolve()),
        }

    def bypass_reason(self, processes: Iterable[int]) -> str:
        """Return why the journal misses some of the node's writes, or "" if it is complete."""
        for process in processes:
            with suppress(OSError):  # the process has exited
                if reason := self._process_bypass_reason(process):
                    return reason
        _, has_lost_record = SHARED.unpack_from(self._shared.read_bytes())
        if has_lost_record:
            return "a record of its writes is missing"
        files = {
            file: path
            for file, path in self._files().items()
            if not any(map(path.match, NOT_DATA)) and path not in self._logs
        }
        sizes = _sizes(files)  # before the journal is read: a record precedes its write
        recorded = {record[:3] for _, record, _ in _records(self._journal.read_bytes())}
        written = {file for file in sizes if (WRITTEN, *file) in recorded}
        self.has_seen_writes |= bool(written)
        checked, self._checked = self._checked, sizes
        for file in sorted(sizes, key=files.__getitem__):
            name = files[file].relative_to(self._directory)
            if (MAPPED, *file) in recorded:
                return f"it writes {name} through a shared memory mapping (mmap), which the harness cannot see"
            # A new file may be a one-off, such as a pid file. One that keeps growing is a log.
            has_grown = sizes[file] > checked.get(file, sizes[file])
            has_changed = sizes[file] not in (0, self._before.get(file))
            if file not in written and (has_grown or (has_changed and not written)):
                return f"it does not write through the C library's write calls (Go, static linking, stdio): {name}"
        return ""

    def _process_bypass_reason(self, process: int) -> str:
        """Return why the library misses the writes of a running process, or ""."""
        targets = {}
        for descriptor in Path(f"/proc/{process}/fd").iterdir():
            with suppress(FileNotFoundError):
                targets[int(descriptor.name)] = descriptor.readlink()
        if any("[io_uring]" in target.name for target in targets.values()):
            return "it writes through io_uring"
        self._logs.update(target for number, target in targets.items() if number in (1, 2))
        has_data = any(target.is_relative_to(self._directory) for target in set(targets.values()) - self._logs)
        if has_data and (why := ld_preload.bypassed_by(process, self._shared)):
            return f"it does not write through the C library: {why}"
        return ""

    def undo(self) -> int:
        """Roll back the unsynced writes of a stopped node and return their number. Raise ``FaultUnsupported`` if the
        journal is incomplete."""
        if reason := self.bypass_reason(()):
            raise FaultUnsupported(f"{reason}; nothing was rolled back")
        synced: dict[FileId, int] = {}  # the journal offset up to which the writes to each file are synced
        known = self._files()
        undone = 0
        for at, (kind, inode, birth, offset, _, size), old in reversed(list(_records(self._journal.read_bytes()))):
            if kind in (SYNCED, ALL_SYNCED):  # a sync follows the writes that it covers, so it is seen before them
                covered = ALL_FILES if kind == ALL_SYNCED else (inode, birth)
                synced[covered] = max(synced.get(covered, 0), size)
            path = known.get((inode, birth))
            if kind != WRITTEN or path is None or at < max(synced.get((inode, birth), 0), synced.get(ALL_FILES, 0)):
                continue
            with path.open("r+b") as file:
                # Do not restore data that an unrecorded truncation removed.
                end = file.seek(0, os.SEEK_END)
                file.seek(offset)
                file.write(old[: max(end - offset, 0)])
                file.truncate(min(end, size))
            undone += 1
        return undone

    def remove(self) -> None:
        """Remove the journal's files and the library, once all nodes have stopped."""
        for file in (self._journal, self._shared, self._library):
            file.unlink(missing_ok=True)

    def _files(self) -> dict[FileId, Path]:
        found = (Path(folder, name) for folder, _, names in os.walk(self._directory) for name in names)
        return {file_id(path): path for path in found if path.is_file() and not path.is_symlink()}


def _sizes(files: Mapping[FileId, Path]) -> dict[FileId, int]:
    found = {}
    for file, path in files.items():
        with suppress(FileNotFoundError):
            found[file] = path.stat().st_size
    return found


def _records(content: bytes) -> Iterator[tuple[int, tuple[int, ...], bytes]]:
    """Yield each undo record as (offset, fields, overwritten bytes). Skip a truncated record: its write never began."""
    at = 0
    while at + RECORD.size <= len(content):
        record = RECORD.unpack_from(content, at)
        end = at + RECORD.size + record[4]
        if end > len(content):
            return
        yield at, record, content[at + RECORD.size : end]
        at = end


def file_id(path: Path) -> FileId:
    """Return the inode and birth time, or (0, 0) for a missing file. The birth time is 0 if unsupported."""
    found = ctypes.create_string_buffer(STATX_BYTES)
    if ctypes.CDLL(None).statx(AT_FDCWD, os.fsencode(path), AT_SYMLINK_NOFOLLOW, 0xFFF, found) != 0:
        return 0, 0
    mask, inode = STATX_INODE.unpack_from(found)
    seconds, rest_ns = STATX_BIRTH.unpack_from(found)
    return inode, seconds * 1_000_000_000 + rest_ns if mask & STATX_BTIME else 0
