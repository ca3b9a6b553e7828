"""Keeps every version of some dictionaries without copying them.

The dictionaries hold one version at a time. Every other version has the changes that lead to it from a neighbor, and
opening it applies those (Baker's rerooting, 1978). So a step costs only what it changes, forward and backward.
"""

from typing import Any, TypeAlias

_ABSENT = sentinel("_ABSENT")

Change: TypeAlias = tuple[dict[Any, Any], Any, Any]


class Version:
    """One version of all dictionaries that are changed through its relatives."""

    __slots__ = ("_changes", "_neighbor")

    def __init__(self) -> None:
        self._neighbor: Version | None = None  # None while this version is open
        self._changes: list[Change] = []  # to apply from last to first

    def open(self) -> None:
        """Make the dictionaries hold this version."""
        if self._neighbor is None:
            return

        path = []
        current = self
        while current._neighbor is not None:
            path.append(current)
            current = current._neighbor

        for wanted in reversed(path):
            for change in reversed(wanted._changes):
                current.put(*change)
            current._neighbor = wanted
            wanted._neighbor = None
            wanted._changes = []
            current = wanted

    def begin(self) -> Version:
        """Return a new version, which is open. Calls of ``put`` on this one then define how it differs."""
        self.open()
        self._neighbor = Version()
        return self._neighbor

    def put(self, table: dict[Any, Any], key: Any, value: Any) -> None:
        """Change a dictionary, and remember what it holds in this version."""
        self._changes.append((table, key, table.get(key, _ABSENT)))
        if value is _ABSENT:
            del table[key]
        else:
            table[key] = value
