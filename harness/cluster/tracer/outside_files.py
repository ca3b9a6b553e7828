"""Records what a node writes outside its directory, and decides whether that could hide a loss.

Such files are not the harness's to roll back, so a power loss spares their unsynced changes. That cannot matter if
there were none, or if nothing reads them afterwards, as with a log file. A change of names is different: a program can
notice it without reading, so it counts at once, unless it only gave a name to a file with content. So does
emptying a file, because a read that returns nothing cannot be seen.

Content also counts as unsynced if the file is mapped for writing, or is on tmpfs, where no sync saves a name either.
It counts without a read if the node has synced no file at all. A new file also counts once the node lists its
directory, but ``stat`` is no read. Changes of modes and times, and reflinks, are not traced.
"""

import os
import stat
import sys
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.file_tree import EVENTS_DROPPED, FileId, Inotify
from telegraft.harness.cluster.tracer.files.open_file import MEMORY_FILE_SYSTEMS, OpenFile
from telegraft.harness.cluster.tracer.messages import UnjudgedFile
from telegraft.harness.cluster.tracer.system_calls.sync_calls import Name

MAX_FILES = 10_000
"""The most files and names of one node that are recorded."""

FIRST_PRUNING = 64
"""At this number of files, and whenever it has doubled, those that have been removed are forgotten."""

CACHES = ("*/__pycache__", "*/__pycache__/*", "/tmp/hsperfdata_*")
"""Python's compiled modules and Java's performance counters. A program runs the same without them."""

RUNTIME_FILES = (
    "/dev/shm/*",
    *(f"{run}/{name}" for run in ("/run", "/var/run") for name in ("*.pid", "*.lock", "lock/*")),
)
"""Scratch files of a node with its own mounts. A power loss empties its /dev/shm."""

READ_ONCE = 0x80000001  # IN_ACCESS and IN_ONESHOT

SYNCED = "outside the node's directory; no power loss found unsynced changes in it"
SCRATCH = "outside the node's directory; a scratch file"
UNREAD = "outside the node's directory; it kept unsynced changes, but was not read afterwards"
READ = "outside the node's directory; it kept unsynced changes, and was read afterwards"
IN_MEMORY = "outside the node's directory, on a file system in memory; it was read after a power loss"
ONLY_COPY = "outside the node's directory; it kept unsynced changes, and the node synced no file"
EMPTIED = "outside the node's directory; it was emptied without a sync, and stayed empty"
NAME_KEPT = "outside the node's directory; it kept an unsynced change of its name or attributes"


class NameChange(NamedTuple):
    """An unsynced change of a name, or of the extended attributes of its file."""

    number: int  # its place among the node's writes and syncs
    file: OpenFile  # whose sync saves it: the directory, or the file that has the attributes


class Suspect(NamedTuple):
    """A file or directory that a power loss has spared, and what is to be reported if it is read."""

    file: OpenFile
    path: str
    reason: str
    watch: int | None = None


