"""A breadth-first search that tracks every state an object can be in after each response of a history.

Theory of operation
-------------------
``just_in_time`` looks for one order, but an explanation such as "every order leaves the mutex held" needs all of them.
A ``Frontier`` holds the configurations of all orders that explain the returns so far: the open operations that have
taken effect, the operations of unknown outcome that were used, and the state.

When an operation returns, open operations are applied to each configuration until that one has taken effect. If no
configuration remains, this is the first return that no order explains, and ``states`` has the states that the object
can have been in at that point.

Reads take effect as soon as they are legal. Among equal open operations the first to return goes first, and among equal
unknown ones the first called. A configuration that used a superset of another's unknown operations is dropped.

A *lazy* frontier stays narrow on long histories with many unknown operations. It applies one only where that makes a
difference, and merges configurations that differ only in the unknown operations used. It may miss states, and
violations that depend on the number of unknown operations, but it raises no false alarms.

A frontier that grows too wide, as for a queue with many unordered values, raises ``Exhausted``.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from copy import copy
from typing import Any, TypeAlias

from linearizability.history import OK, Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.step_cache import Steps

type Trail = tuple[Trail | None, Operation]
"""An order as a linked list, last operation first."""

OpenOperation: TypeAlias = tuple[int, int, Operation]
"""An open operation with its bit and its class."""

type Variants = list[tuple[int, Trail | None]]
"""Configurations that differ only in the unknown operations used: the mask of those, and the order."""

Configurations: TypeAlias = dict[tuple[int, int], Variants]
"""Configurations by the mask of open operations that took effect, and the state."""

# The configurations that a budgeted run may visit initially and per return: enough for a narrow frontier.
INITIAL_BUDGET = 150
BUDGET_PER_RETURN = 3

EXTRA_STATES = 50
"""The states that a budgeted run may create beyond one per return. Recurring states are nearly free."""

SHORT_HISTORY = 100
"""A history with at most this many returns takes milliseconds, so its states are not limited."""

PRUNED_SIZES = range(7, 100)
"""The sizes at which a lazy frontier drops dominated configurations. For more, giving up is cheaper."""

MAX_WIDTH = 500
"""The maximum number of configurations at one return. A wider frontier soon exceeds every limit."""

MAX_VARIANTS = 4
"""How many configurations of a lazy frontier may differ only in the unknown operations used."""

MAX_COUNTED_UNKNOWNS = 4
"""A lazy frontier treats more than this many unknown operations between two states as unlimited."""

MAX_STEPS = 20_000
"""The number of states and classes (a few megabytes) above which a copy discards those that it does not need."""


class Frontier:
    """Tracks every state that one partition can be in, over all legal orders of the calls and returns so far.

    Events must arrive in time order, calls first at equal instants, and each operation with its final outcome and
    reply.
    """

    def __init__(self, model: Model[Any], limits: Limits, *, is_lazy: bool = False, steps: Steps | None = None) -> None:
        self.steps = steps or Steps(model, limits.tick)
        self._is_lazy = is_lazy
        self._only_reads = model.only_reads
        self._count_configuration: Callable[[], None] = limits.count_configuration
        self._updates: dict[int, OpenOperation] = {}  # the open operations by index, in the order of their calls
        self._reads: dict[int, OpenOperation] = {}
        self._free = -1  # free bits: at first all
        self._unknown: list[Operation] = []  # the one at index i has the bit 1 << i
        self._unknown_by_class: dict[int, int] = {}  # the bits of the unknown operations by class
        self._unknown_steps_cache: dict[int, dict[int, tuple[int, list[int]]]] = {}  # see ``_unknown_steps``
        self._difference_cache: dict[tuple[int, int], tuple[int, int]] = {}  # of ``_affects_next_step``, per return
        self._current: Configurations = {(0, self.steps.initial()): [(0, None)]}

    def copy(self, *, is_lazy: bool = True) -> Frontier:
        """Return an independent copy with the same possible states, but without the operation orders behind them."""
        other = copy(self)
        other._is_lazy = is_lazy
        other._updates = dict(self._updates)
        other._reads = dict(self._reads)
        other._unknown = list(self._unknown)
        other._unknown_by_class = dict(self._unknown_by_class)
        other._current = {key: [(used, None) for used, _ in variants] for key, variants in self._current.items()}
        if len(self.steps.states) + len(self.steps.table) > MAX_STEPS:
            other._renumber()
        return other

    def _renumber(self) -> None:
        """Rebuild the step cache with only the states and operation classes that are still in use."""
        self._unknown_steps_cache = {}
        states = self.steps.states
        steps = self.steps = Steps(self.steps.model, self.steps.tick)
        steps.initial()
        self._current = {(mask, steps.number(states[state])): each for (mask, state), each in self._current.items()}
        for opened in (self._updates, self._reads):
            opened.update({index: (bit, steps.class_of(op), op) for index, (bit, _, op) in opened.items()})
        self._unknown_by_class = {}
        for position, op in enumerate(self._unknown):
            number = steps.class_of(op)
            self._unknown_by_class[number] = self._unknown_by_class.get(number, 0) | 1 << position

    def called(self, op: Operation) -> None:
        """Register that an operation was called. Read-only operations without an ok outcome are ignored."""
        if op.outcome is not OK and self._only_reads(op.input, op.output):
            return
        number = self.steps.class_of(op)
        if op.ret is None:
            self._unknown_by_class[number] = self._unknown_by_class.get(number, 0) | 1 << len(self._unknown)
            self._unknown.append(op)
            self._unknown_steps_cache = {}
            return
        bit = self._free & -self._free
        self._free ^= bit
        (self._reads if self.steps.read_only[number] else self._updates)[op.index] = (bit, number, op)

    def returned(self, op: Operation) -> bool:
        """Register that ``op`` returned, and return whether a legal order still exists. May raise ``Exhausted``.

        After False, the results can be read but no further event may be added.
        """
        opened = self._updates if op.index in self._updates else self._reads
        if op.index not in opened:
            return True

        bit = opened[op.index][0]
        done, visited = self._explore_until(op, bit)
        if not done:
            self._current = visited
            return False

        del opened[op.index]
        self._free |= bit
        self._current = self._undominated(done) if self._is_lazy and len(done) in PRUNED_SIZES else done
        return True

    def _explore_until(self, op: Operation, bit: int) -> tuple[Configurations, Configurations]:
        """Apply open operations in every order until ``op``, which has the slot ``bit``, has taken effect.

        Return the configurations in which it has, and those that were visited on the way.
        """
        max_count = MAX_VARIANTS if self._is_lazy else MAX_WIDTH
        self._difference_cache = {}
        done: Configurations = {}
        visited: Configurations = {}
        todo: deque[tuple[int, int, int, Trail | None]] = deque()

        def enter(mask: int, state: int, used: int, trail: Trail | None) -> None:
            # A legal read changes nothing, so applying it at once loses no order.
            for read_bit, number, read in self._reads.values():
                if not mask & read_bit and self.steps.after(number, state):
                    mask |= read_bit
                    trail = (trail, read)
            if mask & bit:
                _add(done, mask ^ bit, state, used, trail, max_count)
            elif _add(visited, mask, state, used, trail, max_count):
                self._count_configuration()
                todo.append((mask, state, used, trail))

        for (mask, state), variants in self._current.items():
            for used, trail in variants:
                enter(mask, state, used, trail)
        if op.outcome is not OK:  # it may never have happened
            for (mask, state), variants in visited.items():
                for used, trail in variants:
                    _add(done, mask, state, used, trail, max_count)

        earlier = self._returning_earlier()
        while todo:
            mask, state, used, trail = todo.popleft()
            for open_bit, number, other in self._updates.values():
                if not mask & open_bit and not earlier.get(open_bit, 0) & ~mask:
                    for after in self.steps.after(number, state):
                        enter(mask | open_bit, after, used, (trail, other))

            for after, (bits, classes) in self._unknown_steps(state).items():
                spare = bits & ~used
                if not spare or (self._is_lazy and not self._affects_next_step(mask, state, after, used)):
                    continue
                if self._is_lazy and _is_unlimited(spare):
                    enter(mask, after, used, (trail, self._unknown[_lowest(spare)]))
                    continue
                for number in classes:
                    unused = self._unknown_by_class[number] & ~used
                    if unused:
                        position = _lowest(unused)
                        enter(mask, after, used | 1 << position, (trail, self._unknown[position]))

            if len(visited) > MAX_WIDTH:
                raise Exhausted(f"the orders lead to more than {MAX_WIDTH} configurations")
        return done, visited

    def pending(self) -> list[Operation]:
        """Return the operations that may still take effect: open ones and those of unknown outcome."""
        return [op for _, _, op in (*self._updates.values(), *self._reads.values())] + self._unknown

    def configurations(self) -> Iterator[tuple[int, list[int], list[int]]]:
        """Yield each possible state's number, with the indexes of the open and unknown-outcome operations applied."""
        opened = [(bit, op.index) for bit, _, op in (*self._updates.values(), *self._reads.values())]
        for (mask, state), variants in self._current.items():
            taken = [index for bit, index in opened if mask & bit]
            for used, _ in variants:
                yield state, taken, [op.index for position, op in enumerate(self._unknown) if used >> position & 1]

    def advanced(
        self, events: Iterable[tuple[Operation, bool]], found: Iterable[tuple[int, list[int], list[int]]]
    ) -> Frontier:
        """Return a copy that is advanced past ``events``, with the configurations ``found`` by another search.

        An event is an operation and whether it returns. ``found`` has the format of ``configurations``.
        """
        other = self.copy()
        for op, is_return in events:
            if not is_return:
                other.called(op)
            elif closed := other._updates.pop(op.index, None) or other._reads.pop(op.index, None):
                other._free |= closed[0]
        bits = {op.index: bit for bit, _, op in (*other._updates.values(), *other._reads.values())}
        unknown = {op.index: 1 << position for position, op in enumerate(other._unknown)}
        other._current = {}
        for state, taken, used in found:
            mask = sum(bits[index] for index in taken)
            _add(other._current, mask, state, sum(unknown[index] for index in used), None, MAX_VARIANTS)
        return other

    def states(self) -> list[Hashable]:
        """Return the distinct states that the object can be in after the events so far."""
        return [self.steps.states[state] for state in dict.fromkeys(state for _, state in self._current)]

    def order(self) -> list[Operation]:
        """Return one legal order that includes every successful operation that has returned so far."""
        backwards: list[Operation] = []
        trail = next(iter(self._current.values()))[0][1]
        while trail is not None:
            trail, op = trail
            backwards.append(op)
        return backwards[::-1]

    def _returning_earlier(self) -> dict[int, int]:
        """Map the bit of each successful update in progress to the mask of identical updates that return earlier."""
        if len({number for _, number, _ in self._updates.values()}) == len(self._updates):
            return {}
        found: dict[int, int] = {}
        by_class: dict[int, int] = {}
        for bit, number, op in sorted(self._updates.values(), key=lambda each: each[2].ret or 0):
            if op.outcome is OK:
                found[bit] = by_class.get(number, 0)
                by_class[number] = found[bit] | bit
        return found

    def _affects_next_step(self, mask: int, state: int, changed: int, used: int) -> bool:
        """Return whether some possible next operation has a different result in ``changed`` than in ``state``."""
        affected = self._difference_cache.get((state, changed))
        if affected is None:
            self._count_configuration()
            after = self.steps.after
            known = 0
            unknown = 0
            for bit, number, _ in self._reads.values():
                if after(number, changed):
                    known |= bit
            for bit, number, _ in self._updates.values():
                if after(number, changed) != after(number, state):
                    known |= bit
            for number, class_bits in self._unknown_by_class.items():
                successors = after(number, changed)
                if successors not in ((), (changed,), (state,)) and successors != after(number, state):
                    unknown |= class_bits
            affected = self._difference_cache[state, changed] = known, unknown

        known, unknown = affected
        return bool(known & ~mask or unknown & ~used)

    def _undominated(self, found: Configurations) -> Configurations:
        """Return ``found`` without the search states that another one can still reach by applying one operation."""
        kept: Configurations = {}
        by_mask: dict[int, list[tuple[int, Variants]]] = {}
        open_operations = (*self._reads.values(), *self._updates.values())
        for (mask, state), variants in sorted(found.items(), key=lambda each: each[0][0].bit_count()):
            same = by_mask.setdefault(mask, [])
            if not any(self._reaches(before, state, less, variants) for before, less in same) and not any(
                self._reaches_through(number, before, state, less, variants)
                for bit, number, _ in open_operations
                if mask & bit
                for before, less in by_mask.get(mask ^ bit, ())
            ):
                kept[mask, state] = variants
            same.append((state, variants))
        return kept

    def _reaches(self, before: int, state: int, less: Variants, variants: Variants) -> bool:
        """Return whether state ``before`` leads to ``state`` by at most one operation of unknown outcome.

        ``less`` and ``variants`` hold the operations of unknown outcome already applied in the two states.
        """
        if before == state:
            return all(any(used & more == used for used, _ in less) for more, _ in variants)
        bits, _ = self._unknown_steps(before).get(state, (0, []))
        if not bits:
            return False
        for more, _ in variants:
            for used, _ in less:
                spare = bits & ~used
                if used & more == used and (more & spare or _is_unlimited(spare)):
                    break
            else:
                return False
        return True

    def _reaches_through(self, number: int, before: int, state: int, less: Variants, variants: Variants) -> bool:
        """Return whether state ``before`` leads to ``state`` by the open operation with class id ``number``, followed
        by at most one of unknown outcome. Another unknown one may come first if many are unused (``_is_unlimited``)."""
        if any(self._reaches(after, state, less, variants) for after in self.steps.after(number, before)):
            return True

        for between, (bits, _) in self._unknown_steps(before).items():
            if not all(_is_unlimited(bits & ~used) for used, _ in less):
                continue
            for after in self.steps.after(number, between):
                if self._reaches(after, state, less, variants):
                    return True
        return False

    def _unknown_steps(self, state: int) -> dict[int, tuple[int, list[int]]]:
        """Map each state one unknown-outcome operation away from ``state`` to those operations' mask and class ids."""
        found = self._unknown_steps_cache.get(state)
        if found is None:
            found = self._unknown_steps_cache[state] = {}
            for number, class_bits in self._unknown_by_class.items():
                for after in self.steps.after(number, state):
                    if after != state:
                        bits, classes = found.get(after, (0, []))
                        found[after] = (bits | class_bits, [*classes, number])
        return found


