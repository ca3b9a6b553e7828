"""Follows the names and the metadata in a directory tree, whichever process changes them.

Inotify tells which names to look up again, so the cost depends on the number of changes and not on that of files.
"""

import os
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files import file_tree
from telegraft.harness.cluster.tracer.files.file_tree import EVENTS_DROPPED, Entry, FileId, Inotify, Tree
from telegraft.harness.cluster.tracer.files.open_file import OpenFile

NAME_EVENTS = 0x3C4  # IN_ATTRIB, IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE and IN_DELETE

MAX_ROUNDS = 100
"""Of looking up the names that have changed meanwhile. A traced thread cannot cause more than one."""

ITSELF = "."


class Slot(NamedTuple):
    """A name in a directory, wherever that directory is. The name ``ITSELF`` stands for the metadata of any file."""

    directory: FileId
    name: str


class Difference(NamedTuple):
    """What a slot has held before a change, and holds after it."""

    slot: Slot
    old: Entry | None
    new: Entry | None


@dataclass
class Names:
    """One state of a tree: the names in each directory, and the metadata of each file."""

    listings: dict[FileId, dict[str, FileId]] = field(default_factory=dict)
    entries: dict[FileId, Entry] = field(default_factory=dict)
    slots: dict[FileId, set[Slot]] = field(default_factory=dict)  # of the files that have a name

    def get(self, slot: Slot) -> Entry | None:
        file = slot.directory if slot.name == ITSELF else self.listings.get(slot.directory, {}).get(slot.name)
        return None if file is None else self.entries.get(file)

    def put(self, slot: Slot, entry: Entry | None) -> None:
        if entry is not None and slot.name == ITSELF:
            self.entries[entry.file] = entry
            return

        listing = self.listings.setdefault(slot.directory, {})
        if old := listing.pop(slot.name, None):
            self.slots[old].remove(slot)
            if not self.slots[old]:
                del self.slots[old]
        if entry is not None:
            listing[slot.name] = entry.file
            self.slots.setdefault(entry.file, set()).add(slot)
            self.entries.setdefault(entry.file, entry)

    def slots_above(self, file: FileId) -> list[Slot]:
        """Return the names of a file, and of all directories above it."""
        slots = list(self.slots.get(file, ()))
        for slot in slots:  # the list grows during the loop
            slots += self.slots.get(slot.directory, set()).difference(slots)
        return slots

    def tree(self, top: Path, root: FileId) -> Tree:
        found: list[tuple[Path, FileId, tuple[FileId, ...]]] = [(top, root, ())]
        for path, file, parents in found:  # the list grows during the loop
            if file not in parents:  # a bind mount can put a directory below itself
                listing = self.listings.get(file, {})
                found += [(path / name, listing[name], (*parents, file)) for name in sorted(listing)]
        return {path: self.entries[file] for path, file, _ in found}


class TreeWatcher:
    """Keeps ``names`` up to date. Methods raise ``OSError``."""

    def __init__(self, top: Path) -> None:
        self.names = Names()
        self.lookups = 0
        self._inotify = Inotify()
        self._directories: dict[FileId, OpenFile] = {}  # also those that were moved out, since they may come back
        self._watches: dict[int, FileId] = {}
        self._newborn: list[OpenFile] = []

        root = OpenFile(top)
        self.root = root.id
        self._stale = set(self._watch(root))

    def close(self) -> None:
        self._inotify.close()

    def has_name(self, file: FileId) -> bool:
        return file == self.root or any(slot.directory == self.root for slot in self.names.slots_above(file))

    def open(self, slot: Slot) -> OpenFile:
        if slot.directory not in self._directories:
            raise FileNotFoundError(f"the directory of {slot.name} has been removed")
        return OpenFile(f"{self._directories[slot.directory].link}/{slot.name}", follows_link=False)

    def invalidate(self, file: FileId) -> None:
        """Look up a file again. A change through a hard link elsewhere causes no event."""
        self._stale.update(self.names.slots.get(file, ()))

    def invalidate_all(self) -> None:
        for directory in self._directories.values():
            self._stale.update(self._slots_in(directory))

    def take_differences(self) -> list[Difference]:
        """Update ``names``, and return what has changed. Both ends of a rename are in the same result."""
        found: dict[Slot, Entry | None] = {}
        self._take_events()
        for _ in range(MAX_ROUNDS):
            if not self._stale:
                break
            found.update(self._look_up_stale())
            self._take_events()

        differences = [Difference(slot, self.names.get(slot), entry) for slot, entry in found.items()]
        differences = list(filter(_is_change, differences))
        for slot, entry in found.items():
            self.names.put(slot, entry)
        for _, old, _ in differences:
            if old is not None and old.file in self._directories and old.file not in self.names.slots:
                self._release_if_removed(old.file)
        return differences

    def _release_if_removed(self, directory: FileId) -> None:
        if not self._directories[directory].status().st_nlink:
            del self._directories[directory]  # which ends its watch

    def _take_events(self) -> None:
        for watch, name in self._inotify.take_events():
            if watch == EVENTS_DROPPED:
                self.invalidate_all()
            else:
                self._stale.add(Slot(self._watches[watch], name or ITSELF))

    def _look_up_stale(self) -> Iterator[tuple[Slot, Entry | None]]:
        slots = sorted(self._stale)
        self._stale.clear()
        changed = set()
        for slot in slots:  # the list grows during the loop
            self.lookups += 1
            try:
                file = self.open(slot)
            except FileNotFoundError:
                entry = None
            else:
                entry = file.entry()
                self._reserve_id(file)
                yield Slot(file.id, ITSELF), entry
                if stat.S_ISDIR(file.mode) and file.id not in self._directories:
                    slots += self._watch(file)
            if slot.name != ITSELF:
                yield slot, entry
                if _is_change(Difference(slot, self.names.get(slot), entry)):
                    changed.add(slot.directory)

        # A rename shows before its events do, but locks its directories until then. Reading one waits for that lock.
        for directory in changed & self._directories.keys():
            with suppress(FileNotFoundError), os.scandir(self._directories[directory].link) as listing:
                next(listing, None)

    def _reserve_id(self, file: OpenFile) -> None:
        """Keep a new inode in use until the clock ticks, so that no later file gets the same ``FileId``."""
        if not file.id.born_ns:
            raise OSError(f"the file system of {file.name} has no birth times; choose another one with --out")
        now_ns = file_tree.file_clock_ns()
        self._newborn = [one for one in (*self._newborn, file) if now_ns <= one.id.born_ns <= time.time_ns()]

    def _watch(self, directory: OpenFile) -> list[Slot]:
        self._directories[directory.id] = directory
        self._watches[self._inotify.watch(directory.link, NAME_EVENTS)] = directory.id
        return self._slots_in(directory)

    def _slots_in(self, directory: OpenFile) -> list[Slot]:
        names = {ITSELF, *self.names.listings.get(directory.id, ())}
        with suppress(FileNotFoundError):
            names.update(os.listdir(directory.link))
        return [Slot(directory.id, name) for name in sorted(names)]


def _is_change(difference: Difference) -> bool:
    slot, old, new = difference
    if old is None or new is None:
        return old is not new
    if slot.name != ITSELF:
        return old.file != new.file
    return old != new or (not stat.S_ISREG(new.mode) and old.modified_ns != new.modified_ns)