class OutsideFiles:
    """The files outside one node's directory that the node has written, in all of its starts."""

    def __init__(self, scratch_patterns: Sequence[str]) -> None:
        moved_caches = [sys.pycache_prefix, f"{sys.pycache_prefix}/*"] if sys.pycache_prefix else []  # nodes inherit it
        self._scratch_patterns = (*CACHES, *moved_caches, *scratch_patterns)
        self._written: dict[FileId, OpenFile] = {}
        self._only_at_start: set[FileId] = set()
        self._since_workload: dict[str, str] | None = None  # whether a name is "new" or "removed", for crash images
        self._had_content: set[tuple[int, int]] = set()  # at some time since the last power loss
        self._prune_at = FIRST_PRUNING
        self._names: dict[str, NameChange] = {}
        self._attributes: dict[str, NameChange] = {}
        self._created: set[str] = set()  # new names of which neither the directory nor the file was synced
        self._suspects: dict[FileId, Suspect] = {}
        self._reads = Inotify()
        self._judged: dict[str, UnjudgedFile] = {}
        self._namespaces: list[OpenFile] = []

    # --- while the node runs ---

    def note_command(self, process: int) -> None:
        """Note the process of one of the node's commands, before its exec."""
        namespace = OpenFile(f"/proc/{process}/ns/mnt")
        if os.path.samefile(namespace.link, "/proc/self/ns/mnt"):
            return
        if not self._namespaces:
            self._scratch_patterns += RUNTIME_FILES
        self._namespaces.append(namespace)  # when one ends, the names of its files lose their mount points

    def note_workload(self, mapped: Collection[FileId]) -> None:
        self._only_at_start = self._written.keys() - mapped

    def written_by_workload(self, inside: Collection[FileId]) -> dict[str, OpenFile]:
        """Return the files that may hold data of the workload, by path."""
        files = (file for file in self._remaining(inside) if file.id not in self._only_at_start)
        return {file.name: file for file in files if not self._is_scratch(file.name)}

    def follow_names(self) -> None:
        """Begin to record names for ``visible_state``."""
        self._since_workload = {}

    def visible_state(self, inside: Collection[FileId]) -> frozenset[tuple[str, str]]:
        """Return what a program can learn about the workload's changes without a read, as facts about paths."""
        files = self.written_by_workload(inside)
        sizes = [(path, "filled" if file.status().st_size else "empty") for path, file in files.items()]
        return frozenset([*sizes, *(self._since_workload or {}).items()])

    def _note_presence(self, name: Name, change: str) -> None:
        changes = self._since_workload
        if changes is not None and not self._is_scratch(name.path) and changes.setdefault(name.path, change) != change:
            del changes[name.path]  # it is as before the workload

    def note_write(self, file: OpenFile) -> None:
        self._only_at_start.discard(file.id)
        self._written[file.id] = file
        self.note_size(file)
        if len(self._written) >= self._prune_at:
            self._written = {one.id: one for one in self._written.values() if one.status().st_nlink}
            self._had_content &= set(map(_inode, self._written.values()))
            self._prune_at = max(FIRST_PRUNING, 2 * len(self._written))
        self._check_size()

    def note_size(self, file: OpenFile) -> None:
        if file.status().st_size:
            self._had_content.add(_inode(file))

    def note_read(self, file: FileId) -> None:
        """Note that the node maps a file or lists a directory. Inotify reports every other way to read."""
        if suspect := self._suspects.pop(file, None):
            self._judge(suspect.path, suspect.reason, could_hide_loss=True)

    def note_emptied(self, file: FileId) -> None:
        """Note that the node has discarded a file's content, so that later reads do not see what a loss has spared."""
        if file in self._suspects:
            self._take_reads()
            self._suspects.pop(file, None)

    def note_name(self, name: Name, number: int) -> None:
        self._names[name.path] = NameChange(number, name.directory)
        self._created.add(name.path)
        self._note_presence(name, "new")
        self._check_size()

    def note_attributes(self, file: OpenFile, number: int) -> None:
        self._attributes[file.name] = NameChange(number, file)
        self._check_size()

    def forget_name(self, name: Name) -> None:
        self._note_presence(name, "removed")
        self._created.discard(name.path)
        self._names.pop(name.path, None)
        self._attributes.pop(name.path, None)

    def note_removal(self, name: Name, number: int) -> None:
        is_temporary = name.path in self._created
        self.forget_name(name)
        file_system = name.directory.file_system
        if not is_temporary and file_system not in MEMORY_FILE_SYSTEMS:  # there, a power loss removes it too
            self._names[name.path] = NameChange(number, name.directory)
        self._check_size()

    def note_sync(self, number: int, files: Collection[FileId], file_systems: Collection[int]) -> None:
        """Take as durable the earlier changes in these files and directories, and on these types of file system."""
        for changes in (self._names, self._attributes):
            for path, (changed, file) in list(changes.items()):
                is_covered = file.id in files or file.file_system in file_systems
                if is_covered and changed < number and file.file_system not in MEMORY_FILE_SYSTEMS:
                    del changes[path]
                    self._created.discard(path)
        self._created -= {self._written[file].name for file in files if file in self._written}

    def files_of(self, file_system: int | None) -> list[FileId]:
        """Return the changed files and directories on one type of file system, or on all."""
        return [file.id for file in self._changed() if file_system in (None, file.file_system)]

    def _changed(self) -> list[OpenFile]:
        changes = (*self._names.values(), *self._attributes.values())
        return [*self._written.values(), *(change.file for change in changes)]

    def _check_size(self) -> None:
        if max(len(self._written), len(self._names), len(self._attributes)) > MAX_FILES:
            raise OSError(f"it has written more than {MAX_FILES:,} files outside its directory; keep its data inside")

    # --- at a power loss, and afterwards ---

    def note_loss(
        self, inside: Collection[FileId], is_unsynced: Callable[[FileId], bool], *, has_synced_file: bool
    ) -> None:
        """Note what a power loss spares. The files in ``inside`` also have a name in the node's directory."""
        self._take_reads()
        for file in self._remaining(inside):
            is_in_memory = file.file_system in MEMORY_FILE_SYSTEMS
            if not is_in_memory and not is_unsynced(file.id):
                self._judge(file.name, SYNCED)
            elif not is_in_memory and _inode(file) in self._had_content and not file.status().st_size:
                self._judge(file.name, EMPTIED, could_hide_loss=True)
            elif has_synced_file:
                self._suspect(file)
            else:
                self._judge(file.name, ONLY_COPY, could_hide_loss=True)
        self._written = {file.id: file for file in self._remaining(inside)}
        self._had_content.clear()

        for path, change in self._names.items():
            named = _file_with_content(Name(change.file, os.path.basename(path)).link)
            if named is None:
                self._judge(path, NAME_KEPT, could_hide_loss=True)
            elif named.id not in inside and not self._is_scratch(path):
                self._suspect(named)
                self._suspects[change.file.id] = Suspect(change.file, path, NAME_KEPT)
        for path in self._attributes:
            self._judge(path, NAME_KEPT, could_hide_loss=True)
        self._names.clear()
        self._attributes.clear()

    def _remaining(self, inside: Collection[FileId]) -> list[OpenFile]:
        return [file for file in self._written.values() if file.id not in inside and file.status().st_nlink]

    def _suspect(self, file: OpenFile) -> None:
        reason = IN_MEMORY if file.file_system in MEMORY_FILE_SYSTEMS else READ
        self._judge(file.name, UNREAD)
        try:
            watch = self._reads.watch(file.link, READ_ONCE)
        except OSError:  # reads would go unseen
            self._judge(file.name, reason, could_hide_loss=True)
            return
        self._suspects[file.id] = Suspect(file, file.name, reason, watch)

    def _take_reads(self) -> None:
        watches = {watch for watch, _ in self._reads.take_events()}
        for file, suspect in list(self._suspects.items()):
            if suspect.watch in watches or EVENTS_DROPPED in watches:
                self.note_read(file)

    def _is_scratch(self, path: str) -> bool:
        return any(fnmatchcase(path, pattern) for pattern in self._scratch_patterns)

    def _judge(self, path: str, reason: str, *, could_hide_loss: bool = False) -> None:
        """Record a finding about a path, unless an earlier one is more serious."""
        earlier = self._judged.get(path)
        if self._is_scratch(path):
            self._judged[path] = UnjudgedFile(path, SCRATCH, could_hide_loss=False)
        elif earlier is None or (not earlier.could_hide_loss and reason != SYNCED):
            self._judged[path] = UnjudgedFile(path, reason, could_hide_loss)

    def unjudged(self, inside: Collection[FileId]) -> list[UnjudgedFile]:
        """Return every file that has outlasted a start of the node, or exists now."""
        self._take_reads()
        for file in self._remaining(inside):
            self._judge(file.name, SYNCED)
        return list(self._judged.values())

    def close(self) -> None:
        self._reads.close()


def _inode(file: OpenFile) -> tuple[int, int]:
    """Identify an open file without its birth time, which changes when an overlay copies it."""
    return file.id.device, file.id.inode


def _file_with_content(path: str) -> OpenFile | None:
    with suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISREG(status.st_mode) and status.st_size:
            return OpenFile(Path(path))
    return None