def _is_unlimited(spare: int) -> bool:
    """Return whether the mask ``spare`` has enough unused unknown-outcome operations to treat them as unlimited."""
    return spare.bit_count() > MAX_COUNTED_UNKNOWNS


def _lowest(bits: int) -> int:
    """Return the index of the lowest set bit."""
    return (bits & -bits).bit_length() - 1


def _add(found: Configurations, mask: int, state: int, used: int, trail: Trail | None, max_count: int) -> bool:
    """Add a search state to ``found`` unless it is there with a subset of ``used``. Return whether it was added.

    ``used`` is the mask of the unknown-outcome operations applied. If more than ``max_count`` entries differ only in
    that mask, they are merged into one with the intersection of the masks.
    """
    variants = found.get((mask, state))
    if variants is None:
        found[mask, state] = [(used, trail)]
        return True
    if any(other & used == other for other, _ in variants):
        return False
    variants[:] = [each for each in variants if each[0] & used != used]
    if len(variants) >= max_count:
        for other, _ in variants:
            used &= other
        variants.clear()
    variants.append((used, trail))
    return True


def feed(frontier: Frontier, operations: Sequence[Operation], budget: Limits | None = None) -> Operation | None:
    """Run ``frontier`` over operations sorted by call. Return the first whose return leaves no legal order, if any.

    If ``budget`` (the frontier's limits) is given, raise ``Exhausted`` early when the possibilities keep multiplying.
    """
    position = 0
    max_count = budget.max_configurations if budget is not None else 0
    returns = sorted([op for op in operations if op.ret is not None], key=lambda op: op.ret or 0)
    per_return = min(BUDGET_PER_RETURN, max_count / max(1, len(returns)))  # more would exhaust the limit before the end
    for done, returning in enumerate(returns):
        if budget is not None:
            budget.max_configurations = min(max_count, INITIAL_BUDGET + int(per_return * done))
            if len(returns) > SHORT_HISTORY and len(frontier.steps.states) > EXTRA_STATES + done:
                raise Exhausted("the orders keep leading to new states")
        while position < len(operations) and operations[position].call <= (returning.ret or 0):
            frontier.called(operations[position])
            position += 1
        if not frontier.returned(returning):
            return returning
    return None
