"""The default engine: a depth-first search for a linearization that applies operations as late as possible.

Theory of operation
-------------------
A *configuration* summarizes a partial order: the number of returns explained, the open operations that have taken
effect (a mask over slots, see ``timeline``), the state, and the operations of unknown outcome that were used.

* **Settle.** Reads are linearized as soon as they are legal, since delaying one never helps. If the operation that
  returns next has taken effect, the search frees its slot and moves to the next return. After the last return the
  history is valid; unused unknown operations need not have happened.
* **Branch.** Otherwise the open operations are tried in call order. Nothing is linearized before a return requires it
  (Lowe 2017), so each return has few configurations. Among equal operations, the first to return goes first.
* **Use uncertain operations.** After that, an expiring operation may be skipped at its return, or an unknown operation
  may take effect. Only the first of equal unknown operations is tried. One is not tried if every possible next
  operation leads to the same state without it, if an open operation with the same request leads to the same state, or
  if ``Model.prepares`` rules it out.
* **Look ahead.** A configuration is dropped if the model proves that a pending read can never become legal.
* **Memoize.** No configuration is entered twice (Wing and Gong 1993, with Lowe's cache). One that differs from another
  only by using a superset of its unknown operations is *dominated* and dropped.

The search is exhaustive, so if it fails, the furthest return that it reached is the first that no order explains.
Lookahead can end it earlier, and then ``locate`` finds that return. Depth first suits valid histories, which call order
nearly always explains; on invalid ones it visits the same configurations as breadth first. ``run`` makes a bounded
number of moves, so that partitions can be searched in turns.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

from linearizability.history import OK, Operation
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.overrides import can_look_ahead
from linearizability.search.steps import Steps
from linearizability.search.timeline import Move, Timeline
from linearizability.verdict import Verdict

Trail: TypeAlias = "tuple[Trail | None, int]"
"""An order as a linked list of operation indexes, last operation first."""

UNLIMITED_MOVES = 1 << 62
"""More moves than any search can make."""

FIELD_BITS = 40
"""The width of the return number and the state number in a configuration's integer key."""

Frame: TypeAlias = tuple[Iterator[Move], int, int, int, int, "Trail | None"]
"""A stack entry: the untried moves, return number, mask, state, used unknown operations, and trail."""


