"""Decides the history of a log whose entries change the members of a group, and constructs the order.

Theory of operation
-------------------
The members are a function of the log's length, and each reply states a *condition* on them. Most replies also give the
length. The others *float*: the log must pass through some length at which their condition holds while they run.

The sweep writes each position as late as possible: at its latest time bound (``write_time_bounds``), or when a floating
reply returns whose condition has not held since its call. By induction, no linearization has a shorter log at any
instant. So if the sweep has to write a position before its earliest time bound, there is none.

A *hole* is a position that no reply reports, so a lost write fills it. The sweep tries each effect in turn: one user
joins or leaves, or a member appends. ``lost_writes`` finds distinct writes for the chosen effects. A wrong effect
usually contradicts one of the next replies. A choice that has failed is not tried again, unless it may have failed only
because earlier holes had used up the lost writes. That exception would make a refutation exponential, so a first sweep
lets a lost write fill any number of holes. If even that one fails, the history is invalid.

Without holes, the time is linear in the operations times the number of concurrent ones. With holes, the sweep gives up
after ``MOVES_PER_OPERATION``.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

from linearizability.history import Operation
from linearizability.limits import ticking
from linearizability.log.claims import NO_BOUND, NO_POSITION, Claims, deadline
from linearizability.log.content_conflicts import length_claimed
from linearizability.log.lost_writes import Effect, LostWrites
from linearizability.log.write_time_bounds import Bounds
from linearizability.verdict import Verdict

MOVES_PER_OPERATION = 20
"""The work after which the general search takes over. A move handles one position, floating reply or effect."""

MIN_MOVES = 20_000

ALL_USERS = -1
"""The set of all users. A set of users is an integer with one bit for each."""


class Condition(NamedTuple):
    """Claims that exactly ``members`` among ``users`` were in the group just before ``op`` took effect."""

    op: Operation
    users: int
    members: int


@dataclass(slots=True)
class GroupClaims:
    """Everything that the replies prove about the log of a group. The lists are in call order."""

    lengths: Claims = field(default_factory=Claims)
    at_length: dict[int, list[Condition]] = field(default_factory=dict)
    floating: list[Condition] = field(default_factory=list)
    changed_at: dict[int, int] = field(default_factory=dict)  # by position, the user who joins or leaves, or 0
    lost: list[tuple[Operation, Effect]] = field(default_factory=list)


class Decided(NamedTuple):
    """The verdict of the sweep, which is unknown if it gave up, and the order if it is valid.

    If the lengths are consistent but a condition is not, ``suspect`` is the reply at which the sweep got furthest.
    """

    verdict: Verdict
    order: Sequence[Operation] = ()
    moves: int = 0
    suspect: Operation | None = None


def decide(claims: GroupClaims, tick: Callable[[], None]) -> Decided:
    """Return whether the claims can all be true, with an order of the operations if so."""
    lengths = claims.lengths
    length = length_claimed(lengths)
    located = sum(append.position != NO_POSITION for append in lengths.appends)
    has_shared_position = located > len(claims.changed_at)
    if has_shared_position or length > len(lengths.appends) or any(seen.least < 0 for seen in lengths.observations):
        return Decided(Verdict.INVALID)

    bounds = Bounds(length + len(claims.lost) + 1)
    bounds.add(lengths, {})
    if not bounds.propagate():
        return Decided(Verdict.INVALID)

    if claims.lost:
        relaxed = _Sweep(claims, bounds, length, tick, reuses_writes=True).run()
        if relaxed.verdict is Verdict.INVALID:
            return relaxed
    return _Sweep(claims, bounds, length, tick, reuses_writes=False).run()


def _known_memberships(claims: GroupClaims, bounds: Bounds, users: Sequence[int]) -> dict[int, list[tuple[int, int]]]:
    """Return for each user the ascending lengths at which replies show the membership, each with the user or 0.

    This only orders the choices. A floating reply counts at its least length, unless an exact one is in its range.
    """
    known: dict[int, list[tuple[int, int]]] = {user: [] for user in users}
    if not known:
        return known
    for length in sorted(claims.at_length):
        for _, user, wanted in claims.at_length[length]:
            if user in known:
                known[user].append((length, wanted))

    approximate = []
    for op, user, wanted in claims.floating:
        if user in known:
            least = bisect_left(bounds.latest, op.call, lo=1) - 1
            beyond = bisect_right(bounds.earliest, deadline(op))
            if bisect_left(known[user], (least, 0)) == bisect_left(known[user], (beyond, 0)):
                approximate.append((user, least, wanted))
    for user, length, wanted in approximate:
        known[user].append((length, wanted))
    return {user: sorted(shown) for user, shown in known.items()}


class _Point(NamedTuple):
    """The state of the sweep just after it has written a position."""

    length: int
    members: int
    called: int  # the number of floating replies whose calls have been passed
    waiting: tuple[int, ...]  # the numbers of those whose conditions have not held yet


class _Hole(NamedTuple):
    """A hole on the current path of the sweep."""

    origin: _Point  # where the sweep resumed after the previous hole
    shortages: int  # those of the lost writes at that time
    choices: Iterator[_Point]


class _Sweep:
    """One search. If it ``reuses_writes``, it can only refute, and ends at the last known length."""

    def __init__(
        self, claims: GroupClaims, bounds: Bounds, length: int, tick: Callable[[], None], *, reuses_writes: bool
    ) -> None:
        self._reuses_writes = reuses_writes
        self._claims = claims
        self._bounds = bounds
        self._length = length
        self._tick = tick
        self._lost = LostWrites(claims.lost)
        self._seen_at = [0] * len(claims.floating)  # the length at which each floating reply took effect
        self._failed: set[_Point] = set()
        self._moves = 0
        self._furthest = -1  # the greatest length at which a condition has failed
        self._suspect: Operation | None = None
        self._known = _known_memberships(claims, bounds, self._lost.changing_users)

    def run(self) -> Decided:
        """Search the effects of the holes depth first."""
        claims = self._claims
        operations = len(claims.lengths.appends) + len(claims.lengths.observations) + len(claims.floating)
        max_moves = MIN_MOVES + MOVES_PER_OPERATION * operations
        path: list[_Hole] = []
        point: _Point | None = _Point(0, 0, 0, ())

        while point is not None:
            if self._moves + self._lost.moves > max_moves:
                return Decided(Verdict.UNKNOWN, moves=self._moves)
            stop, instant = self._advance(point)
            is_past_lengths = stop is not None and stop.length >= self._length
            if stop is None or (is_past_lengths and self._waits_in_vain(stop)):
                self._failed.add(point)
            elif is_past_lengths and self._reuses_writes:
                return Decided(Verdict.UNKNOWN, moves=self._moves)
            elif is_past_lengths and not stop.waiting:
                return Decided(Verdict.VALID, self._order(stop.length), self._moves)
            else:
                path.append(_Hole(point, self._lost.shortages, self._choices(stop, instant)))
            point = self._next_choice(path)
        return Decided(Verdict.INVALID, moves=self._moves, suspect=self._suspect)

    def _next_choice(self, path: list[_Hole]) -> _Point | None:
        """Return the next choice of the last hole that has one left, and remove the holes after it."""
        while path:
            point = next(path[-1].choices, None)
            if point is not None:
                return point
            hole = path.pop()
            if hole.shortages == self._lost.shortages:
                self._failed.add(hole.origin)
        return None

    def _advance(self, point: _Point) -> tuple[_Point | None, int]:
        """Sweep up to the next hole or the end of the log. Return the state there, or None after a contradiction, and
        the instant at which the next position has to be written."""
        claims = self._claims
        floating = claims.floating
        seen_at = self._seen_at
        _, members, called, waiting = point
        self._tick()

        for length in ticking(range(point.length, self._bounds.size), self._tick):
            self._moves += 1
            for op, users, wanted in claims.at_length.get(length, ()):
                if members & users != wanted:
                    self._note_failure(length, op)
                    return None, 0

            instant = self._bounds.latest[length + 1]
            still = []
            for number in waiting:
                op, users, wanted = floating[number]
                if members & users == wanted:
                    seen_at[number] = length
                else:
                    still.append(number)
                    instant = min(instant, deadline(op))

            while called < len(floating) and floating[called].op.call <= instant:
                op, users, wanted = floating[called]
                if members & users == wanted:
                    seen_at[called] = length
                else:
                    still.append(called)
                    instant = min(instant, deadline(op))
                called += 1
                self._moves += 1

            waiting = tuple(still)
            if instant < self._bounds.earliest[length + 1]:
                self._note_failure(length, min((floating[number].op for number in waiting), key=deadline))
                return None, 0
            changed = claims.changed_at.get(length + 1)
            if changed is None:
                return _Point(length, members, called, waiting), instant
            members ^= changed
        raise AssertionError("the bounds have a position that no write can fill")

    def _wrong_users(self, number: int, members: int) -> int:
        """Return the users whose membership contradicts a floating reply."""
        _, users, wanted = self._claims.floating[number]
        return (members & users) ^ wanted

    def _waits_in_vain(self, point: _Point) -> bool:
        """Return whether a reply needs a change of a user who has no lost join or leave."""
        fixed_users = ~sum(self._lost.changing_users)
        for number in point.waiting:
            if self._wrong_users(number, point.members) & fixed_users:
                self._note_failure(point.length, self._claims.floating[number].op)
                return True
        return False

    def _note_failure(self, length: int, op: Operation) -> None:
        if length > self._furthest:
            self._furthest = length
            self._suspect = op

    def _choices(self, before: _Point, instant: int) -> Iterator[_Point]:
        """Yield the state after each way to fill the next position. Its write is reserved until the next is yielded."""
        for changed, effects in self._effects(before):
            self._moves += 1
            after = _Point(before.length + 1, before.members ^ changed, before.called, before.waiting)
            if after in self._failed or not self._lost.reserve(effects, instant):
                continue
            if self._reuses_writes:
                self._lost.release_last()
                yield after
            else:
                yield after
                self._lost.release_last()

    def _effects(self, before: _Point) -> Iterator[tuple[int, Sequence[Effect]]]:
        """Yield each user whose membership the next position may change, or 0, with the effects that would do so.

        Changes that a later reply needs come first, the most urgent at the front.
        """
        members = before.members
        needed_by = {user: self._needed_by(user, before) for user in self._known}
        needed = sorted((user for user in needed_by if needed_by[user] < NO_BOUND), key=needed_by.__getitem__)

        def changes(users: Iterable[int]) -> Iterator[tuple[int, Sequence[Effect]]]:
            return ((user, [Effect("leave" if members & user else "join", user)]) for user in users)

        yield from changes(needed)
        if before.length < self._length:  # after the last known length, only a change can help
            yield 0, [Effect("append", user) for user in self._lost.appending_users if members & user]
        yield from changes(user for user in needed_by if needed_by[user] == NO_BOUND)

    def _needed_by(self, user: int, before: _Point) -> int:
        """Return the next length at which a user's membership is known, if it differs there; otherwise ``NO_BOUND``."""
        if before.length >= self._length:  # only floating replies are left
            urgent = min(before.waiting, key=lambda number: deadline(self._claims.floating[number].op))
            return before.length if self._wrong_users(urgent, before.members) & user else NO_BOUND

        known = self._known[user]
        place = bisect_left(known, (before.length + 1, 0))
        if place == len(known):
            return NO_BOUND
        length, wanted = known[place]
        return NO_BOUND if before.members & user == wanted else length

    def _order(self, length: int) -> list[Operation]:
        """Return the linearization: the replies that saw length 0 in call order, the write at 1, and so on."""
        claims = self._claims
        holes = (position for position in range(1, length + 1) if position not in claims.changed_at)
        placed = [(position, -NO_BOUND, op) for position, op in zip(holes, self._lost.reserved(), strict=True)]
        placed += [(at, -NO_BOUND, op) for op, _, at in claims.lengths.appends if at != NO_POSITION]
        placed += [(seen.least, seen.op.call, seen.op) for seen in claims.lengths.observations]
        placed += [(at, op.call, op) for at, (op, _, _) in zip(self._seen_at, claims.floating, strict=True)]
        placed.sort(key=itemgetter(0, 1))
        return [op for _, _, op in placed]
