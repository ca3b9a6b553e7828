"""All states in which an object can be, return by return: breadth first, without leaving out any.

Theory of operation
-------------------
``just_in_time`` searches for one order and prunes configurations that cannot matter to a verdict. An explanation needs
all of them: "every order leaves the mutex held" must be true of every order. So a ``Frontier`` follows a partition
event by event and holds the configurations of all orders that explain the returns so far: which open operations have
taken effect, which operations of unknown outcome were used, and the state.

When an operation returns, it must have taken effect. From every configuration in which it has not, the open operations
are tried one after the other until it has. If no configuration is left, the return is the first that no order explains,
and ``states`` are those of all configurations that were met on the way: the states in which the object may have been
when that reply was due.

Reads take effect as soon as they are legal, as in ``just_in_time``. Of equal open operations the one that returns first
takes effect first, and of equal operations of unknown outcome the one that was called first: exchanging the two makes
no order wrong. Of two configurations that differ only in the unknown operations used, one that used a superset is left
out: it leads to no other states.

To follow a long history (``is_lazy``) the frontier has to stay narrow however many operations have an unknown outcome.
Then such an operation takes effect only where that is of use, as in ``just_in_time``, and configurations that differ
only in the unknown operations used are merged if there are many. Some states are missing then, and a violation may be
missed that only the number of unknown operations proves; there are no false alarms.

The frontier can be very wide, for a queue with many values whose order is open, for example. Then ``Exhausted`` is
raised early.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from copy import copy
from typing import Any, TypeAlias

from linearizability.history import OK, Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.search.interning import Steps

Trail: TypeAlias = "tuple[Trail | None, Operation]"
"""The operation that took effect last, linked to those before it."""

Open: TypeAlias = tuple[int, int, Operation]
"""An open operation: its bit, its class, and itself."""

Alike: TypeAlias = "list[tuple[int, Trail | None]]"
"""Configurations that differ only in the unknown operations used: these, and the order."""

Configurations: TypeAlias = dict[tuple[int, int], Alike]
"""By the bits of the open operations that took effect, and the state."""

GRANTED, GRANTED_PER_RETURN = 150, 3
"""Configurations that a sparing search may visit at first, and with each return: enough for a narrow frontier."""

STATES_GRANTED = 50
"""States that a sparing search may meet beside one for each return. States that come back, as those of a lock, cost
next to nothing; each new one of a queue costs more than a call does in a fast check."""

SHORT = 100
"""Returns that are followed in a few milliseconds, whatever the states."""

COMPARED = range(7, 100)
"""Numbers of configurations of a lazy frontier among which those are left out to which another one leads. Fewer are
narrow enough; to compare more takes longer than to give up."""

WIDEST = 500
"""The most configurations at one return. A frontier as wide as this soon grows beyond every bound."""

ALIKE_MOST = 4
"""Configurations of a lazy frontier that may differ only in the unknown operations used."""

SPARE_MOST = 4
"""Unknown operations that lead from one state to another: a lazy frontier takes more than these for unlimited."""

STEPS_MOST = 20_000
"""States and operation classes after which a copy of a frontier numbers anew, with only those that it still needs: some
megabytes."""


class Frontier:
    """The configurations of one partition after the events so far. Events come in the order of their instants, calls
    before returns at the same instant; every operation comes with its final outcome and reply."""

    def __init__(self, model: Model[Any], limits: Limits, *, is_lazy: bool = False, steps: Steps | None = None) -> None:
        self.steps = steps or Steps(model, limits.tick)
        self._is_lazy = is_lazy
        self._only_reads = model.only_reads
        self._claim: Callable[[], None] = limits.claim
        self._updates: dict[int, Open] = {}  # the open operations by index, in the order of their calls
        self._reads: dict[int, Open] = {}
        self._free = -1  # free bits: at first all
        self._unknown: list[Operation] = []  # each has the bit of its place
        self._alike: dict[int, int] = {}  # the bits of the unknown operations by class
        self._leads_from: dict[int, dict[int, tuple[int, list[int]]]] = {}  # see ``_leads_of``
        self._uses: dict[tuple[int, int], tuple[int, int]] = {}  # see ``_is_of_use``, for one return
        self._now: Configurations = {(0, self.steps.initial()): [(0, None)]}

    def copy(self, *, is_lazy: bool = True) -> Frontier:
        """The same configurations, to go on from without a change to this object. Orders begin here."""
        other = copy(self)
        other._is_lazy = is_lazy
        other._updates, other._reads = dict(self._updates), dict(self._reads)
        other._unknown, other._alike = list(self._unknown), dict(self._alike)
        other._now = {key: [(used, None) for used, _ in alike] for key, alike in self._now.items()}
        if len(self.steps.states) + len(self.steps.table) > STEPS_MOST:
            other._number_anew()
        return other

    def _number_anew(self) -> None:
        """Forget the states and classes that are not needed any more."""
        self._leads_from = {}
        states = self.steps.states
        steps = self.steps = Steps(self.steps.model, self.steps.tick)
        steps.initial()
        self._now = {(mask, steps.number(states[state])): alike for (mask, state), alike in self._now.items()}
        for held in (self._updates, self._reads):
            held.update({index: (bit, steps.class_of(op), op) for index, (bit, _, op) in held.items()})
        self._alike = {}
        for place, op in enumerate(self._unknown):
            number = steps.class_of(op)
            self._alike[number] = self._alike.get(number, 0) | 1 << place

    def called(self, op: Operation) -> None:
        """An operation is called. Uncertain ones that only read are ignored."""
        if op.outcome is not OK and self._only_reads(op.input, op.output):
            return
        number = self.steps.class_of(op)
        if op.ret is None:
            self._alike[number] = self._alike.get(number, 0) | 1 << len(self._unknown)
            self._unknown.append(op)
            self._leads_from = {}
            return
        bit = self._free & -self._free
        self._free ^= bit
        (self._reads if self.steps.read_only[number] else self._updates)[op.index] = (bit, number, op)

    def returned(self, op: Operation) -> bool:
        """An operation returns. Returns whether any order explains it; if not, this object is not to be used further
        but for its results. Raises ``Exhausted``."""
        held = self._updates if op.index in self._updates else self._reads
        if op.index not in held:
            return True
        bit = held[op.index][0]
        most = ALIKE_MOST if self._is_lazy else WIDEST
        self._uses = {}
        done: Configurations = {}
        met: Configurations = {}
        todo: deque[tuple[int, int, int, Trail | None]] = deque()

        def enter(mask: int, state: int, used: int, trail: Trail | None) -> None:
            for read_bit, number, read in self._reads.values():
                if not mask & read_bit and self._after(number, state):
                    mask |= read_bit
                    trail = (trail, read)
            if mask & bit:
                _add(done, mask ^ bit, state, used, trail, most)
            elif _add(met, mask, state, used, trail, most):
                self._claim()
                todo.append((mask, state, used, trail))

        for (mask, state), alike in self._now.items():
            for used, trail in alike:
                enter(mask, state, used, trail)
        if op.outcome is not OK:  # it may never have happened
            for (mask, state), alike in met.items():
                for used, trail in alike:
                    _add(done, mask, state, used, trail, most)
        earlier = self._returning_earlier()
        while todo:
            mask, state, used, trail = todo.popleft()
            for open_bit, number, other in self._updates.values():
                if not mask & open_bit and not earlier.get(open_bit, 0) & ~mask:
                    for after in self._after(number, state):
                        enter(mask | open_bit, after, used, (trail, other))
            for after, (bits, classes) in self._leads_of(state).items():
                spare = bits & ~used
                if not spare or (self._is_lazy and not self._is_of_use(mask, state, after, used)):
                    continue
                if self._is_lazy and _is_unlimited(spare):
                    enter(mask, after, used, (trail, self._unknown[_lowest(spare)]))
                    continue
                for number in classes:
                    unused = self._alike[number] & ~used
                    if unused:
                        place = _lowest(unused)
                        enter(mask, after, used | 1 << place, (trail, self._unknown[place]))
            if len(met) > WIDEST:
                raise Exhausted(f"the orders lead to more than {WIDEST} configurations")
        if not done:
            self._now = met
            return False
        del held[op.index]
        self._free |= bit
        self._now = self._undominated(done) if self._is_lazy and len(done) in COMPARED else done
        return True

    def held(self) -> list[Operation]:
        """The operations that may still take effect in some configuration: the open ones, and those of unknown
        outcome."""
        return [op for _, _, op in (*self._updates.values(), *self._reads.values())] + self._unknown

    def configurations(self) -> Iterator[tuple[int, list[int], list[int]]]:
        """Each configuration: the number of its state, and the indices of the open operations that took effect and of
        the unknown ones that were used."""
        held = [(bit, op.index) for bit, _, op in (*self._updates.values(), *self._reads.values())]
        for (mask, state), alike in self._now.items():
            taken = [index for bit, index in held if mask & bit]
            for used, _ in alike:
                yield state, taken, [op.index for place, op in enumerate(self._unknown) if used >> place & 1]

    def moved(
        self, events: Iterable[tuple[Operation, bool]], found: Iterable[tuple[int, list[int], list[int]]]
    ) -> Frontier:
        """The frontier after these events, calls and returns (True), with configurations that were found by a search,
        each as ``configurations`` gives it."""
        other = self.copy()
        for op, is_return in events:
            if not is_return:
                other.called(op)
                continue
            for held in (other._updates, other._reads):
                if op.index in held:
                    other._free |= held.pop(op.index)[0]
        bits = {index: bit for held in (other._updates, other._reads) for index, (bit, _, _) in held.items()}
        unknown = {op.index: 1 << place for place, op in enumerate(other._unknown)}
        other._now = {}
        for state, taken, used in found:
            mask = sum(bits[index] for index in taken)
            _add(other._now, mask, state, sum(unknown[index] for index in used), None, ALIKE_MOST)
        return other

    def states(self) -> list[Hashable]:
        """The states of all configurations."""
        return [self.steps.states[state] for state in dict.fromkeys(state for _, state in self._now)]

    def order(self) -> list[Operation]:
        """One order that explains all returns so far."""
        backwards: list[Operation] = []
        trail = next(iter(self._now.values()))[0][1]
        while trail is not None:
            trail, op = trail
            backwards.append(op)
        return backwards[::-1]

    def _returning_earlier(self) -> dict[int, int]:
        """For each open operation, by its bit: the equal ones that return before it. Uncertain ones are left out: they
        cannot stand for one that has to happen."""
        if len({number for _, number, _ in self._updates.values()}) == len(self._updates):
            return {}
        found: dict[int, int] = {}
        alike: dict[int, int] = {}
        for bit, number, op in sorted(self._updates.values(), key=lambda each: each[2].ret or 0):
            if op.outcome is OK:
                found[bit] = alike.get(number, 0)
                alike[number] = found[bit] | bit
        return found

    def _is_of_use(self, mask: int, state: int, changed: int, used: int) -> bool:
        """Whether any possible next operation leads from the ``changed`` state to one that it does not reach from
        ``state``."""
        found = self._uses.get((state, changed))
        if found is None:
            self._claim()
            after, known, unknown = self._after, 0, 0
            for bit, number, _ in self._reads.values():
                if after(number, changed):
                    known |= bit
            for bit, number, _ in self._updates.values():
                if after(number, changed) != after(number, state):
                    known |= bit
            for number, alike in self._alike.items():
                successors = after(number, changed)
                if successors not in ((), (changed,), (state,)) and successors != after(number, state):
                    unknown |= alike
            found = self._uses[state, changed] = known, unknown
        return bool(found[0] & ~mask or found[1] & ~used)

    def _undominated(self, found: Configurations) -> Configurations:
        """Without those to which another one leads by a single operation, which can take effect later, too."""
        kept: Configurations = {}
        by_mask: dict[int, list[tuple[int, Alike]]] = {}
        open_operations = (*self._reads.values(), *self._updates.values())
        for (mask, state), alike in sorted(found.items(), key=lambda each: each[0][0].bit_count()):
            same = by_mask.setdefault(mask, [])
            if not any(self._leads(before, state, less, alike) for before, less in same) and not any(
                self._leads_through(number, before, state, less, alike)
                for bit, number, _ in open_operations
                if mask & bit
                for before, less in by_mask.get(mask ^ bit, ())
            ):
                kept[mask, state] = alike
            same.append((state, alike))
        return kept

    def _leads(self, before: int, state: int, less: Alike, alike: Alike) -> bool:
        """Whether an unknown operation, or none, leads from one state to another, whatever was used by then.
        ``less`` and ``alike`` are the operations used at the two."""
        if before == state:
            return all(any(used & more == used for used, _ in less) for more, _ in alike)
        bits, _ = self._leads_of(before).get(state, (0, []))
        return bits != 0 and all(
            any(used & more == used and (more & ~used & bits or _is_unlimited(bits & ~used)) for used, _ in less)
            for more, _ in alike
        )

    def _leads_through(self, number: int, before: int, state: int, less: Alike, alike: Alike) -> bool:
        """The same with an open operation, which may need unlimited unknown ones to become possible."""
        if any(self._leads(after, state, less, alike) for after in self._after(number, before)):
            return True
        return any(
            self._leads(after, state, less, alike)
            for between, (bits, _) in self._leads_of(before).items()
            if all(_is_unlimited(bits & ~used) for used, _ in less)
            for after in self._after(number, between)
        )

    def _leads_of(self, state: int) -> dict[int, tuple[int, list[int]]]:
        """The other states to which unknown operations lead from this one, each with the bits of these operations and
        with their classes."""
        found = self._leads_from.get(state)
        if found is None:
            found = self._leads_from[state] = {}
            for number, alike in self._alike.items():
                for after in self._after(number, state):
                    if after != state:
                        bits, classes = found.get(after, (0, []))
                        found[after] = (bits | alike, [*classes, number])
        return found

    def _after(self, number: int, state: int) -> tuple[int, ...]:
        successors = self.steps.table[number].get(state)
        return self.steps.compute(number, state) if successors is None else successors


def _is_unlimited(spare: int) -> bool:
    """Whether more than ``SPARE_MOST`` unknown operations are left; a lazy frontier does not count them then."""
    return spare.bit_count() > SPARE_MOST


def _lowest(bits: int) -> int:
    """The place of the lowest bit."""
    return (bits & -bits).bit_length() - 1


def _add(found: Configurations, mask: int, state: int, used: int, trail: Trail | None, most: int) -> bool:
    """Add a configuration, unless one is there that used no other unknown operations. Returns whether it was added.

    More than ``most`` that differ only in these operations are merged into one that used what all of them did.
    """
    alike = found.get((mask, state))
    if alike is None:
        found[mask, state] = [(used, trail)]
        return True
    if any(other & used == other for other, _ in alike):
        return False
    alike[:] = [each for each in alike if each[0] & used != used]
    if len(alike) >= most:
        for other, _ in alike:
            used &= other
        alike.clear()
    alike.append((used, trail))
    return True


def returns_of(operations: Sequence[Operation]) -> list[Operation]:
    """The operations that return, in the order of their returns; those of one instant in the order of their calls."""
    return sorted([op for op in operations if op.ret is not None], key=lambda op: op.ret or 0)


def followed(frontier: Frontier, operations: Sequence[Operation], sparing: Limits | None = None) -> Operation | None:
    """Take a whole partition, in the order of the calls. Returns the operation whose return is the first that no order
    explains; None if there is none. Raises ``Exhausted``.

    ``sparing``: the limits of the frontier, if a wide one is to be given up early, and one with ever new states.
    """
    place = 0
    most = sparing.max_configurations if sparing is not None else 0
    returns = returns_of(operations)
    per_return = min(GRANTED_PER_RETURN, most / max(1, len(returns)))  # at a greater pace it would not get to the end
    for done, returning in enumerate(returns):
        if sparing is not None:
            sparing.max_configurations = min(most, GRANTED + int(per_return * done))
            if len(returns) > SHORT and len(frontier.steps.states) > STATES_GRANTED + done:
                raise Exhausted("the orders lead to ever new states")
        while place < len(operations) and operations[place].call <= (returning.ret or 0):
            frontier.called(operations[place])
            place += 1
        if not frontier.returned(returning):
            return returning
    return None
