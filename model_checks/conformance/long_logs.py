"""A log type for long runs: behaves like a tuple of entries, at a cost independent of its length.

The logs of a cluster share nearly all entries, so entries are stored in append-only *branches* that fork where logs
differ. A ``LongLog`` is a prefix of a branch, and a prefix that ends before a fork belongs to the parent. Each sequence
of entries thus has one (branch, length) pair, which makes appends, prefixes, equality and hashing cheap.

``log[:n]`` is a ``LongLog``; any other slice is a tuple, as in messages.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, overload

from spec.raft.state import Configuration, Entry

REPR_ENTRIES = 3
"""Number of trailing entries in the ``repr``."""


class _Branch:
    """A branch that forks from ``parent`` after ``length`` entries, which it copies for fast access."""

    __slots__ = ("configurations", "entries", "forks", "length", "parent")

    def __init__(self, parent: _Branch | None, length: int) -> None:
        self.parent = parent
        self.length = length
        self.entries: list[Entry] = parent.entries[:length] if parent is not None else []
        self.configurations: list[int] = (  # their indexes, ascending
            [index for index in parent.configurations if index <= length] if parent is not None else []
        )
        self.forks: dict[tuple[int, Entry], _Branch] = {}  # by fork position and first entry

    def append(self, entry: Entry) -> None:
        self.entries.append(entry)
        if isinstance(entry.value, Configuration):
            self.configurations.append(len(self.entries))


class LongLog:
    """An immutable log. Only logs derived from the same ``empty_log()`` can be compared."""

    __slots__ = ("_branch", "_length")

    def __init__(self, branch: _Branch, length: int) -> None:
        while branch.parent is not None and length <= branch.length:
            branch = branch.parent
        self._branch = branch
        self._length = length

    @property
    def configuration_index(self) -> int:
        """Return the index of the latest configuration, or 0 if there is none."""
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
        shown = self._branch.entries[max(self._length - REPR_ENTRIES, 0) : self._length]
        return f"<{self._length} entries{', the last: ' if shown else ''}{', '.join(map(repr, shown))}>"


def _same(one: Entry, other: Entry) -> bool:
    return one is other or one == other


def empty_log() -> LongLog:
    """Return a new empty log from which others can be derived."""
    return LongLog(_Branch(None, 0), 0)
