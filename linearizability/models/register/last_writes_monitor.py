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

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, TypeAlias

from linearizability.fast_check import Contradiction
from linearizability.history import FAIL, OK, UNKNOWN, Operation, by_call
from linearizability.limits import gc_paused
from linearizability.models.monitoring import events_of
from linearizability.models.register.access import Access
from linearizability.values import name_operation

Accesses: TypeAlias = Callable[[Operation], "Mapping[Hashable, Access] | None"]
"""Returns an operation's accesses by register, which must be the same registers for any outcome. None, for an update
that cannot be expressed this way, stops the monitor."""

Latest: TypeAlias = tuple[Operation | None, Hashable, Operation | None]
"""The completed operation that was called last, the value that it left, and the last one that left another value."""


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


_Violation: TypeAlias = tuple[Operation, Operation | None, Operation | None, bool]
"""The arguments of ``LastWrites._stale_read``."""


class _Register:
    """Applies the rule to one register. Each read that breaks it is added to ``violations``."""

    def __init__(self, initial: Hashable, violations: list[_Violation]) -> None:
        self.values = defaultdict(_ValueState, {initial: _ValueState(is_initial=True)})
        self.latest: Latest = (None, UNKNOWN, None)
        self._violations = violations

    def apply(self, op: Operation, access: Access, before: Latest) -> Observation | None:
        """Apply an operation that has ended, given ``latest`` at its call. Return what its reply saw, if anything."""
        found, wrote, is_certain = access
        seen = None
        left: Hashable = UNKNOWN
        if found is not UNKNOWN and op.outcome is OK:
            last, last_value, other = before
            is_possible, source = self._check_read(self.values[found], op, other if last_value == found else last)
            seen = Observation(op, found, source, is_possible)
            if is_possible:  # otherwise, later replies need not agree with it
                left = found

        if wrote is not UNKNOWN:
            left = wrote
            value = self.values[wrote]
            if op.ret is None:
                value.lost.append(op)
            else:
                value.last = op
                value.source = op

        if left is not UNKNOWN and is_certain and op.outcome is OK:
            last, last_value, other = self.latest
            if last is None or op.call > last.call:
                self.latest = (op, left, other if left == last_value else last)
            elif left != last_value and (other is None or op.call > other.call):
                self.latest = (last, last_value, op)
        return seen

    def check_waiting(self, value: _ValueState) -> None:
        """Check the reads that have waited for the writes of a value, unless one of those is still pending."""
        if value.waiting and not value.open:
            for read, between in value.waiting:
                self._check_read(value, read, between)
            value.waiting.clear()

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

        self._violations.append((read, between, value.last, value.is_initial))
        return False, value.source


class LastWrites:
    """Monitors registers that all start with the value ``initial``. ``describe`` formats an operation."""

    def __init__(self, accesses: Accesses, initial: Hashable, describe: Callable[[Operation], str]) -> None:
        self._accesses = accesses
        self._describe = describe
        self._violations: list[_Violation] = []
        self._registers: dict[Hashable, _Register] = defaultdict(partial(_Register, initial, self._violations))
        self._open: dict[int, tuple[dict[Hashable, _ValueState], dict[Hashable, Latest]]] = {}
        self._found: Contradiction | None = None
        self._is_stopped = False

    def called(self, operation: Operation) -> None:
        accesses = None if self._is_stopped else self._accesses(operation)
        if accesses is None:
            self._is_stopped = True
            return

        written = {}
        before = {}
        for key, access in accesses.items():
            register = self._registers[key]
            before[key] = register.latest
            if access.wrote is not UNKNOWN:
                written[key] = register.values[access.wrote]
                written[key].open[operation.index] = operation
        self._open[operation.index] = written, before

    def ended(self, operation: Operation) -> None:
        if self._is_stopped:
            return
        written, before = self._open.pop(operation.index)
        for value in written.values():
            del value.open[operation.index]
        if operation.outcome is not FAIL:
            for key, access in (self._accesses(operation) or {}).items():
                self._registers[key].apply(operation, access, before[key])
        for key, value in written.items():
            self._registers[key].check_waiting(value)
        if self._violations:
            self._found = self._stale_read(*self._violations[0])
            self._is_stopped = True

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _stale_read(
        self, read: Operation, between: Operation | None, last: Operation | None, is_initial: bool
    ) -> Contradiction:
        if between is None or (last is None and not is_initial):
            return Contradiction((read,), f"{name_operation(read, self._describe)} read a value that was never written")
        since = "the initial state" if last is None else name_operation(last, self._describe)
        text = (
            f"{name_operation(read, self._describe)} found the value of {since}, but "
            f"{name_operation(between, self._describe)} completed in between, and no other write can restore that value"
        )
        operations = [op for op in (last, between, read) if op is not None]
        return Contradiction(tuple(sorted(operations, key=by_call)), text, is_minimal=False)


@gc_paused()
def observations(
    operations: Sequence[Operation], accesses: Mapping[int, Access], initial: Hashable = UNKNOWN
) -> list[Observation]:
    """Return what each reply on one register saw, in return order. ``accesses`` are by the index of the operation."""
    register = _Register(initial, [])
    before: dict[int, Latest] = {}
    observed = []
    for _, is_end, op in events_of(operations):
        access = accesses[op.index]
        written = None if access.wrote is UNKNOWN else register.values[access.wrote]
        if not is_end:
            before[op.index] = register.latest
            if written:
                written.open[op.index] = op
            continue

        if written:
            del written.open[op.index]
        if op.outcome is not FAIL and (seen := register.apply(op, access, before.pop(op.index))):
            observed.append(seen)
        if written:
            register.check_waiting(written)
    return observed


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
        if operation.outcome is FAIL:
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
                self._found = Contradiction((earlier, read), message, is_minimal=False)
