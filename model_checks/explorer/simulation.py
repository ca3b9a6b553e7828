"""Simulation: random runs from a seed, for models that are too large for a complete search.

Theory of operation
-------------------
A run begins in an initial state and takes one random step after the other, up to a number of states; then the next run
begins. Each action name has a *weight*: first a name is drawn among those that are enabled, by weight, then one of its
actions. So rare but decisive actions can be made likely, and frequent but idle ones rare; an action with weight 0 is
never taken. A weight for an unknown name is refused, if the specification lists its names. Steps that lead outside the
bounds are counted and not taken.

The same seed gives the same runs: the specification lists steps in a fixed order, and there is one random generator.
The path to a violation is not the shortest. A run without a violation proves nothing, so the verdict is then unknown;
but the result says how many different states were met, which actions were taken and which ``Sometimes`` were reached.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from model_checks.explorer.limits import Clock, Limits
from model_checks.explorer.path_search import OnePath
from model_checks.explorer.progress import Listener, Progress, silent
from model_checks.explorer.property_checker import Judge
from model_checks.explorer.specification import Named
from model_checks.explorer.transition_system import ExplorerError, Key, Successor, System, name_of

STATES_PER_RUN = 100
"""States of a run, unless ``max_depth`` says otherwise: twice the depth of models that are exhaustible."""

WEIGHT_MAX = 1_000_000
"""The greatest weight of an action: beside it, one of weight 1 hardly ever happens, and no sum of weights overflows."""

RUNS_PER_LINE = 64
"""Runs between two lines of progress."""


class Simulation(OnePath):
    """Many runs. Afterwards: ``runs``, ``distinct``, ``depth``, ``violation``, ``path``, ``witnesses``."""

    def __init__(
        self,
        system: System,
        judge: Judge,
        limits: Limits,
        clock: Clock,
        *,
        runs: int,
        seed: int,
        weights: Mapping[str, float] | None = None,
        told: Listener = silent,
    ) -> None:
        if runs < 1:
            raise ExplorerError(f"{runs} runs: at least one is needed")
        super().__init__(system, judge, limits, clock, told)
        self.wanted = runs
        self.runs = 0
        self._weights = dict(weights or {})
        self._check_weights()
        self._random = Random(seed)

    def _check_weights(self) -> None:
        specification, constants = self.system.specification, self.system.constants
        known = list(specification.action_names(constants)) if isinstance(specification, Named) else None
        for name, weight in self._weights.items():
            if known is not None and name not in known:
                raise ExplorerError(f"a weight for {name}: there is no action {name}; there are: {', '.join(known)}")
            if not 0 <= weight <= WEIGHT_MAX:  # also refuses nan
                raise ExplorerError(f"the weight of {name} is {weight:g}: weights are from 0 to {WEIGHT_MAX:,}")

    def run(self) -> None:
        starts = self.system.initial()
        while starts and self.runs < self.wanted and self.violation is None and self.stopped is None:
            self._one(self._random.choice(starts))
            self.runs += 1
            if self.runs % RUNS_PER_LINE == 0:
                self.told(Progress(self.distinct, self.wanted - self.runs, self.depth, self.clock.seconds))
            if self.clock.is_over:
                self.stopped = self.clock.why
            if self.limits.max_states is not None and self.distinct >= self.limits.max_states:
                self.stopped = f"{self.limits.max_states:,} states"

    def _one(self, key: Key) -> None:
        keys: list[Key] = [key]
        actions: list[object] = []
        self._meet(key, None)
        while not self._judged(keys, actions) and len(keys) < (self.limits.max_depth or STATES_PER_RUN):
            step = self._drawn(self.system.steps(keys[-1]))
            if step is None:
                return
            keys.append(step.key)
            actions.append(step.action)
            self._meet(step.key, step)
            self.depth = max(self.depth, len(keys))

    def _meet(self, key: Key, step: Successor | None) -> None:
        self.depth = max(self.depth, 1)
        (canonical,) = self.system.canonical({key})
        if canonical not in self._seen:
            self._seen.add(canonical)
            self.distinct += 1
            if step is not None:
                self.by_action[name_of(step.action)] += 1

    def _drawn(self, steps: list[Successor]) -> Successor | None:
        """One of the steps, or None if there is none to take."""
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
