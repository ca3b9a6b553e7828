"""Group a collection's operations by value, and check the operations that found it empty.

In every linearization a value is present between the first return and the last call of its operations
(``Lifetime.known``, ``Lifetime.until``). An operation that found the collection empty needs an instant at which no
value is certainly present. One such instant is enough: values with all their calls by then precede the operation, and
the others, whose returns are all still ahead, follow it.

A value may be put again if it was certainly taken before the second put was called, because each operation then belongs
to exactly one lifetime. This does not hold after a take of that value with an unknown outcome.

A take without a response (``unanswered``) may have removed any value not reported as taken, or nothing. Each
collection's check resolves this in its own way.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import NamedTuple

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction
from linearizability.fast_paths.intervals import NEVER, Refused, end
from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.limits import gc_paused
from linearizability.values import literal


class Verbs(NamedTuple):
    """The names of a collection's requests, and their past participles for messages."""

    puts: str
    takes: str
    was_put: str
    was_taken: str


class Lifetime:
    """The lifetime of one value in a collection.

    - ``take``: the operation that removed it, if any.
    - ``looks``: the peeks that returned it.
    - ``asked``: the last call among the take and the peeks; ``NEVER`` without a take.
    - ``gone``: the first return among the take and the peeks.
    - ``known``: the instant by which the value had certainly been put.
    - ``until``: the instant before which it had certainly not been taken.
    """

    __slots__ = ("asked", "gone", "known", "looks", "put", "take", "until", "value")

    def __init__(self, put: Operation, take: Operation | None, looks: tuple[Operation, ...] = ()) -> None:
        self.put, self.take, self.looks = put, take, looks
        self.value: Hashable = put.input[1]
        asked = NEVER if take is None else take.call
        gone = NEVER if take is None or take.ret is None else take.ret
        for look in looks:
            asked, gone = max(asked, look.call), min(gone, end(look))
        self.asked: float = asked
        self.gone: float = gone
        self.known: float = gone if put.ret is None or gone < put.ret else put.ret
        self.until: float = asked if asked > put.call else put.call

    def taken_by(self, take: Operation) -> Lifetime:
        """Return a copy with a different take."""
        return Lifetime(self.put, take, self.looks)

    def operations(self) -> list[Operation]:
        return [self.put, *self.looks, *([self.take] if self.take is not None else [])]


def value_of(op: Operation, verbs: Verbs) -> Hashable:
    """Return the value that an operation put, took or peeked."""
    value: Hashable = op.input[1] if op.input[0] == verbs.puts else op.output
    return value


class ValueHistory(NamedTuple):
    """A history grouped by value. ``empty``: operations that found the collection empty. ``fault``: a contradiction
    within one value; such values are omitted. ``unanswered``: takes of unknown outcome and value, in call order."""

    lifetimes: list[Lifetime]
    empty: list[Operation]
    fault: Refused | None
    unanswered: list[Operation]


@gc_paused()
def group_by_value(operations: Sequence[Operation], verbs: Verbs, tick: Callable[[], None]) -> ValueHistory | None:
    """Group operations by value. Return None if a value is put while it may be present, a certain take or peek has an
    unknown value, or a take of unknown outcome has a return."""
    puts: dict[Hashable, Operation] = {}
    takes: dict[Hashable, Operation] = {}
    looks: dict[Hashable, list[Operation]] = defaultdict(list)
    empty: list[Operation] = []
    twice: list[Operation] = []
    perhaps_taken: set[Hashable] = set()
    unanswered: list[Operation] = []
    lifetimes: list[Lifetime] = []
    fault: Refused | None = None
    for done, op in enumerate(operations):
        if done % OPERATIONS_PER_TICK == 0:
            tick()
        f, value = op.input
        is_certain = op.outcome is OK
        if f == verbs.puts:
            if value in puts:
                take, seen = takes.pop(value, None), looks.pop(value, [])
                if take is None or value in perhaps_taken or any(other.output == value for other in twice):
                    return None
                if max(map(end, (take, *seen))) >= op.call:
                    return None
                lifetime = _lifetime(value, puts[value], take, seen, verbs)
                if isinstance(lifetime, Refused):
                    fault = fault or lifetime
                elif lifetime is not None:
                    lifetimes.append(lifetime)
            puts[value] = op
        elif f == "empty":
            empty += [op] if is_certain else []
        elif f == "peek":
            if is_certain and op.output is UNKNOWN:
                return None
            if is_certain:
                looks[op.output].append(op)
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
        value = twice[0].output
        fault = fault or Refused(
            twice, f"the value {literal(value)} was {verbs.was_taken} twice and {verbs.was_put} at most once"
        )
    for value in dict.fromkeys((*takes, *looks, *puts)):
        lifetime = _lifetime(value, puts.get(value), takes.get(value), looks.get(value, []), verbs)
        if isinstance(lifetime, Refused):
            fault = fault or lifetime
        elif lifetime is not None:
            lifetimes.append(lifetime)
    return ValueHistory(lifetimes, empty, fault, unanswered)


