"""Breadth-first search: visits all states level by level and finds a shortest path to a violation.

A *level* is the set of states at the same distance from the initial states. Each level is completed before it is
checked, so the result does not depend on the order within it, and the counts include the entire last level. A new state
is credited to the action that reached it first; within a level, ties go to the first action name.

The same code runs in one process or several. Each process stores and expands the states that it *owns* and exchanges
the others through a ``Communicator`` (see ``workers``). Every state has one owner, so counts and counterexamples do not
depend on the number of processes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from model_checks.explorer.limits import OutOfTime
from model_checks.explorer.path_reconstruction import StepPredicate, path_to
from model_checks.explorer.property_checker import Occurrence, Violation
from model_checks.explorer.result import Path
from model_checks.explorer.search import BaseSearch
from model_checks.explorer.transition_system import Key, no_deadline


@dataclass
class Level:
    """The results of one level, for one process or summed over all."""

    new: int = 0
    timed_out: bool = False  # the time limit was reached during this level
    violations: list[Violation] = field(default_factory=list)
    reached: dict[int, Occurrence] = field(default_factory=dict)
    by_action: Counter[str] = field(default_factory=Counter)


class Communicator:
    """Collective operations between the processes of a search. This base class serves a single process."""

    size = 1

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        """Return the new parts of all processes, in the same order in each."""
        return parts

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        """Send each state to its owner, and return the states that this process owns."""
        return reached

    def add_up(self, level: Level) -> Level:
        """Return the sum of the results of all processes."""
        return level


@dataclass(eq=False)
class BreadthFirst(BaseSearch):
    """A breadth-first search that stores full states. ``levels`` holds only this process's share."""

    communicator: Communicator = field(default_factory=Communicator)
    levels: list[list[Key]] = field(default_factory=list)
    seen: set[Key] = field(default_factory=set)
    frontier: list[Key] = field(default_factory=list)
    queue: int = 0  # size of the last level, over all workers
    violations: list[Violation] = field(default_factory=list)
    expanded: int = -1  # index of the last expanded level
    _timed_out: bool = False

    def shortest_path(self, key: Key, action: object = None, shows: StepPredicate | None = None) -> Path:
        """Return a shortest path to a visited state, extended by ``action`` if given."""
        depth = next(n for n, level in enumerate(self.levels) if key in level)
        return path_to(self.system, self.levels[: depth + 1], key, action, shows)

    def run(self, fork: Callable[[BreadthFirst], Communicator | None] | None = None) -> None:
        """Run the search, or continue it in a forked worker. ``fork`` is called before each level until it forks."""
        if not self.levels:
            self._start()
        while self.stopped is None and not self.violations:
            if fork is not None and self.communicator.size == 1:
                communicator = fork(self)
                if communicator is not None:
                    self.communicator, fork = communicator, None
            if not self._expand_level():
                break
            self._report_progress(self.queue)

    def _start(self) -> None:
        self.frontier = list(self.system.canonical(set(self.system.initial())))
        self.seen = set(self.frontier)
        self.starts = len(self.frontier)
        level = Level(new=len(self.frontier))
        self._check_states(level)
        self._record_level(level)

    def _expand_level(self) -> bool:
        """Expand the frontier and check the new states. Return False if the search is over."""
        timeout = self.clock.stop_reason if self._timed_out else None
        self.stopped = self._depth_limit(self.depth) or self._state_limit() or timeout
        if self.stopped is not None:
            return False
        # Workers wait for each other, so with several of them the clock is only checked between levels.
        check = self.clock.check if self.communicator.size == 1 else no_deadline
        try:
            reached = self.system.expand(self.frontier, self.communicator.agree, check)
            level = Level()
            if self.checker.checks_steps:
                level.violations += self.checker.steps(self.frontier)
        except OutOfTime:
            self.stopped = self.clock.stop_reason
            return False
        self.frontier = self._new_states(reached, level)
        level.new = len(self.frontier)
        self._check_states(level)
        level.timed_out = self.clock.is_over
        level = self.communicator.add_up(level)
        self.expanded = len(self.levels) - 1
        if not level.new:
            self.violations = level.violations
            self.checker.reached.update(level.reached)
            return False
        self._record_level(level)
        return True

    def _new_states(self, reached: dict[str, set[Key]], level: Level) -> list[Key]:
        """Return the states that were not seen before, and mark them as seen."""
        system, seen = self.system, self.seen
        if self.communicator.size > 1:
            reached = self.communicator.share({name: system.canonical(keys - seen) for name, keys in reached.items()})
        new: list[Key] = []
        for name in sorted(reached):
            keys = reached[name] - seen  # not -=, which may iterate over all of ``seen``
            if self.communicator.size == 1 and system.is_symmetric:
                keys = system.canonical(keys) - seen
            seen |= keys
            new += keys
            level.by_action[name] = len(keys)
        return new

    def _check_states(self, level: Level) -> None:
        level.violations += self.checker.states(self.frontier)
        level.reached = dict(self.checker.reached)

    def _record_level(self, level: Level) -> None:
        self.levels.append(self.frontier)
        self.distinct += level.new
        self.queue = level.new
        self.by_action += level.by_action
        if level.new:
            self.depth += 1
        self._timed_out = level.timed_out
        self.checker.reached.update(level.reached)
        self.violations = level.violations
