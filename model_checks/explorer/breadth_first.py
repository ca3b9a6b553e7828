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
from typing import Any, Protocol

from model_checks.explorer.limits import Clock, Limits, OutOfTime, Progress, ProgressCallback, ignore_progress
from model_checks.explorer.property_checker import Occurrence, PropertyChecker, Violation
from model_checks.explorer.transition_system import Key, System, no_deadline


@dataclass
class Level:
    """The results of one level, for one process or summed over all."""

    new: int = 0
    timed_out: bool = False  # the time limit was reached during this level
    violations: list[Violation] = field(default_factory=list)
    reached: dict[int, Occurrence] = field(default_factory=dict)
    by_action: Counter[str] = field(default_factory=Counter)


class Communicator(Protocol):
    """Collective operations between the processes of a search."""

    size: int

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]: ...

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        """Send each state to its owner, and return the states that this process owns."""
        ...

    def add_up(self, level: Level) -> Level:
        """Return the sum of the results of all processes."""
        ...


class SingleProcess:
    """The communicator of a search that has only one process."""

    size = 1

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        return parts

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        return reached

    def add_up(self, level: Level) -> Level:
        return level


class BreadthFirst:
    """A breadth-first search that stores full states. ``levels`` holds only this process's share.

    ``by_action`` counts the new states per action name. ``stopped`` is the reason if the search ended early.
    """

    def __init__(
        self,
        system: System,
        checker: PropertyChecker,
        limits: Limits,
        clock: Clock,
        on_progress: ProgressCallback = ignore_progress,
    ) -> None:
        self.system = system
        self.checker = checker
        self.limits = limits
        self.clock = clock
        self.on_progress = on_progress
        self.communicator: Communicator = SingleProcess()
        self.levels: list[list[Key]] = []
        self.seen: set[Key] = set()
        self.frontier: list[Key] = []
        self.distinct = 0
        self.queue = 0  # size of the last level, over all workers
        self.depth = 0
        self.by_action: Counter[str] = Counter()
        self.violations: list[Violation] = []
        self.stopped: str | None = None
        self.expanded = -1  # index of the last expanded level
        self._timed_out = False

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
            self.on_progress(Progress(self.distinct, self.queue, self.depth, self.clock.seconds))

    def _start(self) -> None:
        self.frontier = list(self.system.canonical(set(self.system.initial())))
        self.seen = set(self.frontier)
        level = Level(new=len(self.frontier))
        self._check_states(level)
        self._record_level(level)

    def _expand_level(self) -> bool:
        """Expand the frontier and check the new states. Return False if the search is over."""
        if stopped := self._limit_reached():
            self.stopped = stopped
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

    def _limit_reached(self) -> str | None:
        """Return the limit that prevents expanding the frontier, if any."""
        limits = self.limits
        if limits.max_depth is not None and self.depth >= limits.max_depth:
            return f"depth {limits.max_depth}"
        if limits.max_states is not None and self.distinct >= limits.max_states:
            return f"{limits.max_states:,} states"
        return self.clock.stop_reason if self._timed_out else None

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
