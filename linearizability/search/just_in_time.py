"""The default engine: a depth-first search for a linearization that applies operations as late as possible.

Theory of operation
-------------------
A *configuration* summarizes a partial order: the number of returns explained, the open operations that have taken
effect (a mask over slots, see ``Timeline``), the state, and the operations of unknown outcome that were used.

* **Settle.** Reads are linearized as soon as they are legal, since delaying one never helps. If the operation that
  returns next has taken effect, the search frees its slot and moves to the next return. After the last return the
  history is valid; unused unknown operations need not have happened.
* **Branch.** Otherwise the open operations are tried in call order. Nothing is linearized before a return requires it
  (Lowe 2017), so each return has few configurations. Among equal operations, the first to return goes first.
* **Use uncertain operations.** After that, an expiring operation may be skipped at its return, or an unknown operation
  may take effect. Only the first of equal unknown operations is tried. One is not tried if every possible next
  operation leads to the same state without it, if an open operation with the same request leads to the same state, or
  if ``Model.prepares`` rules it out.
* **Guess in order of likelihood.** To apply an unknown operation is a *guess*. There are too many chains of guesses to
  try them all before taking back an earlier choice, so dead ends wait in a heap, as in sequential decoding (Jelinek
  1969). A guess adds to its order's *debt*, and an old call adds more than a recent one. Explained returns pay the
  debt off. The search continues where the returns minus the debt are greatest. No guess is dropped.
* **Dive.** After an outage, one reply may need dozens of guesses in a row. So a search that makes no progress spends a
  part of its time on the likely orders of the outage's calls. See ``dives``.
* **Look ahead.** A configuration is dropped if the model proves that a pending read can never become legal. This
  costs more than it saves while the search rarely backtracks, so a search may defer it until then.
* **Memoize.** No configuration is entered twice (Wing and Gong 1993, with Lowe's cache). One that differs from another
  only by using a superset of its unknown operations is *dominated* and dropped.

The search is exhaustive, so if it fails, the furthest return that it reached is the first that no order explains.
Lookahead can end it earlier, and then ``locate`` finds that return. Depth first suits valid histories, which call order
nearly always explains; on invalid ones it visits the same configurations as breadth first. ``run`` makes a bounded
number of moves, so that partitions can be searched in turns.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Any, NamedTuple, TypeAlias

from linearizability.history import OK, Operation
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.step_cache import Steps
from linearizability.search.timeline import Configuration, Move, Timeline, Trail
from linearizability.subclass_overrides import looks_ahead
from linearizability.verdict import Verdict
lazy from linearizability.search.dives import Dives

UNLIMITED_MOVES = 1 << 62
"""More moves than any search can make."""

FIELD_BITS = 40
"""The width of the return number and the state number in a configuration's integer key."""

MIN_DEAD_ENDS = 8
RETURNS_PER_DEAD_END = 2
"""A search that defers its lookahead starts it after more dead ends than these allow."""

GUESS_COST = 8
GUESS_COST_PER_DOUBLING = 6
"""What a guess costs, in returns: a fixed part, and more for each doubling of the guesses that were tried before it."""

DEBT_HALF_LIFE = 32
"""The number of explained returns that halves the cost of the guesses before them."""

MAX_CARRIED_DEBT = 48
"""The debt that remains of a chain of guesses, however long, once it has explained a return."""

FIRST_DIVE = 128
"""Dives begin after this many configurations without progress."""

DIVE_DEBT = 32
"""The debt of an order that a dive has found. With less, a wrong one keeps the search from its own likely guesses."""

Frame: TypeAlias = tuple[Iterator[Move], Configuration]
"""A stack entry: the untried moves of a configuration."""


class DeadEnd(NamedTuple):
    """A configuration in which only unknown operations are left to try. ``guesses`` enters one at each iteration."""

    priority: float  # the lowest goes first
    tie_breaker: int
    position: int
    debt: float
    tried: int
    guesses: Iterator[int]


class Furthest(NamedTuple):
    """The ``order`` that explains the most returns so far, its state if known, and the reply that comes next."""

    order: Sequence[Operation]
    states: tuple[Hashable, ...]
    unexplained: Operation
    attempts: int  # the configurations that were visited after it


