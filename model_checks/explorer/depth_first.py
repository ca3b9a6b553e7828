"""Depth first: follow one path to its end, then backtrack. The path to a violation is at hand, and seldom short.

Theory of operation
-------------------
The search keeps the current path and the states that it has seen, the latter canonical under symmetry. A seen state is
not expanded again, so every state within the bounds is visited once, and an exhaustive run gives the same answer as
breadth-first. With ``max_depth`` it may not: a state that is first reached at this depth is not expanded, even if a
shorter path leads to it. Such a run is not exhaustive.
"""

from __future__ import annotations

from model_checks.explorer.limits import Clock, Limits
from model_checks.explorer.path_search import OnePath
from model_checks.explorer.progress import Listener, Progress, silent
from model_checks.explorer.property_checker import Judge
from model_checks.explorer.transition_system import Key, Successor, System, name_of

STEPS_PER_LOOK = 4096
"""Steps between two checks of the clock, and between two lines of progress."""


class DepthFirst(OnePath):
    """One search."""

    def __init__(self, system: System, judge: Judge, limits: Limits, clock: Clock, told: Listener = silent) -> None:
        super().__init__(system, judge, limits, clock, told)
        self.cut_by_depth = False  # some states have successors that were not visited
        self._taken = 0

    def run(self) -> None:
        for key in self.system.initial():
            if self._is_new(key):
                self._below(key)
            if self.stopped is not None or self.violation is not None:
                return

    def _is_new(self, key: Key) -> bool:
        canonical = next(iter(self.system.canonical({key})))
        if canonical in self._seen:
            return False
        self._seen.add(canonical)
        self.distinct += 1
        return True

    def _below(self, start: Key) -> None:
        keys: list[Key] = [start]
        actions: list[object] = []
        pending: list[list[Successor]] = []
        if self._ends_at(keys, actions, pending):
            return
        while keys:
            if not pending[-1]:
                pending.pop()
                keys.pop()
                if actions:
                    actions.pop()
                continue
            step = pending[-1].pop()
            if step.key is None or not self._is_new(step.key):
                continue
            self.by_action[name_of(step.action)] += 1
            keys.append(step.key)
            actions.append(step.action)
            if self._ends_at(keys, actions, pending):
                return

    def _ends_at(self, keys: list[Key], actions: list[object], pending: list[list[Successor]]) -> bool:
        """Judge the last state of the path, and list its successors. Returns True if the search is over."""
        self.depth = max(self.depth, len(keys))
        pending.append(self._steps(keys[-1]))
        if self._judged(keys, actions) or self._is_over():
            return True
        if self.limits.max_depth is not None and len(keys) >= self.limits.max_depth and pending[-1]:
            self.cut_by_depth = True
            pending[-1] = []
        return False

    def _steps(self, key: Key) -> list[Successor]:
        """The successors of a state, the first action last."""
        steps = self.system.steps(key)
        for step in steps:
            self.tally.generated[name_of(step.action)] += 1
            if step.bound is not None:
                self.tally.cut[step.bound] += 1
        return steps[::-1]

    def _is_over(self) -> bool:
        limits = self.limits
        if limits.max_states is not None and self.distinct >= limits.max_states:
            self.stopped = f"{limits.max_states:,} states"
        self._taken += 1
        if self._taken % STEPS_PER_LOOK == 0:
            self.told(Progress(self.distinct, 0, self.depth, self.clock.seconds))
            if self.clock.is_over:
                self.stopped = self.clock.why
        return self.stopped is not None
