"""Monitors registers and strings: a value that is read must have been written, and not certainly overwritten.

A write is *overwritten* for a read if, between its return and the read's call, another operation started and completed
that wrote something or read another value. Of the operations that completed before the read and have a different value,
only the one called last matters, so the monitor keeps two operations per register.

If all acknowledged writes of a value are overwritten, the read needs a write whose reply was lost. That write has then
taken effect by the read's return, so each lost write excuses one reappearance of its value. A read waits while a write
of its value is pending, since that may yet fail.

``observations`` applies the same rule to every reply of a complete history. Explanations and counts of violations learn
from it which write a reply saw.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, Outcome, by_call
from linearizability.monitors import feed
from linearizability.monitors.access import Access
from linearizability.values import name_operation

Accesses: TypeAlias = Callable[[Operation], "Mapping[Hashable, Access] | None"]
"""Returns an operation's accesses by register, which must be the same registers for any outcome. None, for an update
that cannot be expressed this way, stops the monitor."""

Latest: TypeAlias = tuple[tuple[Operation, Hashable], ...]
"""The completed operation that was called last, and the last one with another value, each with the value it left."""


class Observation(NamedTuple):
    """A ``reply`` that shows a ``value``, and the write that it most likely saw, if one had been called."""

    reply: Operation
    value: Hashable
    source: Operation | None
    is_possible: bool  # False if the value was not yet written, or certainly overwritten


@dataclass(slots=True)
class _ValueState:
    """What is known of the writes of one value to one register."""

    last: Operation | None = None  # the latest operation by whose return a write had taken effect
    source: Operation | None = None  # that write
    is_initial: bool = False
    open: dict[int, Operation] = field(default_factory=dict)  # pending writes, by index
    lost: list[Operation] = field(default_factory=list)  # writes with lost replies that no read has used yet
    waiting: list[tuple[Operation, Operation | None]] = field(default_factory=list)  # reads, and what came before each

    def is_current(self, between: Operation | None) -> bool:
        """Return whether a write that has taken effect can have done so after ``between``."""
        if between is None:
            return self.is_initial or self.last is not None
        return self.last is not None and (self.last.ret or 0) >= between.call


class LastWrites:
    """Monitors registers that all start with the value ``initial``. ``describe`` formats an operation."""

    def __init__(self, accesses: Accesses, initial: Hashable, describe: Callable[[Operation], str]) -> None:
        self._accesses = accesses
        self._initial = initial
        self._describe = describe
        self._values: dict[tuple[Hashable, Hashable], _ValueState] = {}
        self._latest: dict[Hashable, Latest] = {}
        self._open: dict[int, tuple[Mapping[Hashable, Access], dict[Hashable, Latest]]] = {}
        self._found: Contradiction | None = None
        self._is_stopped = False
        self._observations: list[Observation] | None = None  # if they are collected, a violation stops nothing

    def called(self, operation: Operation) -> None:
        accesses = None if self._is_stopped else self._accesses(operation)
        if accesses is None:
            self._is_stopped = True
            return
        self._open[operation.index] = accesses, {key: self._latest.get(key, ()) for key in accesses}
        for key, access in accesses.items():
            if access.wrote is not UNKNOWN:
                self._value_state(key, access.wrote).open[operation.index] = operation

    def ended(self, operation: Operation) -> None:
        if self._is_stopped:
            return
        at_call, before = self._open.pop(operation.index)
        written = [
            self._value_state(key, access.wrote) for key, access in at_call.items() if access.wrote is not UNKNOWN
        ]
        for value in written:
            del value.open[operation.index]
        if operation.outcome is not Outcome.FAIL:
            for key, access in (self._accesses(operation) or {}).items():
                self._apply(operation, key, access, before[key])
        for value in written:
            if not value.open:
                waiting = value.waiting
                value.waiting = []
                for read, between in waiting:
                    self._check_read(value, read, between)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _value_state(self, key: Hashable, value: Hashable) -> _ValueState:
        known = self._values.get((key, value))
        if known is None:
            known = self._values[key, value] = _ValueState(is_initial=value == self._initial)
        return known

    def _apply(self, op: Operation, key: Hashable, access: Access, before: Latest) -> None:
        found, wrote, is_certain = access
        if op.outcome is OK and found is not UNKNOWN:
            between = next((other for other, left in before if left != found), None)
            value = self._value_state(key, found)
            is_possible, source = self._check_read(value, op, between)
            if self._observations is not None:
                self._observations.append(Observation(op, found, source, is_possible))
            if not is_possible:
                found = UNKNOWN  # later replies need not agree with it
        if wrote is not UNKNOWN:
            value = self._value_state(key, wrote)
            if op.ret is None:
                value.lost.append(op)
            else:
                value.last = op
                value.source = op
        left = found if wrote is UNKNOWN else wrote
        if op.outcome is OK and is_certain and left is not UNKNOWN:
            self._latest[key] = _with_completed(self._latest.get(key, ()), op, left)

    def _check_read(
        self, value: _ValueState, read: Operation, between: Operation | None
    ) -> tuple[bool, Operation | None]:
        """Return whether ``read`` can have seen ``value``, and its source. Record a violation if it cannot.

        ``between``, if given, is an operation with a different value that completed before the read. If only a pending
        write explains the read, the check is repeated when that ends.
        """
        if value.is_current(between):
            return True, value.source
        if value.open:
            value.waiting.append((read, between))
            return True, next(iter(value.open.values()))
        if value.lost:
            value.source = value.lost.pop()
            value.last = read
            return True, value.source

        if self._found is None and self._observations is None:
            self._found = self._stale_read(read, between, value)
            self._is_stopped = True
        return False, value.source

    def _stale_read(self, read: Operation, between: Operation | None, value: _ValueState) -> Contradiction:
        if between is None or (value.last is None and not value.is_initial):
            return Contradiction((read,), f"{name_operation(read, self._describe)} read a value that was never written")
        since = "the initial state" if value.last is None else name_operation(value.last, self._describe)
        text = (
            f"{name_operation(read, self._describe)} found the value of {since}, but "
            f"{name_operation(between, self._describe)} completed in between, and no other write can restore that value"
        )
        operations = [op for op in (value.last, between, read) if op is not None]
        return Contradiction(tuple(sorted(operations, key=by_call)), text)


def observations(
    operations: Sequence[Operation], accesses: Mapping[int, Access], initial: Hashable = UNKNOWN
) -> list[Observation]:
    """Return what each reply on one register saw, in return order. ``accesses`` are by the index of the operation."""
    monitor = LastWrites(lambda op: {None: accesses[op.index]}, initial, repr)
    monitor._observations = []
    feed(monitor, operations, lambda: None)
    return monitor._observations


def _with_completed(latest: Latest, op: Operation, left: Hashable) -> Latest:
    """Return ``latest`` after ``op`` has completed and left a value."""
    if not latest:
        return ((op, left),)
    first, first_value = latest[0]
    if op.call > first.call:
        return ((op, left), *latest[1:]) if left == first_value else ((op, left), latest[0])
    if left != first_value and (len(latest) == 1 or op.call > latest[1][0].call):
        return latest[0], (op, left)
    return latest


KeyAccess: TypeAlias = Callable[[Operation], tuple[Hashable, "Access | str"]]
"""Returns an operation's key, and its access to the string or, for an append, the appended text."""

