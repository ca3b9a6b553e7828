"""Fast path for a priority queue or bag with unique values, where every take that returned has a known value.

``priority_queue_order`` linearizes most valid histories in one pass. The rest are decided as follows.

A value of lowest *rank* comes out next; in a bag all ranks are equal. A value *covers* the instants at which it is
present in every linearization (``value_lifetimes``). A peek or take needs an instant in its interval that no value of
lower rank covers. This is also sufficient: put each value as late as possible and take it as soon as its take is
uncovered. Outside its cover it is then present only while lower ranks cover the same instants, so it blocks nothing.

The check processes values by increasing rank. For each operation on a value it finds an uncovered level
(``interval_trees``), then it marks the levels that the value covers. Within a level, the order is: values that were put
earlier or leave at once, by increasing rank; operations that found the collection empty; values that arrive and stay,
by decreasing rank. For takes without a response, see ``removal_deadlines``.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import OPERATIONS_PER_TICK, Contradiction, FastResult
from linearizability.fast_paths import priority_queue_order
from linearizability.fast_paths.interval_trees import Need, Shape
from linearizability.fast_paths.intervals import Refused
from linearizability.fast_paths.minimal_conflicts import NoOrder, named, reduced, too_late
from linearizability.fast_paths.removal_deadlines import TooLate, completions
from linearizability.fast_paths.replay import ByRank, replay_order
from linearizability.fast_paths.value_lifetimes import (
    Lifetime,
    ValueHistory,
    Verbs,
    empty_instants,
    group_by_value,
    not_empty,
)
from linearizability.history import OK, Operation
from linearizability.limits import gc_paused
from linearizability.model import Model
from linearizability.values import literal
from linearizability.verdict import Verdict

VERBS = Verbs("enqueue", "dequeue", "enqueued", "dequeued")


class Ranked(NamedTuple):
    """A kind of collection. ``name`` is used in messages; ``rank`` maps a value to its sort key."""

    method: str
    name: str
    rank: Callable[[Hashable], Any]


def check(
    model: Model[Any], ranked: Ranked, operations: Sequence[Operation], tick: Callable[[], None]
) -> FastResult | None:
    """Return the verdict, or None if a value is put twice, a certain take has an unknown value, or takes without a
    response leave the history undecided. ``model`` is used to minimize a contradiction."""
    grouped = group_by_value(operations, VERBS, tick)
    if grouped is None:
        return None

    def refused(suspects: Sequence[Operation], words: str) -> FastResult:
        core, is_minimal = reduced(model, operations, suspects, VERBS)
        contradiction = Contradiction(core, words, is_minimal=is_minimal)
        return FastResult(Verdict.INVALID, ranked.method, contradiction=contradiction)

    def is_invalid(some: list[Operation]) -> bool:
        less = group_by_value(some, VERBS, tick)
        return less is not None and (less.fault is not None or isinstance(decide(ranked, less, tick), NoOrder))

    if grouped.fault is not None:
        return refused(grouped.fault.suspects, grouped.fault.words)
    found = decide(ranked, grouped, tick)
    if found is None:
        return None
    if not isinstance(found, NoOrder):
        return FastResult(Verdict.VALID, ranked.method, found, is_replayed=True)
    few, empty, words = found
    contradiction: Contradiction | None = None
    if empty:
        contradiction = not_empty(
            few, empty[0], ranked.name, lambda few, op: named(operations, few, [op], VERBS, is_invalid)
        )
    elif all(lifetime.take is not None and lifetime.take.outcome is OK for lifetime in few):
        return refused([op for lifetime in few for op in lifetime.operations()], words)
    contradiction = contradiction or Contradiction(named(operations, few, empty, VERBS, is_invalid), words)
    if not contradiction.operations:
        return FastResult(Verdict.INVALID, ranked.method)
    return FastResult(Verdict.INVALID, ranked.method, contradiction=replace(contradiction, offending=None))


@gc_paused()
def decide(ranked: Ranked, grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | NoOrder | None:
    """Return a linearization or a contradiction, or None if undecided."""
    ranks = [ranked.rank(lifetime.value) for lifetime in grouped.lifetimes]
    numbers = {rank: number for number, rank in enumerate(sorted(set(ranks)))}
    places = [numbers[rank] for rank in ranks]
    at_once = priority_queue_order.in_order(grouped, places, tick)
    order = None if at_once is None else replay_order(at_once, ByRank(ranked.rank), VERBS, grouped)
    return _level_by_level(ranked, grouped, places, tick) if order is None else order


def _level_by_level(
    ranked: Ranked, grouped: ValueHistory, places: Sequence[int], tick: Callable[[], None]
) -> list[Operation] | NoOrder | None:
    late = [-float(place) for place in places]
    for lifetimes, is_last in completions(grouped, late, late):
        if isinstance(lifetimes, TooLate):
            return too_late(grouped, lifetimes, ranked.name, VERBS)
        bare = empty_instants(lifetimes, grouped.empty)
        if isinstance(bare, Refused):
            if is_last:
                return NoOrder(lifetimes, bare.suspects, bare.words)
            continue
        found = in_order(Shape(lifetimes, grouped.empty), places, tick)
        if not isinstance(found, Need):
            order = replay_order(found, ByRank(ranked.rank), VERBS, grouped)
            if order is not None:
                return order
        elif is_last:
            return _blocking_values(ranked.name, lifetimes, places, found)
    return None


class Uncovered:
    """Union-find over the levels that no value covers yet."""

    def __init__(self, levels: int) -> None:
        # A covered level links to a neighbor; an uncovered level links to itself.
        self._next = list(range(levels + 2))
        self._previous = list(range(levels + 2))  # shifted by one: index 0 means "none"

    def next(self, level: int) -> int:
        """Return the first uncovered level at or after ``level``, or an index past the last level."""
        return _find_root(self._next, level)

    def previous(self, level: int) -> int:
        """Return the last uncovered level at or before ``level``, or -1."""
        return _find_root(self._previous, level + 1) - 1

    def cover(self, first: int, after: int) -> None:
        level = self.next(first)
        while level < after:
            self._next[level] = level + 1
            self._previous[level + 1] = level
            level = self.next(level + 1)


def _find_root(links: list[int], start: int) -> int:
    root = start
    while links[root] != root:
        root = links[root]
    while links[start] != root:
        links[start], start = root, links[start]
    return root


def in_order(shape: Shape, ranks: Sequence[int], tick: Callable[[], None]) -> list[Operation] | Need:
    """Return a legal order of all operations, or the need of one that cannot be placed."""
    bare = Uncovered(shape.levels)
    own: list[list[Need]] = [[] for _ in ranks]
    for need in shape.needs:
        if need.operation is not shape.lifetimes[need.value].put:
            own[need.value].append(need)
    # By level: 0 for values that were there or leave at once, 1 for an empty collection, 2 for values that stay.
    placed: list[tuple[int, int, int, int, int, Operation]] = []
    by_rank = sorted(range(len(ranks)), key=ranks.__getitem__)
    covered = 0  # the number of values in this order that are marked
    for done, value in enumerate(by_rank):
        if done % OPERATIONS_PER_TICK == 0:
            tick()
        while ranks[by_rank[covered]] < ranks[value]:
            bare.cover(*shape.covers[by_rank[covered]])
            covered += 1
        lifetime, comes = shape.lifetimes[value], shape.covers[value][0] - 1
        at: list[tuple[int, int, Operation]] = []
        for need in own[value]:
            level = bare.next(max(need.first, comes))
            if level > need.last:
                level = bare.previous(min(comes, need.last))
                if level < need.first:
                    return need
            at.append((level, 2 if need.operation is lifetime.take else 1, need.operation))
        at.append((min([comes, *(level for level, _, _ in at)]), 0, lifetime.put))
        is_taken = lifetime.take is not None and lifetime.take.outcome is OK
        begins = at[-1][0]
        leaves_at_once = is_taken and max(level for level, _, _ in at) == begins
        for level, kind, op in at:
            stays = level == begins and not leaves_at_once
            rank = -ranks[value] if stays else ranks[value]
            placed.append((level, 2 if stays else 0, rank, value, kind, op))
    placed += [(bare.next(need.first), 1, 0, 0, 0, need.operation) for need in _all_covered(shape, bare)]
    placed.sort(key=lambda each: (*each[:5], each[5].index))
    return [each[5] for each in placed]


def _all_covered(shape: Shape, bare: Uncovered) -> Sequence[Need]:
    """Mark the covers of all values and return the needs of the operations that found the collection empty."""
    if shape.found_empty:
        for cover in shape.covers:
            bare.cover(*cover)
    return shape.found_empty


def _blocking_values(name: str, lifetimes: Sequence[Lifetime], ranks: Sequence[int], need: Need) -> NoOrder:
    """Return the value of an operation that cannot be placed, with the fewest values that block it."""
    lifetime = lifetimes[need.value]
    op = need.operation
    better = [other for other, rank in zip(lifetimes, ranks, strict=True) if rank < ranks[need.value]]
    shape = Shape([lifetime, *better], [])
    (again,) = (each for each in shape.needs if each.operation is op)
    few, level = [lifetime], again.first
    while level <= again.last:
        covering = [n for n, (first, after) in enumerate(shape.covers) if n and first <= level < after]
        if not covering:
            return NoOrder([lifetime, *better], [], "")
        value = max(covering, key=lambda n: shape.covers[n][1])
        few.append(shape.lifetimes[value])
        level = shape.covers[value][1]
    values = ", then ".join(literal(other.value) for other in few[1:])
    words = f"operation {op.index} returned {literal(lifetime.value)}, and all the time the {name} held {values}"
    return NoOrder(few, [], f"{words}, which comes first")
