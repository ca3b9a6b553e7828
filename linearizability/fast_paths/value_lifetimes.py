"""Shared by queues and stacks: the operations on each value, and those that found the collection empty.

Theory of operation
-------------------
In every order a value is inside between the first return and the last call of its operations (``Passage.known``,
``Passage.until``). An operation that found the collection empty needs an instant of its interval at which no value is
certainly inside. One such instant for each of them is enough: every value then has either all its calls by that
instant, or all its returns from it on. The values of the first kind go before the operation, the others after it.

A value may be put in again, if it had certainly been taken before the second call: then each operation on it belongs to
one of the two for certain. That does not hold after a take of this value with an unknown outcome, which may get either.

An operation that took something and whose answer nobody saw may have taken any value that no answer shows to be taken
(``unanswered``), or nothing, or it never happened. Each collection has its own way to tell which.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import NamedTuple

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction
from linearizability.fast_paths.intervals import NEVER, Refused, end
from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.limits import collector_paused
from linearizability.values import literal


class Verbs(NamedTuple):
    """The names of a collection's requests, and their past participles for messages."""

    puts: str
    takes: str
    was_put: str
    was_taken: str


class Passage:
    """The operations on one value of a collection.

    ``take``   None if no operation took it.
    ``looks``  the peeks that returned it.
    ``asked``  the last call among the take and the looks; never if nothing took the value.
    ``gone``   the first return among the take and the looks.
    ``known``  the instant by which the value had certainly been put in.
    ``until``  the instant before which the value had certainly not been taken out.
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

    def taken_by(self, take: Operation) -> Passage:
        """The same with another take."""
        return Passage(self.put, take, self.looks)

    def operations(self) -> list[Operation]:
        return [self.put, *self.looks, *([self.take] if self.take is not None else [])]


def value_of(op: Operation, verbs: Verbs) -> Hashable:
    """The value that an operation put in, took or saw."""
    value: Hashable = op.input[1] if op.input[0] == verbs.puts else op.output
    return value


class Gathered(NamedTuple):
    """The values of a history, and the operations that found the collection empty. ``fault`` is a contradiction about
    one value alone; such values are left out. ``unanswered``: the takes of unknown outcome and value, by their calls.
    """

    passages: list[Passage]
    empty: list[Operation]
    fault: Refused | None
    unanswered: list[Operation]


@collector_paused()
def gather(operations: Sequence[Operation], verbs: Verbs, tick: Callable[[], None]) -> Gathered | None:
    """The operations on each value; None if a value is put in twice, if a take certainly happened and its value is not
    known, or if one of unknown outcome has a return."""
    puts: dict[Hashable, Operation] = {}
    takes: dict[Hashable, Operation] = {}
    looks: dict[Hashable, list[Operation]] = defaultdict(list)
    empty: list[Operation] = []
    twice: list[Operation] = []
    perhaps_taken: set[Hashable] = set()
    unanswered: list[Operation] = []
    passages: list[Passage] = []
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
                passage = _passage(value, puts[value], take, seen, verbs)
                if isinstance(passage, Refused):
                    fault = fault or passage
                elif passage is not None:
                    passages.append(passage)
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
        passage = _passage(value, puts.get(value), takes.get(value), looks.get(value, []), verbs)
        if isinstance(passage, Refused):
            fault = fault or passage
        elif passage is not None:
            passages.append(passage)
    return Gathered(passages, empty, fault, unanswered)


def _passage(
    value: Hashable, put: Operation | None, take: Operation | None, looks: list[Operation], verbs: Verbs
) -> Passage | Refused | None:
    """The operations on one value, or their contradiction; None if nothing shows that it was ever inside."""
    is_taken = take is not None and take.outcome is OK
    if is_taken and not looks and put is not None and take is not None and put.call <= end(take):  # most values
        return Passage(put, take)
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
    return Passage(put, take, tuple(looks)) if certain or put.outcome is OK else None


def bare_instants(passages: Iterable[Passage], empty: list[Operation]) -> list[tuple[float, Operation]] | Refused:
    """For each operation that found the collection empty a possible instant, sorted by these instants."""
    if not empty:
        return []
    spans: list[tuple[float, float]] = []  # when some value was certainly inside, without the ends
    for passage in sorted((p for p in passages if p.known < p.until), key=lambda p: p.known):
        if spans and passage.known < spans[-1][1]:
            spans[-1] = (spans[-1][0], max(spans[-1][1], passage.until))
        else:
            spans.append((passage.known, passage.until))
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
    """A value that was inside from ``known`` to ``until``, as the operations in ``by`` show. ``stays``: no answer shows
    that it was taken."""

    passage: Passage
    known: float
    until: float
    by: frozenset[Operation]
    stays: bool


def _shown(passage: Passage) -> _Shown:
    if passage.take is None or passage.take.outcome is not OK:
        return _Shown(passage, passage.known, passage.until, frozenset(), True)
    told = [*passage.looks, passage.take]
    first, last = min(told, key=end), max(told, key=by_call)
    # A reply with the value already shows that it was put in: the core does not need that operation.
    by = frozenset((first, last) if end(first) < end(passage.put) else (last,))
    return _Shown(passage, min(end(passage.put), end(first)), last.call, by, False)


def not_empty(
    passages: Iterable[Passage],
    op: Operation,
    name: str,
    by_themselves: Callable[[list[Passage], Operation], tuple[Operation, ...]],
) -> Contradiction | None:
    """The contradiction between ``op``, which found the collection empty, and as few values as possible that were
    inside at that time; None if there are no such values. ``by_themselves`` names the operations if one of the values
    was not taken."""
    inside = [_shown(passage) for passage in passages]
    chain: list[_Shown] = []
    instant: float = op.call
    while instant <= end(op):
        covering = [shown for shown in inside if shown.known < instant < shown.until]
        if not covering:
            return None
        # A value that was taken is the better proof: that one stays depends on what all the others took.
        chain.append(max(covering, key=lambda shown: (min(shown.until, end(op) + 1), not shown.stays)))
        instant = chain[-1].until
    values = ", then ".join(f"{literal(shown.passage.value)} of operation {shown.passage.put.index}" for shown in chain)
    words = f"operation {op.index} found the {name} empty, and all the time it held {values}"
    if any(shown.stays for shown in chain):
        words += ", which nobody can have taken by then"
        return Contradiction(by_themselves([shown.passage for shown in chain], op), words, offending=op)
    core = sorted({op}.union(*(shown.by for shown in chain)), key=by_call)
    return Contradiction(tuple(core), words, offending=op, is_minimal=all(len(shown.by) == 1 for shown in chain))