class Search:
    """A depth-first search for a linearization of one partition. It implements ``search.Engine``."""

    _defers_lookahead = False

    def __init__(
        self, model: Model[Any], operations: Sequence[Operation], limits: Limits, steps: Steps | None = None
    ) -> None:
        """Prepare the timeline, reusing ``steps`` from an earlier search if given. May raise ``Exhausted``."""
        self.model = model
        self.limits = limits
        self.steps = steps if steps is not None else Steps(model, limits.tick)
        self.timeline = Timeline(model, operations, self.steps)
        self.configurations = 0
        self._looks_ahead = looks_ahead(model)
        self._is_located = not self._looks_ahead
        self._dead_ends = 0
        self._restart(len(self.timeline.returning))

    def _restart(self, until: int) -> None:
        """Restart the search, with the goal of a legal order for only the first ``until`` returns."""
        self._until = until
        self.verdict = Verdict.UNKNOWN
        self.explained = 0
        self._last: Trail | None = None
        self._furthest: Configuration | None = None
        self._progress_at = self.configurations  # their count when ``_furthest`` was entered
        self._dives: Dives | None = None
        self._ruled_out: WatchedRead | None = None  # the latest read that has ruled out an order
        self._stack: list[Frame] = []
        self._postponed: list[DeadEnd] = []  # a heap
        self._postponements = 0
        self._debts: dict[int, tuple[float, int]] = {}  # by the used unknown operations: the debt, and its position
        self._seen: dict[int, int | list[int]] = {}  # the used unknown operations, by the rest of the configuration
        self._lookahead: Lookahead | None = None
        if self._looks_ahead and not self._defers_lookahead:
            self._lookahead = Lookahead(self.model, self.timeline, self.steps, until)
        self._start()

    def _start(self) -> None:
        """Begin the search at the model's initial state, with no operation applied."""
        self._enter(0, 0, self.steps.initial(), 0, None)

    # --- results ---------------------------------------------------------------------------------------------------

    @property
    def events(self) -> int:
        """The number of operation returns (responses) in the partition."""
        return len(self.timeline.returning)

    @property
    def offending(self) -> Operation | None:
        """The earliest-returning operation that no order tried makes legal; None if none is identified yet."""
        if self.explained >= self.events or (self.verdict is Verdict.INVALID and not self._is_located):
            return None
        return self.timeline.operations[self.timeline.returning[self.explained]]

    def order(self) -> list[Operation]:
        """Return the linearization. Requires the verdict ``valid``."""
        return self._order_of(self._last)

    def furthest(self) -> Furthest | None:
        """Return how far the search got, or None if it has explained everything."""
        if self.explained >= self.events:
            return None

        unexplained = self.timeline.operations[self.timeline.returning[self.explained]]
        if self._ruled_out is not None and self._ruled_out.return_number > self.explained:
            unexplained = self._ruled_out.operation
        _, _, state, _, trail = self._furthest or (0, 0, 0, 0, None)
        attempts = self.configurations - self._progress_at
        return Furthest(self._order_of(trail), (self.steps.states[state],), unexplained, attempts)

    def _order_of(self, trail: Trail | None) -> list[Operation]:
        operations = self.timeline.operations
        order = []
        while trail is not None:
            trail, place, _ = trail
            order.append(operations[place])
        order.reverse()
        return order

    def release(self) -> None:
        """Free what only searching and ``order`` need, so that the next partition reuses the memory."""
        self.timeline.returns.clear()
        self._last = None
        self._furthest = None
        self._lookahead = None

    def locate(self) -> None:
        """Find the return at which the history becomes invalid. Requires ``invalid``; may raise ``Exhausted``.

        Only a search with lookahead has to do anything: it bisects prefixes of the history. If that is interrupted,
        ``explained`` is one less than the number of returns in the shortest prefix known to be invalid.
        """
        if self._is_located:
            return
        valid = self.explained
        invalid = self.events
        stride = 1
        try:
            while invalid - valid > 1:
                middle = min(valid + stride, (valid + invalid) // 2) if stride else (valid + invalid) // 2
                self._restart(middle)
                self.run(UNLIMITED_MOVES)
                if self.verdict is Verdict.VALID:
                    valid = middle
                    stride = stride * 2
                else:
                    invalid = middle
                    stride = 0
        finally:
            self.verdict = Verdict.INVALID
            self.explained = invalid - 1
            self._is_located = True

    # --- the search ------------------------------------------------------------------------------------------------

    def run(self, moves: int) -> bool:
        """Take up to ``moves`` steps and return whether the search has ended. It cannot resume after ``Exhausted``."""
        stack = self._stack
        postponed = self._postponed
        table = self.steps.table
        compute = self.steps.compute
        enter = self._enter
        is_certain = self.timeline.is_certain
        undecided = Verdict.UNKNOWN

        while (stack or postponed) and self.verdict is undecided:
            if moves <= 0:
                return False
            if postponed and (not stack or -postponed[0].priority >= stack[-1][1][0]):
                moves -= 1
                self._guess()
                if self.configurations - self._progress_at >= FIRST_DIVE:
                    moves -= self._dive()
                continue

            untried, here = stack[-1]
            position, mask, state, used, trail = here
            for slot_bit, class_number, place, before in untried:
                if mask & slot_bit or (before and before & ~mask):
                    continue
                moves -= 1
                successors = table[class_number].get(state)
                if successors is None:
                    successors = compute(class_number, state)
                is_new = False
                for successor in successors:
                    is_new |= enter(position, mask | slot_bit, successor, used, (trail, place, here))
                if is_new:
                    break
            else:
                # Operations that need not have happened are tried only after all others have failed.
                stack.pop()
                if self._looks_ahead and self._defers_lookahead:
                    self._count_dead_end()
                if not is_certain:
                    moves -= 1
                    self._use_uncertain(here)

        if self.verdict is Verdict.UNKNOWN:
            self.verdict = Verdict.INVALID
        stack.clear()  # the next partition reuses the memory
        postponed.clear()
        self._debts.clear()
        self._seen.clear()
        if self._dives is not None:
            self._dives.end()
            self._dives = None
        return True

    def _count_dead_end(self) -> None:
        """Start the deferred lookahead if the search backtracks often."""
        self._dead_ends += 1
        if self._dead_ends > MIN_DEAD_ENDS + self.explained // RETURNS_PER_DEAD_END:
            self._defers_lookahead = False
            self._lookahead = Lookahead(self.model, self.timeline, self.steps, self._until)

    def _enter(self, position: int, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        """Push a search state on the stack, after applying all legal reads and passing the returns of applied
        operations. Return whether the search state is new or ends the search."""
        returns = self.timeline.returns
        lookahead = self._lookahead
        table = self.steps.table

        while True:
            if position == self._until:
                return self._on_complete(mask, state, used, trail)
            try:
                return_bit, moves, eager, _ = returns[position]
            except IndexError:
                self.timeline.advance()
                return_bit, moves, eager, _ = returns[position]
            if lookahead is not None and (read := lookahead.hopeless_read(position, mask, state, used)):
                if self._ruled_out is None or read.return_number > self._ruled_out.return_number:
                    self._ruled_out = read
                return False
            for slot_bit, class_number, place, _ in eager:
                if not mask & slot_bit:
                    successors = table[class_number].get(state)
                    if successors is None:
                        successors = self.steps.compute(class_number, state)
                    if successors:
                        mask |= slot_bit
                        trail = (trail, place, None)
            if not mask & return_bit:
                break
            mask -= return_bit
            position += 1

        here = (position, mask, state, used, trail)
        if position > self.explained or self._furthest is None:
            self.explained = position
            self._furthest = here
            self._progress_at = self.configurations
        key = (mask << FIELD_BITS | state) << FIELD_BITS | position
        before = self._seen.get(key)
        if before is None:
            self._seen[key] = used
        elif before == used or self._is_dominated(key, before, used):
            return False
        self.configurations += 1
        self.limits.count_configuration()
        self._stack.append((iter(moves), here))
        return True

    def _on_complete(self, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        """Record the verdict valid for an order that covers all returns. Return whether the search should end."""
        self.explained = self._until
        self.verdict = Verdict.VALID
        self._last = trail
        return True

    def _use_uncertain(self, here: Configuration) -> None:
        """Branch on the operations of unknown outcome: skip the one that returns now, if any, and schedule those that
        never return."""
        position, mask, state, used, trail = here
        timeline = self.timeline
        if timeline.returning[position] in timeline.expiring:
            self._enter(position + 1, mask, state, used, trail)
        if not timeline.returns[position][3] & ~used:
            return

        debt, since = self._debts.get(used, (0.0, position))
        if position > since:
            debt = min(debt, MAX_CARRIED_DEBT) * 0.5 ** ((position - since) / DEBT_HALF_LIFE)
        self._postpone(position, debt, 0, self._guesses(here))

    def _dive(self) -> int:
        """Give the dives a turn, and enter what they find. Return the number of configurations that this took."""
        if self._furthest is None or self.verdict is not Verdict.UNKNOWN:
            return 0
        if self._dives is None:
            self._dives = Dives(self.timeline, self.steps, self._until, self._count_configuration)

        before = self.configurations
        hopeless_read = self._lookahead.hopeless_read if self._lookahead is not None else None
        found = self._dives.take_turn(self._furthest, before - self._progress_at, hopeless_read)
        for position, mask, state, used, trail in found:
            is_whole_chain = used == found[-1][3]
            self._debts.setdefault(used, (DIVE_DEBT if is_whole_chain else MAX_CARRIED_DEBT, position))
            self._enter(position, mask, state, used, trail)
        return self.configurations - before

    def _count_configuration(self) -> None:
        self.configurations += 1
        self.limits.count_configuration()

    def _postpone(self, position: int, debt: float, tried: int, guesses: Iterator[int]) -> None:
        self._postponements += 1
        priority = debt + _cost_of_guess(tried) - _cost_of_guess(0) - position
        heappush(self._postponed, DeadEnd(priority, -self._postponements, position, debt, tried, guesses))

    def _guess(self) -> None:
        """Apply the next unknown operation in the most promising dead end."""
        _, _, position, debt, tried, guesses = heappop(self._postponed)
        used = next(guesses, None)
        if used is not None:
            self._debts[used] = (debt + _cost_of_guess(tried), position)
            self._postpone(position, debt, tried + 1, guesses)

    def _guesses(self, here: Configuration) -> Iterator[int]:
        """Enter the result of each unknown operation that is worth applying, the most recent first. After each, yield
        the unknown operations used."""
        position, mask, state, used, trail = here
        timeline = self.timeline
        spare = timeline.returns[position][3] & ~used
        is_useful = {state: False}  # by the state that an operation leads to
        untried = spare
        while untried:
            class_number = timeline.unknown_classes[untried.bit_length() - 1]
            equal = untried & timeline.unknown_by_class[class_number]
            untried ^= equal
            for changed in self.steps.after(class_number, state):
                if changed not in is_useful:
                    is_useful[changed] = self._affects_next_step(position, mask, state, changed, spare)
                if is_useful[changed] and self._may_be_next(position, mask, state, changed, spare, class_number):
                    first = equal & -equal
                    place = timeline.unknown[first.bit_length() - 1]
                    self._enter(position, mask, changed, used | first, (trail, place, here))
                    yield used | first

    def _may_be_next(self, position: int, mask: int, state: int, changed: int, spare: int, unknown: int) -> bool:
        """Return whether an unknown-outcome operation with the class id ``unknown`` is worth applying next.

        The answer is False if no possible next operation depends on it (``Model.prepares``), or if an open ok operation
        with the same request can lead to the state ``changed`` instead.
        """
        timeline = self.timeline
        steps = self.steps
        _, branching, eager, _ = timeline.returns[position]
        is_needed = False
        for slot_bit, class_number, place, _ in branching:
            if mask & slot_bit:
                continue
            is_certain = place not in timeline.expiring
            if is_certain and steps.can_replace(unknown, class_number) and changed in steps.after(class_number, state):
                return False
            is_needed = is_needed or steps.prepares(unknown, class_number)
        if is_needed:
            return True

        if any(not mask & slot_bit and steps.prepares(unknown, number) for slot_bit, number, _, _ in eager):
            return True
        return any(
            spare & same_class and steps.prepares(unknown, number)
            for number, same_class in timeline.unknown_by_class.items()
        )

    def _affects_next_step(self, position: int, mask: int, state: int, changed: int, spare: int) -> bool:
        """Return whether some possible next operation has a different result in ``changed`` than in ``state``."""
        self.limits.tick()
        after = self.steps.after
        _, moves, eager, _ = self.timeline.returns[position]
        for slot_bit, class_number, _, _ in eager:
            if not mask & slot_bit and after(class_number, changed):
                return True
        for slot_bit, class_number, _, _ in moves:
            if not mask & slot_bit and after(class_number, changed) != after(class_number, state):
                return True
        for class_number, same_class in self.timeline.unknown_by_class.items():
            if spare & same_class:
                successors = after(class_number, changed)
                if successors not in ((), (changed,), (state,)) and successors != after(class_number, state):
                    return True
        return False

    def _is_dominated(self, key: int, before: int | list[int], used: int) -> bool:
        """Return whether this search state was already reached using a subset of the unknown-outcome operations
        ``used``. If not, record it."""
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


def _cost_of_guess(tried: int) -> float:
    return GUESS_COST + GUESS_COST_PER_DOUBLING * math.log2(1 + tried)


# --- lookahead -----------------------------------------------------------------------------------------------------

MAX_WATCHED = 64
"""How many of the next reads the lookahead watches: a few for each of a dozen keys."""

MAX_RESCUERS = 1_000
"""A read is not watched if that requires asking the model about more updates than this."""


@dataclass(slots=True)
class WatchedRead:
    """A successful read that the search checks early, from return number ``first`` on, to prune hopeless orders."""

    operation: Operation
    return_number: int
    first: int
    rescuers: list[tuple[int, int]]  # updates that may make it legal: the return number and slot bit of each
    unknown: int  # the mask of unknown updates that may
    is_reachable: dict[int, bool] = field(default_factory=dict)  # caches ``leads_to`` by state


Watched: TypeAlias = tuple[tuple[int, int, WatchedRead], ...]
"""Reads to check, each with its slot bit if it is open, and the slots of the operations that may still rescue it."""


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
        timeline.prepare(len(timeline.returning))
        self._model = model
        self._timeline = timeline
        self._tick = steps.tick
        self._leads_to = model.leads_to
        self._states = steps.states
        operations = timeline.operations
        returning = timeline.returning
        self._ends = [operations[place].ret or 0 for place in returning]
        self._return_number = {place: n for n, place in enumerate(returning)}

        # Reads that need not have happened are not in the timeline.
        returned = enumerate(operations[place] for place in returning[:until])
        self._read_returns = [n for n, op in returned if op.outcome is OK and model.is_expected(op.input)]
        self._reads: list[WatchedRead | None] = []  # filled on demand, in the order of ``_read_returns``
        self._watched: list[Watched | None] = [None] * (until + 1)

        unknown_bits = {place: 1 << n for n, place in enumerate(timeline.unknown)}
        updates = [place for place, op in enumerate(operations) if model.may_rescue(op.input)]
        self._unknown_updates = [(place, unknown_bits[place]) for place in updates if place in unknown_bits]
        self._returning_updates = [place for place in updates if place in self._return_number]
        self._returning_update_calls = [operations[place].call for place in self._returning_updates]

    def hopeless_read(self, position: int, mask: int, state: int, used: int) -> WatchedRead | None:
        """Return an upcoming read that can never become legal from this search state. May raise ``Exhausted``."""
        watched = self._watched[position]
        if watched is None:
            watched = self._watched[position] = self._watched_at(position)
        for slot_bit, rescuers, read in watched:
            if mask & slot_bit or rescuers & ~mask or read.unknown & ~used:
                continue
            is_reachable = read.is_reachable.get(state)
            if is_reachable is None:
                is_reachable = read.is_reachable[state] = self._leads_to(self._states[state], read.operation)
            if not is_reachable:
                return read
        return None

    def _watched_at(self, position: int) -> Watched:
        """Return the upcoming reads to test for feasibility at return number ``position``, in return order."""
        timeline = self._timeline
        next_one = bisect_left(self._read_returns, position)
        last = min(next_one + MAX_WATCHED, len(self._read_returns))
        while len(self._reads) < last:
            self._reads.append(self._watch(self._read_returns[len(self._reads)]))
        found: list[tuple[int, int, WatchedRead]] = []
        for read in self._reads[next_one:last]:
            if read is not None and read.first <= position:
                is_open = read.operation.call <= self._ends[position]
                rescuers = 0
                for ends, slot_bit in read.rescuers:
                    if ends >= position:
                        rescuers |= slot_bit
                found.append((timeline.returns[read.return_number][0] if is_open else 0, rescuers, read))
        return tuple(found)

    def _watch(self, return_number: int) -> WatchedRead | None:
        """Return the read with this return number and the updates that could make it legal; None if too many might."""
        timeline = self._timeline
        rescues = self._model.rescues
        operations = self._timeline.operations
        op = operations[timeline.returning[return_number]]
        assert op.ret is not None
        self._tick()
        if len(self._unknown_updates) > MAX_RESCUERS:
            return None

        unknown = 0
        for place, bit in self._unknown_updates:
            if operations[place].call <= op.ret and rescues(operations[place], op):
                unknown |= bit

        called = bisect_right(self._returning_update_calls, op.ret)
        oldest = max(0, called - MAX_RESCUERS)
        last = next(
            (n for n in range(called - 1, oldest - 1, -1) if rescues(operations[self._returning_updates[n]], op)), None
        )
        if last is None:
            return WatchedRead(op, return_number, 0, [], unknown) if oldest == 0 else None

        first = bisect_left(self._ends, self._returning_update_calls[last])
        rescuers = [
            (self._return_number[place], slot_bit)
            for slot_bit, _, place, _ in timeline.returns[first][1]
            if rescues(operations[place], op)
        ]
        return WatchedRead(op, return_number, first, rescuers, unknown)
