"""Breadth first: every state within the bounds, level by level, and the shortest path to a violation.

Theory of operation
-------------------
A *level* is the set of states whose shortest path has the same length. The search expands one level at a time; the new
states that it reaches are the next level. A level is completed before it is judged, so the answer does not depend on
the order within it: the level with the first violation is the last, and the counts include all of it. For each action,
the search counts the states that it was the first to reach; within a level, the first action by name counts.

The same code runs in one process and in several. With several, each process keeps and expands the states that it
*owns*. After each expansion the processes send each other the states that they do not own, and agree how to continue,
all through a ``Crew`` (see ``workers``). A crew of one has nothing to send. Each state of a level has one owner, so
neither the counts nor the counterexample depend on the number of processes.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Protocol

from model_checks.explorer.limits import Clock, Limits, OutOfTime
from model_checks.explorer.progress import Listener, Progress, silent
from model_checks.explorer.property_checker import Judge, Seen, Violation
from model_checks.explorer.transition_system import Key, System, unhurried


@dataclass
class Level:
    """The results of a level, of this process or of all together."""

    new: int = 0
    late: bool = False  # the time limit was reached meanwhile
    violations: list[Violation] = field(default_factory=list)
    reached: dict[int, Seen] = field(default_factory=dict)
    by_action: Counter[str] = field(default_factory=Counter)


class Crew(Protocol):
    """All processes of a search."""

    size: int

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]: ...

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        """Send each process the states that it owns. Returns the states of this process, from all."""
        ...

    def add_up(self, level: Level) -> Level:
        """The results of all processes together."""
        ...


class Alone:
    """A crew of one."""

    size = 1

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        return parts

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        return reached

    def add_up(self, level: Level) -> Level:
        return level


class Hiring(Protocol):
    """Decides after a level whether the search continues in several processes."""

    def __call__(self, search: BreadthFirst) -> Crew | None: ...


class BreadthFirst:
    """One search. Afterwards: ``levels`` (this process's share), ``distinct``, ``depth``, ``violations``, ``stopped``.

    ``by_action`` counts the states first reached by each name. ``stopped`` is None if nothing ended the search early.
    """

    def __init__(self, system: System, judge: Judge, limits: Limits, clock: Clock, told: Listener = silent) -> None:
        self.system = system
        self.judge = judge
        self.limits = limits
        self.clock = clock
        self.told = told
        self.crew: Crew = Alone()
        self.levels: list[list[Key]] = []
        self.seen: set[Key] = set()
        self.frontier: list[Key] = []
        self.distinct = 0
        self.queue = 0  # states of the last level, of all workers
        self.depth = 0
        self.by_action: Counter[str] = Counter()
        self.violations: list[Violation] = []
        self.stopped: str | None = None
        self.expanded = -1  # the level that was expanded last
        self._late = False

    def run(self, hiring: Hiring | None = None) -> None:
        """Search; in a worker that was forked during the search, continue it."""
        if not self.levels:
            self._begin()
        while self.stopped is None and not self.violations:
            if hiring is not None and self.crew.size == 1:
                crew = hiring(self)
                if crew is not None:
                    self.crew, hiring = crew, None
            if not self._level():
                break
            self.told(Progress(self.distinct, self.queue, self.depth, self.clock.seconds))

    def _begin(self) -> None:
        self.frontier = list(self.system.canonical(set(self.system.initial())))
        self.seen = set(self.frontier)
        level = Level(new=len(self.frontier))
        self._judge_states(level)
        self._take(level)

    def _level(self) -> bool:
        """Expand the frontier and judge what is new. False if the search ends."""
        if stopped := self._limit():
            self.stopped = stopped
            return False
        # In a crew no process may stop within a level, since the others wait for it: the clock is read between levels.
        look = self.clock.look if self.crew.size == 1 else unhurried
        try:
            reached = self.system.expand(self.frontier, self.crew.agree, look)
            level = Level()
            if self.judge.judges_steps:
                level.violations += self.judge.steps(self.frontier)
        except OutOfTime:
            self.stopped = self.clock.why
            return False
        self.frontier = self._new(reached, level)
        level.new = len(self.frontier)
        self._judge_states(level)
        level.late = self.clock.is_over
        level = self.crew.add_up(level)
        self.expanded = len(self.levels) - 1
        if not level.new:
            self.violations = level.violations
            self.judge.reached.update(level.reached)
            return False
        self._take(level)
        return True

    def _limit(self) -> str | None:
        """The limit that forbids to expand the frontier, or None."""
        limits = self.limits
        if limits.max_depth is not None and self.depth >= limits.max_depth:
            return f"depth {limits.max_depth}"
        if limits.max_states is not None and self.distinct >= limits.max_states:
            return f"{limits.max_states:,} states"
        return self.clock.why if self._late else None

    def _new(self, reached: dict[str, set[Key]], level: Level) -> list[Key]:
        """The states that were not seen before. They are marked as seen."""
        system, seen = self.system, self.seen
        if self.crew.size > 1:
            reached = self.crew.share({name: system.canonical(keys - seen) for name, keys in reached.items()})
        new: list[Key] = []
        for name in sorted(reached):
            keys = reached[name] - seen  # not -=, which may iterate over all of ``seen``
            if self.crew.size == 1 and system.is_symmetric:
                keys = system.canonical(keys) - seen
            seen |= keys
            new += keys
            level.by_action[name] = len(keys)
        return new

    def _judge_states(self, level: Level) -> None:
        level.violations += self.judge.states(self.frontier)
        level.reached = dict(self.judge.reached)

    def _take(self, level: Level) -> None:
        self.levels.append(self.frontier)
        self.distinct += level.new
        self.queue = level.new
        self.by_action += level.by_action
        if level.new:
            self.depth += 1
        self._late = level.late
        self.judge.reached.update(level.reached)
        self.violations = level.violations
