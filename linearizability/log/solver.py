"""Decides exactly whether the claims about one log can all be true, and constructs the order.

Theory of operation
-------------------
A history is linearizable if and only if four conditions hold:

* **Content** (``content_conflicts``): positions and messages match one to one, and each message was appended.
* **Time** (``write_time_bounds``): the instants at which positions were written fit between their bounds.
* **Predicates**: each one has a range of lengths that the time bounds allow. A predicate with one such range becomes an
  observation, which may narrow others. The ranges of the remaining ones are tried in turn, up to ``MAX_TRIALS``.
* **Holes**: every *hole* (a position up to the claimed length without a known message) gets a *candidate* (an append
  without a known position), and every acknowledged candidate gets a hole or a position after the claimed length.

They are necessary, because the true instants satisfy every bound and the true positions are a matching. They are also
sufficient. Take the latest schedule. Two candidates that are placed against their real-time order can be exchanged, so
a matching in real-time order exists, and pairwise bounds suffice for a chain of instants. Each observation then has an
instant between the last write that it saw and the first that it did not. ``order_of`` constructs this order and the
caller replays it, so no verdict depends on this argument alone.

The time is linear in the operations and the messages shown, plus u log u for u candidates.
"""

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import NamedTuple, TypeAlias

from linearizability.history import Operation, Outcome
from linearizability.log.claims import (
    NO_BOUND,
    NO_POSITION,
    Append,
    Claims,
    Flaw,
    Observation,
    Predicate,
    Range,
    deadline,
)
from linearizability.log.content_conflicts import (
    Binding,
    ContentConflict,
    SparseBinding,
    appends_by_message,
    bind,
    length_claimed,
)
from linearizability.log.write_time_bounds import Bounds

MAX_TRIALS = 64
"""The number of choices to try before the general search takes over. Each takes linear time."""


class Solution(NamedTuple):
    """A solution: ``order[p - 1]`` is the append at position p, and ``earliest[p]`` a possible instant for it.

    ``observations`` has the claimed observations and one for each predicate, in call order.
    """

    order: list[Append]
    earliest: Sequence[int]
    observations: list[Observation]


class TooLong(NamedTuple):
    """A violation: ``op`` reports a length greater than the number of appends."""

    op: Operation
    length: int


class Misplaced(NamedTuple):
    """A violation: an append that requires a certain log length is shown at ``position`` instead of ``expected``."""

    append: Append
    position: int
    expected: int


class Absent(NamedTuple):
    """A violation: ``op`` found a message that no operation appended."""

    op: Operation
    message: Hashable


class BoundsConflict(NamedTuple):
    """A violation: the write times that replies imply conflict. ``claims`` has lookups converted to length bounds."""

    claims: Claims
    bounds: Bounds
    position_of: Mapping[Hashable, int]


class Unplaced(NamedTuple):
    """A violation: no append can have written ``position`` (``lost`` is None), or the append ``lost`` fits nowhere.

    In ``claims``, lookups of messages have been converted to bounds on the log's length.
    """

    position: int
    lost: Append | None
    claims: Claims
    position_of: Mapping[Hashable, int]


Violation: TypeAlias = Flaw | ContentConflict | TooLong | Misplaced | Absent | BoundsConflict | Unplaced | Predicate


def solve(claims: Claims) -> Solution | Violation | None:
    """Return a solution or a violation, or None if this check cannot decide.

    It cannot if messages are not unique, or if predicates are too many or depend on messages that no reply shows.
    """
    return _decide(claims, iter(range(MAX_TRIALS)))


def _decide(claims: Claims, trials_left: Iterator[int]) -> Solution | Violation | None:
    by_message = appends_by_message(claims.appends)
    if by_message is None:
        return None
    if claims.flaws:
        return claims.flaws[0]

    length = length_claimed(claims)
    fits = length <= len(by_message)
    binding = Binding(length, by_message) if fits else SparseBinding(by_message)
    fault = bind(claims, binding)
    if fault is not None:
        return fault
    if not fits:
        return TooLong(_claimant(claims, length), length)

    position_of = binding.position_of
    candidates = [a for a in claims.appends if a.position == NO_POSITION and a.message not in position_of]
    dropped: set[Hashable] = set()
    for append, expected in claims.conditional:
        position = position_of.get(append.message)
        if position is None:
            if expected <= length and binding.at[expected] is None:
                return _try_conditional_append(claims, append, expected, trials_left)
            dropped.add(append.message)
        elif position != expected:
            return Misplaced(append, position, expected)
    if dropped:
        candidates = [a for a in candidates if a.message not in dropped]

    acknowledged = sum(a.op.outcome is Outcome.OK for a in candidates)

    if claims.presences:
        resolved = _resolve_presences(claims, position_of, {a.message for a in candidates} | dropped)
        if not isinstance(resolved, Claims):
            return resolved
        claims = resolved

    # Leave room beyond the claimed length for every acknowledged append that no reply locates.
    size = length + acknowledged
    if claims.predicates:
        size += 1
    bounds = Bounds(size)
    bounds.add(claims, position_of)
    if not bounds.propagate():
        return BoundsConflict(claims, bounds, position_of)
    undecided = [OpenPredicate(predicate, predicate.ranges) for predicate in claims.predicates]
    return _Assignment(claims, binding, by_message, candidates, length, trials_left).complete(bounds, [], undecided)