class Search:
    """The just-in-time search of one partition. See ``search.Engine`` for the interface."""

    def __init__(
        self, model: Model[Any], operations: Sequence[Operation], limits: Limits, steps: Steps | None = None
    ) -> None:
        """Prepare the timeline, reusing ``steps`` from an earlier search if given. May raise ``Exhausted``."""
        self.model = model
        self.limits = limits
        self.steps = steps if steps is not None else Steps(model, limits.tick)
        self.timeline = Timeline(model, operations, self.steps)
        self.configurations = 0
        self._is_located = not looks_ahead(model)
        self._begin(len(self.timeline.returning))

    def _begin(self, until: int) -> None:
        """Restart the search, to explain the first ``until`` returns."""
        self._until = until
        self.verdict = Verdict.UNKNOWN
        self.explained = 0
        self._last: Trail | None = None
        self._stack: list[Frame] = []
        self._seen: dict[int, int | list[int]] = {}  # the used unknown operations, by the rest of the configuration
        self._lookahead = Lookahead(self.model, self.timeline, self.steps, until) if looks_ahead(self.model) else None
        self._start()

    def _start(self) -> None:
        """Enter the initial configuration."""
        self._enter(0, 0, self.steps.initial(), 0, None)

    # --- results ---------------------------------------------------------------------------------------------------

    @property
    def events(self) -> int:
        """The number of returns to explain."""
        return len(self.timeline.returning)

    @property
    def offending(self) -> Operation | None:
        """The operation with the first unexplained return so far; None if there is none or it is not located."""
        if self.explained >= self.events or (self.verdict is Verdict.INVALID and not self._is_located):
            return None
        return self.timeline.operations[self.timeline.returning[self.explained]]

    def order(self) -> list[Operation]:
        """Return the linearization. Requires the verdict ``valid``."""
        backwards: list[int] = []
        trail = self._last
        while trail is not None:
            trail, place = trail
            backwards.append(place)
        operations = self.timeline.operations
        return [operations[place] for place in reversed(backwards)]

    def locate(self) -> None:
        """Find the earliest return that no order explains. Requires the verdict ``invalid``; may raise ``Exhausted``.

        Only a search with lookahead has to do anything: it bisects prefixes of the history. If that is interrupted,
        ``explained`` is one less than the number of returns in the shortest prefix known to be invalid.
        """
        if self._is_located:
            return
        valid, invalid, stride = self.explained, self.events, 1
        try:
            while invalid - valid > 1:
                middle = min(valid + stride, (valid + invalid) // 2) if stride else (valid + invalid) // 2
                self._begin(middle)
                while not self.run(UNLIMITED_MOVES):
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
        """Make up to ``moves`` moves and return whether the search has ended. It cannot resume after ``Exhausted``."""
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
        """Settle a configuration and push it. Return whether it is new or ends the search."""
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
        """Handle a configuration that explains all returns. Return whether that ends the search."""
        self.explained, self.verdict, self._last = self._until, Verdict.VALID, trail
        return True

    def _use_uncertain(self, position: int, mask: int, state: int, used: int, trail: Trail | None) -> int:
        """Try skipping an expiring operation and applying each unknown one. Return the number of moves."""
        timeline = self.timeline
        moves = 0
        if timeline.returning[position] in timeline.expiring:
            moves += 1
            self._enter(position + 1, mask, state, used, trail)
        spare = timeline.returns[position][3] & ~used
        if not spare:
            return moves
        is_useful = {state: False}  # by the state that an operation leads to
        unknown = [(number, spare & alike) for number, alike in timeline.alike.items() if spare & alike]
        for class_number, unused in unknown:
            moves += 1
            for changed in self._after(class_number, state):
                if changed not in is_useful:
                    is_useful[changed] = self._makes_a_difference(position, mask, state, changed, spare)
                if is_useful[changed] and self._may_be_next(position, mask, state, changed, spare, class_number):
                    first = unused & -unused
                    place = timeline.unknown[first.bit_length() - 1]
                    self._enter(position, mask, changed, used | first, (trail, place))
        return moves

    def _may_be_next(self, position: int, mask: int, state: int, changed: int, spare: int, unknown: int) -> bool:
        """Return whether an unknown operation of this class may have to take effect next.

        It need not if it prepares no possible next operation, or if an open ok operation can lead to ``changed``
        instead.
        """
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

    def _makes_a_difference(self, position: int, mask: int, state: int, changed: int, spare: int) -> bool:
        """Return whether some possible next operation has a different result in ``changed`` than in ``state``."""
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
        """Return the states to which an operation of this class leads."""
        successors = self.steps.table[class_number].get(state)
        return self.steps.compute(class_number, state) if successors is None else successors

    def _is_dominated(self, key: int, before: int | list[int], used: int) -> bool:
        """Return whether a dominating configuration was already entered. If not, record this one."""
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


# --- lookahead -----------------------------------------------------------------------------------------------------

MAX_WATCHED = 64
"""How many of the next reads the lookahead watches: a few for each of a dozen keys."""

MAX_RESCUERS = 1_000
"""A read is not watched if that requires asking the model about more updates than this."""


class Read:
    """An ok read that the lookahead watches from return number ``first`` on."""

    __slots__ = ("first", "led_to", "operation", "rescuers", "unknown")

    def __init__(self, operation: Operation, first: int, rescuers: list[tuple[int, int]], unknown: int) -> None:
        self.operation = operation
        self.first = first
        self.rescuers = rescuers  # updates that may make it legal: the return number and slot bit of each
        self.unknown = unknown  # the mask of unknown updates that may
        self.led_to: dict[int, bool] = {}  # caches ``leads_to`` by state


Watched: TypeAlias = tuple[tuple[int, int, Read], ...]
"""Reads to check, each with its slot bit if it is open, and the slots of the operations that may still rescue it."""


def looks_ahead(model: Model[Any]) -> bool:
    """Return whether a model has a ``leads_to`` that matches its ``step``."""
    return type(model).leads_to is not Model.leads_to and can_look_ahead(model, type(model).leads_to)


class Lookahead:
    """Detects configurations from which a pending read can never become legal.

    Without it, a wrong order of updates is noticed only when a read returns, after all orders of later operations were
    tried. But a store that holds "xa" can never return "ya" if only appends follow. A model expresses this with
    ``leads_to``, and names the updates that ``leads_to`` ignores (such as a put) with ``rescues`` and ``may_rescue``. A
    configuration is *dead* if its state does not lead to some ok read that is not yet linearized, and every rescuer of
    that read has taken effect, has expired, or is called after the read returned.

    A read is watched once all its rescuers with a return have been called, so only those open at that point matter.
    Only the next few of the first ``until`` returns are watched, which bounds time and memory; watching fewer is always
    safe.
    """

    def __init__(self, model: Model[Any], timeline: Timeline, steps: Steps, until: int) -> None:
        timeline.complete()
        self._model = model
        self._timeline = timeline
        self._tick = steps.tick
        self._leads_to = model.leads_to
        self._states = steps.states
        operations, returning = timeline.operations, timeline.returning
        self._ends = [operations[place].ret or 0 for place in returning]
        self._closing = {place: n for n, place in enumerate(returning)}
        # Reads that need not have happened are not in the timeline.
        self._closed = [n for n in range(until) if self._is_expected(operations[returning[n]])]
        self._reads: list[Read | None] = []  # filled on demand, in the order of ``_closed``
        self._watched: list[Watched | None] = [None] * (until + 1)
        unknown_bits = {place: 1 << n for n, place in enumerate(timeline.unknown)}
        updates = [place for place, op in enumerate(operations) if model.may_rescue(op.input)]
        self._lasting = [(place, unknown_bits[place]) for place in updates if place in unknown_bits]
        self._passing = [place for place in updates if place in self._closing]
        self._passing_calls = [operations[place].call for place in self._passing]

    def _is_expected(self, op: Operation) -> bool:
        return op.outcome is OK and self._model.is_expected(op.input)

    def is_dead(self, position: int, mask: int, state: int, used: int) -> bool:
        """Return whether no continuation of a configuration explains all reads. May raise ``Exhausted``."""
        watched = self._watched[position]
        if watched is None:
            watched = self._watched[position] = self._watched_at(position)
        for slot_bit, rescuers, read in watched:
            if mask & slot_bit or rescuers & ~mask or read.unknown & ~used:
                continue
            led_to = read.led_to.get(state)
            if led_to is None:
                led_to = read.led_to[state] = self._leads_to(self._states[state], read.operation)
            if not led_to:
                return True
        return False

    def _watched_at(self, position: int) -> Watched:
        """Return the reads to check at this return, in the order of their own returns."""
        timeline = self._timeline
        next_one = bisect_left(self._closed, position)
        last = min(next_one + MAX_WATCHED, len(self._closed))
        while len(self._reads) < last:
            self._reads.append(self._read(self._closed[len(self._reads)]))
        found: list[tuple[int, int, Read]] = []
        for closed, read in zip(self._closed[next_one:last], self._reads[next_one:last], strict=True):
            if read is not None and read.first <= position:
                place = timeline.returning[closed]
                is_open = timeline.operations[place].call <= self._ends[position]
                rescuers = 0
                for ends, slot_bit in read.rescuers:
                    if ends >= position:
                        rescuers |= slot_bit
                found.append((timeline.returns[closed][0] if is_open else 0, rescuers, read))
        return tuple(found)

    def _read(self, closed: int) -> Read | None:
        """Return the read that ends at this return with its rescuers, or None if it may have too many."""
        timeline, rescues, operations = self._timeline, self._model.rescues, self._timeline.operations
        op = operations[timeline.returning[closed]]
        assert op.ret is not None
        self._tick()
        if len(self._lasting) > MAX_RESCUERS:
            return None
        unknown = 0
        for place, bit in self._lasting:
            if operations[place].call <= op.ret and rescues(operations[place], op):
                unknown |= bit
        called = bisect_right(self._passing_calls, op.ret)
        oldest = max(0, called - MAX_RESCUERS)
        last = next((n for n in range(called - 1, oldest - 1, -1) if rescues(operations[self._passing[n]], op)), None)
        if last is None:
            return Read(op, 0, [], unknown) if oldest == 0 else None
        first = bisect_left(self._ends, self._passing_calls[last])
        rescuers = [
            (self._closing[place], slot_bit)
            for slot_bit, _, place, _ in timeline.returns[first][1]
            if rescues(operations[place], op)
        ]
        return Read(op, first, rescuers, unknown)
