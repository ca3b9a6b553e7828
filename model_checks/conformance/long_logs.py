"""Logs for long runs of a cluster: with the interface of a tuple, at a cost that does not grow with their length.

Theory of operation
-------------------
The logs of a cluster share nearly all entries. So entries are kept in *branches*. A branch is a list that grows at its
end; where logs differ, a new branch forks from its parent. A ``LongLog`` is a prefix of a branch. A prefix that ends
before the fork belongs to the parent. So each sequence of entries has exactly one branch and length, and two logs are
equal if these are.

    append to the end      one list append; if the branch continues already, a comparison with its next entry
    log[:n], equality, hash, the configuration in force     a few comparisons
    log[m:n], log[i]                                        as for a list

``log[:n]`` is a ``LongLog`` again; any other slice, such as ``log[m:]``, is a tuple, as in messages.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, overload

from spec.raft.state import Configuration, Entry

SHOWN = 3
"""The number of entries that are printed, from the end."""


class _Branch:
    """A branch that leaves ``parent`` after the entry at ``length``. It has the earlier entries, too, for quick
    access."""

    __slots__ = ("configurations", "entries", "forks", "length", "parent")

    def __init__(self, parent: _Branch | None, length: int) -> None:
        self.parent = parent
        self.length = length
        self.entries: list[Entry] = parent.entries[:length] if parent is not None else []
        self.configurations: list[int] = (  # their indexes, ascending
            [index for index in parent.configurations if index <= length] if parent is not None else []
        )
        self.forks: dict[tuple[int, Entry], _Branch] = {}  # by the length at which they leave, and their first entry

    def append(self, entry: Entry) -> None:
        self.entries.append(entry)
        if isinstance(entry.value, Configuration):
            self.configurations.append(len(self.entries))


class LongLog:
    """A log; the entry of index 1 first. Only logs that derive from the same ``empty()`` can be compared."""

    __slots__ = ("_branch", "_length")

    def __init__(self, branch: _Branch, length: int) -> None:
        while branch.parent is not None and length <= branch.length:
            branch = branch.parent
        self._branch = branch
        self._length = length

    @property
    def configuration_index(self) -> int:
        """The index of the latest configuration; 0: there is none."""
        configurations = self._branch.configurations
        position = bisect_right(configurations, self._length)
        return configurations[position - 1] if position else 0

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._branch.entries[: self._length])

    @overload
    def __getitem__(self, at: int) -> Entry: ...

    @overload
    def __getitem__(self, at: slice) -> Any: ...

    def __getitem__(self, at: int | slice) -> Any:
        if isinstance(at, int):
            if not -self._length <= at < self._length:
                raise IndexError(at)
            return self._branch.entries[at if at >= 0 else self._length + at]
        first, last, _ = at.indices(self._length)
        return LongLog(self._branch, last) if at.start is None else tuple(self._branch.entries[first:last])

    def __add__(self, entries: tuple[Entry, ...]) -> LongLog:
        branch, length = self._branch, self._length
        for entry in entries:
            if length == len(branch.entries):
                branch.append(entry)
            elif branch.entries[length] != entry:
                fork = branch.forks.get((length, entry))
                if fork is None:
                    fork = branch.forks[length, entry] = _Branch(branch, length)
                    fork.append(entry)
                branch = fork
            length += 1
        return LongLog(branch, length)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, LongLog):
            return self._branch is other._branch and self._length == other._length
        if isinstance(other, tuple):
            return self._length == len(other) and all(map(_same, self._branch.entries, other))
        return NotImplemented

    def __hash__(self) -> int:
        return hash((id(self._branch), self._length))

    def __repr__(self) -> str:
        shown = self._branch.entries[max(self._length - SHOWN, 0) : self._length]
        return f"<{self._length} entries{', the last: ' if shown else ''}{', '.join(map(repr, shown))}>"


def _same(one: Entry, other: Entry) -> bool:
    return one is other or one == other


def empty() -> LongLog:
    """A log without entries, from which others derive."""
    return LongLog(_Branch(None, 0), 0)
