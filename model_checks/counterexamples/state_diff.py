"""The differences between one value and the next, and nothing else.

Theory of operation
-------------------
Two values of the same shape are taken apart together: records by their fields, tuples by their positions, sets by their
members. Equal parts are skipped. Where the shapes differ, or plain values do, there is one ``Change``. If two tuples
have different lengths, their common beginning and then their common end are skipped, and the elements left in the
middle were deleted or inserted: a log that grew shows its new entries, a queue that was read shows what was taken. A
tuple of plain values that is filled or emptied at once is one change.

Positions count from 1, as entries of logs and ids of servers do in the paper and in TLA+: ``servers[2].log[3]`` is the
third entry of server 2.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import Any, NamedTuple

from model_checks.counterexamples.notation import brief_of, fields_of, text_of


class ChangeKind(StrEnum):
    BECOMES = "becomes"  # one value in place of another
    JOINS = "joins"  # a member of a set
    LEAVES = "leaves"
    INSERTED = "inserted"  # an element of a tuple; its position is that in the tuple after the change
    DELETED = "deleted"  # its position is that in the tuple before the change


class Change(NamedTuple):
    """One difference. ``where`` leads to it: names of fields, and positions that count from 1.

    ``before`` is None for what joins or is inserted, ``after`` for what leaves or is deleted.
    """

    where: tuple[str | int, ...]
    kind: ChangeKind
    before: Any
    after: Any

    def place(self) -> str:
        """``servers[2].log[3]``; empty for the whole value."""
        return place_text(self.where)

    def text(self) -> str:
        """``servers[2].current_term: 1 -> 2``, ``servers[2].log[3]: + Entry(...)``."""
        return f"{self.place()}: {self.what()}" if self.where else self.what()

    def what(self) -> str:
        """The part after the colon."""
        match self.kind:
            case ChangeKind.BECOMES:
                return f"{brief_of(self.before)} -> {brief_of(self.after)}"
            case ChangeKind.JOINS | ChangeKind.INSERTED:
                return f"+ {brief_of(self.after)}"
            case ChangeKind.LEAVES | ChangeKind.DELETED:
                return f"- {brief_of(self.before)}"


def place_text(where: tuple[str | int, ...]) -> str:
    words = "".join(f"[{hop}]" if isinstance(hop, int) else f".{hop}" for hop in where)
    return words.removeprefix(".")


def difference(before: Any, after: Any) -> list[Change]:
    """The changes from one value to another, in the order of fields and positions; none if they are equal."""
    return list(_difference((), before, after))


def _difference(where: tuple[str | int, ...], before: Any, after: Any) -> Iterator[Change]:
    if before == after:
        return
    if type(before) is type(after):
        old, new = fields_of(before), fields_of(after)
        if old is not None and new is not None:
            for name, value in old.items():
                yield from _difference((*where, name), value, new[name])
            return
        if isinstance(before, tuple):
            yield from _between_tuples(where, before, after)
            return
        if isinstance(before, frozenset):
            for member in sorted(before - after, key=text_of):
                yield Change(where, ChangeKind.LEAVES, member, None)
            for member in sorted(after - before, key=text_of):
                yield Change(where, ChangeKind.JOINS, None, member)
            return
    yield Change(where, ChangeKind.BECOMES, before, after)


def _between_tuples(where: tuple[str | int, ...], before: tuple[Any, ...], after: tuple[Any, ...]) -> Iterator[Change]:
    if len(before) == len(after):
        for position, (old, new) in enumerate(zip(before, after, strict=True), 1):
            yield from _difference((*where, position), old, new)
        return
    one_side = before or after
    if not (before and after) and len(one_side) > 1 and not any(isinstance(each, tuple) for each in one_side):
        yield Change(where, ChangeKind.BECOMES, before, after)
        return
    shorter = min(len(before), len(after))
    start = 0
    while start < shorter and before[start] == after[start]:
        start += 1
    end = 0
    while end < shorter - start and before[-1 - end] == after[-1 - end]:
        end += 1
    for position in range(start, len(before) - end):
        yield Change((*where, position + 1), ChangeKind.DELETED, before[position], None)
    for position in range(start, len(after) - end):
        yield Change((*where, position + 1), ChangeKind.INSERTED, None, after[position])
