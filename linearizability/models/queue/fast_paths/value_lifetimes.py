"""Group a collection's operations by value, and check the operations that found it empty.

In every linearization a value is present between the first return and the last call of its operations
(``Lifetime.present_from``, ``Lifetime.present_until``). An operation that found the collection empty needs an instant
at which no value is certainly present. One such instant is enough: values with all their calls by then precede the
operation, and the others, whose returns are all still ahead, follow it.

A value may be put again if it was certainly taken before the second put was called, because each operation then belongs
to exactly one lifetime. This does not hold after a take of that value with an unknown outcome.

A take without a response (``unanswered``) may have removed any value not reported as taken, or nothing. Each
collection's check resolves this in its own way.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import gc_paused, ticking
from linearizability.models.intervals import NEVER, Refutation, end
from linearizability.values import literal


class Vocabulary(NamedTuple):
    """The names of a collection and of its requests, with their past participles for messages."""

    collection: str
    puts: str
    takes: str
    was_put: str
    was_taken: str


QUEUE = Vocabulary("queue", "enqueue", "dequeue", "enqueued", "dequeued")


@dataclass(slots=True, init=False, eq=False)
class Lifetime:
    """The insertion (put), removal (take) and peeks of one value, and the period when it was certainly present."""

    put: Operation
    take: Operation | None  # the operation that removed it, if any
    certain_take: Operation | None  # ``take``, if its outcome is ok
    peeks: tuple[Operation, ...]  # the peeks that returned it
    value: Hashable
    last_call: float  # among the take and the peeks; ``NEVER`` without a take
    first_return: float  # among the take and the peeks
    present_from: float  # by this instant the value had certainly been put
    present_until: float  # before this instant it had certainly not been taken

    def __init__(self, put: Operation, take: Operation | None, peeks: tuple[Operation, ...] = ()) -> None:
        self.put = put
        self.take = take
        self.peeks = peeks
        self.certain_take = take if take is not None and take.outcome is OK else None
        self.value = put.input[1]

        last_call = NEVER if take is None else take.call
        first_return = NEVER if take is None or take.ret is None else take.ret
        for peek in peeks:
            last_call = max(last_call, peek.call)
            first_return = min(first_return, end(peek))

        self.last_call = last_call
        self.first_return = first_return
        self.present_from = first_return if put.ret is None or first_return < put.ret else put.ret
        self.present_until = last_call if last_call > put.call else put.call

    def taken_by(self, take: Operation) -> Lifetime:
        """Return a copy in which the operation ``take`` removes the value."""
        return Lifetime(self.put, take, self.peeks)

    def operations(self) -> list[Operation]:
        return [self.put, *self.peeks, *([self.take] if self.take is not None else [])]


def value_of(op: Operation, names: Vocabulary) -> Hashable:
    """Return the value that an operation inserted, removed or peeked at."""
    value: Hashable = op.input[1] if op.input[0] == names.puts else op.output
    return value


class ValueHistory(NamedTuple):
    """A history grouped by value. ``empty``: operations that found the collection empty. ``violation``: a contradiction
    within one value; such values are omitted. ``unanswered``: removals of unknown outcome and value, in call order."""

    lifetimes: list[Lifetime]
    empty: list[Operation]
    violation: Refutation | None
    unanswered: list[Operation]


@gc_paused()
def group_by_value(operations: Sequence[Operation], names: Vocabulary, tick: Callable[[], None]) -> ValueHistory | None:
    """Group operations by value. Return None if a value is inserted while it may be present, a successful removal or
    peek has an unknown value, or a removal of unknown outcome has a return time."""
    puts: dict[Hashable, Operation] = {}
    takes: dict[Hashable, Operation] = {}
    peeks: dict[Hashable, list[Operation]] = defaultdict(list)
    empty: list[Operation] = []
    twice: list[Operation] = []
    perhaps_taken: set[Hashable] = set()
    unanswered: list[Operation] = []
    outcomes: list[Lifetime | Refutation | None] = []

    for op in ticking(operations, tick):
        f, value = op.input
        is_certain = op.outcome is OK
        if f == names.puts:
            if value in puts:
                # A value may be inserted again only after its earlier lifetime has certainly ended.
                take = takes.pop(value, None)
                seen = peeks.pop(value, [])
                if take is None or value in perhaps_taken or any(other.output == value for other in twice):
                    return None
                if max(map(end, (take, *seen))) >= op.call:
                    return None
                outcomes.append(_lifetime(value, puts[value], take, seen, names))
            puts[value] = op
        elif f == "empty":
            if is_certain:
                empty.append(op)
        elif f == "peek":
            if not is_certain:
                continue
            if op.output is UNKNOWN:
                return None
            peeks[op.output].append(op)
        elif not is_certain and op.ret is not None:
            return None
        elif op.output is UNKNOWN:
            if is_certain:
                return None
            unanswered.append(op)
        else:
            if not is_certain:
                perhaps_taken.add(op.output)
            before = takes.get(op.output)
            if before is None or (is_certain and before.outcome is not OK):
                takes[op.output] = op
            elif is_certain:
                twice = twice or [before, op]

    if twice:
        reason = f"the value {literal(twice[0].output)} was {names.was_taken} twice but {names.was_put} at most once"
        outcomes.append(Refutation(twice, reason))
    for value in dict.fromkeys((*takes, *peeks, *puts)):
        outcomes.append(_lifetime(value, puts.get(value), takes.get(value), peeks.get(value, []), names))
    return _value_history(outcomes, empty, unanswered)


def _value_history(
    outcomes: Sequence[Lifetime | Refutation | None], empty: list[Operation], unanswered: list[Operation]
) -> ValueHistory:
    """Collect the lifetimes among the results of ``_lifetime``, and the first refutation."""
    lifetimes: list[Lifetime] = []
    violation: Refutation | None = None
    for outcome in outcomes:
        if isinstance(outcome, Refutation):
            violation = violation or outcome
        elif outcome is not None:
            lifetimes.append(outcome)
    return ValueHistory(lifetimes, empty, violation, unanswered)


def _lifetime(
    value: Hashable, put: Operation | None, take: Operation | None, peeks: list[Operation], names: Vocabulary
) -> Lifetime | Refutation | None:
    """Build one value's ``Lifetime``. Return a refutation if its operations conflict, None if it may never exist."""
    is_taken = take is not None and take.outcome is OK
    if is_taken and not peeks and put is not None and take is not None and put.call <= end(take):  # most values
        return Lifetime(put, take)

    certain = list(peeks)
    if take is not None and is_taken:
        certain.append(take)
    if put is None:
        if not certain:
            return None
        was_seen = names.was_taken if is_taken else "peeked"
        return Refutation(certain[-1:], f"the value {literal(value)} was {was_seen} but never {names.was_put}")

    for op in certain:
        if end(op) < put.call:
            was_seen = names.was_taken if op is take else "peeked"
            return Refutation([op, put], f"the value {literal(value)} was {was_seen} before it was {names.was_put}")
    for peek in peeks:
        if take is not None and end(take) < peek.call:
            return Refutation([take, peek], f"the value {literal(value)} was peeked after it was {names.was_taken}")

    if certain or put.outcome is OK:
        return Lifetime(put, take, tuple(peeks))
    return None


def empty_instants(lifetimes: Iterable[Lifetime], empty: list[Operation]) -> list[tuple[float, Operation]] | Refutation:
    """Find an instant for each operation that found the collection empty; return them sorted, or a contradiction."""
    if not empty:
        return []
    spans: list[tuple[float, float]] = []  # open intervals in which some value was certainly present
    for lifetime in sorted((p for p in lifetimes if p.present_from < p.present_until), key=lambda p: p.present_from):
        if spans and lifetime.present_from < spans[-1][1]:
            spans[-1] = (spans[-1][0], max(spans[-1][1], lifetime.present_until))
        else:
            spans.append((lifetime.present_from, lifetime.present_until))
    begins = [span[0] for span in spans]
    found: list[tuple[float, Operation]] = []
    for op in empty:
        place = bisect_left(begins, op.call) - 1
        instant = max(op.call, spans[place][1]) if place >= 0 else op.call
        if instant > end(op):
            return Refutation([op], "the collection was found empty, but held a value throughout that operation")
        found.append((instant, op))
    return sorted(found, key=lambda each: each[0])
