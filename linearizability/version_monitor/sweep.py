"""Finds a version for which no state is possible, which refutes a reply with the right version and wrong contents.

Theory of operation
-------------------
Every change raises the version, so an order has one state for each version that a reply shows. One call *makes* that
state, and the other replies of the version are legal in it. The sweep takes the shown versions in ascending order, and
keeps the states that each can have. Between two of them only *free* calls take effect: those that show no version.

A search tells orders apart by the lost calls that they have used, so its work multiplies with every lost call. The
sweep merges all orders that reach the same state, and gives the result the benefit of the doubt: a free call is *spent*
only if it changed the state in all of them, and is *explained* if it was legal in any. So the sweep follows every
linearization, and some orders that are none. It can refute a history, but not accept one.

A stretch in which k of n lost calls took effect, and no reply showed the contents, still has up to n ** k states.
"""

import math
from collections import defaultdict, deque
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from heapq import heappop, heappush
from itertools import islice
from typing import NamedTuple

from linearizability.explanation.explanation import hidden_difference
from linearizability.fast_check import Contradiction
from linearizability.history import OK, Operation, by_call, by_end
from linearizability.limits import Limits
from linearizability.search.state_table import StateTable
from linearizability.values import class_key
from linearizability.version_monitor.hooks import StepFailed, Versioned, VersionHooks, resting_on_versions

MAX_STATES = 300_000
"""The states on the way from one shown version to the next, beyond which the sweep gives up: about 100 MB."""

MAX_LAST_STATES = 8

MAX_SHOWN_STATES = 3

CALLS_PER_TICK = 8
"""To read the clock takes as long as a step of a simple model, so the inner loops do it only this often."""

MAX_BLAMED = 3
"""The replies of one version in a contradiction."""


class _Free(NamedTuple):
    """A call without a version. Equal lost calls are spent in call order, so it waits for the bit ``twin``, if any."""

    op: Operation
    bit: int
    twin: int


@dataclass(slots=True)
class _Merged:
    """The orders that reach one state. The masks have the bits of free calls."""

    at: Versioned
    spent: int
    explained: int


class _TooManyStates(Exception):
    """The sweep has no room for another state."""


