"""A priority queue or a bag into which no value is put twice, and the value of every take that was answered is known.

Theory of operation
-------------------
The order of most valid histories is found in one pass (``least_first``). The others are decided as follows.

Of the values inside, one with the least *rank* comes out next; in a bag all ranks are equal. A value *covers* the
instants at which it is inside in every order (``passages``). An operation that saw or took a value needs an instant in
its interval that no value of a lesser rank covers. This suffices, too: let each value come as late as possible, and go
as soon as nothing covers its take. Then it is inside beyond its cover only while values of lesser ranks cover the same
instants, and there it is in nobody's way.

So the check takes the values by their ranks, the least one first. It finds the next level (``levels``) that no value
taken before covers, for each operation on the value, and then marks the levels that the value itself covers.

*The order* goes level by level. Of the operations on a level those come first whose values were put in before or leave
at once, the least rank first; then those that found the collection empty; then the values that come and stay, the
greatest rank first.

*Takes without an answer* took values that no answer shows: see ``deadlines``.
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
from linearizability.fast_paths.replay import ByRank, carried_out
from linearizability.fast_paths.value_lifetimes import Gathered, Passage, Verbs, bare_instants, gather, not_empty
from linearizability.history import OK, Operation
from linearizability.limits import collector_paused
from linearizability.model import Model
from linearizability.values import literal
from linearizability.verdict import Verdict

VERBS = Verbs("enqueue", "dequeue", "enqueued", "dequeued")


class Ranked(NamedTuple):
    """A kind of collection. ``name`` stands in messages; ``rank`` gives values that can be compared."""

    method: str
    name: str
    rank: Callable[[Hashable], Any]


def check(
    model: Model[Any], ranked: Ranked, operations: Sequence[Operation], tick: Callable[[], None]
) -> FastResult | None:
    """The verdict, or None if a value is put in twice, if one that was certainly taken is not known, or if takes
    without an answer leave it open. ``model`` is that of the collection; it serves to reduce a contradiction."""
    gathered = gather(operations, VERBS, tick)
    if gathered is None:
        return None

    def refused(suspects: Sequence[Operation], words: str) -> FastResult:
        core, is_minimal = reduced(model, operations, suspects, VERBS)
        contradiction = Contradiction(core, words, is_minimal=is_minimal)
        return FastResult(Verdict.INVALID, ranked.method, contradiction=contradiction)

    def is_invalid(some: list[Operation]) -> bool:
        less = gather(some, VERBS, tick)
        return less is not None and (less.fault is not None or isinstance(decide(ranked, less, tick), NoOrder))

    if gathered.fault is not None:
        return refused(gathered.fault.suspects, gathered.fault.words)
    found = decide(ranked, gathered, tick)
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
    elif all(passage.take is not None and passage.take.outcome is OK for passage in few):
        return refused([op for passage in few for op in passage.operations()], words)
    contradiction = contradiction or Contradiction(named(operations, few, empty, VERBS, is_invalid), words)
    if not contradiction.operations:
        return FastResult(Verdict.INVALID, ranked.method)
    return FastResult(Verdict.INVALID, ranked.method, contradiction=replace(contradiction, offending=None))


@collector_paused()
def decide(ranked: Ranked, gathered: Gathered, tick: Callable[[], None]) -> list[Operation] | NoOrder | None:
    """An order, or why there is none; None if it is not found."""
    ranks = [ranked.rank(passage.value) for passage in gathered.passages]
    numbers = {rank: number for number, rank in enumerate(sorted(set(ranks)))}
    places = [numbers[rank] for rank in ranks]
    at_once = priority_queue_order.in_order(gathered, places, tick)
    order = None if at_once is None else carried_out(at_once, ByRank(ranked.rank), VERBS, gathered)
    return _level_by_level(ranked, gathered, places, tick) if order is None else order


def _level_by_level(
    ranked: Ranked, gathered: Gathered, places: Sequence[int], tick: Callable[[], None]
) -> list[Operation] | NoOrder | None:
    late = [-float(place) for place in places]
    for passages, is_last in completions(gathered, late, late):
        if isinstance(passages, TooLate):
            return too_late(gathered, passages, ranked.name, VERBS)
        bare = bare_instants(passages, gathered.empty)
        if isinstance(bare, Refused):
            if is_last:
                return NoOrder(passages, bare.suspects, bare.words)
            continue
        found = in_order(Shape(passages, gathered.empty), places, tick)
        if not isinstance(found, Need):
            order = carried_out(found, ByRank(ranked.rank), VERBS, gathered)
            if order is not None:
                return order
        elif is_last:
            return _in_the_way(ranked.name, passages, places, found)
    return None


class Uncovered:
    """The levels that no value covers so far."""

    def __init__(self, levels: int) -> None:
        # A level that is covered refers to a neighbour that may be bare; one that is bare refers to itself.
        self._next = list(range(levels + 2))
        self._previous = list(range(levels + 2))  # shifted by one: place 0 stands for "none"

    def next(self, level: int) -> int:
        """The first bare level from this one on; after all levels if there is none."""
        return _followed(self._next, level)

    def previous(self, level: int) -> int:
        """The last bare level up to this one; -1 if there is none."""
        return _followed(self._previous, level + 1) - 1

    def cover(self, first: int, after: int) -> None:
        level = self.next(first)
        while level < after:
            self._next[level] = level + 1
            self._previous[level + 1] = level
            level = self.next(level + 1)


def _followed(links: list[int], start: int) -> int:
    root = start
    while links[root] != root:
        root = links[root]
    while links[start] != root:
        links[start], start = root, links[start]
    return root


def in_order(shape: Shape, ranks: Sequence[int], tick: Callable[[], None]) -> list[Operation] | Need:
    """All operations in an order that the collection allows, or one that cannot be placed."""
    bare = Uncovered(shape.levels)
    own: list[list[Need]] = [[] for _ in ranks]
    for need in shape.needs:
        if need.operation is not shape.passages[need.value].put:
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
        passage, comes = shape.passages[value], shape.covers[value][0] - 1
        at: list[tuple[int, int, Operation]] = []
        for need in own[value]:
            level = bare.next(max(need.first, comes))
            if level > need.last:
                level = bare.previous(min(comes, need.last))
                if level < need.first:
                    return need
            at.append((level, 2 if need.operation is passage.take else 1, need.operation))
        at.append((min([comes, *(level for level, _, _ in at)]), 0, passage.put))
        is_taken = passage.take is not None and passage.take.outcome is OK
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
    """The operations that found the collection empty, once every value is marked."""
    if shape.found_empty:
        for cover in shape.covers:
            bare.cover(*cover)
    return shape.found_empty


def _in_the_way(name: str, passages: Sequence[Passage], ranks: Sequence[int], need: Need) -> NoOrder:
    """The value of an operation that cannot be placed, and as few values as possible that were in its way."""
    passage = passages[need.value]
    op = need.operation
    better = [other for other, rank in zip(passages, ranks, strict=True) if rank < ranks[need.value]]
    shape = Shape([passage, *better], [])
    (again,) = (each for each in shape.needs if each.operation is op)
    few, level = [passage], again.first
    while level <= again.last:
        covering = [n for n, (first, after) in enumerate(shape.covers) if n and first <= level < after]
        if not covering:
            return NoOrder([passage, *better], [], "")
        value = max(covering, key=lambda n: shape.covers[n][1])
        few.append(shape.passages[value])
        level = shape.covers[value][1]
    values = ", then ".join(literal(other.value) for other in few[1:])
    words = f"operation {op.index} returned {literal(passage.value)}, and all the time the {name} held {values}"
    return NoOrder(few, [], f"{words}, which comes first")
