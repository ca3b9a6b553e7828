"""Keeps what a node has synced, and discards the rest as a power failure would; SIGKILL leaves the page cache intact.

When a sync begins, the content that it covers is copied into memory. The copy becomes durable only when the call
returns, and so do the earlier changes of names in a synced directory. A power loss restores what is durable.

Wherever the harness cannot tell whether something is durable, it keeps it and reports the file.
``docs/faults/power_loss.md`` says what each call makes durable. In addition:

- A sync of a file covers its writes through any descriptor, mapping or process. The ``sync`` mount option is ignored.
- A file that is moved in from outside keeps its content if it was synced there, or is older than the node's start. If
  it had unsynced content, and was not synced since, it could hide a loss.
- In a partial loss, pages do not tear, and a file that has shrunk is entirely old or entirely new.
"""

import os
import stat
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain, count, groupby, islice
from pathlib import Path
from random import Random
from typing import NamedTuple

from telegraft.harness.cluster.tracer.durability.dropped_pages import DroppedPages, touches
from telegraft.harness.cluster.tracer.durability.durable_names import Change, DurableNames
from telegraft.harness.cluster.tracer.durability.emptied_files import EmptiedFiles
from telegraft.harness.cluster.tracer.durability.ext4_journal import Commit, Ext4Journal
from telegraft.harness.cluster.tracer.durability.first_start import Spared
from telegraft.harness.cluster.tracer.durability.synced_pages import SyncedPages
from telegraft.harness.cluster.tracer.durability.write_order import WriteOrder
from telegraft.harness.cluster.tracer.files import file_tree, lost_files
from telegraft.harness.cluster.tracer.files.file_tree import (
    BLOCK_BYTES,
    PAGE_BYTES,
    ZERO_BLOCK,
    Content,
    FileId,
    Rewrite,
    Tree,
    regular_files,
)
from telegraft.harness.cluster.tracer.files.lost_files import Image
from telegraft.harness.cluster.tracer.files.open_file import MEMORY_FILE_SYSTEMS, OpenFile
from telegraft.harness.cluster.tracer.files.tree_watcher import ITSELF, Difference, Slot, TreeWatcher
from telegraft.harness.cluster.tracer.messages import (
    CrashState,
    FirstStart,
    Loss,
    TracerSettings,
    TracerStatus,
    UnjudgedFile,
)
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles
from telegraft.harness.cluster.tracer.system_calls.sync_calls import Name

MAX_UNSYNCED_NAMES = 50_000
MAX_REMOVED_BYTES = 32 * 2**20
"""Of files that only unsynced names can bring back. Beyond either limit, the oldest changes are written back."""

FIRST_CLEANUP = 1024
"""After this many changes of names, or as many as there are files, removed files are forgotten."""

RECENT_CHANGES = 64
"""How many changes of names, and how many unsynced files, are searched for an unsynced copy at each sync."""

CLOCK_POLL_S = 0.0005
WRITERS_POLL_S = 0.01

MOVED_IN = "it was moved into the node's directory with unsynced changes, which it kept"
UNCLEAR_STORES = "it is mapped, so it is unclear whether the pages of a failed sync were written again"
UNSEEN_STORES = "it is mapped on tmpfs, where stores after a failed sync cannot be seen; put --out on a disk"


@dataclass(eq=False)
class Truncation:
    """The smallest size that a file has had since its last sync. Even a sync of a part makes that durable."""

    size: int
    is_durable: bool = False


class Update(NamedTuple):
    """What a sync makes durable of one file: all of ``content``, or only its size and some bytes."""

    content: Content
    spans: Sequence[range] | None = None
    truncation: Truncation | None = None
    skipped: Sequence[int] = ()  # the pages that a failed sync has dropped

    def applied_to(self, durable: Content) -> Content:
        if self.truncation is not None and not self.truncation.is_durable:
            durable = durable.resized(min(self.truncation.size, durable.size))
        content = self.content
        if self.skipped:
            content = content.with_pages(durable, self.skipped, content.size)
            content.modified_ns = self.content.modified_ns
        if self.spans is None:
            return content

        with_data = durable.blocks.keys() | content.blocks.keys()  # a mapping may be far larger than its data
        pages = [page for span in self.spans for page in _pages_in(span, with_data)]
        return durable.with_pages(content, pages, content.size)


class Arrival(NamedTuple):
    """An unsynced move of a file or directory into the node's directory."""

    change: Change
    file: FileId
    source: Name


class Layout(NamedTuple):
    tree: Tree
    files: dict[FileId, Path]  # its regular ones


@dataclass(eq=False)
class Sync:
    """A sync that has begun, and what it will make durable."""

    number: int
    files: list[FileId] = field(default_factory=list)  # and directories, whose names and metadata it covers
    commit: Commit | None = None  # if ext4 would commit the journal of the node's directory
    journals: Collection[int] = ()  # the types of file system whose journals it would commit
    updates: dict[FileId, Update] = field(default_factory=dict)
    whole_files: list[FileId] = field(default_factory=list)
    outside: list[FileId] = field(default_factory=list)  # the files that it covers outside the directory
    mapped: dict[FileId, SyncedPages] = field(default_factory=dict)  # of those among them that are mapped
    overtaken_by: list[Sync] = field(default_factory=list)  # syncs that began later and have returned
    rewritten: list[tuple[FileId, range]] = field(default_factory=list)  # since it began


