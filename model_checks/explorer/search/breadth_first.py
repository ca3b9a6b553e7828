"""Breadth-first search: visits all states level by level and finds a shortest path to a violation.

A *level* is the set of states at the same distance from the initial states. Each level is completed before it is
checked, so the result does not depend on the order within it, and the counts include the entire last level. A new state
is credited to the action that reached it first; within a level, ties go to the first action name.

The same code runs in one process or several. Each process stores and expands the states that it *owns* and exchanges
the others through a ``Communicator`` (see ``workers``). Every state has one owner, so counts and counterexamples do not
depend on the number of processes.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from telegraft.model_checks.explorer.limits import OutOfTime
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.search.path_reconstruction import chain_to, path_through_orbits
from telegraft.model_checks.explorer.search.property_checker import Finding
from telegraft.model_checks.explorer.search.search_base import BaseSearch
from telegraft.model_checks.explorer.transitions.transition_system import Key, no_deadline


@dataclass
class Level:
    """The new-state counts, violations and reached goals at one search depth, for one process or summed over all."""

    new: int = 0
    timed_out: bool = False  # the time limit was reached during this level
    violations: list[Finding] = field(default_factory=list)
    reached: list[Finding] = field(default_factory=list)
    deadlocks: list[Key] = field(default_factory=list)  # among the states that were expanded
    by_action: Counter[str] = field(default_factory=Counter)


class Communicator:
    """Collective operations between the processes of a search. This base class serves a single process."""

    size = 1

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        """Return the state components that any process newly discovered, in the same order in every process."""
        return parts

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        """Send each reached state to the process responsible for it, and return the states assigned to this process."""
        return reached

    def add_up(self, level: Level) -> Level:
        """Return the counts and findings at the current search depth, combined over all processes."""
        return level


@dataclass(eq=False)
class BreadthFirst(BaseSearch):
    """A breadth-first search that stores full states. ``levels`` lists this process's share of them by depth."""

    communicator: Communicator = field(default_factory=Communicator)
    levels: list[list[Key]] = field(default_factory=list)
    seen: set[Key] = field(default_factory=set)
    frontier: list[Key] = field(default_factory=list)
    nearest_deadlocks: list[Key] = field(default_factory=list)
    last: Level = field(default_factory=Level)  # summed over all workers

    def shortest_path(self, key: Key) -> Path:
        """Return a shortest path to a visited state."""
        return path_through_orbits(self.system, chain_to(self.system, self.levels, key))

    def path_to(self, finding: Finding) -> Path:
        shows = self.checker.step_predicate(finding.property_index)
        return path_through_orbits(self.system, chain_to(self.system, self.levels, finding.key), finding.action, shows)

    def run(self, fork: Callable[[BreadthFirst], None] | None = None) -> None:
        """Run the search, or resume it in a forked worker. Until workers exist, ``fork`` is called at each depth."""
        if not self.levels:
            self._start()
        while not self.last.violations:
            if fork is not None and self.communicator.size == 1:
                fork(self)
            if not self._expand_level():
                break
            self._report_progress(self.last.new)

    def _start(self) -> None:
        self.frontier = list(self.system.canonical(set(self.system.initial())))
        self.seen = set(self.frontier)
        self.starts = len(self.frontier)
        self._record_level(Level(new=self.starts, violations=list(self.checker.states(self.frontier))))

    def _expand_level(self) -> bool:
        """Expand the frontier and check the new states. Return False if the search is over."""
        timeout = self.clock.stop_reason if self.last.timed_out else None
        self.stopped = self._depth_limit(self.depth) or self._state_limit() or timeout
        if self.stopped is not None:
            return False
        # Workers wait for each other, so with several of them the clock is only checked between levels.
        check = self.clock.check if self.communicator.size == 1 else no_deadline
        known = set(self.checker.reached)
        level = Level()
        try:
            reached = self.system.expand(self.frontier, self.communicator.agree, check, self.beyond.on_cut)
            level.deadlocks, level.violations = self.checker.ends(self.frontier)
            level.violations += self.beyond.take_findings()
            if self.checker.checks_steps:
                level.violations += self.checker.steps(self.frontier)
            self.observer.expanded(self.frontier, reached, check)
        except OutOfTime:
            self.stopped = self.clock.stop_reason
            return False
        self.frontier = self._new_states(reached, level)
        level.new = len(self.frontier)
        level.violations += self.checker.states(self.frontier)
        level.reached = [each for index, each in self.checker.reached.items() if index not in known]
        level.timed_out = self.clock.is_over
        self._record_level(self.communicator.add_up(level))
        return self.last.new > 0

    def _new_states(self, reached: dict[str, set[Key]], level: Level) -> list[Key]:
        """Return the states that were not seen before, and mark them as seen."""
        system = self.system
        seen = self.seen
        if self.communicator.size > 1:
            reached = self.communicator.share(self._candidates(reached))
        new: list[Key] = []
        for name in sorted(reached):
            keys = reached[name] - seen  # not -=, which may iterate over all of ``seen``
            if self.communicator.size == 1 and system.is_symmetric:
                keys = system.canonical(keys) - seen
            seen |= keys
            new += keys
            level.by_action[name] = len(keys)
        return new

    def _candidates(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        """Return the states that may be new, each under its first name only, so that it is sent to its owner once."""
        candidates = {}
        listed: set[Key] = set()
        for name in sorted(reached):
            keys = reached[name] - listed - self.seen
            listed |= keys
            candidates[name] = self.system.canonical(keys)
        return candidates

    def _record_level(self, level: Level) -> None:
        self.last = level
        self.levels.append(self.frontier)
        self.distinct += level.new
        self.deadlocks += len(level.deadlocks)
        self.nearest_deadlocks = self.nearest_deadlocks or level.deadlocks
        self.by_action += level.by_action
        if level.new:
            self.depth += 1
        self.checker.record_reached(level.reached)
