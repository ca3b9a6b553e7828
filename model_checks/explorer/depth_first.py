"""Depth-first search. Its counterexamples are seldom the shortest.

Each state (under symmetry, each orbit) is expanded once, so an exhaustive run agrees with breadth-first search. With
``max_depth``, a state first reached at that depth is never expanded, even if a shorter path leads to it; such a run is
not exhaustive.
"""

from __future__ import annotations

from model_checks.explorer.limits import Clock, Limits, Progress, ProgressCallback, ignore_progress
from model_checks.explorer.property_checker import PropertyChecker
from model_checks.explorer.search import PathSearch
from model_checks.explorer.transition_system import Key, Successor, System, name_of

STEPS_PER_CLOCK_CHECK = 4096
"""Steps between clock checks and progress reports."""


class DepthFirst(PathSearch):
    """A search that follows one path to its end and then backtracks."""

    def __init__(
        self,
        system: System,
        checker: PropertyChecker,
        limits: Limits,
        clock: Clock,
        on_progress: ProgressCallback = ignore_progress,
    ) -> None:
        super().__init__(system, checker, limits, clock, on_progress)
        self.cut_by_depth = False  # some states have successors that were not visited
        self._seen: set[Key] = set()
        self._taken = 0

    def run(self) -> None:
        for key in self.system.initial():
            if self._is_new(key):
                self._search_from(key)
            if self.stopped is not None or self.violation is not None:
                return

    def _is_new(self, key: Key) -> bool:
        canonical = next(iter(self.system.canonical({key})))
        if canonical in self._seen:
            return False
        self._seen.add(canonical)
        self.distinct += 1
        return True

    def _search_from(self, start: Key) -> None:
        keys: list[Key] = [start]
        actions: list[object] = []
        pending: list[list[Successor]] = []
        if self._visit(keys, actions, pending):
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
            if self._visit(keys, actions, pending):
                return

    def _visit(self, keys: list[Key], actions: list[object], pending: list[list[Successor]]) -> bool:
        """Check the last state of the path and push its successors. Return True if the search is over."""
        self.depth = max(self.depth, len(keys))
        pending.append(self._steps(keys[-1]))
        if self._check(keys, actions) or self._is_over():
            return True
        if self.limits.max_depth is not None and len(keys) >= self.limits.max_depth and pending[-1]:
            self.cut_by_depth = True
            pending[-1] = []
        return False

    def _steps(self, key: Key) -> list[Successor]:
        """Count the successors of a state and return them in reverse order."""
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
        if self._taken % STEPS_PER_CLOCK_CHECK == 0:
            self.on_progress(Progress(self.distinct, 0, self.depth, self.clock.seconds))
            if self.clock.is_over:
                self.stopped = self.clock.stop_reason
        return self.stopped is not None