class PowerLoss:
    """Tracks the files of a node, from the construction until ``roll_back`` or ``close``. Methods raise ``OSError``.

    Everything that is in the directory at first is durable. Findings go to ``status`` and ``unjudged``.
    """

    def __init__(self, settings: TracerSettings, status: TracerStatus, outside: OutsideFiles) -> None:
        self._settings = settings
        self._directory = settings.directory
        self._status = status
        self._outside = outside
        self._file_system = file_tree.file_system_type(self._directory)
        self._numbers = count(1)  # orders writes and the beginnings of syncs
        self.unjudged: list[UnjudgedFile] = []

        self._layouts: dict[CrashState, tuple[tuple[int, int], Layout]] = {}
        self._arrivals: list[Arrival] = []
        self._synced: dict[FileId, Content] = {}
        self._dropped: dict[FileId, DroppedPages] = {}
        self._ext4 = Ext4Journal(self._synced_content, self._latest_content)
        self.emptied = EmptiedFiles()
        self._held_bytes = 0
        self._cleanup_bytes = MAX_REMOVED_BYTES
        self._changes_until_cleanup = FIRST_CLEANUP
        self._pending: set[Sync] = set()
        self._has_synced_file = False
        self._workload_number = 0
        self._startup: dict[FileId, Content] = {}  # what these files would hold if the first start had synced them

        self._last_write: dict[FileId, int] = {}  # of the files with unsynced writes
        self._unsynced_since: dict[FileId, int] = {}  # the first such write, of those below the directory
        self._truncations: dict[FileId, Truncation] = {}
        self._order = WriteOrder() if "reordered" in settings.crash_states else None
        self._mapped: set[FileId] = set()  # these can be written unseen
        self._synced_elsewhere: set[FileId] = set()  # files that were synced while they had no name in the directory
        self._failed_elsewhere: set[FileId] = set()  # and those of which such a sync has failed
        self._synced_pages: dict[FileId, SyncedPages] = {}  # of those that are mapped
        self._assumed_durable: set[FileId] = set()

        self._watcher = TreeWatcher(self._directory)
        self._names = DurableNames(self._directory, self._watcher.root, self._watcher.names)
        self._started_ns = time.time_ns()  # older files may be durable anywhere
        wait_for_tick(self._started_ns)
        self._take_names()
        self._names.save(self._names.unsynced)

    def close(self) -> None:
        self._watcher.close()
        self.emptied.close()

    def files_inside(self) -> set[FileId]:
        return {entry.file for entry in self.scan().values()}

    def note_workload(self) -> None:
        """Note that the node has been set up, and that the workload begins.

        With ``keeps_startup_names``, everything is written back now. That does not count as a sync by the node.
        """
        self._follow_names()
        self._workload_number = next(self._numbers)
        self._outside.note_workload(self._mapped)
        if self._settings.keeps_startup_names:
            self._names.save(self._names.unsynced)
            self._ext4.finish_commit(self._ext4.begin_commit(next(self._numbers)))
            self._make_durable(self._copy_all(None))
            return

        durable = self._ext4.content if self._settings.follows_ext4 else self._synced_content
        for file, update in self._copy_all(None).updates.items():
            if update.content != durable(file):
                self._startup[file] = update.content

    def take_over(self, spared: Spared) -> None:
        """Count as unsynced again what the power loss before this instance has spared."""
        spared = spared.with_ids_of(self.scan())
        self._names.unsave(list(chain.from_iterable(spared.changes)))
        for differences in spared.changes:
            self._names.note(differences, next(self._numbers))
        self._workload_number = next(self._numbers)
        self._ext4.finish_commit(self._ext4.begin_commit(next(self._numbers)))

        for file, synced in spared.synced.items():
            if file in self._synced:
                self._startup[file] = self._synced[file]
            self._keep(file, synced)

    def next_number(self) -> int:
        return next(self._numbers)

    def save_names_after(self, number: int) -> None:
        """Make durable the later changes of names, and the paths that lead to them."""
        for change in [change for change in self._names.unsynced if change.number > number]:
            self._names.save([change, *self._names.path_to(change.slot.directory)])

    # --- changes ---

    def note_write(self, file: OpenFile, *, is_synchronous: bool = False) -> None:
        """Call this before the write. One that syncs itself leaves nothing unsynced, if it returns."""
        self.note_closes()
        is_below = file.is_below(self._directory)
        self._status.has_seen_writes |= is_below
        self._before_change(file, is_below=is_below)
        if not is_synchronous:
            self._last_write[file.id] = next(self._numbers)
            if is_below:
                self._unsynced_since.setdefault(file.id, self._last_write[file.id])

    def needs_spans(self, file: OpenFile) -> bool:
        """Return whether it matters which bytes a write covers: after a sync has failed, or while one still may.

        The state ``reordered`` needs them for every file in the directory.
        """
        if self._order and file.is_below(self._directory):
            return True
        return file.id in self._dropped or any(file.id in sync.updates for sync in self._pending)

    def note_span(self, file: OpenFile, span: range) -> None:
        """Call this after a write, if ``needs_spans``."""
        if self._order:
            self._order.note_write(file.id, span, next(self._numbers))
        self._note_rewritten(file, span)

    def _note_rewritten(self, file: OpenFile, span: range) -> None:
        if file.id in self._dropped:
            self._dropped[file.id].note_write(span)
        for sync in self._pending:
            if file.id in sync.updates:
                sync.rewritten.append((file.id, span))

    def _before_change(self, file: OpenFile, *, is_below: bool) -> None:
        if not is_below:
            self._outside.note_write(file)
        elif self._is_moved_in(file.id):
            self._adopt(file)

    def note_size(self, file: OpenFile) -> None:
        """Call this before an ``open`` that empties the file."""
        if not file.is_below(self._directory):
            self._outside.note_size(file)

    def note_allocation(self, file: OpenFile) -> None:
        if self._watcher.has_name(file.id):
            self._ext4.note_size(file.id, file.status().st_size, next(self._numbers))

    def note_hole(self, file: OpenFile, span: range) -> None:
        """Call this after ``fallocate`` has zeroed these bytes."""
        self._note_rewritten(file, span)
        if self._watcher.has_name(file.id):
            self._ext4.note_hole(file.id, span, next(self._numbers))

    def note_shift(self, file: OpenFile) -> None:
        """Call this after ``fallocate`` has removed or inserted a range. ext4 writes the moved data out first."""
        if self._watcher.has_name(file.id):
            self._ext4.note_replacement(file.id, next(self._numbers))

    def note_truncation(self, file: OpenFile, size: int, *, is_created: bool = False) -> None:
        self.note_closes()
        if size == 0:
            self._outside.note_emptied(file.id)
            self._failed_elsewhere.discard(file.id)
        self._note_rewritten(file, range(size + -size % PAGE_BYTES, sys.maxsize))
        if size or is_created or not self._watcher.has_name(file.id):
            self.note_allocation(file)
        elif self.emptied.add(file):
            self._ext4.note_emptied(file.id, next(self._numbers))
        else:
            self._ext4.note_replacement(file.id, next(self._numbers))

        earlier = self._truncations.get(file.id)
        if earlier is None or earlier.is_durable or size < earlier.size:
            self._truncations[file.id] = Truncation(size)

    def note_closes(self) -> None:
        """Take note of the emptied files that have been closed. A power loss closes none, although its kill does."""
        for file in self.emptied.take_closed():
            opened = self._open(file)
            if opened is None or opened.status().st_size:  # the watcher may not know its new name yet
                self._ext4.note_close(file, next(self._numbers))

    def note_read(self, file: OpenFile) -> None:
        self._outside.note_read(file.id)

    def note_writable_mapping(self, file: OpenFile) -> None:
        self._before_change(file, is_below=file.is_below(self._directory))
        self._mapped.add(file.id)

    def note_attributes(self, file: OpenFile) -> None:
        if not file.is_below(self._directory) and file.status().st_nlink:
            file.identify_again()
            self._outside.note_attributes(file, next(self._numbers))

    def note_names(self, changed: Name | None, removed: Name | None) -> None:
        """Call this after the change. The watcher sees those in the directory."""
        self.note_closes()
        self._follow_names()
        is_changed_inside = changed is not None and self._is_inside(changed.directory)
        if removed is not None and not self._is_inside(removed.directory):
            if changed is not None and is_changed_inside:
                self._note_arrival(removed, changed)
            else:
                self._outside.note_removal(removed, next(self._numbers))
        if changed is None or is_changed_inside:
            return

        if removed is not None:
            self._names.note_other_end(Slot(removed.directory.id, removed.name), changed.directory.id)
        self._outside.note_name(changed, next(self._numbers))
        self._note_unsynced_below(changed)  # it may have come from inside

    def _note_unsynced_below(self, name: Name) -> None:
        top = Path(name.link)
        below = top.rglob("*") if top.is_dir() and not top.is_symlink() else ()
        for path in (top, *below):
            with suppress(FileNotFoundError):
                status = path.lstat()
                is_linked = stat.S_ISREG(status.st_mode) and status.st_nlink > 1  # it can be written by a name inside
                if is_linked or self._is_unsynced(file_tree.identify(path)):
                    self._outside.note_write(OpenFile(path))

    def _note_arrival(self, source: Name, destination: Name) -> None:
        self._outside.forget_name(source)
        change = self._names.note_other_end(Slot(destination.directory.id, destination.name), source.directory.id)
        if change is not None and change.new is not None:
            self._arrivals.append(Arrival(change, change.new.file, source))

    def _is_inside(self, file: OpenFile) -> bool:
        """Return whether a file has a name in the directory, also if a bind mount or a link gives it another."""
        return file.is_below(self._directory) or self._watcher.has_name(file.id)

    def _is_unsynced(self, file: FileId) -> bool:
        return file in self._last_write or file in self._mapped or file in self._failed_elsewhere

    # --- syncs ---

    def begin_sync(self, files: Mapping[OpenFile, Sequence[range] | None], *, is_data_only: bool = False) -> Sync:
        """Copy these byte ranges of these files; None stands for the whole file. ``fdatasync`` is data only."""
        for file in files:
            if file.status().st_nlink > 1:
                self._watcher.invalidate(file.id)
        self._follow_names()
        self.note_closes()

        sync = Sync(next(self._numbers), [file.id for file in files])
        for file, spans in files.items():
            if spans is None:
                sync.whole_files.append(file.id)
            if not self._watcher.has_name(file.id) and file.id not in self._synced:
                sync.outside.append(file.id)
                if file.id in self._mapped:
                    with suppress(PermissionError):  # it then counts as unsynced
                        sync.mapped[file.id] = SyncedPages.read(file, spans)
            elif stat.S_ISREG(file.mode):
                sync.updates[file.id] = self._copy(file, spans)
            self._has_synced_file |= not stat.S_ISDIR(file.mode)

        if not is_data_only or not all(self._only_overwrites(file, sync) for file in sync.files):
            sync.journals = {file.file_system for file in files}
            if self._file_system in sync.journals or not sync.outside:
                sync.commit = self._ext4.begin_commit(sync.number)
        self._pending.add(sync)
        return sync

    def _only_overwrites(self, file: FileId, sync: Sync) -> bool:
        """Return whether a sync certainly changes neither the size of a file nor which blocks it has."""
        update = sync.updates.get(file)
        durable = self._synced.get(file)
        if update is None or durable is None or update.content.size != durable.size:
            return False
        if update.truncation is not None and not update.truncation.is_durable:
            return False
        if self._ext4.has_hole(file):
            return False
        changed = update.applied_to(durable).pages_unlike(durable)
        return all(durable.page(offset) != ZERO_BLOCK[:PAGE_BYTES] for offset in changed)

    def begin_sync_of_all(self, file_system: int | None) -> Sync:
        """Copy all files, or those on one type of file system.

        Device numbers would be more precise, but one btrfs or overlay file system has several.
        """
        sync = self._copy_all(file_system)
        self._has_synced_file = True
        self._pending.add(sync)
        return sync

    def _copy_all(self, file_system: int | None) -> Sync:
        self._follow_names()
        self.note_closes()
        sync = Sync(next(self._numbers))
        for known, entry in list(self._watcher.names.entries.items()):
            file = self._open(known)
            if file is None:  # another thread may have just renamed it
                self._follow_names()
                file = self._open(known)
            if file_system not in (None, self._file_system if file is None else file.file_system):
                continue
            sync.files.append(known)
            if file is not None and stat.S_ISREG(entry.mode):
                sync.updates[known] = self._copy(file, None)

        if sync.files:
            sync.commit = self._ext4.begin_commit(sync.number)
        sync.outside = self._outside.files_of(file_system)
        sync.files += sync.outside
        sync.whole_files = [*sync.updates, *sync.outside]
        return sync

    def finish_sync(self, sync: Sync) -> None:
        """Note that a sync has returned without an error."""
        self._pending.remove(sync)
        self._make_durable(sync)

    def _make_durable(self, sync: Sync) -> None:
        if sync.commit is not None:
            self._ext4.finish_commit(sync.commit)
        for file, update in sync.updates.items():
            self._finish_update(sync, file, update)
        for earlier in self._pending:
            if earlier.number < sync.number and earlier.updates.keys() & sync.updates.keys():
                earlier.overtaken_by.append(sync)

        for file in sync.whole_files:
            self._assumed_durable.discard(file)
            self._unsynced_since.pop(file, None)
            if self._order:
                self._order.forget(file, sync.number)
            if self._last_write.get(file, sync.number) < sync.number:
                del self._last_write[file]
        self._synced_elsewhere.update(sync.outside)
        for file, pages in sync.mapped.items():
            self._synced_pages[file] = pages.after(self._synced_pages.get(file, pages))
        self._outside.note_sync(sync.number, set(sync.files), sync.journals if self._settings.follows_ext4 else ())

        for file in sync.files:
            self._names.save_file(file, sync.number)
        self._arrivals = [arrival for arrival in self._arrivals if arrival.change in self._names.unsynced]

    def _finish_update(self, sync: Sync, file: FileId, update: Update) -> None:
        overtaking = sorted(sync.overtaken_by, key=lambda other: other.number)
        updates = [update, *(later.updates[file] for later in overtaking if file in later.updates)]
        content = _updated(self._synced_content(file), updates)
        if file in self._startup:
            self._startup[file] = _updated(self._startup[file], updates)
            if self._startup[file] == content:
                del self._startup[file]

        self._ext4.note_sync(file)
        if update.spans is None or sync.overtaken_by:
            self._ext4.forget(file, sync.number)
        elif file in self._ext4.contents:
            self._ext4.contents[file] = update._replace(truncation=None).applied_to(self._ext4.contents[file])
        if update.truncation is not None:
            update.truncation.is_durable = True
        if file in self._dropped:
            self._dropped[file].skipped = set(update.skipped)
        self._status.has_seen_writes |= content != self._synced_content(file)
        self._keep(file, content)

    def saves_skipped_pages(self, sync: Sync) -> bool:
        """Return whether a sync would save a dropped page that an earlier one has only seemed to save."""
        files = sync.updates.keys() & self._dropped.keys()
        return any(self._dropped[file].skipped.difference(sync.updates[file].skipped) for file in files)

    def fail_sync(self, sync: Sync) -> None:
        """Note that a sync has reported an error of the disk, which drops the dirty pages that it covers."""
        self.abandon_sync(sync)
        self._failed_elsewhere.update(file for file in sync.outside if self._is_unsynced(file))
        for file, update in sync.updates.items():
            durable = self._synced_content(file)
            dirty = update.applied_to(durable).pages_unlike(update._replace(spans=()).applied_to(durable))
            rewritten = [span for written, span in sync.rewritten if written == file]
            pages = [page for page in dirty if not any(touches(span, page) for span in rewritten)]
            self._dropped.setdefault(file, DroppedPages()).drop(update.content, pages)
            self._ext4.forget(file, sync.number)
            if file in self._mapped:
                wait_for_tick(update.content.modified_ns)  # so that the next store changes the file's time

    def abandon_sync(self, sync: Sync) -> None:
        """Note that a sync was refused, or will never return."""
        self._pending.remove(sync)
        for file in {*sync.updates, *sync.outside}.difference(sync.whole_files):
            self._last_write[file] = next(self._numbers)

    # --- names and copies ---

    def _follow_names(self) -> None:
        self._status.has_seen_writes |= self._take_names()

    def _take_names(self) -> bool:
        """Log the changes of names since the last call, and return whether there were any."""
        lookups = self._watcher.lookups
        differences = self._watcher.take_differences()
        self._status.lookups += self._watcher.lookups - lookups
        number = next(self._numbers)
        self._names.note(differences, number)

        moved = {old.file for slot, old, _ in differences if old is not None and slot.name != ITSELF}
        for slot, old, new in differences:
            if new is None or slot.name == ITSELF:
                continue
            if stat.S_ISDIR(new.mode) and new.file not in moved and self._is_moved_in(new.file):
                self._names.save_file(new.file, number + 1)
            if stat.S_ISREG(new.mode) and self._is_moved_in(new.file) and (file := self._open(new.file)):
                self._adopt(file)
            if stat.S_ISREG(new.mode) and old is not None and self._is_unsynced(new.file):
                self._ext4.note_replacement(new.file, number)

        self._changes_until_cleanup -= len(differences)
        if self._changes_until_cleanup < 0 or self._held_bytes > self._cleanup_bytes:
            self._clean_up()
        return bool(differences)

    def scan(self) -> Tree:
        """Look up every name again, and return the current tree."""
        if file_tree.identify(self._directory) != self._watcher.root:
            raise OSError(f"{self._directory} has been replaced; keep the node's data in a directory below it")
        self._follow_names()
        self._watcher.invalidate_all()
        self._take_names()
        return self._watcher.names.tree(self._directory, self._watcher.root)

    def _open(self, file: FileId) -> OpenFile | None:
        """Return None if the file has no name in the directory."""
        for slot in self._watcher.names.slots.get(file, ()):
            with suppress(FileNotFoundError):
                if (opened := self._watcher.open(slot)).id == file:
                    return opened
        return None

    def _is_moved_in(self, file: FileId) -> bool:
        """Return whether a file may have durable content from before the start, or from outside the directory."""
        return file not in self._synced and (file in self._synced_elsewhere or file.born_ns <= self._started_ns)

    def _adopt(self, file: OpenFile) -> None:
        """Take the current content of a file that was moved in as durable."""
        content = self._read(file)
        self._keep(file.id, content)
        pages = self._synced_pages.pop(file.id, None)
        is_covered = pages is not None and pages.covers(content) and file.id not in self._failed_elsewhere
        if self._is_unsynced(file.id) and not is_covered:
            self._assumed_durable.add(file.id)

    def _clean_up(self) -> None:
        """Bound the memory that removed files and unsynced names take."""
        changes = list(self._names.unsynced)
        self._names.save(changes[:-MAX_UNSYNCED_NAMES])
        removed_bytes = 0
        for change in reversed(changes):
            if change.old is not None and not self._names.is_named(change.old.file):
                removed_bytes += self._ext4.content(change.old.file).held_bytes
                if removed_bytes > MAX_REMOVED_BYTES:
                    self._names.save([change])

        for file in self._names.forget_removed():
            self._ext4.forget(file, sys.maxsize)
            self._dropped.pop(file, None)
            self._startup.pop(file, None)
            self._unsynced_since.pop(file, None)
            if self._order:
                self._order.forget(file, sys.maxsize)
            if file in self._synced:
                self._held_bytes -= self._synced.pop(file).held_bytes
                self._synced_elsewhere.add(file)
        self._cleanup_bytes = self._held_bytes + MAX_REMOVED_BYTES
        self._changes_until_cleanup = max(FIRST_CLEANUP, len(self._watcher.names.entries))

    def _synced_content(self, file: FileId) -> Content:
        return self._synced.get(file) or Content()

    def _latest_content(self, file: FileId) -> Content | None:
        """Return what the kernel would write back of a file, or None if it has no name in the directory."""
        opened = self._open(file)
        return None if opened is None else self._update(file, self._read(opened)).applied_to(self._synced_content(file))

    def _keep(self, file: FileId, content: Content) -> None:
        self._held_bytes += content.held_bytes - self._synced.get(file, Content()).held_bytes
        self._synced[file] = content
        if self._held_bytes > self._settings.max_data_bytes:
            self._clean_up()
        self._check_size(self._held_bytes)

    def _check_size(self, held_bytes: int) -> None:
        if held_bytes > (limit := self._settings.max_data_bytes):
            raise OSError(f"the node has more than {limit:,} bytes of data; use a shorter or slower run")

    def _copy(self, file: OpenFile, spans: Sequence[range] | None) -> Update:
        content = self._read(file, spans)
        if file.id in self._dropped and file.id in self._mapped:
            is_unclear = self._dropped[file.id].note_stores(content)
            if is_unclear:
                self.unjudged.append(UnjudgedFile(file.name, UNCLEAR_STORES, could_hide_loss=True))
            if file.file_system in MEMORY_FILE_SYSTEMS:  # there, a store does not even change the file's time
                del self._dropped[file.id]
                self.unjudged.append(UnjudgedFile(file.name, UNSEEN_STORES, could_hide_loss=True))
        return self._update(file.id, content, spans)

    def _update(self, file: FileId, content: Content, spans: Sequence[range] | None = None) -> Update:
        skipped = self._dropped[file].still_clean(content) if file in self._dropped else ()
        return Update(content, spans, self._truncations.get(file), skipped)

    def _read(self, file: OpenFile, spans: Sequence[range] | None = None) -> Content:
        status = file.status()
        content = Content(status.st_size, {}, status.st_mtime_ns)
        durable = self._synced.get(file.id, Content())
        with self.emptied.reading(), open(file.link, "rb", buffering=0) as opened:
            for span in [range(content.size)] if spans is None else spans:
                for at, block in file_tree.read_blocks(opened.fileno(), content.size, span):
                    self._status.bytes_read += len(block)
                    if block == durable.blocks.get(at):
                        content.blocks[at] = durable.blocks[at]  # syncs in progress share what has not changed
                    elif block != ZERO_BLOCK:
                        content.blocks[at] = block
                    self._check_size((len(content.blocks) - 1) * BLOCK_BYTES + len(block))
        return content

    # --- for crash images ---

    @property
    def synced(self) -> Mapping[FileId, Content]:
        """The copies that are in memory anyway, whose blocks an image can share."""
        return self._synced

    def current_names(self) -> Layout:
        self._follow_names()
        return self._layout("kill")

    def is_mapped(self, file: FileId) -> bool:
        return file in self._mapped

    def after_loss(self, state: CrashState, live: Image) -> Image:
        """Return the directory, which is now ``live``, as a power loss would leave it, without changing it."""
        if state == "reordered":
            assert self._order is not None
            later = self.after_loss("ext4-later", live)
            written = {file: now for file, now in live.contents.items() if not self._was_cut(file, later)}
            return Image(later.tree, self._order.with_latest_write(later.contents, written))

        self.note_closes()
        tree, files = self._layout("kill" if state == "ext4-later" else state)
        content = self._synced_content if state == "posix" else self._ext4.content
        contents = {file: content(file) for file in files}
        if state == "ext4-later":
            commit = self._ext4.begin_commit(next(self._numbers))
            contents |= {file: saved for file, (_, saved) in commit.contents.items() if file in files}

        for file in self._assumed_durable & files.keys():
            self.unjudged.append(UnjudgedFile(str(files[file]), MOVED_IN, could_hide_loss=True))
        return Image(tree, contents)

    def _was_cut(self, file: FileId, image: Image) -> bool:
        """A file that was cut and has grown again has new blocks, which must not be mixed with those in the image."""
        truncation = self._truncations.get(file)
        if truncation is None or truncation.is_durable or file not in image.contents:
            return False
        return truncation.size < image.contents[file].size

    def _layout(self, state: CrashState) -> Layout:
        """Most calls change no name, and building the tree of a thousand files would take longer than all else."""
        committed = self._names.until(self._ext4.committed) if state == "ext4" else []
        version = (self._names.version, len(committed))
        if state not in self._layouts or self._layouts[state][0] != version:
            if state == "kill":
                tree = self._watcher.names.tree(self._directory, self._watcher.root)
            else:
                tree = self._names.tree(committed)
            self._layouts[state] = (version, Layout(tree, regular_files(tree)))
        return self._layouts[state][1]

    # --- after a kill ---

    def relies_on_unsynced_copy(self) -> bool:
        """Return whether synced data has lost its name, not yet durably, after a younger file got unsynced data.

        A compaction without a sync looks like this. Only a loss that keeps the new names shows its bug. The answer
        merely chooses between possible crashes, so a wrong guess raises no false alarm.
        """
        follows_ext4 = self._settings.follows_ext4
        copies = [
            (file, since)
            for file, since in islice(reversed(self._unsynced_since.items()), RECENT_CHANGES)
            if self._watcher.has_name(file) and not (follows_ext4 and self._ext4.flushes(file))
        ]
        for change in islice(reversed(self._names.unsynced), RECENT_CHANGES):
            if not copies or (follows_ext4 and change.number <= self._ext4.committed):
                break
            if change.old is None or change.slot.name == ITSELF or not self._synced_content(change.old.file).size:
                continue
            old = change.old.file
            if any(file != old and file.born_ns >= old.born_ns and since < change.number for file, since in copies):
                return True
        return False

    def roll_back(
        self, seed: str | None, *, is_after_timer: bool = False, first_start: FirstStart = "ordinary"
    ) -> Spared | None:
        """Undo what was not synced, and return what ``take_over`` needs, if anything. With a seed, a random part stays.

        After the journal's timer, all names stay. Beyond ext4 that would mostly hide missing syncs of directories, so
        there it needs an unsynced copy.
        """
        self.wait_for_writers()
        current = self.scan()
        is_at_copy = self.relies_on_unsynced_copy()
        keeps_names = is_after_timer and (self._settings.follows_ext4 or is_at_copy)
        if keeps_names:
            self._ext4.finish_commit(self._ext4.begin_commit(next(self._numbers)))
            surviving = on_ext4 = list(self._names.unsynced)
        else:
            surviving, on_ext4 = self._surviving_changes(seed)
        if first_start != "ordinary":
            surviving = [change for change in surviving if change.number > self._workload_number]
        spared_changes = self._startup_changes(surviving) if first_start == "spared" else []
        surviving = [*surviving, *spared_changes]
        wanted = self._names.tree(surviving)
        ext4_tree = self._names.tree(on_ext4)
        latest = {file: self._read(OpenFile(path)) for file, path in regular_files(current).items()}

        kept = {}
        kept_by_ext4 = {}
        for file, path in regular_files(wanted).items():
            if file in self._assumed_durable:
                self.unjudged.append(UnjudgedFile(str(path), MOVED_IN, could_hide_loss=True))
            synced = self._synced_content(file)
            self._status.has_seen_writes |= latest.get(file, synced) != synced
            kept_by_ext4[file] = self._surviving_content(file, self._ext4.content(file), latest, seed, path)
            kept[file] = kept_by_ext4[file]
            if file in self._ext4.contents and not self._settings.follows_ext4:
                kept[file] = self._surviving_content(file, synced, latest, seed, path)
            if file in self._startup and first_start != "ordinary":
                kept[file] = self._startup[file] if first_start == "spared" else synced

        before = Image(current, latest)
        after = Image(wanted, kept)
        dropped = {file for file, pages in self._dropped.items() if pages.skipped}
        files = lost_files.describe(self._directory, before, after, Image(ext4_tree, kept_by_ext4), dropped)
        lost = self._relative(self._lost_startup_names(surviving, current) | self._lost_startup_content(before, after))
        spared = self._spared(spared_changes, wanted) if first_start == "spared" else None
        loss = Loss(time.monotonic_ns(), tuple(files), lost, bool(spared), is_after_timer, keeps_names, is_at_copy)
        self._status.losses.append(loss)

        if self._arrivals:
            self._move_back(current, self._names.unsynced.keys() - surviving)
            before = Image(self.scan(), latest)
        self._restore(before, after)

        # Only now: a file that has just lost its name in the directory may live on under another, unchanged.
        self._outside.note_loss(self.files_inside(), self._is_unsynced, has_synced_file=self._has_synced_file)
        return spared

    def _surviving_changes(self, seed: str | None) -> tuple[list[Change], list[Change]]:
        """Return the unsynced changes of names that stay, and those that would on ext4, which keeps their order."""
        surviving = []
        if random := self._random(seed, self._directory):
            surviving = self._names.random_part(random)
        if surviving and surviving[-1].number > self._ext4.committed:
            self._ext4.finish_commit(self._ext4.begin_commit(surviving[-1].number))
        on_ext4 = self._names.until(self._ext4.committed)
        return on_ext4 if self._settings.follows_ext4 else surviving, on_ext4

    def _lost_startup_names(self, surviving: list[Change], current: Tree) -> set[Path]:
        """Return the topmost paths that are lost, but that ``keeps_startup_names`` would have saved."""
        startup = self._names.until(self._workload_number)
        if not startup:
            return set()
        saved = self._names.tree([*surviving, *startup]).keys() & current.keys()
        lost = saved - self._names.tree(surviving).keys()
        return {path for path in lost if path.parent not in lost}

    def _lost_startup_content(self, before: Image, after: Image) -> set[Path]:
        """Return the files that have lost content which ``keeps_startup_names`` would have saved."""
        return {
            path
            for file, path in _data_files(after.tree).items()
            if file in self._startup
            and file in before.contents
            and after.contents[file] not in (before.contents[file], self._startup[file])
        }

    def _startup_changes(self, surviving: list[Change]) -> list[Change]:
        """Return the unsynced changes of names from the first start, except those that the surviving ones need."""
        needed = set(self._names.with_needs(surviving))
        return [change for change in self._names.until(self._workload_number) if change not in needed]

    def _spared(self, changes: list[Change], tree: Tree) -> Spared | None:
        files = regular_files(tree).keys()
        named = {entry.file for change in changes for entry in (change.old, change.new) if entry}
        synced = {file: self._synced_content(file) for file in (self._startup.keys() & files)}
        synced |= {file: self._synced[file] for file in (named - files) if file in self._synced}
        together = groupby(changes, key=lambda change: change.number)
        differences = [[Difference(one.slot, one.old, one.new) for one in group] for _, group in together]
        return Spared(tree, differences, synced) if differences or synced else None

    def _relative(self, paths: Iterable[Path]) -> tuple[str, ...]:
        return tuple(str(path.relative_to(self._directory)) for path in sorted(paths))

    def _surviving_content(
        self, file: FileId, durable: Content, latest: Mapping[FileId, Content], seed: str | None, path: Path
    ) -> Content:
        if latest.get(file, durable) != durable and (random := self._random(seed, path)):
            return _random_part(durable, self._update(file, latest[file]).applied_to(durable), random)
        return durable

    def _restore(self, before: Image, after: Image) -> None:
        renamed = {path for path in before.tree | after.tree if before.tree.get(path) != after.tree.get(path)}
        relinked = {after.tree[path].file for path in renamed if path in after.tree}

        rewrites = {}
        lost = len(renamed)
        for file, kept in after.contents.items():
            latest = before.contents.get(file, kept)
            pages = kept.pages_unlike(latest)
            if pages or kept.size != latest.size:
                lost += max(len(pages), 1)
                rewrites[file] = Rewrite(kept, pages)
            elif file in relinked:
                rewrites[file] = Rewrite(latest, [])
        file_tree.restore(before.tree, after.tree, rewrites)
        self._status.writes_lost += lost

    def _move_back(self, current: Tree, undone: Collection[Change]) -> None:
        """Undo the unsynced moves into the directory. A rename is atomic, so a file must not lose both of its names."""
        paths = {entry.file: path for path, entry in current.items()}
        for change, file, source in reversed(self._arrivals):
            if change in undone and file in paths and os.path.lexists(paths[file]) and not os.path.lexists(source.link):
                # The node may have its own copies of the mounts, and a rename cannot cross from one to another.
                is_on_host = source.directory.is_at(source.directory.name)
                with suppress(FileNotFoundError):  # the source's directory has been removed
                    paths[file].rename(source.path if is_on_host else source.link)
                    self._note_unsynced_below(source)

    def wait_for_writers(self) -> None:
        deadline_s = time.monotonic() + self._settings.writers_timeout_s
        while writer := _find_writer(self._directory):
            if time.monotonic() > deadline_s:
                raise OSError(f"{writer} after the kill; all writers must descend from the node's commands")
            time.sleep(WRITERS_POLL_S)

    def _random(self, seed: str | None, path: Path) -> Random | None:
        """Return the random choices for one path, or None if everything unsynced is to be lost."""
        return None if seed is None else Random(os.fsencode(f"{seed} {path.relative_to(self._directory)}"))


def _updated(content: Content, updates: Iterable[Update]) -> Content:
    for update in updates:
        content = update.applied_to(content)
    return content


def _data_files(tree: Tree) -> dict[FileId, Path]:
    """Leave out the shared memory of SQLite databases, which is never synced, and is rebuilt at each start."""
    return {file: path for file, path in regular_files(tree).items() if not path.name.endswith("-shm")}


def wait_for_tick(after_ns: int) -> None:
    """Wait until new files get a later birth time than this, unless it lies in the future."""
    while file_tree.file_clock_ns() <= after_ns <= time.time_ns():
        time.sleep(CLOCK_POLL_S)


def _pages_in(span: range, blocks: Iterable[int]) -> Iterator[int]:
    """Yield the offsets of the pages of these blocks that hold a byte of ``span``."""
    first = span.start - span.start % PAGE_BYTES
    for at in blocks:
        yield from range(max(at, first), min(at + BLOCK_BYTES, span.stop), PAGE_BYTES)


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
