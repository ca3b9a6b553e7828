"""Base classes of the searches, which hold their inputs and collect their results."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from model_checks.explorer.limits import Clock, Limits, Progress, ProgressCallback
from model_checks.explorer.property_checker import PropertyChecker
from model_checks.explorer.result import Path
from model_checks.explorer.transition_system import Key, System, Tally


@dataclass(eq=False)
class BaseSearch:
    """The inputs and results of a search."""

    system: System
    checker: PropertyChecker
    limits: Limits
    clock: Clock
    on_progress: ProgressCallback

    starts: int = 0  # initial states; they count as generated
    distinct: int = 0
    depth: int = 0
    by_action: Counter[str] = field(default_factory=Counter)  # new states per action name
    tally: Tally = field(default_factory=Tally)
    violated: int | None = None  # index of the violated property
    path: Path | None = None  # to the violation
    witnesses: dict[int, Path] = field(default_factory=dict)  # by index of the ``Sometimes`` property
    stopped: str | None = None  # the reason, if the search ended early
    collision_probability: float = 0.0
    worker_peaks_bytes: list[int] = field(default_factory=list)  # peak RSS of each forked worker

    def _report_progress(self, queue: int) -> None:
        self.on_progress(Progress(self.distinct, queue, self.depth, self.clock.seconds))

    def _state_limit(self) -> str | None:
        """Return the reason to stop if ``max_states`` is reached."""
        limit = self.limits.max_states
        return f"{limit:,} states" if limit is not None and self.distinct >= limit else None

    def _depth_limit(self, depth: int) -> str | None:
        """Return the reason to stop if ``depth`` reaches ``max_depth``."""
        limit = self.limits.max_depth
        return f"depth {limit}" if limit is not None and depth >= limit else None


@dataclass(eq=False)
class PathSearch(BaseSearch):
    """Base class of depth-first search and simulation, which know the path to the current state."""

    _seen: set[Key] = field(default_factory=set)

    def _is_new(self, key: Key) -> bool:
        """Count a state, and return whether it (under symmetry, its orbit) is seen for the first time."""
        (canonical,) = self.system.canonical({key})
        if canonical in self._seen:
            return False
        self._seen.add(canonical)
        self.distinct += 1
        return True

    def _check(self, keys: list[Key], actions: list[object]) -> bool:
        """Check the last state of the path and the steps from it. Return True if a property is violated."""
        known = set(self.checker.reached)
        violation = self.checker.first_violation(self.checker.states(keys[-1:]))
        if violation is None and self.checker.checks_steps:
            violation = self.checker.first_violation(self.checker.steps(keys[-1:]))
        for index in self.checker.reached.keys() - known:
            self.witnesses[index] = self._path(keys, actions, self.checker.reached[index].action)
        if violation is None:
            return False
        self.violated = violation.property_index
        self.path = self._path(keys, actions, violation.action)
        return True

    def _path(self, keys: list[Key], actions: list[object], last: object | None) -> Path:
        """Return the current path, extended by the action ``last`` if there is one."""
        if last is not None:
            (after,) = {step.key for step in self.system.steps(keys[-1]) if step.action == last}
            keys, actions = [*keys, after], [*actions, last]
        return Path(tuple(map(self.system.decode, keys)), tuple(actions))
