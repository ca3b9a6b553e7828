"""Registers: what an operation finds there was written, and was not certainly overwritten since.

Theory of operation
-------------------
A write is *over* for a read if between its return and the read's call another operation began and ended that wrote
something, or found another value. Of all operations that had ended when the read was called, only the one that was
called last with another value matters; so two are kept for each register.

If all writes of a value that have returned are over, the read needs one whose answer was lost. That one has then taken
effect by the read's return, and is over in its turn. So each lost write excuses one return of its value, and no more.

A read waits as long as a write of its value is under way, which may yet fail.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from linearizability.descriptions import named
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, Outcome, by_call


class Access(NamedTuple):
    """What one operation says of one register: the value that it ``found`` and the one that it ``wrote``, each
    ``UNKNOWN`` if there is none. ``is_certain``: whether it wrote that if it happened at all."""

    found: Hashable = UNKNOWN
    wrote: Hashable = UNKNOWN
    is_certain: bool = True


Accesses: TypeAlias = Callable[[Operation], "Mapping[Hashable, Access] | None"]
"""Those of an operation, by register; None if it changes one in a way that cannot be told so, which ends the
monitoring. The registers do not depend on how it ends."""

Latest: TypeAlias = tuple[tuple[Operation, Hashable], ...]
"""Of the operations that have ended, the one that was called last, and the last with another value; each with the value
that it left."""


@dataclass(slots=True)
class _Value:
    """What is known of the writes of one value to one register."""

    last: Operation | None = None  # by whose return one of them had taken effect
    is_initial: bool = False
    open: int = 0
    lost: int = 0  # and not yet needed
    waiting: list[tuple[Operation, Operation | None]] = field(default_factory=list)  # reads, and what came before each


class LastWrites:
    """All registers start with ``initial``. ``describe`` puts an operation into words."""

    def __init__(self, accesses: Accesses, initial: Hashable, describe: Callable[[Operation], str]) -> None:
        self._accesses = accesses
        self._initial = initial
        self._describe = describe
        self._values: dict[tuple[Hashable, Hashable], _Value] = {}
        self._latest: dict[Hashable, Latest] = {}
        self._open: dict[int, tuple[Mapping[Hashable, Access], dict[Hashable, Latest]]] = {}
        self._found: Contradiction | None = None
        self._is_over = False

    def called(self, operation: Operation) -> None:
        accesses = None if self._is_over else self._accesses(operation)
        if accesses is None:
            self._is_over = True
            return
        self._open[operation.index] = accesses, {key: self._latest.get(key, ()) for key in accesses}
        for key, access in accesses.items():
            if access.wrote is not UNKNOWN:
                self._of(key, access.wrote).open += 1

    def ended(self, operation: Operation) -> None:
        if self._is_over:
            return
        announced, before = self._open.pop(operation.index)
        written = [self._of(key, access.wrote) for key, access in announced.items() if access.wrote is not UNKNOWN]
        for value in written:
            value.open -= 1
        if operation.outcome is not Outcome.FAIL:
            for key, access in (self._accesses(operation) or {}).items():
                self._take(operation, key, access, before[key])
        for value in written:
            if not value.open:
                waiting, value.waiting = value.waiting, []
                for read, between in waiting:
                    self._judge(value, read, between)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _of(self, key: Hashable, value: Hashable) -> _Value:
        known = self._values.get((key, value))
        if known is None:
            known = self._values[key, value] = _Value(is_initial=value == self._initial)
        return known

    def _take(self, op: Operation, key: Hashable, access: Access, before: Latest) -> None:
        found, wrote, is_certain = access
        if op.outcome is OK and found is not UNKNOWN:
            self._judge(self._of(key, found), op, next((other for other, left in before if left != found), None))
        if wrote is not UNKNOWN:
            value = self._of(key, wrote)
            if op.ret is None:
                value.lost += 1
            else:
                value.last = op
        left = found if wrote is UNKNOWN else wrote
        if op.outcome is OK and is_certain and left is not UNKNOWN:
            first, *rest = sorted([*self._latest.get(key, ()), (op, left)], key=lambda each: -each[0].call)
            self._latest[key] = (first, *[each for each in rest if each[1] != first[1]][:1])

    def _judge(self, value: _Value, read: Operation, between: Operation | None) -> None:
        """Judge a read of this value, or let it wait. ``between`` had ended before it, with another value."""
        last = value.last
        if between is None:
            is_there = value.is_initial or last is not None
        else:
            is_there = last is not None and (last.ret or 0) >= between.call
        if is_there:
            return
        if value.open:
            value.waiting.append((read, between))
        elif value.lost:
            value.lost -= 1
            value.last = read
        elif self._found is None:
            self._found, self._is_over = self._told(read, between, value), True

    def _told(self, read: Operation, between: Operation | None, value: _Value) -> Contradiction:
        if between is None or (value.last is None and not value.is_initial):
            return Contradiction((read,), f"{named(read, self._describe)} found a value that nobody had written")
        since = "the beginning" if value.last is None else named(value.last, self._describe)
        words = (
            f"{named(read, self._describe)} found the value of {since}, but {named(between, self._describe)} had come "
            "in between, and no write is left that could have brought it back"
        )
        operations = [op for op in (value.last, between, read) if op is not None]
        return Contradiction(tuple(sorted(operations, key=by_call)), words)
