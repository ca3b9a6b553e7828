"""Fast path for a register to which no value is written twice.

Every read identifies its write, so the register holds each value during one span. For the write of a value and all its
reads, let *F* be the earliest return and *S* the latest call (Gibbons and Korach 1997; Golab, Li and Shah 2011 call
this a zone).

* If F < S, the register holds the value at least from F to S. Two such *forward* zones may touch but must not overlap.
* Otherwise all these operations can take effect at one instant from S to F, which must not be inside a forward zone.
* No read may return before its write is called.

The initial value counts as written before everything. These conditions suffice: place each operation of a forward zone
at the later of its call and F, and each other operation at the S of its zone, or at the end of the forward zone that
covers S. The zones then follow one another, each starting with its write.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from operator import attrgetter, itemgetter
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import ticking
from linearizability.models.intervals import NEVER, Placed, Refutation, end, is_read, run_check, sort_by_instant
from linearizability.values import PLAIN, as_value, literal

METHOD = "unique-register"

BY_FIRST_END = attrgetter("first_end", "last_call")
BY_LAST_CALL = attrgetter("last_call")
BY_INTERVAL = itemgetter(0, 1)


@dataclass(slots=True)
class Zone:
    """A value's operations: the write (None for the initial value) and the reads that saw it, in call order."""

    write: Operation | None
    reads: list[Operation]
    first_end: float  # F
    last_call: float  # S

    @property
    def value(self) -> Any:
        return self.reads[0].output if self.write is None else self.write.input[1]

    def evidence(self) -> list[Operation]:
        """Return the value's write, one read, and its first operation to return and its last to be called."""
        operations = [*([self.write] if self.write is not None else []), *self.reads]
        ends = min(operations, key=end)
        calls = max(operations, key=lambda op: op.call)
        return [*operations[:2], ends, calls] if self.write is not None else [ends, calls]


def check(operations: Sequence[Operation], initial: Hashable, tick: Callable[[], None]) -> FastResult | None:
    """Return the verdict, or None if a value is written twice or the initial value is written."""
    return run_check(METHOD, operations, lambda some: decide(some, initial, tick), is_read, _value_of)


def _value_of(op: Operation) -> Hashable:
    return as_value(op.output if is_read(op) else op.input[1])


def decide(
    operations: Sequence[Operation], initial: Hashable, tick: Callable[[], None]
) -> list[Operation] | Refutation | None:
    """Return a linearization of a register's history or a contradiction, or None if this check does not apply."""
    writes: dict[Hashable, Operation] = {}
    reads: dict[Hashable, list[Operation]] = {}
    uninformative: list[Operation] = []
    for op in ticking(operations, tick):
        f, value = op.input
        if f == "write":
            written = value if type(value) in PLAIN else as_value(value)
            if written in writes or written == initial:
                return None
            writes[written] = op
        elif f != "read":
            return None
        elif op.outcome is not OK:
            continue
        elif op.output is UNKNOWN:
            uninformative.append(op)
        else:
            seen = op.output if type(op.output) in PLAIN else as_value(op.output)
            reads.setdefault(seen, []).append(op)

    zones = _zones(writes, reads, initial)
    if isinstance(zones, Refutation):
        return zones
    placed = _place_zones(zones)
    if isinstance(placed, Refutation):
        return placed
    return _linearization(placed, uninformative)


def _zones(
    writes: dict[Hashable, Operation], reads: dict[Hashable, list[Operation]], initial: Hashable
) -> list[Zone] | Refutation:
    """Return the zone of each value that the register held, or a refutation if a read has no write before it."""
    zones: list[Zone] = []
    for value, seen in reads.items():
        write = writes.get(value)
        last_call = seen[-1].call
        if write is None:
            if value != initial:
                return Refutation(seen[:1], f"the value {literal(seen[0].output)} was read but never written")
            zones.append(Zone(None, seen, -NEVER, last_call))
            continue

        first_end = end(write)
        for op in seen:
            if op.ret is not None and op.ret < first_end:
                first_end = op.ret
                if first_end < write.call:
                    return Refutation([write, op], f"the value {literal(op.output)} was read before it was written")
        zones.append(Zone(write, seen, first_end, last_call if last_call > write.call else write.call))

    for value, write in writes.items():
        if value not in reads and write.outcome is OK:
            zones.append(Zone(write, [], end(write), write.call))
    return zones


def _place_zones(zones: Sequence[Zone]) -> list[tuple[float, float, Zone]] | Refutation:
    """Give each zone an interval in which the register holds its value, or return two zones that conflict."""
    # A forward zone needs its whole interval, so no two may overlap.
    forward = sorted([zone for zone in zones if zone.first_end < zone.last_call], key=BY_FIRST_END)
    for earlier, later in pairwise(forward):
        if later.first_end < earlier.last_call:
            a, b = literal(earlier.value), literal(later.value)
            reason = f"the value was {a} after {b} and {b} after {a}, but each was written only once"
            return Refutation([*earlier.evidence(), *later.evidence()], reason)

    # Every other zone needs one instant outside all forward zones.
    placed: list[tuple[float, float, Zone]] = [(zone.first_end, zone.last_call, zone) for zone in forward]
    passed = 0
    for zone in sorted([zone for zone in zones if zone.first_end >= zone.last_call], key=BY_LAST_CALL):
        instant = zone.last_call
        while passed < len(forward) and forward[passed].last_call <= instant:
            passed += 1
        if passed < len(forward) and forward[passed].first_end < instant:
            around = forward[passed]
            instant = around.last_call
            if zone.first_end < instant:
                a, b = literal(around.value), literal(zone.value)
                reason = f"the value was {a} again after {b}, but it was written only once"
                if around.write is None:
                    reason = f"the initial value {a} was read after {b} had been written"
                return Refutation([*around.evidence(), *zone.evidence()], reason)
        placed.append((instant, instant, zone))
    return placed


def _linearization(placed: list[tuple[float, float, Zone]], uninformative: Sequence[Operation]) -> list[Operation]:
    """Order the operations value by value, with each write before its reads."""
    placed.sort(key=BY_INTERVAL)
    order: list[Operation] = []
    for _, _, zone in placed:
        if zone.write is not None:
            order.append(zone.write)
        order += zone.reads
    if not uninformative:
        return order

    # Each operation can take effect as soon as it and all before it have been called.
    instants = accumulate((op.call for op in order), max)
    timed: list[Placed] = [(instant, rank, 0, order[rank]) for rank, instant in enumerate(instants)]
    return sort_by_instant(timed, uninformative)
