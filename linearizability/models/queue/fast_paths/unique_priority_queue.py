"""Fast path for a priority queue or bag with unique values, where every take that returned has a known value.

``greedy_heuristics`` linearizes most valid histories in one pass. The rest are decided as follows.

A value of lowest *rank* comes out next; in a bag all ranks are equal. A value *covers* the instants at which it is
present in every linearization (``value_lifetimes``). A peek or take needs an instant in its interval that no value of
lower rank covers. This is also sufficient: put each value as late as possible and take it as soon as its take is
uncovered. Outside its cover it is then present only while lower ranks cover the same instants, so it blocks nothing.

The check processes values by increasing rank. For each operation on a value it finds an uncovered level
(``segment_trees``), then it marks the levels that the value covers. Within a level, the order is: values that were put
earlier or leave at once, by increasing rank; operations that found the collection empty; values that arrive and stay,
by decreasing rank. For takes without a response, see ``unanswered_removals``.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.history import Operation
from linearizability.limits import gc_paused, ticking
from linearizability.model import Model
from linearizability.models.intervals import Refutation
from linearizability.models.queue.fast_paths import greedy_heuristics
from linearizability.models.queue.fast_paths.minimal_conflicts import Conflict, deadline_conflict, explain, minimize
from linearizability.models.queue.fast_paths.replay import PriorityQueue, replay_order
from linearizability.models.queue.fast_paths.segment_trees import LevelHistory, Requirement
from linearizability.models.queue.fast_paths.unanswered_removals import MissedDeadline, assignments
from linearizability.models.queue.fast_paths.value_lifetimes import (
    QUEUE,
    Lifetime,
    ValueHistory,
    empty_instants,
    group_by_value,
)
from linearizability.values import literal
from linearizability.verdict import Verdict

Rank = Callable[[Hashable], Any]
"""Maps a value to its sort key."""


def check(
    model: Model[Any], rank_of: Rank, operations: Sequence[Operation], tick: Callable[[], None]
) -> FastResult | None:
    """Return the verdict, or None if a value is enqueued twice, a successful dequeue has an unknown value, or dequeues
    without a response leave the history undecided. ``model`` is used to minimize a contradiction."""
    grouped = group_by_value(operations, QUEUE, tick)
    if grouped is None:
        return None
    method = f"unique-{model.name}"

    def is_invalid(some: list[Operation]) -> bool:
        subset = group_by_value(some, QUEUE, tick)
        return subset is not None and (
            subset.violation is not None or isinstance(decide(rank_of, subset, tick), Conflict)
        )

    if grouped.violation is not None:
        minimal = minimize(model, operations, grouped.violation, QUEUE)
        return FastResult(Verdict.INVALID, method, contradiction=minimal)
    found = decide(rank_of, grouped, tick)
    if found is None:
        return None
    if not isinstance(found, Conflict):
        return FastResult(Verdict.VALID, method, found, is_replayed=True)
    return FastResult(Verdict.INVALID, method, contradiction=explain(model, operations, found, QUEUE, is_invalid))


@gc_paused()
def decide(rank_of: Rank, grouped: ValueHistory, tick: Callable[[], None]) -> list[Operation] | Conflict | None:
    """Return a linearization or a contradiction, or None if undecided."""
    ranks = [rank_of(lifetime.value) for lifetime in grouped.lifetimes]
    numbers = {rank: number for number, rank in enumerate(sorted(set(ranks)))}
    places = [numbers[rank] for rank in ranks]
    candidate = greedy_heuristics.priority_queue_order(grouped, places, tick)
    order = None if candidate is None else replay_order(candidate, PriorityQueue(rank_of), QUEUE, grouped)
    return _by_levels(rank_of, grouped, places, tick) if order is None else order


def _by_levels(
    rank_of: Rank, grouped: ValueHistory, places: Sequence[int], tick: Callable[[], None]
) -> list[Operation] | Conflict | None:
    late = [-float(place) for place in places]
    for lifetimes, is_conclusive in assignments(grouped, late, late):
        if isinstance(lifetimes, MissedDeadline):
            return deadline_conflict(grouped, lifetimes, QUEUE)
        uncovered = empty_instants(lifetimes, grouped.empty)
        if isinstance(uncovered, Refutation):
            if is_conclusive:
                return Conflict(lifetimes, uncovered.suspects, uncovered.reason)
            continue
        found = build_order(LevelHistory(lifetimes, grouped.empty), places, tick)
        if not isinstance(found, Requirement):
            order = replay_order(found, PriorityQueue(rank_of), QUEUE, grouped)
            if order is not None:
                return order
        elif is_conclusive:
            return _blocking_values(lifetimes, places, found)
    return None


class UncoveredLevels:
    """Union-find structure that finds the time slots (levels) not yet marked as occupied by a value."""

    def __init__(self, levels: int) -> None:
        # A covered level links to a neighbor; an uncovered level links to itself.
        self._next = list(range(levels + 2))
        self._previous = list(range(levels + 2))  # shifted by one: index 0 means "none"

    def next(self, level: int) -> int:
        """Return the first unoccupied time slot at or after ``level``, or an index past the last slot."""
        return _find_root(self._next, level)

    def previous(self, level: int) -> int:
        """Return the last unoccupied time slot at or before ``level``, or -1."""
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


def build_order(history: LevelHistory, ranks: Sequence[int], tick: Callable[[], None]) -> list[Operation] | Requirement:
    """Return a legal order of all operations, or else the time range of an operation that other values always block."""
    uncovered = UncoveredLevels(history.levels)
    own: list[list[Requirement]] = [[] for _ in ranks]
    for required in history.requirements:
        if required.operation is not history.lifetimes[required.value].put:
            own[required.value].append(required)

    # By level: 0 for values that were there or leave at once, 1 for an empty collection, 2 for values that stay.
    placed: list[tuple[int, int, int, int, int, Operation]] = []
    by_rank = sorted(range(len(ranks)), key=ranks.__getitem__)
    covered = 0  # the number of values in this order that are marked
    for value in ticking(by_rank, tick):
        while ranks[by_rank[covered]] < ranks[value]:
            uncovered.cover(*history.covers[by_rank[covered]])
            covered += 1

        # Each peek and take needs a level at which no value of lower rank is certainly present.
        lifetime = history.lifetimes[value]
        put_level = history.covers[value][0] - 1
        at: list[tuple[int, int, Operation]] = []
        for required in own[value]:
            level = uncovered.next(max(required.first, put_level))
            if level > required.last:
                level = uncovered.previous(min(put_level, required.last))
                if level < required.first:
                    return required
            at.append((level, 2 if required.operation is lifetime.take else 1, required.operation))
        at.append((min([put_level, *(level for level, _, _ in at)]), 0, lifetime.put))

        begins = at[-1][0]
        leaves_at_once = lifetime.certain_take is not None and max(level for level, _, _ in at) == begins
        for level, kind, op in at:
            stays = level == begins and not leaves_at_once
            rank = -ranks[value] if stays else ranks[value]
            placed.append((level, 2 if stays else 0, rank, value, kind, op))

    if history.found_empty:
        for cover in history.covers:
            uncovered.cover(*cover)
        placed += [(uncovered.next(required.first), 1, 0, 0, 0, required.operation) for required in history.found_empty]

    placed.sort(key=lambda entry: (*entry[:5], entry[5].index))
    return [entry[5] for entry in placed]


def _blocking_values(lifetimes: Sequence[Lifetime], ranks: Sequence[int], required: Requirement) -> Conflict:
    """Return the conflict between a dequeued or peeked value and the fewest values that had priority over it."""
    lifetime = lifetimes[required.value]
    op = required.operation
    lower_ranked = [other for other, rank in zip(lifetimes, ranks, strict=True) if rank < ranks[required.value]]
    history = LevelHistory([lifetime, *lower_ranked], [])
    (same,) = (other for other in history.requirements if other.operation is op)

    subset = [lifetime]
    level = same.first
    while level <= same.last:
        covering = [n for n, (first, after) in enumerate(history.covers) if n and first <= level < after]
        if not covering:
            return Conflict([lifetime, *lower_ranked], [], "")
        value = max(covering, key=lambda n: history.covers[n][1])
        subset.append(history.lifetimes[value])
        level = history.covers[value][1]

    values = ", then ".join(literal(other.value) for other in subset[1:])
    reason = (
        f"operation {op.index} returned {literal(lifetime.value)}, but throughout that call the queue held {values}"
    )
    return Conflict(subset, [], f"{reason}, which has priority")
