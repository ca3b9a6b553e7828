"""The decision: whether the claims about one log can all be true, exactly.

Theory of operation
-------------------
The history is linearizable if and only if four conditions hold:

* **Content** (``content``): positions and messages are bound to each other one to one, and each message was appended.
* **Time** (``bounds``): the instants at which positions were written fit between their bounds.
* **Predicates** (``ranks``): a claim that the length lay in one of several ranges is true in one that time allows.
* **Holes** (``holes``): unlocated appends can be spread over the positions of unknown content and the end of the log.

They are necessary: each bound holds for the true instants, and the true places are a matching. They also suffice: take
the latest schedule, at which lower bounds are easiest to meet. If two candidates placed at p < p' were in the wrong
order of time, they could be exchanged, so a matching in the order of time exists, and for a chain of instants pairwise
bounds are enough. Every look then has an instant between the writing of the last position that it saw and of the first
that it did not see. ``witness`` builds this order, so no verdict rests on the argument alone.

All of it takes time in proportion to the operations and the messages shown, and u log u for u unlocated appends.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple, TypeAlias

from linearizability.history import Operation, Outcome
from linearizability.log.bounds import Bounds
from linearizability.log.claims import NO_BOUND, NOT_TOLD, Append, Claims, Flaw, Look, Predicate
from linearizability.log.content import Binding, Fault, Scattered, appenders, bind, length_claimed
from linearizability.log.holes import NoPlace, fill
from linearizability.log.length_predicates import MAX_TRIALS, Doubt, as_look, narrow, tell


class Explained(NamedTuple):
    """``order[p - 1]`` is the append at position p, ``earliest[p]`` an instant at which it can have happened.

    ``looks`` are those claimed, and one for each predicate, in the order of their calls."""

    order: list[Append]
    earliest: Sequence[int]
    looks: list[Look]


class TooLong(NamedTuple):
    """``op`` claims that the log had ``length`` entries, more than there are appends."""

    op: Operation
    length: int


class Misplaced(NamedTuple):
    """``append`` is at ``position``, and could only have been put at ``expected``."""

    append: Append
    position: int
    expected: int


class Absent(NamedTuple):
    """``op`` met a log with ``message`` in it, which nobody appended."""

    op: Operation
    message: Hashable


class Crossed(NamedTuple):
    """The bounds contradict each other. ``claims`` are all claims, with the presences as looks."""

    claims: Claims
    bounds: Bounds
    position_of: Mapping[Hashable, int]


class Unplaced(NamedTuple):
    """Unlocated appends cannot be spread over the holes. ``claims`` as in ``Crossed``."""

    claims: Claims
    reason: NoPlace
    bounds: Bounds
    position_of: Mapping[Hashable, int]


Broken: TypeAlias = Flaw | Fault | TooLong | Misplaced | Absent | Crossed | Unplaced | Predicate
"""The reason why the claims cannot all be true."""


def decide(claims: Claims) -> Explained | Broken | None:
    """Decide whether the claims can all be true. Returns how, or why not; None if this check cannot tell.

    It cannot if messages are not unique, or if predicates depend on messages that nobody saw or are too many to be
    tried.
    """
    return _decide(claims, [MAX_TRIALS])


def _decide(claims: Claims, trials_left: list[int]) -> Explained | Broken | None:
    by_message = appenders(claims.appends)
    if by_message is None:
        return None
    if claims.flaws:
        return claims.flaws[0]
    length = length_claimed(claims)
    fits = length <= len(by_message)
    binding = Binding(length, by_message) if fits else Scattered(by_message)
    fault = bind(claims, binding)
    if fault is not None:
        return fault
    if not fits:
        return TooLong(_claimant(claims, length), length)

    position_of = binding.position_of
    candidates = [a for a in claims.appends if a.position == NOT_TOLD and a.message not in position_of]
    dropped: set[Hashable] = set()
    for append, expected in claims.conditional:
        position = position_of.get(append.message)
        if position is None:
            if expected <= length and binding.at[expected] is None:
                return _with_and_without(claims, append, expected, trials_left)
            dropped.add(append.message)
        elif position != expected:
            return Misplaced(append, position, expected)
    if dropped:
        candidates = [a for a in candidates if a.message not in dropped]
    acknowledged = sum(a.op.outcome is Outcome.OK for a in candidates)
    if claims.presences:
        located = _located(claims, position_of, {a.message for a in candidates} | dropped)
        if not isinstance(located, Claims):
            return located
        claims = located
    bounds = Bounds(length + acknowledged + bool(claims.predicates))
    bounds.add(claims, position_of)
    if not bounds.settle():
        return Crossed(claims, bounds, position_of)
    doubts = [Doubt(predicate, predicate.ranges) for predicate in claims.predicates]
    return _Assignment(claims, binding, by_message, candidates, length, trials_left).complete(bounds, [], doubts)


def _with_and_without(
    claims: Claims, conditional: Append, position: int, trials_left: list[int]
) -> Explained | Broken | None:
    """The decision if a conditional append of unknown outcome may fill the only hole that it fits: tries it there, then
    without it."""
    found: Explained | Broken | None = None
    others = [c for c in claims.conditional if c[0] is not conditional]
    for placed in ([conditional._replace(position=position)], []):
        trials_left[0] -= 1
        if trials_left[0] < 0:
            return None
        appends = [a for a in claims.appends if a is not conditional]
        appends = sorted([*appends, *placed], key=lambda a: a.op.call)
        found = _decide(replace(claims, appends=appends, conditional=others), trials_left)
        if found is None or isinstance(found, Explained):
            break
    return found


def _claimant(claims: Claims, length: int) -> Operation:
    """An operation that shows the log at ``length``."""
    looking = (look.op for look in claims.looks if look.least == length)
    return next(looking, None) or next(a.op for a in claims.appends if a.position == length)


def _located(claims: Claims, position_of: Mapping[Hashable, int], unlocated: set[Hashable]) -> Claims | Absent | None:
    """The claims with presences as looks; None if one is about a message that may be at any position or at none."""
    looks = list(claims.looks)
    for presence in claims.presences:
        op, message, holds = presence
        position = position_of.get(message)
        if position is not None:
            looks.append(presence.look(position))
        elif message in unlocated:
            return None
        elif holds:
            return Absent(op, message)
        else:
            looks.append(Look(op, 0, NO_BOUND))
    return replace(claims, looks=sorted(looks, key=lambda look: look.op.call), presences=[])


class _Assignment:
    """The last step: tries the open predicates and fills the holes."""

    def __init__(
        self,
        claims: Claims,
        binding: Binding,
        by_message: Mapping[Hashable, Append],
        candidates: Sequence[Append],
        length: int,
        trials_left: list[int],
    ) -> None:
        self.claims = claims
        self.binding = binding
        self.by_message = by_message
        self.candidates = candidates
        self.length = length
        self.trials_left = trials_left

    def complete(self, bounds: Bounds, looks: list[Look], doubts: Sequence[Doubt]) -> Explained | Broken | None:
        """Decide whether the claims can all be true. ``looks`` stand for the decided predicates, ``doubts`` are the
        open ones."""
        if doubts:
            narrowed = narrow(doubts, bounds, self.length)
            if narrowed.violated is not None:
                return narrowed.violated
            if narrowed.beyond is not None:
                return self._grown(narrowed.beyond)
            looks = [*looks, *narrowed.looks]
            if narrowed.doubts:
                return self._try(bounds, looks, narrowed.doubts)
        return self._fill(bounds, looks)

    def _try(self, bounds: Bounds, looks: list[Look], doubts: Sequence[Doubt]) -> Explained | Broken | None:
        first, *rest = doubts
        for chosen in first.ranges:
            self.trials_left[0] -= 1
            if self.trials_left[0] < 0:
                return None
            look = as_look(first, chosen)
            trial = bounds.copy()
            tell(look, trial)
            if not trial.settle():
                continue
            found = self.complete(trial, [*looks, look], rest)
            if found is None or isinstance(found, Explained):
                return found
        return first.predicate

    def _grown(self, doubt: Doubt) -> Explained | Broken | None:
        """The decision if a predicate may hold at lengths beyond those claimed: repeats the whole decision for each
        range."""
        others = [p for p in self.claims.predicates if p is not doubt.predicate]
        for chosen in doubt.ranges:
            self.trials_left[0] -= 1
            if self.trials_left[0] < 0:
                return None
            looks = sorted([*self.claims.looks, as_look(doubt, chosen)], key=lambda look: look.op.call)
            found = _decide(replace(self.claims, looks=looks, predicates=others), self.trials_left)
            if found is None or isinstance(found, Explained):
                return found
        return doubt.predicate

    def _fill(self, bounds: Bounds, looks: list[Look]) -> Explained | Broken:
        at = self.binding.at
        holes = [p for p in range(1, self.length + 1) if at[p] is None] if self.candidates else []
        if not self.candidates and len(self.binding.position_of) < self.length:
            holes = [next(p for p in range(1, self.length + 1) if at[p] is None)]
        placed = fill(holes, self.candidates, bounds, self.length)
        if isinstance(placed, NoPlace):
            return Unplaced(self.claims, placed, bounds, self.binding.position_of)
        by_message = self.by_message
        order = [
            a if a is not None else placed[p] if (m := at[p]) is None else by_message[m]
            for p, a in enumerate(islice(self.binding.append_at, 1, None), 1)
        ]
        order += [placed[p] for p in range(self.length + 1, max(placed, default=0) + 1)]
        for position, append in placed.items():
            bounds.place(position, append)
        fits = bounds.settle()
        assert fits, "placed appends contradict each other: the argument in holes.py is wrong"
        if not looks:
            return Explained(order, bounds.earliest, self.claims.looks)
        return Explained(order, bounds.earliest, sorted([*self.claims.looks, *looks], key=lambda look: look.op.call))
