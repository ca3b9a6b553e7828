"""Computes the structural differences between two states.

Records are compared by field, tuples by position and sets by member. For tuples of different lengths, the common prefix
and suffix are skipped and the rest counts as deleted or inserted. A tuple of scalars that is filled or emptied at once
is one change. Positions count from 1, as in the Raft paper and TLA+.
"""

from collections.abc import Iterator, Mapping, Set
from enum import StrEnum
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.notation import brief_text, fields_of, object_fields, text_of


class ChangeKind(StrEnum):
    BECOMES = "becomes"  # one value replaces another
    JOINS = "joins"  # a member of a set
    LEAVES = "leaves"
    INSERTED = "inserted"  # an element of a tuple; its position is that in the tuple after the change
    DELETED = "deleted"  # its position is that in the tuple before the change


class Change(NamedTuple):
    """One difference, located by the field names and positions in ``where``.

    ``before`` is None for an addition, and ``after`` for a removal.
    """

    where: tuple[str | int, ...]
    kind: ChangeKind
    before: Any
    after: Any

    def location(self) -> str:
        """Format the location as ``servers[2].log[3]``; empty for the root."""
        return "".join(f"[{hop}]" if isinstance(hop, int) else f".{hop}" for hop in self.where).removeprefix(".")

    def text(self) -> str:
        """Format as ``servers[2].current_term: 1 -> 2`` or ``servers[2].log[3]: + Entry(...)``."""
        return f"{self.location()}: {self.what()}" if self.where else self.what()

    def what(self) -> str:
        """Format the change without its location."""
        match self.kind:
            case ChangeKind.BECOMES:
                return f"{brief_text(self.before)} -> {brief_text(self.after)}"
            case ChangeKind.JOINS | ChangeKind.INSERTED:
                return f"+ {brief_text(self.after)}"
            case ChangeKind.LEAVES | ChangeKind.DELETED:
                return f"- {brief_text(self.before)}"


def difference(before: Any, after: Any) -> list[Change]:
    """Return the changes from one value to another, in field and position order."""
    return list(_difference((), before, after))


def _difference(where: tuple[str | int, ...], before: Any, after: Any) -> Iterator[Change]:
    if exact(before) == exact(after):
        return
    if type(before) is type(after):
        old = _named_parts(before)
        new = _named_parts(after)
        if old and new and old.keys() == new.keys():
            for name, value in old.items():
                yield from _difference((*where, name), value, new[name])
            return
        if isinstance(before, tuple):
            yield from _between_tuples(where, before, after)
            return
        if isinstance(before, Set):
            for member in _only_in(before, after):
                yield Change(where, ChangeKind.LEAVES, member, None)
            for member in _only_in(after, before):
                yield Change(where, ChangeKind.JOINS, None, member)
            return
    yield Change(where, ChangeKind.BECOMES, before, after)


def _named_parts(value: Any) -> Mapping[str, Any] | None:
    if isinstance(value, Mapping) and fields_of(value) is None:
        return {text_of(key): value[key] for key in sorted(value, key=text_of)}
    return fields_of(value) or object_fields(value)


def _only_in(one: Set[Any], other: Set[Any]) -> list[Any]:
    shared = set(map(exact, other))
    return sorted((member for member in one if exact(member) not in shared), key=text_of)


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
    while start < shorter and exact(before[start]) == exact(after[start]):
        start += 1
    end = 0
    while end < shorter - start and exact(before[-1 - end]) == exact(after[-1 - end]):
        end += 1
    for position in range(start, len(before) - end):
        yield Change((*where, position + 1), ChangeKind.DELETED, before[position], None)
    for position in range(start, len(after) - end):
        yield Change((*where, position + 1), ChangeKind.INSERTED, None, after[position])
