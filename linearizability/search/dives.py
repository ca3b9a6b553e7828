"""Proposes orders for the calls that were lost in an outage, when the search makes no progress.

Theory of operation
-------------------
After an outage, one reply may need dozens of lost calls in a row. The search guesses one at a time and prefers short
chains, so it would never get there. But a server rarely applies a backlog at random. A *dive* goes back along the best
order, and applies the calls of an outage as early as it can, in one likely order (see ``outages``). To leave that order
is a *jump*. Dives differ in the jumps that they may make. They take turns with each other and with the search.

A dive only proposes: if it explains more returns than the search has, the search adds its configurations to its own.
Each of its steps is legal, and the search drops nothing for it. So a dive may overlook orders without harm, and it
does. It never enters a state twice, whichever lost calls led there, and it never delays a call that changes nothing.
"""

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from itertools import takewhile
from typing import TypeAlias

from linearizability.limits import Exhausted
from linearizability.search.outages import ANY_ORDER, Lost, Plan, ancestors, plans
from linearizability.search.step_cache import Steps
from linearizability.search.timeline import Configuration, Timeline, Trail

TURN = 128
"""The moves, forward or back, that one dive makes in a row."""

SEARCH_TURN = 32
LATER_SEARCH_TURN = 512
LONG_DELAY = 200_000
"""The configurations and guesses of the search between two turns. After a long delay, a violation is likely, and no
dive can prove one."""

Lookahead: TypeAlias = Callable[[int, int, int, int], object]
"""Given a configuration without its trail, returns a read that can never become legal from there, or None."""

type Branch = tuple[int, int, int, int, Trail | None, tuple[Lost, ...], float]
"""A configuration, the lost calls that may follow in their preferred order, and the jumps that are left."""


class Dives:
    """The dives of a search for the first ``until`` returns. They call ``count`` for each configuration."""

    def __init__(self, timeline: Timeline, steps: Steps, until: int, count: Callable[[], None]) -> None:
        self._timeline = timeline
        self._steps = steps
        self._until = until
        self._count = count
        self._stuck_at = -1
        self._next_turn = 0  # this and the next are numbers of attempts
        self._next_planning = 0
        self._planned: dict[Hashable, Dive] = {}
        self._time_used: dict[Dive, float] = {}  # by the unfinished dives, in turns divided by weight

    def take_turn(self, furthest: Configuration, attempts: int, lookahead: Lookahead | None) -> list[Configuration]:
        """Count a guess of the search, and continue one dive if that is due.

        If the dive gets beyond ``furthest``, return its path from that return on. Its last steps may be wrong, so the
        search needs the ones before them too.
        """
        if furthest[0] != self._stuck_at:
            self._stuck_at = furthest[0]
            self._next_turn = 0
            self._next_planning = 0
        if attempts >= self._next_planning:
            self._next_planning = 2 * attempts
            self._plan(furthest, attempts, lookahead)
        self._next_turn -= 1  # a guess takes time even if it leads to a known configuration
        if attempts < self._next_turn or not self._time_used:
            return []

        dive = min(self._time_used, key=self._time_used.__getitem__)
        self._time_used[dive] += 1 / dive.plan.weight
        attempts += dive.run(self._count)
        self._next_turn = attempts + (SEARCH_TURN if attempts < LONG_DELAY else LATER_SEARCH_TURN)
        if dive.has_ended:
            for other in [other for other in self._time_used if dive.covers(other)]:
                other.end()
                del self._time_used[other]

        if dive.furthest[0] <= furthest[0]:
            return []
        return list(takewhile(lambda each: each[0] >= furthest[0], ancestors(dive.furthest)))[::-1]

    def _plan(self, furthest: Configuration, attempts: int, lookahead: Lookahead | None) -> None:
        """Replace the dives. One that is planned again continues where it was."""
        earlier = self._planned
        self._planned = {}
        for plan in plans(self._timeline, partial(_after, self._steps), furthest, attempts):
            key = (plan.origin[:4], plan.calls, plan.freedom)
            if key not in self._planned:
                dive = earlier.pop(key, None) or Dive(plan, self._timeline, self._steps, lookahead, self._until)
                self._planned[key] = dive
        for dive in earlier.values():
            dive.end()
        self._time_used = {dive: 1 / dive.plan.weight for dive in self._planned.values() if not dive.has_ended}

    def end(self) -> None:
        """Free the memory of all dives."""
        for dive in self._planned.values():
            dive.end()