class Sweep:
    """Sweeps one partition, whose replies have the ``versions`` by index.

    ``passed`` is an instant that every order has reached. ``last_states`` are some states of the last possible version.
    The ``contradiction`` needs no return after ``last_needed``, a key of ``by_end``.
    """

    def __init__(
        self, hooks: VersionHooks, operations: Sequence[Operation], versions: Mapping[int, int], limits: Limits
    ) -> None:
        self.contradiction: Contradiction | None = None
        self.passed = -math.inf
        self.last_needed: tuple[float, int] = (-math.inf, 0)
        self.last_states: list[Versioned] = []
        self._hooks = hooks
        self._limits = limits

        self._replies: defaultdict[int, list[Operation]] = defaultdict(list)
        self._uncalled: deque[Operation] = deque()
        for op in operations:
            if op.index in versions:
                self._replies[versions[op.index]].append(op)
            elif op.outcome is OK or not hooks.model.only_reads(op.input, op.output):
                self._uncalled.append(op)

        self._free: list[_Free] = []  # those that can take effect now, in call order
        self._spare_bits: list[int] = []
        self._last_bit_of_class: dict[Hashable, int] = {}

        self._table = StateTable()
        self._states: dict[int, dict[int, _Merged]] = {}  # by version, and by number in the table
        self._lowest: list[int] = []  # a heap of the same versions
        self._room = 0
        self._makers: dict[int, Operation] = {}  # by index, the replies that made a state of the current version
        self._refusers: dict[int, Operation] = {}  # and those that ruled one out
        self._refused: defaultdict[int, dict[int, Versioned]] = defaultdict(dict)  # a few states for each of those
        self._ever_explained = 0  # the free calls that some order has explained on the way to it

    @property
    def held(self) -> int:
        """The number of states on the way to the next shown version."""
        return len(self._table.states)

    def run(self) -> Iterator[int]:
        """Yield the number of steps after each piece of work. Afterwards, ``contradiction`` may be set."""
        with suppress(StepFailed, _TooManyStates):
            yield from self._sweep()
        self._states.clear()
        self._table = StateTable()

    def _sweep(self) -> Iterator[int]:
        possible = [_Merged(self._hooks.initial(), 0, 0)]
        previous: list[Operation] = []
        for version, deadline in self._deadlines():
            self.last_states = [merged.at for merged in possible[:MAX_LAST_STATES]]
            self._admit(deadline)
            yield from self._reach(version, deadline, possible)
            possible = list(self._states.get(version, {}).values())
            if not possible:
                self._blame_version(version, previous)
                return

            latest = max(self._replies[version], key=by_call)
            previous = [latest]
            self.last_needed = max(self.last_needed, by_end(self._replies[version][-1]))
            self.passed = max(self.passed, latest.call)
            self._admit(self.passed)
            for free in [free for free in self._free if free.op.precedes(latest)]:
                possible = self._retire(free, possible)
                if not possible:
                    self._blame([free.op], previous, f"by version {version}")
                    return

    def _deadlines(self) -> list[tuple[int, float]]:
        """Return the shown versions in ascending order, each with the instant by which it was reached."""
        deadlines = []
        deadline = math.inf
        for version in sorted(self._replies, reverse=True):
            self._limits.tick()
            self._replies[version].sort(key=by_end)
            deadline = min(deadline, by_end(self._replies[version][0])[0])
            deadlines.append((version, deadline))
        return deadlines[::-1]

    def _admit(self, instant: float) -> None:
        """Add the free calls that have begun by ``instant``."""
        while self._uncalled and self._uncalled[0].call <= instant:
            self._limits.tick()
            op = self._uncalled.popleft()
            bit = self._spare_bits.pop() if self._spare_bits else 1 << len(self._free)
            twin = 0
            if op.ret is None:
                key = class_key(op.input), class_key(op.output)
                twin = self._last_bit_of_class.get(key, 0)
                self._last_bit_of_class[key] = bit
            self._free.append(_Free(op, bit, twin))

    def _retire(self, free: _Free, possible: Sequence[_Merged]) -> list[_Merged]:
        """Remove a free call whose time is over, and return the states that remain possible."""
        self._free.remove(free)
        self._spare_bits.append(free.bit)

        remaining = []
        for merged in possible:
            if free.op.outcome is not OK or merged.explained & free.bit or self._keeps(merged.at, free.op):
                remaining.append(_Merged(merged.at, merged.spent & ~free.bit, merged.explained & ~free.bit))
        return remaining

    def _keeps(self, at: Versioned, op: Operation) -> bool:
        """Return whether a free call can leave a state unchanged."""
        self._limits.tick()
        return any(version == at[1] for _, version in self._hooks.step(at, op, None, self._limits.tick))

    def _reach(self, version: int, deadline: float, possible: Sequence[_Merged]) -> Iterator[int]:
        """Fill ``_states`` with the states of ``version`` that follow from the ``possible`` ones by ``deadline``."""
        self._table = StateTable()
        self._states = {}
        self._lowest = []
        self._makers = {}
        self._refusers = {}
        self._refused.clear()
        self._ever_explained = 0
        self._room = min(MAX_STATES, self._limits.max_configurations - self._limits.configurations)
        for merged in possible:
            if merged.at[1] < version or (merged.at[1] == version and self._allows_replies(merged.at, None)):
                self._add(merged.at, merged.spent, merged.explained)

        # Steps only lead upward, so all orders to a state are merged before it is expanded.
        while self._lowest and self._lowest[0] < version:
            for merged in self._states.pop(heappop(self._lowest)).values():
                self._expand(merged, version, deadline)
                yield len(self._free) + len(self._replies[version])

    def _expand(self, merged: _Merged, version: int, deadline: float) -> None:
        """Add the states, up to ``version``, to which one call changes that of ``merged``."""
        step = self._hooks.step
        tick = self._limits.tick
        at = merged.at
        spent = merged.spent
        explained = merged.explained

        # Late in a history, most lost calls are spent or wait for a twin.
        usable = [(op, bit) for op, bit, twin in self._free if not spent & bit and spent & twin == twin]

        changes = []
        for number, (op, bit) in enumerate(usable):
            if not number % CALLS_PER_TICK:
                tick()
            if op.call > deadline:
                break
            for after in step(at, op, None, tick):
                if after[1] == at[1]:
                    explained |= bit
                elif after[1] <= version:
                    changes.append((after, bit))
            if op.outcome is OK and not explained & bit:  # it precedes the calls that began after its return
                deadline = min(deadline, by_end(op)[0])
        self._ever_explained |= explained

        for op in self._replies[version]:
            tick()
            for after in step(at, op, version, tick) if op.call <= deadline else ():
                self._makers[op.index] = op
                if self._allows_replies(after, op):
                    self._add(after, spent, explained)

        for number, (after, bit) in enumerate(changes):
            if not number % CALLS_PER_TICK:
                tick()
            if after[1] < version or self._allows_replies(after, None):
                self._add(after, spent | bit, explained | bit)

    def _allows_replies(self, at: Versioned, maker: Operation | None) -> bool:
        """Return whether all replies of a state's version are legal in it, except for the one that made it."""
        for op in self._replies[at[1]]:
            if op is not maker and not self._hooks.step(at, op, at[1], self._limits.tick):
                self._refusers[op.index] = op
                if len(refused := self._refused[op.index]) <= MAX_SHOWN_STATES:
                    refused[self._hooks.number_in(self._table, at)] = at
                return False
            self._limits.tick()
        return True

    def _add(self, at: Versioned, spent: int, explained: int) -> None:
        _, version = at
        if version not in self._states:
            self._states[version] = {}
            heappush(self._lowest, version)

        new = _Merged(at, spent, explained)
        merged = self._states[version].setdefault(self._hooks.number_in(self._table, at), new)
        merged.spent &= spent
        merged.explained |= explained

        if merged is new:
            self._room -= 1
        if self._room < 0:
            raise _TooManyStates

    def _blame_version(self, version: int, previous: Sequence[Operation]) -> None:
        """Blame the replies that ruled out the last states of a version, or else those that found none."""
        if self._refusers:
            refusers = sorted(self._refusers.values(), key=by_end, reverse=True)
            blamed = {op.index: op for op in (*refusers, *self._makers.values())}
            states = self._candidates(version, list(self._refused[refusers[0].index].values()), refusers[0])
            self._blame(list(islice(blamed.values(), MAX_BLAMED)), previous, f"at version {version}", states)
            return

        # No order got this far. A free call that had to come first may have held them all up.
        first = self._replies[version][0]
        explained = self._ever_explained
        overdue = [op for op, bit, _ in self._free if op.outcome is OK and op.precedes(first) and not explained & bit]
        states = self._candidates(self.last_states[0][1], self.last_states, first)
        self._blame([*overdue[:1], *self._replies[version]][:MAX_BLAMED], previous, f"by version {version}", states)

    def _candidates(self, version: int, states: Sequence[Versioned], reply: Operation) -> str:
        """Describe the ``states`` that the sweep had left for a ``reply``. Return "" if the model cannot."""
        described = self._hooks.describe(states[:MAX_SHOWN_STATES])
        if not described:
            return ""

        more = ", among others" if len(states) > MAX_SHOWN_STATES else ""
        sentences = [f"At version {version}, the other calls could leave {described}{more}"]
        sentences += hidden_difference(self._hooks.model, reply, [state for state, _ in states[:MAX_SHOWN_STATES]])
        return ". ".join(sentences)

    def _blame(self, replies: Sequence[Operation], previous: Sequence[Operation], when: str, states: str = "") -> None:
        self.last_needed = max(self.last_needed, *map(by_end, replies))
        first, *others = map(self._hooks.name, replies)
        beside = f" together with {' and '.join(others)}" if others else ""
        words = f"given the other replies, no state that is possible {when} explains {first}{beside}"
        self.contradiction = resting_on_versions(tuple(sorted((*previous, *replies), key=by_call)), words, states)
