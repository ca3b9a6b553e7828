"""A search with a fixed amount of memory: eight bytes for each state, and four for its predecessor.

Theory of operation
-------------------
Instead of states the search keeps fingerprints: 64 bits of the state's content, in an open-addressing table whose size
follows from the memory that was allowed and never changes. Beside each fingerprint is the place of the state from which
it was first reached. Only the states of the current level and of the next are kept whole.

Two states with the same fingerprint are taken for one, and the successors of the second may be missed. With n states
the chance that any two share a fingerprint is about n(n - 1) / 2^65, which the result reports. (TLC does the same.)

A counterexample is reconstructed from its end: the chain of places leads back to an initial state and gives a list of
fingerprints. Then each state is the successor of the one before that has the next fingerprint.

When the table is ``FULL``, the run ends, with its memory as the reason.
"""

from __future__ import annotations

import os
from array import array

from model_checks.explorer.fingerprint import FINGERPRINT_BYTES, content
from model_checks.explorer.limits import Clock, Limits
from model_checks.explorer.paths import walk
from model_checks.explorer.progress import Listener, Progress, silent
from model_checks.explorer.property_checker import Judge
from model_checks.explorer.result import Path
from model_checks.explorer.search import Search
from model_checks.explorer.transition_system import ExplorerError, Key, System, name_of

BYTES_PER_PLACE = FINGERPRINT_BYTES + 4

FULL = 0.9
"""The greatest share of occupied places: beyond it, finding a free one takes too long."""

FEWEST_PLACES = 1024
MOST_PLACES = 1 << 32
"""The number of places that four bytes can address."""

EMPTY = 0
"""Marks a free place: a state whose fingerprint is 0 gets 1."""

STATES_PER_LOOK = 1024


def memory_of_machine() -> int:
    """The memory of this machine in bytes; if unknown, as much as the largest table takes."""
    try:
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    except (AttributeError, ValueError, OSError):
        return MOST_PLACES * BYTES_PER_PLACE


class BoundedMemory(Search):
    """One search. Afterwards: ``distinct``, ``depth``, ``violation``, ``path``, ``collision_probability``."""

    def __init__(self, system: System, judge: Judge, limits: Limits, clock: Clock, told: Listener = silent) -> None:
        assert limits.memory_bytes is not None
        places = limits.memory_bytes // BYTES_PER_PLACE
        if not FEWEST_PLACES <= places <= MOST_PLACES:
            raise ExplorerError(
                f"{limits.memory_bytes:,} bytes of memory: choose {FEWEST_PLACES * BYTES_PER_PLACE:,} to "
                f"{MOST_PLACES * BYTES_PER_PLACE:,}"
            )
        if limits.memory_bytes > memory_of_machine():
            raise ExplorerError(
                f"{limits.memory_bytes:,} bytes of memory: this machine has {memory_of_machine():,}; choose fewer"
            )
        super().__init__(system, judge, limits, clock, told)
        self._places = places
        self._capacity = int(places * FULL)
        try:
            self._fingerprints = array("Q", bytes(FINGERPRINT_BYTES)) * places
            self._before = array("L" if array("L").itemsize == 4 else "I", bytes(4)) * places
        except MemoryError:
            raise ExplorerError(
                f"{limits.memory_bytes:,} bytes of memory: the system does not give them to this process; choose fewer"
            ) from None

    @property
    def collision_probability(self) -> float:
        return self.distinct * (self.distinct - 1) / 2.0 ** (8 * FINGERPRINT_BYTES + 1)

    def _mark(self, key: Key) -> int:
        return self.system.fingerprint(key) or 1

    def _place(self, mark: int) -> tuple[int, bool]:
        """The place of a fingerprint, or the free place for it; and whether it is there."""
        fingerprints, places = self._fingerprints, self._places
        place = mark % places
        while True:
            there = fingerprints[place]
            if there == mark:
                return place, True
            if there == EMPTY:
                return place, False
            place = place + 1 if place + 1 < places else 0

    def run(self) -> None:
        level: list[tuple[Key, int]] = []
        for key in self.system.canonical(set(self.system.initial())):
            mark = self._mark(key)
            place, known = self._place(mark)
            if not known:
                self._fingerprints[place] = mark
                self._before[place] = place  # an initial state is its own predecessor
                level.append((key, place))
        self.distinct = len(level)
        while level:
            self.depth += 1
            if self._judged(level) or self.stopped is not None:
                return
            if self.limits.max_depth is not None and self.depth >= self.limits.max_depth:
                self.stopped = f"depth {self.limits.max_depth}"
                return
            level = self._next(level)
            self.told(Progress(self.distinct, len(level), self.depth, self.clock.seconds))

    def _next(self, level: list[tuple[Key, int]]) -> list[tuple[Key, int]]:
        system, limits = self.system, self.limits
        generated, cut = self.tally.generated, self.tally.cut
        found: list[tuple[Key, int]] = []
        for looked, (key, from_place) in enumerate(level):
            if looked % STATES_PER_LOOK == 0 and self.clock.is_over:
                self.stopped = self.clock.why
                return found
            for action, after, bound in system.steps(key):
                name = name_of(action)
                generated[name] += 1
                if bound is not None:
                    cut[bound] += 1
                if after is None or after == key:
                    continue
                if system.is_symmetric:
                    (after,) = system.canonical({after})
                mark = self._mark(after)
                place, known = self._place(mark)
                if known:
                    continue
                if self.distinct >= self._capacity:
                    self.stopped = f"{limits.memory_bytes:,} bytes of memory"
                    return found
                self._fingerprints[place] = mark
                self._before[place] = from_place
                self.distinct += 1
                self.by_action[name] += 1
                found.append((after, place))
        if limits.max_states is not None and self.distinct >= limits.max_states:
            self.stopped = f"{limits.max_states:,} states"
        return found

    def _judged(self, level: list[tuple[Key, int]]) -> bool:
        keys = [key for key, _ in level]
        known = set(self.judge.reached)
        violations = list(self.judge.states(keys))
        if not violations and self.judge.judges_steps:
            violations += self.judge.steps(keys)
        for place in self.judge.reached.keys() - known:
            self.witnesses[place] = self._path(*self.judge.reached[place], place)
        self.violation = self.judge.least(violations)
        if self.violation is None:
            return False
        self.path = self._path(self.violation.key, self.violation.action, self.violation.place)
        return True

    def _path(self, key: Key, action: object, told_for: int) -> Path:
        place, _ = self._place(self._mark(key))
        marks = [self._fingerprints[place]]
        while self._before[place] != place:
            place = self._before[place]
            marks.append(self._fingerprints[place])
        marks.reverse()
        starts = self.system.canonical(set(self.system.initial()))
        chain = [self._with_mark(starts, marks[0])]
        for mark in marks[1:]:
            after = {step.key for step in self.system.steps(chain[-1]) if step.key is not None}
            chain.append(self._with_mark(self.system.canonical(after), mark))
        return walk(self.system, chain, action, self.judge.shows(told_for))

    def _with_mark(self, keys: set[Key], mark: int) -> Key:
        return min((key for key in keys if self._mark(key) == mark), key=lambda key: content(self.system.decode(key)))
