"""Discards what a killed node has not synced, as a power failure would; SIGKILL alone leaves the page cache intact.

The node is stopped at each call that syncs (``sync_calls``), and what the call makes durable is copied into memory: the
content of the file, and all names in the node's directory. After a kill, the directory is put back to those copies. A
copy is complete before the call proceeds and replaces the previous one in one step, so a kill may come at any time.

Wherever the harness cannot tell whether something is durable, it keeps it. ``docs/faults/power_loss.md`` has the model.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import TypeVar

from harness.cluster import file_tree, sync_calls
from harness.cluster.fault_interface import FaultUnsupported
from harness.cluster.file_tree import PAGE_BYTES, ZERO_BLOCK, Content, FileId, Tree, TreeWatcher, entry_of
from harness.cluster.seccomp import Call, Interceptor

T = TypeVar("T")

MAX_DATA_BYTES = 2**30
"""The most data of one node that is held in memory."""

SCAN_ATTEMPTS = 3
"""If names change during this many scans in a row, no name is lost until the next sync."""

CLOCK_TICK_S = 0.011
"""More than the longest tick of ``file_tree.file_clock_ns``."""

WRITERS_TIMEOUT_S = 10.0
"""Time for the killed processes to close their files."""


class PowerLoss:
    """Tracks what a node has synced in ``directory``, from ``begin`` to ``discard_unsynced`` or ``close``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory.resolve()
        self._interceptor: Interceptor | None = None
        self._resources = ExitStack()
        self.seed: str | None = None
        """If set, a loss keeps a random part of the unsynced data, drawn from this seed."""
        self.problem = ""
        """Why the node's syncs cannot be tracked. Once set, nothing is discarded."""
        self.has_seen_writes = False
        self.losses = self.scans = self.bytes_read = 0

    def begin(self) -> None:
        """Take everything in the directory as durable, before the node starts. Raises ``FaultUnsupported``."""
        self.close()
        if self.problem:  # a rollback that failed halfway may have damaged the files
            raise FaultUnsupported(self.describe_problem())

        self._names: Tree | None = None  # the durable names; None if all current names count as durable
        self._synced: dict[FileId, Content] = {}
        self._held_bytes = 0
        self._synced_elsewhere: set[FileId] = set()  # files that were synced while they had no name in the directory
        self._write_through: set[FileId] = set()  # files that are written with O_SYNC, O_DSYNC or RWF_DSYNC
        self._opening: dict[int, Path] = {}  # such files that a thread is about to create

        try:
            self._interceptor = Interceptor(sync_calls.RULES, self._handle, self._note_error)
        except OSError as error:
            raise FaultUnsupported(
                "--lose-unsynced needs seccomp user notification (Linux 5.7 or newer, on x86-64 or aarch64), "
                f"which is not available ({error})"
            ) from error

        try:
            if not entry_of(self._directory).file.born_ns:
                raise OSError("its file system has no birth times; choose another one with --out")
            self._watcher = TreeWatcher(self._directory)
            self._resources.callback(self._close_watcher)
            self._all_synced_ns = file_tree.file_clock_ns()  # older files may be durable anywhere
            had_seen_writes = self.has_seen_writes
            self._sync_names(with_contents=True)
            self.has_seen_writes = had_seen_writes
        except OSError as error:
            raise FaultUnsupported(f"cannot track unsynced writes in {self._directory}: {error}") from error

    def spawn(self, start: Callable[[], T]) -> T:
        """Call ``start``, and track the processes that it starts and their descendants."""
        assert self._interceptor is not None
        return self._interceptor.run(start)

    def close(self) -> None:
        """Stop tracking, and leave the files as they are."""
        if self._interceptor is not None:
            self._interceptor.close()
        self._resources.close()
        self._interceptor = None
        self._synced = {}

    def _close_watcher(self) -> None:
        self.has_seen_writes |= self._watcher.has_changed()
        self._watcher.close()

    def describe_problem(self) -> str:
        return f"--lose-unsynced is not supported for this program: {self.problem}"

    # --- while the node runs ---

    def _note_error(self, error: Exception) -> None:
        advice = "; the harness must be allowed to inspect the node (ptrace)" * isinstance(error, PermissionError)
        self.problem = self.problem or f"a sync could not be recorded: {error}{advice}"

    def _handle(self, call: Call) -> None:
        self.problem = self.problem or sync_calls.INVISIBLE_SYNCS.get(call.name, "")
        if self.problem:
            return
        self._identify_opened_files()
        self._opening.pop(call.thread, None)  # its open has failed
        match call.name:
            case "fsync" | "fdatasync":
                self._sync_file(sync_calls.descriptor_path(call))
            case "msync":
                for path in sync_calls.mapped_paths(call):
                    if not self._sync_file(path) and path.is_relative_to(self._directory):  # it has lost that name
                        self._sync_names(with_contents=True)
            case "sync" | "syncfs":
                self._all_synced_ns = time.time_ns()
                self._sync_names(with_contents=True)
            case "pwritev2":
                self._add_write_through(sync_calls.descriptor_path(call))
            case "open" | "openat" | "openat2":
                if (opened := sync_calls.path_opened_for_sync(call)) and not self._add_write_through(opened):
                    self._opening[call.thread] = opened

    def _identify_opened_files(self) -> None:
        self._opening = {thread: path for thread, path in self._opening.items() if not self._add_write_through(path)}

    def _add_write_through(self, path: Path) -> bool:
        """Exempt a file from loss, because its writes sync themselves. Return whether it exists."""
        try:
            descriptor = os.open(path, os.O_PATH)
        except (FileNotFoundError, NotADirectoryError):
            return False
        entry = entry_of(descriptor)
        os.close(descriptor)
        if stat.S_ISREG(entry.mode):
            self._write_through.add(entry.file)
        return True

    def _sync_file(self, path: Path) -> bool:
        """Make all names durable, and the content of ``path`` if it is a regular file. Return whether it exists."""
        with ExitStack() as stack:
            try:
                handle = os.open(path, os.O_PATH)
            except FileNotFoundError:
                return False
            stack.callback(os.close, handle)
            tree = self._sync_names()
            entry = entry_of(handle)
            if stat.S_ISREG(entry.mode):
                if entry.file in self._synced or any(entry.file == other.file for other in tree.values()):
                    self._record(Path(f"/proc/self/fd/{handle}"))
                else:
                    self._synced_elsewhere.add(entry.file)
        return True

    def _sync_names(self, *, with_contents: bool = False) -> Tree:
        """Make all names durable, and optionally all contents. Return the names."""
        if not self._watcher.has_changed() and self._names is not None and not with_contents:
            return self._names
        self._names = None
        for _ in range(SCAN_ATTEMPTS):
            self.scans += 1
            tree = self._watcher.scan()
            for path, entry in tree.items():
                if stat.S_ISREG(entry.mode) and (with_contents or self._is_moved_in(entry.file)):
                    with suppress(FileNotFoundError):
                        self._record(path)
            if not self._watcher.has_changed():
                self._names = tree
                for file in self._synced.keys() - {entry.file for entry in tree.values()}:
                    self._held_bytes -= sum(map(len, self._synced.pop(file).blocks.values()))
                    self._synced_elsewhere.add(file)
                break
        return tree

    def _is_moved_in(self, file: FileId) -> bool:
        """Return whether a file may have durable content from the time when it was outside the directory."""
        return file not in self._synced and (file in self._synced_elsewhere or file.born_ns < self._all_synced_ns)

    def _record(self, path: Path) -> None:
        """Take a file's current content as durable."""
        with path.open("rb", buffering=0) as opened:
            file = entry_of(opened.fileno()).file
            content = self._read(opened.fileno())
            before = self._synced.get(file, Content())
            self.has_seen_writes = self.has_seen_writes or content != before
            self._held_bytes += sum(map(len, content.blocks.values())) - sum(map(len, before.blocks.values()))
            self._synced[file] = content
            # Keep the inode in use until the clock ticks, so that no later file gets the same FileId.
            if file_tree.file_clock_ns() <= file.born_ns <= time.time_ns():
                time.sleep(CLOCK_TICK_S)

    def _read(self, descriptor: int) -> Content:
        content = Content(os.fstat(descriptor).st_size)
        for at, block in file_tree.read_blocks(descriptor, content.size):
            self.bytes_read += len(block)
            if block != ZERO_BLOCK:
                content.blocks[at] = block
            if max(self._held_bytes, len(content.blocks) * len(block)) > MAX_DATA_BYTES:
                raise OSError(f"the node has more than {MAX_DATA_BYTES:,} bytes of data; use a shorter or slower run")
        return content

    # --- after a kill ---

    def discard_unsynced(self) -> int:
        """Roll back a killed node's directory, and return the number of pages and names that were lost.

        If that is not possible, ``problem`` says why.
        """
        assert self._interceptor is not None
        self._interceptor.close()
        try:
            if not self.problem:
                self._wait_for_writers()
                return self._roll_back()
        except OSError as error:
            self.problem = str(error)
        finally:
            self.close()
        return 0

    def _wait_for_writers(self) -> None:
        deadline_s = time.monotonic() + WRITERS_TIMEOUT_S
        while writer := _find_writer(self._directory):
            if time.monotonic() > deadline_s:
                raise OSError(f"{writer} after the kill; all writers must descend from the node's commands")
            time.sleep(CLOCK_TICK_S)

    def _surviving_names(self, current: Tree) -> Tree:
        # A write that syncs itself may also commit names, at a time that the harness does not see.
        if self._names is None or self._write_through:
            return current
        random = self._random(self._directory)
        if random and random.random() < 1 / 2:
            return current
        return self._names

    def _surviving_content(self, file: FileId, path: Path, synced: Content, latest: Content) -> Content:
        if file in self._write_through or self._is_moved_in(file):
            return latest
        if latest != synced and (random := self._random(path)):
            return _random_part(synced, latest, random)
        return synced

    def _roll_back(self) -> int:
        """Undo what was not synced, and return the number of names and pages that are lost."""
        self.losses += 1
        self._identify_opened_files()
        current = self._watcher.scan()
        wanted = self._surviving_names(current)

        renamed = {path for path in current | wanted if current.get(path) != wanted.get(path)}
        relinked = {wanted[path].file for path in renamed if path in wanted}
        current_paths = {entry.file: path for path, entry in current.items()}
        regular_files = {entry.file: path for path, entry in wanted.items() if stat.S_ISREG(entry.mode)}

        contents = {}
        lost = len(renamed)
        for file, path in regular_files.items():
            synced = self._synced.get(file, Content())
            latest = synced
            if file in current_paths:
                with current_paths[file].open("rb", buffering=0) as opened:
                    latest = self._read(opened.fileno())
            if latest != synced:
                self.has_seen_writes = True

            kept = self._surviving_content(file, path, synced, latest)
            pages = len(kept.pages_unlike(latest))
            if kept.size != latest.size:
                pages = max(pages, 1)
            lost += pages
            if pages or file in relinked:
                contents[file] = kept

        file_tree.restore(current, wanted, contents)
        return lost

    def _random(self, path: Path) -> Random | None:
        """Return the random choices for one path at this loss, or None if everything unsynced is to be lost."""
        name = os.fsencode(f"{self.seed} {self.losses} {path.relative_to(self._directory)}")
        return None if self.seed is None else Random(name)


def _random_part(synced: Content, latest: Content, random: Random) -> Content:
    """Return what a disk may hold of a file: any of the overwritten pages, and a prefix of what was appended."""
    share = random.choice((0, 1, random.random(), random.random()))
    if latest.size < synced.size:  # after a truncation, old and new pages do not share blocks
        return latest if share > 1 / 2 else synced

    size = synced.size + round(share * (latest.size - synced.size))
    if size < latest.size:
        size = max(synced.size, size - size % PAGE_BYTES)

    kept = []
    for offset in latest.pages_unlike(synced):
        is_appended = size > synced.size and offset + PAGE_BYTES > synced.size
        if offset < size and (is_appended or random.random() < share):
            kept.append(offset)
    return synced.with_pages(latest, kept, size)


def _find_writer(directory: Path) -> str:
    """Describe a process that has a file below ``directory`` open for writing, or return ""."""
    for process in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # it has exited, or belongs to another user
            for link in list(os.scandir(f"/proc/{process}/fd")):
                with suppress(FileNotFoundError):
                    target = os.readlink(link)
                    if target.startswith(f"{directory}/") and os.lstat(link).st_mode & stat.S_IWUSR:
                        return f"process {process} still has {target} open for writing"
    return ""
