"""Seeded random runs, for models that are too large to search exhaustively.

Each step draws an enabled action name by *weight*, then one action with that name. Weight 0 disables a name. Steps that
exceed the bounds are counted but not taken. The same seed gives the same runs.

Counterexamples are not the shortest. Finding no violation proves nothing, so the verdict is then unknown.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from model_checks.explorer.limits import Clock, Limits, Progress, ProgressCallback, ignore_progress
from model_checks.explorer.property_checker import PropertyChecker
from model_checks.explorer.search import PathSearch
from model_checks.explorer.specification import Named
from model_checks.explorer.transition_system import ExplorerError, Key, Successor, System, name_of

STATES_PER_RUN = 100
"""Default length of a run: twice the depth of the models that can be searched exhaustively."""

WEIGHT_MAX = 1_000_000
"""Large enough to make weight 1 negligible, and small enough that sums cannot overflow."""

RUNS_PER_REPORT = 64


class Simulation(PathSearch):
    """A series of random runs from the initial states."""

    def __init__(
        self,
        system: System,
        checker: PropertyChecker,
        limits: Limits,
        clock: Clock,
        *,
        runs: int,
        seed: int,
        weights: Mapping[str, float] | None = None,
        on_progress: ProgressCallback = ignore_progress,
    ) -> None:
        if runs < 1:
            raise ExplorerError(f"invalid number of runs {runs}; expected at least 1")
        super().__init__(system, checker, limits, clock, on_progress)
        self.max_runs = runs
        self.runs = 0
        self._weights = dict(weights or {})
        self._check_weights()
        self._random = Random(seed)
        self._seen: set[Key] = set()

    def _check_weights(self) -> None:
        specification, constants = self.system.specification, self.system.constants
        known = list(specification.action_names(constants)) if isinstance(specification, Named) else None
        for name, weight in self._weights.items():
            if known is not None and name not in known:
                raise ExplorerError(f"weight for unknown action {name}; expected one of {', '.join(known)}")
            if not 0 <= weight <= WEIGHT_MAX:  # also rejects NaN
                raise ExplorerError(f"invalid weight {weight:g} for {name}; expected 0 to {WEIGHT_MAX:,}")

    def run(self) -> None:
        starts = self.system.initial()
        while starts and self.runs < self.max_runs and self.violation is None and self.stopped is None:
            self._run_once(self._random.choice(starts))
            self.runs += 1
            if self.runs % RUNS_PER_REPORT == 0:
                self.on_progress(Progress(self.distinct, self.max_runs - self.runs, self.depth, self.clock.seconds))
            if self.clock.is_over:
                self.stopped = self.clock.stop_reason
            if self.limits.max_states is not None and self.distinct >= self.limits.max_states:
                self.stopped = f"{self.limits.max_states:,} states"

    def _run_once(self, key: Key) -> None:
        keys: list[Key] = [key]
        actions: list[object] = []
        self._count(key, None)
        while not self._check(keys, actions) and len(keys) < (self.limits.max_depth or STATES_PER_RUN):
            step = self._draw(self.system.steps(keys[-1]))
            if step is None:
                return
            keys.append(step.key)
            actions.append(step.action)
            self._count(step.key, step)
            self.depth = max(self.depth, len(keys))

    def _count(self, key: Key, step: Successor | None) -> None:
        self.depth = max(self.depth, 1)
        (canonical,) = self.system.canonical({key})
        if canonical not in self._seen:
            self._seen.add(canonical)
            self.distinct += 1
            if step is not None:
                self.by_action[name_of(step.action)] += 1

    def _draw(self, steps: list[Successor]) -> Successor | None:
        """Draw a step by weight, or return None if none can be taken."""
        by_name: dict[str, list[Successor]] = {}
        for step in steps:
            name = name_of(step.action)
            if step.bound is not None:
                self.tally.generated[name] += 1
                self.tally.cut[step.bound] += 1
            elif self._weights.get(name, 1.0) > 0:
                by_name.setdefault(name, []).append(step)
        if not by_name:
            return None
        names = list(by_name)
        (name,) = self._random.choices(names, [self._weights.get(name, 1.0) for name in names])
        self.tally.generated[name] += 1
        return self._random.choice(by_name[name])