class Dive:
    """A depth-first walk through the orders that a ``Plan`` allows. ``furthest`` explains the most returns so far."""

    def __init__(self, plan: Plan, timeline: Timeline, steps: Steps, lookahead: Lookahead | None, until: int) -> None:
        self.plan = plan
        self.furthest = plan.origin
        self._timeline = timeline
        self._steps = steps
        self._lookahead = lookahead
        self._until = until
        self._seen: set[tuple[int, int, int]] = set()
        self._stack = [self._branches(*plan.origin, plan.calls, plan.freedom.jumps)]

    @property
    def has_ended(self) -> bool:
        return not self._stack

    def end(self) -> None:
        """Free the memory. The stack refers to the dive, and the garbage collector may be paused."""
        self._stack.clear()
        self._seen.clear()

    def covers(self, other: Dive) -> bool:
        """Return whether this dive may try every order that the other may."""
        if self.plan.freedom != ANY_ORDER:
            return other is self
        return self.plan.origin[0] <= other.plan.origin[0] and set(other.plan.calls) <= set(self.plan.calls)

    def run(self, count: Callable[[], None]) -> int:
        """Make the moves of one turn. Call ``count`` for each new configuration, and return their number."""
        stack = self._stack
        seen = self._seen
        before = len(seen)
        for _ in range(TURN):
            if not stack or self.furthest[0] == self._until:
                break
            branch = next(stack[-1], None)
            if branch is None:
                stack.pop()
            elif (key := branch[:3]) not in seen:
                seen.add(key)
                count()
                stack.append(self._branches(*branch))
        return len(seen) - before

    def _branches(
        self, position: int, mask: int, state: int, used: int, trail: Trail | None, rest: tuple[Lost, ...], jumps: float
    ) -> Iterator[Branch]:
        """Yield what may follow a configuration: the updates that go before the lost calls, those, and the rest."""
        here, updates = self._settle(position, mask, state, used, trail)
        position, mask, _, _, trail = here
        if self._lookahead is not None and self._lookahead(position, mask, state, used):
            return
        if position > self.furthest[0]:
            self.furthest = here
        if position == self._until:
            return

        while updates and rest and (self.plan.is_late or updates[0][1] < rest[0][2]):
            slot_bit, place, changed = updates.pop(0)
            yield position, mask | slot_bit, changed, used, (trail, place, here), rest, jumps

        # To pass a call that would change nothing, such as a lost read, is no jump.
        called = self._timeline.returns[position][3]
        _, reorders, is_overtaken = self.plan.freedom
        jumps_left = jumps
        for number, (bit, class_number, place) in enumerate(rest):
            if jumps_left < 0 or bit > called:
                break
            successors = _after(self._steps, class_number, state)
            if successors in ((), (state,)):
                continue
            later = rest[:number] + rest[number + 1 :] if reorders else rest[number + 1 :]
            for changed in successors:
                yield position, mask, changed, used | bit, (trail, place, here), later, jumps_left
            if not is_overtaken:
                return
            jumps_left = jumps - 1

        for slot_bit, place, changed in updates:
            yield position, mask | slot_bit, changed, used, (trail, place, here), rest, jumps
        if self._timeline.returning[position] in self._timeline.expiring:
            yield position + 1, mask, state, used, trail, rest, jumps

    def _settle(
        self, position: int, mask: int, state: int, used: int, trail: Trail | None
    ) -> tuple[Configuration, list[tuple[int, int, int]]]:
        """Apply the open operations that change nothing, and pass the returns of all that are applied.

        Return that configuration, and the slot bit, place and next state of each update that is legal in it.
        """
        returns = self._timeline.returns
        updates: list[tuple[int, int, int]] = []
        while position < self._until:
            if position == len(returns):
                self._timeline.advance()
            return_bit, moves, eager, _ = returns[position]
            for slot_bit, class_number, place, before in eager + moves:
                if mask & slot_bit:
                    continue
                successors = _after(self._steps, class_number, state)
                if successors == (state,):
                    mask |= slot_bit
                    trail = (trail, place, None)
                elif successors and not before & ~mask:
                    updates += [(slot_bit, place, changed) for changed in successors]
            if not mask & return_bit:
                break
            mask -= return_bit
            position += 1
            updates.clear()
        return (position, mask, state, used, trail), updates


def _after(steps: Steps, class_number: int, state: int) -> tuple[int, ...]:
    """Return the next states, or none if the model raises. The search reports that error if it needs the step."""
    successors = steps.table[class_number].get(state)
    try:
        return steps.compute(class_number, state) if successors is None else successors
    except Exhausted:
        raise
    except Exception:  # a whole backlog may exceed a capacity that the real object never reached
        return ()