def _lifetime(
    value: Hashable, put: Operation | None, take: Operation | None, looks: list[Operation], verbs: Verbs
) -> Lifetime | Refused | None:
    """Return one value's lifetime or its contradiction, or None if nothing shows that it was ever present."""
    is_taken = take is not None and take.outcome is OK
    if is_taken and not looks and put is not None and take is not None and put.call <= end(take):  # most values
        return Lifetime(put, take)
    certain = [*looks, *([take] if take is not None and is_taken else [])]
    if put is None:
        was_seen = verbs.was_taken if is_taken else "seen"
        fault = Refused(certain[-1:], f"the value {literal(value)} was {was_seen}, and nobody {verbs.was_put} it")
        return fault if certain else None
    early = next((op for op in certain if end(op) < put.call), None)
    if early is not None:
        was_seen = verbs.was_taken if early is take else "seen"
        return Refused([early, put], f"the value {literal(value)} was {was_seen} before it was {verbs.was_put}")
    late = next((op for op in looks if take is not None and end(take) < op.call), None)
    if take is not None and late is not None:
        return Refused([take, late], f"the value {literal(value)} was seen after it was {verbs.was_taken}")
    return Lifetime(put, take, tuple(looks)) if certain or put.outcome is OK else None


def empty_instants(lifetimes: Iterable[Lifetime], empty: list[Operation]) -> list[tuple[float, Operation]] | Refused:
    """Find an instant for each operation that found the collection empty; return them sorted, or a contradiction."""
    if not empty:
        return []
    spans: list[tuple[float, float]] = []  # open intervals in which some value was certainly present
    for lifetime in sorted((p for p in lifetimes if p.known < p.until), key=lambda p: p.known):
        if spans and lifetime.known < spans[-1][1]:
            spans[-1] = (spans[-1][0], max(spans[-1][1], lifetime.until))
        else:
            spans.append((lifetime.known, lifetime.until))
    begins = [span[0] for span in spans]
    found: list[tuple[float, Operation]] = []
    for op in empty:
        place = bisect_left(begins, op.call) - 1
        instant = max(op.call, spans[place][1]) if place >= 0 else op.call
        if instant > end(op):
            return Refused([op], "it was found empty, and held something all the time")
        found.append((instant, op))
    return sorted(found, key=lambda each: each[0])


class _Shown(NamedTuple):
    """A value that the operations in ``by`` prove present from ``known`` to ``until``. ``stays``: not reported as
    taken."""

    lifetime: Lifetime
    known: float
    until: float
    by: frozenset[Operation]
    stays: bool


def _shown(lifetime: Lifetime) -> _Shown:
    if lifetime.take is None or lifetime.take.outcome is not OK:
        return _Shown(lifetime, lifetime.known, lifetime.until, frozenset(), True)
    told = [*lifetime.looks, lifetime.take]
    first, last = min(told, key=end), max(told, key=by_call)
    # A response with the value already proves the put, so the core can omit it.
    by = frozenset((first, last) if end(first) < end(lifetime.put) else (last,))
    return _Shown(lifetime, min(end(lifetime.put), end(first)), last.call, by, False)


def not_empty(
    lifetimes: Iterable[Lifetime],
    op: Operation,
    name: str,
    select_core: Callable[[list[Lifetime], Operation], tuple[Operation, ...]],
) -> Contradiction | None:
    """Build the contradiction between ``op``, which found the collection empty, and the fewest values present
    throughout it, or return None. ``select_core`` selects the operations to report if one of the values was never
    taken."""
    inside = [_shown(lifetime) for lifetime in lifetimes]
    chain: list[_Shown] = []
    instant: float = op.call
    while instant <= end(op):
        covering = [shown for shown in inside if shown.known < instant < shown.until]
        if not covering:
            return None
        # Prefer a value that was taken: proving that one stayed depends on all other takes.
        chain.append(max(covering, key=lambda shown: (min(shown.until, end(op) + 1), not shown.stays)))
        instant = chain[-1].until
    values = ", then ".join(
        f"{literal(shown.lifetime.value)} of operation {shown.lifetime.put.index}" for shown in chain
    )
    words = f"operation {op.index} found the {name} empty, and all the time it held {values}"
    if any(shown.stays for shown in chain):
        words += ", which nobody can have taken by then"
        return Contradiction(select_core([shown.lifetime for shown in chain], op), words, offending=op)
    core = sorted({op}.union(*(shown.by for shown in chain)), key=by_call)
    return Contradiction(tuple(core), words, offending=op, is_minimal=all(len(shown.by) == 1 for shown in chain))
