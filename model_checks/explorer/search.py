"""Base classes of the single-process searches: bounded memory, depth-first and simulation."""

from __future__ import annotations

from collections import Counter

from model_checks.explorer.limits import Clock, Limits, ProgressCallback
from model_checks.explorer.property_checker import PropertyChecker, Violation
from model_checks.explorer.result import Path
from model_checks.explorer.transition_system import Key, System, Tally


class Search:
    """The inputs and results of a single-process search."""

    def __init__(
        self, system: System, checker: PropertyChecker, limits: Limits, clock: Clock, on_progress: ProgressCallback
    ) -> None:
        self.system = system
        self.checker = checker
        self.limits = limits
        self.clock = clock
        self.on_progress = on_progress
        self.distinct = 0
        self.depth = 0
        self.by_action: Counter[str] = Counter()
        self.tally = Tally()
        self.violation: Violation | None = None
        self.path: Path | None = None  # to the violation
        self.witnesses: dict[int, Path] = {}  # by index of the ``Sometimes`` property
        self.stopped: str | None = None  # the reason, if the search ended early


class PathSearch(Search):
    """Base class of depth-first search and simulation, which know the path to the current state."""

    def _check(self, keys: list[Key], actions: list[object]) -> bool:
        """Check the last state of the path and the steps from it. Return True if a property is violated."""
        known = set(self.checker.reached)
        violation = self.checker.least(self.checker.states(keys[-1:]))
        if violation is None and self.checker.checks_steps:
            violation = self.checker.least(self.checker.steps(keys[-1:]))
        for index in self.checker.reached.keys() - known:
            self.witnesses[index] = self._path(keys, actions, self.checker.reached[index].action)
        if violation is None:
            return False
        self.violation = violation
        self.path = self._path(keys, actions, violation.action)
        return True

    def _path(self, keys: list[Key], actions: list[object], last: object | None) -> Path:
        """Return the current path, extended by the action ``last`` if there is one."""
        if last is not None:
            (after,) = {step.key for step in self.system.steps(keys[-1]) if step.action == last}
            keys, actions = [*keys, after], [*actions, last]
        return Path(tuple(map(self.system.decode, keys)), tuple(actions))
