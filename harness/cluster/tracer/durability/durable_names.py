"""Decides which names and metadata of a directory tree survive a power loss.

A change stays in a log until its directory is synced, or for metadata, its file. It then becomes durable together with
the changes that it needs, so that the result is a tree in which no rename is half done:

- the earlier changes of the same name;
- the other end of a rename;
- for the removal of a directory, the changes that emptied it;
- for a move of a directory, or of a file with a durable name, the path to its destination.
"""

import stat
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from telegraft.harness.cluster.tracer.files.file_tree import Entry, FileId, Tree
from telegraft.harness.cluster.tracer.files.tree_watcher import ITSELF, Difference, Names, Slot


@dataclass(eq=False, repr=False)
class Change:
    """An unsynced change of one slot."""

    number: int  # its place among the node's writes and syncs
    slot: Slot
    old: Entry | None
    new: Entry | None
    saved_by: list[FileId] = field(default_factory=list)  # a sync of any of these makes it durable
    needs: list[Change] = field(default_factory=list)
    destination: list[Change] = field(default_factory=list)  # of a move: the unsynced names above it


class DurableNames:
    """The durable state of a tree, and the changes that lead from there to ``current``."""

    def __init__(self, top: Path, root: FileId, current: Names) -> None:
        self._top = top
        self._root = root
        self._current = current
        self._durable = Names()
        self.unsynced: dict[Change, None] = {}
        """Oldest first."""
        self.version = 0
        """Grows with each change of the current or the durable tree."""
        self._latest: dict[Slot, Change] = {}
        self._waiting_for: dict[FileId, set[Change]] = {}

    def note(self, differences: Sequence[Difference], number: int) -> None:
        """Log changes that were seen at the same time, and that ``current`` already has."""
        self.version += len(differences)
        changes = []
        for slot, old, new in differences:
            if slot.name == ITSELF and (old is None or not _can_be_synced(old)):
                self._durable.put(slot, new)
            else:
                changes.append(Change(number, slot, old, new))
                self._append(changes[-1])

        renames = [change for change in changes if change.slot.name != ITSELF]
        removals: dict[FileId, list[Change]] = {}
        for change in renames:
            if change.old is not None:
                removals.setdefault(change.old.file, []).append(change)
                if stat.S_ISDIR(change.old.mode) and change.old.file not in self._current.slots:
                    change.needs += self._waiting_for.get(change.old.file, ())
        for change in renames:
            for source in removals.get(change.new.file, ()) if change.new else ():
                source.needs.append(change)
                change.needs.append(source)
                if source.slot.directory != change.slot.directory:
                    change.destination = self.path_to(change.slot.directory)

    def unsave(self, differences: Sequence[Difference]) -> None:
        """Take the latest changes back from the durable tree, so that ``note`` can log them again."""
        for slot, old, _ in reversed(differences):
            self._durable.put(slot, old)

    def _append(self, change: Change) -> None:
        if change.slot in self._latest:
            change.needs.append(self._latest[change.slot])
        self._latest[change.slot] = change
        self.unsynced[change] = None
        self._wait_for(change.slot.directory, change)

    def _wait_for(self, file: FileId, change: Change) -> None:
        change.saved_by.append(file)
        self._waiting_for.setdefault(file, set()).add(change)

    def path_to(self, directory: FileId) -> list[Change]:
        return [self._latest[slot] for slot in self._current.slots_above(directory) if slot in self._latest]

    def note_other_end(self, slot: Slot, outside: FileId) -> Change | None:
        """Note that the last change of a slot was a move from or to a directory outside. Return it if unsynced."""
        change = self._latest.get(slot)
        if change is not None:
            self._wait_for(outside, change)
            if change.new is not None:
                change.needs += self.path_to(slot.directory)
        return change

    def save_file(self, file: FileId, before: int) -> None:
        """Make durable what a sync of this file or directory covers, given the number of its beginning."""
        self.save(change for change in self._waiting_for.get(file, ()) if change.number < before)

    def save(self, changes: Iterable[Change]) -> None:
        for change in self.with_needs(changes):
            self._durable.put(change.slot, change.new)
            del self.unsynced[change]
            self.version += 1
            if self._latest[change.slot] is change:
                del self._latest[change.slot]
            for file in set(change.saved_by):
                self._waiting_for[file].remove(change)
                if not self._waiting_for[file]:
                    del self._waiting_for[file]
            change.needs.clear()  # or each change would keep all earlier ones in memory
            change.destination.clear()

    def with_needs(self, changes: Iterable[Change]) -> list[Change]:
        """Return these changes and all unsynced ones that they need, oldest first."""
        found: set[Change] = set()
        waiting = list(changes)
        while waiting:
            change = waiting.pop()
            if change in found or change not in self.unsynced:
                continue
            found.add(change)
            waiting += change.needs
            if change.new is not None and (stat.S_ISDIR(change.new.mode) or change.new.file in self._durable.slots):
                waiting += change.destination
        return sorted(found, key=lambda change: change.number)

    def until(self, number: int) -> list[Change]:
        return [change for change in self.unsynced if change.number <= number]

    def random_part(self, random: Random) -> list[Change]:
        """Return what a disk may hold of the unsynced changes: none, all, or any of those up to some moment."""
        changes = list(self.unsynced)
        if random.random() < 1 / 2:
            return random.choice(([], changes))

        numbers = sorted({change.number for change in changes})
        share = random.random()
        kept = {number for number in numbers[: random.randint(0, len(numbers))] if random.random() < share}
        return self.with_needs(change for change in changes if change.number in kept)

    def tree(self, changes: Iterable[Change] = ()) -> Tree:
        """Return the durable tree as it would be with these changes."""
        names = Names(entries=dict(self._durable.entries))
        for file, slots in self._durable.slots.items():
            for slot in slots:
                names.put(slot, names.entries[file])
        for change in self.with_needs(changes):
            names.put(change.slot, change.new)
        return names.tree(self._top, self._root)

    def is_named(self, file: FileId) -> bool:
        """Return whether a file has a durable or a current name."""
        return file == self._root or file in self._durable.slots or file in self._current.slots

    def forget_removed(self) -> set[FileId]:
        """Forget the files that no power loss can bring back, and return them."""
        possible = {change.new.file for change in self.unsynced if change.new and change.slot.name != ITSELF}
        removed = {file for file in self._current.entries.keys() - possible if not self.is_named(file)}
        for file in removed:
            self.save(change for change in self._waiting_for.get(file, ()) if change.slot.name == ITSELF)
            for names in (self._current, self._durable):
                names.entries.pop(file, None)
                if not names.listings.get(file):
                    names.listings.pop(file, None)
        return removed


def _can_be_synced(entry: Entry) -> bool:
    return stat.S_ISREG(entry.mode) or stat.S_ISDIR(entry.mode)
