"""Seeded random runs, for models that are too large to search exhaustively.

Each step draws an enabled action name by *weight*, then one action with that name. Weight 0 disables a name. Steps that
exceed the bounds are counted but not taken. The same seed gives the same runs.

Counterexamples are not the shortest. Finding no violation proves nothing, so the verdict is then unknown.
"""

from collections.abc import Mapping
from random import Random

from telegraft.model_checks.explorer.notation import action_name, suggestion
from telegraft.model_checks.explorer.search.search_base import PathSearch
from telegraft.model_checks.explorer.specification import NamesActions
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError, Key, Successor

STATES_PER_RUN = 100
"""Default length of a run: twice the depth of the models that can be searched exhaustively."""

WEIGHT_MAX = 1_000_000
"""Large enough to make weight 1 negligible, and small enough that sums cannot overflow."""

RUNS_PER_REPORT = 64


class Simulation(PathSearch):
    """A series of random runs from the initial states. ``starts`` counts the runs."""

    def run(self, runs: int, seed: int, weights: Mapping[str, float], *, keep_runs: bool = False) -> None:
        if runs < 1:
            raise ExplorerError(f"invalid number of runs {runs}; expected at least 1")
        self._check_weights(weights)
        self._weights = weights
        self._offered: set[str] = set()  # the names of the actions that were enabled
        self._random = Random(seed)
        initial = self.system.initial()
        while initial and self.starts < runs and self.violated is None and self.stopped is None:
            self._run_once(self._random.choice(initial))
            self.starts += 1
            if keep_runs:
                self.runs.append(self.path or self._path_of(self._trail))
            if self.starts % RUNS_PER_REPORT == 0:
                self._report_progress(runs - self.starts)
            self.stopped = self._state_limit() or (self.clock.stop_reason if self.clock.is_over else None)
        self.stopped = self.stopped or f"{self.starts:,} random runs"
        for name in sorted(weights.keys() - self._offered):
            advice = suggestion(name, self._offered)
            self.warnings.append(f"the weight of {name} had no effect, because no such action was enabled; {advice}")

    def _check_weights(self, weights: Mapping[str, float]) -> None:
        specification = self.system.specification
        constants = self.system.constants
        known = list(specification.action_names(constants)) if isinstance(specification, NamesActions) else None
        for name, weight in weights.items():
            if known is not None and name not in known:
                raise ExplorerError(f"weight for unknown action {name}; expected one of {', '.join(known)}")
            if not 0 <= weight <= WEIGHT_MAX:  # also rejects NaN
                raise ExplorerError(f"invalid weight {weight:g} for {name}; expected 0 to {WEIGHT_MAX:,}")

    def _run_once(self, key: Key) -> None:
        self._trail = []
        is_new = self._is_new(key)
        step = Successor(None, key, None)
        while not self._enter(step, is_new=is_new) and len(self._trail) < (self.limits.max_depth or STATES_PER_RUN):
            drawn = self._draw(self.system.steps(step.key, self.beyond.on_cut))
            if self.report_first(self.beyond.take_findings()) or drawn is None:
                return
            step = drawn
            is_new = self._is_new(step.key)
            if is_new:
                self.by_action[action_name(step.action)] += 1

    def _draw(self, steps: list[Successor]) -> Successor | None:
        """Choose a random step, weighted by action name, or return None if none can be taken."""
        by_name: dict[str, list[Successor]] = {}
        for step in steps:
            name = action_name(step.action)
            if self._weights:
                self._offered.add(name)
            if step.bound is not None:
                self.tally.count(name, step.bound)
            elif self._weights.get(name, 1.0) > 0:
                by_name.setdefault(name, []).append(step)
        if not by_name:
            return None

        names = list(by_name)
        (name,) = self._random.choices(names, [self._weights.get(name, 1.0) for name in names])
        drawn = self._random.choice(by_name[name])
        self.tally.generated[name] += 1
        return drawn