def _claimant(claims: Claims, length: int) -> Operation:
    """Return an operation whose reply says that the log reached ``length``, preferably a read."""
    for observation in claims.observations:
        if observation.least == length:
            return observation.op
    return next(append.op for append in claims.appends if append.position == length)


def _try_conditional_append(
    claims: Claims, conditional: Append, position: int, trials_left: Iterator[int]
) -> Solution | Violation | None:
    """Solve assuming that an ``append_if`` of unknown outcome wrote ``position``, or else that it never happened."""
    found: Solution | Violation | None = None
    others = [c for c in claims.conditional if c[0] is not conditional]
    for placed in ([conditional._replace(position=position)], []):
        if next(trials_left, None) is None:
            return None
        appends = [a for a in claims.appends if a is not conditional]
        appends = sorted([*appends, *placed], key=lambda a: a.op.call)
        found = _decide(replace(claims, appends=appends, conditional=others), trials_left)
        if found is None or isinstance(found, Solution):
            break
    return found


def _resolve_presences(
    claims: Claims, position_of: Mapping[Hashable, int], unlocated: set[Hashable]
) -> Claims | Absent | None:
    """Return ``claims`` with each message lookup converted to bounds on the log's length, or a violation if a message
    was found but never appended. Return None if a lookup concerns an appended message whose position is unknown."""
    observations = list(claims.observations)
    for presence in claims.presences:
        op, message, holds = presence
        position = position_of.get(message)
        if position is not None:
            observations.append(presence.observation(position))
        elif message in unlocated:
            return None
        elif holds:
            return Absent(op, message)
        else:
            observations.append(Observation(op, 0, NO_BOUND))
    return replace(claims, observations=_by_call(observations), presences=[])


