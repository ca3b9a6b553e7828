"""The exact general search: is there an order of these operations that the model allows?

Theory of operation
-------------------
A *configuration* sums up an order of some of the operations: how many returns are explained, which of the open
operations have already taken effect (a mask over slots, see ``timeline``), the state they led to, and which operations
of unknown outcome were used. The search walks the graph of configurations depth first, with a stack of its own:

* **Settle.** Operations that only read are linearised as soon as they are legal: delaying one never helps, because it
  changes nothing. If the operation that returns next has taken effect, that return is explained, its slot is free
  again, and the search goes to the next return. When no return is left, the history is explained: unknown operations
  that were not used need never have happened.
* **Branch.** Otherwise something has to happen before that return: one of the open operations takes effect, tried in
  the order of the calls. Nothing is linearised before a return demands it (Lowe 2017, just-in-time linearisation), so
  the configurations of one return are few. Of equal operations the one that returns first takes effect first.
* **Use uncertain operations.** When all that has been tried, an operation that expires may be passed over at its
  return, as if it had never been called, and one of the unknown operations may take effect. Of equal unknown operations
  only the first is tried, and none whose effect is *of no use*: if every possible next operation leads to the same
  state without it, an order with it explains no more than the same order without it. Nor is one tried if an open
  operation with the same request leads to the same state: exchanging the two makes no order wrong. And a model can tell
  that an unknown operation need not take effect before any that may be next (``Model.prepares``).
* **Look ahead.** If the model can tell that a read still to be explained can never be, the configuration is dropped
  (see ``lookahead``).
* **Remember.** A configuration seen before is not entered again (Wing and Gong 1993 with Lowe's memory). One that has
  used a superset of the unknown operations of another, all else being equal, has strictly fewer continuations: it is
  *dominated* and dropped.

The search is exhaustive, so if it ends without explaining all returns there is no such order, and the furthest return
that it reached is the earliest that cannot be explained. Looking ahead may end the search before it gets there; then
``locate`` finds that return.

Why depth first: a history that is linearizable is nearly always explained by taking operations in the order of their
calls, so the first descent finds the order and most configurations are never visited. If there is no order, depth first
and breadth first visit the same set.

``run`` makes a number of moves and returns, so that several partitions can be searched in turns.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.interning import Steps
from linearizability.search.lookahead import Lookahead, looks_ahead
from linearizability.search.timeline import Move, Timeline
from linearizability.verdict import Verdict

Trail: TypeAlias = "tuple[Trail | None, int]"
"""The place of the operation that was linearised last, linked to those before it."""

MOVES_AT_ONCE = 1 << 62
"""More moves than any search can make: it ends by itself or by its limits."""

FIELD_BITS = 40
"""Bits for the number of a return, and for that of a state, in the integer that identifies a configuration: neither
ever needs more."""

Frame: TypeAlias = tuple[Iterator[Move], int, int, int, int, "Trail | None"]
"""One configuration on the stack: the moves from it that are still to be tried, its return, mask, state and used
unknown operations, and its trail."""


class Search:
    """One partition being searched. Call ``run`` until it has ended; then ``verdict`` is not ``unknown`` any more.

    ``explained`` is the number of returns that some order explains, ``configurations`` the number visited.
    """

    def __init__(
        self, model: Model[Any], operations: Sequence[Operation], limits: Limits, steps: Steps | None = None
    ) -> None:
        """Prepares the timeline. Raises ``Exhausted`` if the deadline comes meanwhile. ``steps``: those of an earlier
        search, to go on with."""
        self.model = model
        self.limits = limits
        self.steps = steps if steps is not None else Steps(model, limits.tick)
        self.timeline = Timeline(model, operations, self.steps)
        self.configurations = 0
        self._is_located = not looks_ahead(model)
        self._begin(len(self.timeline.returning))

    def _begin(self, until: int) -> None:
        """Start over, to explain the first ``until`` returns."""
        self._until = until
        self.verdict = Verdict.UNKNOWN
        self.explained = 0
        self._last: Trail | None = None
        self._stack: list[Frame] = []
        self._seen: dict[int, int | list[int]] = {}  # the used unknown operations, by the rest of the configuration
        self._lookahead = Lookahead(self.model, self.timeline, self.steps, until) if looks_ahead(self.model) else None
        self._start()

    def _start(self) -> None:
        """Enter the configuration before all operations."""
        self._enter(0, 0, self.steps.initial(), 0, None)

    # --- results ---------------------------------------------------------------------------------------------------

    @property
    def events(self) -> int:
        """The number of returns to explain."""
        return len(self.timeline.returning)

    @property
    def offending(self) -> Operation | None:
        """The operation whose return is the first that no order found so far explains; None if there is none, or if the
        history is invalid and ``locate`` has yet to find it."""
        if self.explained >= self.events or (self.verdict is Verdict.INVALID and not self._is_located):
            return None
        return self.timeline.operations[self.timeline.returning[self.explained]]

    def order(self) -> list[Operation]:
        """The order that explains everything. Only after the verdict ``valid``."""
        backwards: list[int] = []
        trail = self._last
        while trail is not None:
            trail, place = trail
            backwards.append(place)
        operations = self.timeline.operations
        return [operations[place] for place in reversed(backwards)]

    def locate(self) -> None:
        """After the verdict ``invalid``: find the earliest return that cannot be explained.

        Without looking ahead the search has found it on its way, and nothing is left to do. Otherwise it is found by
        searching prefixes of the history, and meanwhile ``explained`` is the number of returns of the shortest prefix
        that is known to have no explanation, less one. Raises ``Exhausted``.
        """
        if self._is_located:
            return
        valid, invalid, stride = self.explained, self.events, 1
        try:
            while invalid - valid > 1:
                middle = min(valid + stride, (valid + invalid) // 2) if stride else (valid + invalid) // 2
                self._begin(middle)
                while not self.run(MOVES_AT_ONCE):
                    pass
                if self.verdict is Verdict.VALID:
                    valid, stride = middle, stride * 2
                else:
                    invalid, stride = middle, 0
        finally:
            self.verdict = Verdict.INVALID
            self.explained = invalid - 1
            self._is_located = True

    # --- the search ------------------------------------------------------------------------------------------------

    def run(self, moves: int) -> bool:
        """Try up to ``moves`` moves. Returns whether the search has ended, with ``verdict`` set.

        Raises ``Exhausted`` if a bound is reached; the search cannot be resumed after that.
        """
        stack, table, compute, enter = self._stack, self.steps.table, self.steps.compute, self._enter
        is_certain = self.timeline.is_certain
        while stack and self.verdict is Verdict.UNKNOWN:
            if moves <= 0:
                return False
            untried, position, mask, state, used, trail = stack[-1]
            for slot_bit, class_number, place, before in untried:
                if mask & slot_bit or before & ~mask:
                    continue
                moves -= 1
                successors = table[class_number].get(state)
                if successors is None:
                    successors = compute(class_number, state)
                is_new = False
                for successor in successors:
                    is_new |= enter(position, mask | slot_bit, successor, used, (trail, place))
                if is_new:
                    break
            else:
                stack.pop()
                if not is_certain:
                    moves -= self._use_uncertain(position, mask, state, used, trail)
        if self.verdict is Verdict.UNKNOWN:
            self.verdict = Verdict.INVALID
        return True

    def _enter(self, position: int, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        """Settle a configuration and put it on the stack. Returns whether it is new, or the end."""
        returns, lookahead, table, compute = (
            self.timeline.returns,
            self._lookahead,
            self.steps.table,
            self.steps.compute,
        )
        while True:
            if position == self._until:
                return self._arrive(mask, state, used, trail)
            if position == len(returns):
                self.timeline.advance()
            if lookahead is not None and lookahead.is_dead(position, mask, state, used):
                return False
            return_bit, moves, eager, _ = returns[position]
            for slot_bit, class_number, place, _ in eager:
                if not mask & slot_bit:
                    successors = table[class_number].get(state)
                    if successors is None:
                        successors = compute(class_number, state)
                    if successors:
                        mask |= slot_bit
                        trail = (trail, place)
            if not mask & return_bit:
                break
            mask ^= return_bit
            position += 1

        if position > self.explained:
            self.explained = position
        key = (mask << FIELD_BITS | state) << FIELD_BITS | position
        before = self._seen.get(key)
        if before is None:
            self._seen[key] = used
        elif before == used or self._is_dominated(key, before, used):
            return False
        self.configurations += 1
        self.limits.claim()
        self._stack.append((iter(moves), position, mask, state, used, trail))
        return True

    def _arrive(self, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        """All returns are explained. Returns whether this is the end."""
        self.explained, self.verdict, self._last = self._until, Verdict.VALID, trail
        return True

    def _use_uncertain(self, position: int, mask: int, state: int, used: int, trail: Trail | None) -> int:
        """Enter the configurations reached by passing over the operation that returns, if it expires, or by using one
        more unknown operation. Returns the number of moves."""
        timeline = self.timeline
        moves = 0
        if timeline.returning[position] in timeline.expiring:
            moves += 1
            self._enter(position + 1, mask, state, used, trail)
        spare = timeline.returns[position][3] & ~used
        if not spare:
            return moves
        is_of_use = {state: False}  # by the state that an operation leads to
        unknown = [(number, spare & alike) for number, alike in timeline.alike.items() if spare & alike]
        for class_number, unused in unknown:
            moves += 1
            for changed in self._after(class_number, state):
                if changed not in is_of_use:
                    is_of_use[changed] = self._is_of_use(position, mask, state, changed, spare)
                if is_of_use[changed] and self._is_in_turn(position, mask, state, changed, spare, class_number):
                    first = unused & -unused
                    place = timeline.unknown[first.bit_length() - 1]
                    self._enter(position, mask, changed, used | first, (trail, place))
        return moves

    def _is_in_turn(self, position: int, mask: int, state: int, changed: int, spare: int, unknown: int) -> bool:
        """Whether an unknown operation of this class, which leads to the ``changed`` state, may have to take effect
        before any that may be next, and no open one that certainly happens can do the same in its place."""
        timeline, steps = self.timeline, self.steps
        _, branching, eager, _ = timeline.returns[position]
        is_needed = False
        for slot_bit, class_number, place, _ in branching:
            if mask & slot_bit:
                continue
            is_certain = place not in timeline.expiring
            if is_certain and steps.stands_for(unknown, class_number) and changed in self._after(class_number, state):
                return False
            is_needed = is_needed or steps.prepares(unknown, class_number)
        return (
            is_needed
            or any(not mask & slot_bit and steps.prepares(unknown, number) for slot_bit, number, _, _ in eager)
            or any(spare & alike and steps.prepares(unknown, number) for number, alike in timeline.alike.items())
        )

    def _is_of_use(self, position: int, mask: int, state: int, changed: int, spare: int) -> bool:
        """Whether any possible next operation leads from the ``changed`` state to a state that it does not reach from
        ``state``."""
        self.limits.tick()
        after = self._after
        _, moves, eager, _ = self.timeline.returns[position]
        for slot_bit, class_number, _, _ in eager:
            if not mask & slot_bit and after(class_number, changed):
                return True
        for slot_bit, class_number, _, _ in moves:
            if not mask & slot_bit and after(class_number, changed) != after(class_number, state):
                return True
        for class_number, alike in self.timeline.alike.items():
            if spare & alike:
                successors = after(class_number, changed)
                if successors not in ((), (changed,), (state,)) and successors != after(class_number, state):
                    return True
        return False

    def _after(self, class_number: int, state: int) -> tuple[int, ...]:
        """The states to which an operation of this class leads from this one."""
        successors = self.steps.table[class_number].get(state)
        return self.steps.compute(class_number, state) if successors is None else successors

    def _is_dominated(self, key: int, before: int | list[int], used: int) -> bool:
        """Whether a configuration that dominates this one was entered before; if not, remember this one as well."""
        if isinstance(before, int):
            if before & used == before:
                return True
            self._seen[key] = [used] if before & used == used else [before, used]
            return False
        for other in before:
            if other & used == other:
                return True
        before[:] = [other for other in before if other & used != used]
        before.append(used)
        return False
