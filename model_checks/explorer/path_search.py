"""The common part of depth-first search and random runs: they know the path to the state that they judge."""

from __future__ import annotations

from model_checks.explorer.limits import Clock, Limits
from model_checks.explorer.progress import Listener
from model_checks.explorer.property_checker import Judge
from model_checks.explorer.result import Path
from model_checks.explorer.search import Search
from model_checks.explorer.transition_system import Key, System


class OnePath(Search):
    """One search. Afterwards: ``distinct``, ``depth`` (states on the longest path), ``violation``, ``path``,
    ``witnesses``, ``stopped``."""

    def __init__(self, system: System, judge: Judge, limits: Limits, clock: Clock, told: Listener) -> None:
        super().__init__(system, judge, limits, clock, told)
        self._seen: set[Key] = set()

    def _judged(self, keys: list[Key], actions: list[object]) -> bool:
        """Judge the last state of the path, and the steps from it. True if a property is violated."""
        known = set(self.judge.reached)
        violation = self.judge.least(self.judge.states(keys[-1:]))
        if violation is None and self.judge.judges_steps:
            violation = self.judge.least(self.judge.steps(keys[-1:]))
        for place in self.judge.reached.keys() - known:
            self.witnesses[place] = self._path(keys, actions, self.judge.reached[place].action)
        if violation is None:
            return False
        self.violation = violation
        self.path = self._path(keys, actions, violation.action)
        return True

    def _path(self, keys: list[Key], actions: list[object], last: object | None) -> Path:
        """The path that the search is on, and one step further if there is a last action."""
        if last is not None:
            (after,) = {step.key for step in self.system.steps(keys[-1]) if step.action == last}
            keys, actions = [*keys, after], [*actions, last]
        return Path(tuple(map(self.system.decode, keys)), tuple(actions))