@dataclass(slots=True)
class _Assignment:
    """The solver's last stage: chooses the log length that each reply saw and an append for each unknown position."""

    claims: Claims
    binding: Binding
    by_message: Mapping[Hashable, Append]
    candidates: Sequence[Append]  # in call order
    length: int
    trials_left: Iterator[int]

    def complete(
        self, bounds: Bounds, observations: list[Observation], undecided: Sequence[OpenPredicate]
    ) -> Solution | Violation | None:
        """Choose ranges for the ``undecided`` predicates, and solve. ``bounds`` must be propagated, and
        ``observations`` must include those of the decided predicates.

        Each predicate that has one possible range is decided and adds its bounds, until nothing changes.
        """
        while undecided:
            decided: list[OpenPredicate] = []
            still: list[OpenPredicate] = []
            for pending in undecided:
                narrowed = pending.narrowed(bounds)
                if not narrowed.ranges:
                    return pending.predicate
                if narrowed.ranges[-1].least > self.length:
                    return self._try_longer(narrowed)
                (decided if len(narrowed.ranges) == 1 else still).append(narrowed)
            if not decided:
                return self._try_ranges(bounds, observations, still)
            added = [Observation(predicate.op, *ranges[0]) for predicate, ranges in decided]
            for observation in added:
                bounds.observe(observation)
            if not bounds.propagate():
                return decided[0].predicate
            observations = [*observations, *added]
            undecided = still
        return self._fill(bounds, observations)

    def _try_ranges(
        self, bounds: Bounds, observations: list[Observation], undecided: Sequence[OpenPredicate]
    ) -> Solution | Violation | None:
        first, *rest = undecided
        for chosen in first.ranges:
            if next(self.trials_left, None) is None:
                return None
            observation = Observation(first.predicate.op, *chosen)
            trial = bounds.copy()
            trial.observe(observation)
            if not trial.propagate():
                continue
            found = self.complete(trial, [*observations, observation], rest)
            if found is None or isinstance(found, Solution):
                return found
        return first.predicate

    def _try_longer(self, pending: OpenPredicate) -> Solution | Violation | None:
        """Rerun the solver for each range of log lengths that ``pending`` allows, even beyond the proven length."""
        others = [p for p in self.claims.predicates if p is not pending.predicate]
        for chosen in pending.ranges:
            if next(self.trials_left, None) is None:
                return None
            observations = _by_call([*self.claims.observations, Observation(pending.predicate.op, *chosen)])
            found = _decide(replace(self.claims, observations=observations, predicates=others), self.trials_left)
            if found is None or isinstance(found, Solution):
                return found
        return pending.predicate

    def _fill(self, bounds: Bounds, observations: list[Observation]) -> Solution | Violation:
        at = self.binding.at
        has_holes = len(self.binding.position_of) < self.length
        placed = self._match([p for p in range(1, self.length + 1) if at[p] is None] if has_holes else [], bounds)
        if isinstance(placed, Unplaced):
            return placed

        order: list[Append] = []
        for position, append in enumerate(islice(self.binding.append_at, 1, None), 1):
            if append is not None:
                order.append(append)
            elif at[position] is None:
                order.append(placed[position])
            else:
                order.append(self.by_message[at[position]])
        order += [placed[p] for p in range(self.length + 1, max(placed, default=0) + 1)]

        for position, append in placed.items():
            bounds.place(position, append)
        fits = bounds.propagate()
        assert fits, "placed appends contradict each other: the argument in _match is wrong"
        claimed = self.claims.observations
        return Solution(order, bounds.earliest, _by_call([*claimed, *observations]) if observations else claimed)

    def _match(self, holes: Sequence[int], bounds: Bounds) -> dict[int, Append] | Unplaced:
        """Assign a *candidate* (an append of unknown position) to every *hole* (a position with no known message), and
        the remaining acknowledged candidates to positions after the length that the replies prove.

        ``holes`` must be ascending. ``bounds`` must be propagated, and cover one position per acknowledged candidate
        beyond that length.

        Candidate u fits hole p if ``u.call <= latest[p]`` and ``earliest[p] <= u.ret``. Neither bound decreases with p,
        so each candidate fits a run of adjacent holes, and it is optimal to give each hole in turn the available
        candidate with the earliest deadline (Glover 1967). Candidates of unknown outcome have no deadline and come
        last. This also respects real time: if u' returned before u was called, u' is available wherever u is, has the
        earlier deadline, and is placed first.
        """
        candidates = self.candidates
        position_of = self.binding.position_of
        placed: dict[int, Append] = {}
        available: list[tuple[int, int]] = []  # (deadline, number of the candidate)
        called = 0
        for hole in holes:
            latest = bounds.latest[hole]
            earliest = bounds.earliest[hole]
            while called < len(candidates) and candidates[called].op.call <= latest:
                heapq.heappush(available, (deadline(candidates[called].op), called))
                called += 1
            if not available:
                return Unplaced(hole, None, self.claims, position_of)
            due, number = heapq.heappop(available)
            if due < earliest:
                return Unplaced(hole, candidates[number], self.claims, position_of)
            placed[hole] = candidates[number]

        rest = [(due, number) for due, number in available if due < NO_BOUND]
        rest += [(deadline(c.op), n) for n, c in enumerate(candidates[called:], called) if c.op.outcome is Outcome.OK]
        for position, (due, number) in enumerate(sorted(rest), self.length + 1):
            if due < bounds.earliest[position]:
                return Unplaced(position, candidates[number], self.claims, position_of)
            placed[position] = candidates[number]
        return placed


def _by_call(observations: Iterable[Observation]) -> list[Observation]:
    return sorted(observations, key=lambda observation: observation.op.call)


# --- predicates ----------------------------------------------------------------------------------------------------


class OpenPredicate(NamedTuple):
    """A reply that allows several ranges of log lengths (``Predicate``), and the ranges not yet ruled out."""

    predicate: Predicate
    ranges: tuple[Range, ...]

    def narrowed(self, bounds: Bounds) -> OpenPredicate:
        """Return a copy with only the ranges of lengths that the log can have had during the operation."""
        op = self.predicate.op
        assert op.ret is not None
        highest = bisect_right(bounds.earliest, op.ret) - 1  # the greatest length that is possible at the return
        lowest = bisect_left(bounds.latest, op.call, lo=1) - 1  # the smallest length that is possible at the call
        if highest == bounds.size:
            highest = NO_BOUND  # there may be more entries than the bounds cover
        return OpenPredicate(self.predicate, tuple(r for r in self.ranges if r.least <= highest and r.most >= lowest))


# --- the order -----------------------------------------------------------------------------------------------------


def order_of(solution: Solution) -> list[Operation]:
    """Return the linearization of a solution. It includes operations of unknown outcome only if they took effect.

    The order is: the observations of length 0, the append at 1, the observations of length 1, and so on. Observations
    of the same length are in call order.
    """
    order, earliest, observations = solution
    count = len(order)
    keys: list[int] = []
    stride = len(observations) + 1
    for number, observation in enumerate(observations):
        length = observation.least
        if observation.most > length:  # take the greatest possible length that was reached before its call
            reached = bisect_left(earliest, observation.op.call, 1, count + 1) - 1
            length = max(length, min(observation.most, reached))
        keys.append(length * stride + number)
    keys.sort()
    result: list[Operation] = []
    done = 0
    for key in keys:
        length, number = divmod(key, stride)
        if length > done:
            result.extend(append.op for append in order[done:length])
            done = length
        result.append(observations[number].op)
    result.extend(append.op for append in order[done:])
    return result