LastByKind: TypeAlias = dict[str, tuple[Operation, str]]
"""For each kind of operation, the completed one that was called last, and its string."""


@dataclass(slots=True)
class _Key:
    last: LastByKind = field(default_factory=dict)
    open: Counter[str] = field(default_factory=Counter)  # the strings of pending puts
    until: dict[str, float] = field(default_factory=dict)  # the last instant at which a put of a text can take effect
    lengths: set[int] = field(default_factory=set)  # of the strings in ``open`` and ``until``


class StringAppends:
    """Monitors strings that start empty and support put and append.

    A read is compared with the last put, read and append that completed before it. If only appends came in between, the
    reply starts with the string that was put or read, or contains the appended text. Otherwise it starts with the
    string of a put that may have come in between. Until the first append, ``LastWrites`` runs as well.
    """

    def __init__(self, parts: KeyAccess, describe: Callable[[Operation], str]) -> None:
        self._parts = parts
        self._describe = describe
        self._values = LastWrites(self._accesses, "", describe)
        self._keys: dict[Hashable, _Key] = defaultdict(_Key)
        self._open: dict[int, tuple[_Key, Any, LastByKind]] = {}
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        self._values.called(operation)
        name, access = self._parts(operation)
        key = self._keys[name]
        put: Any = UNKNOWN if isinstance(access, str) else access.wrote
        self._open[operation.index] = key, put, dict(key.last)
        if put is not UNKNOWN:
            key.open[put] += 1
            key.lengths.add(len(put))

    def ended(self, operation: Operation) -> None:
        self._values.ended(operation)
        key, at_call, before = self._open.pop(operation.index)
        if at_call is not UNKNOWN:
            key.open[at_call] -= 1
        if operation.outcome is Outcome.FAIL:
            return
        _, access = self._parts(operation)
        if isinstance(access, str):
            self._record_last(key, "append", operation, access)
            return
        found, wrote, is_certain = access
        if isinstance(found, str) and operation.outcome is OK:
            self._check_read(key, operation, found, before)
            self._record_last(key, "read", operation, found)
        if isinstance(wrote, str):
            until = math.inf if operation.ret is None else operation.ret
            key.until[wrote] = max(key.until.get(wrote, until), until)
            if is_certain:
                self._record_last(key, "put", operation, wrote)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._values.contradiction(tick) or self._found

    def _accesses(self, op: Operation) -> dict[Hashable, Access] | None:
        name, access = self._parts(op)
        return None if isinstance(access, str) else {name: access}

    def _record_last(self, key: _Key, kind: str, op: Operation, text: str) -> None:
        if op.outcome is OK and (kind not in key.last or key.last[kind][0].call <= op.call):
            key.last[kind] = op, text

    def _check_read(self, key: _Key, read: Operation, reply: str, before: LastByKind) -> None:
        for kind, (earlier, text) in before.items():
            if self._found is not None or (text in reply if kind == "append" else reply.startswith(text)):
                continue
            prefixes = (reply[:length] for length in key.lengths if length <= len(reply))
            if not any(key.open[put] or key.until.get(put, -math.inf) >= earlier.call for put in prefixes):
                first = name_operation(earlier, self._describe)
                second = name_operation(read, self._describe)
                message = f"{second} does not reflect {first}, which completed earlier, and no later put explains that"
                self._found = Contradiction((earlier, read), message)
