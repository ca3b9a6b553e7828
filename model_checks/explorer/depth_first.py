"""Depth-first search. Its counterexamples are seldom the shortest.

Each state (under symmetry, each orbit) is expanded once, so an exhaustive run agrees with breadth-first search. With
``max_depth``, a state first reached at that depth is never expanded, even if a shorter path leads to it; such a run is
not exhaustive.
"""

from __future__ import annotations

from model_checks.explorer.search import PathSearch
from model_checks.explorer.transition_system import Key, Successor, name_of

STEPS_PER_CLOCK_CHECK = 4096
"""Steps between clock checks and progress reports."""


class DepthFirst(PathSearch):
    """A search that follows one path to its end and then backtracks."""

    _visits = 0
    _depth_cut: str | None = None  # set if ``max_depth`` left some successors unvisited

    def run(self) -> None:
        starts = self.system.initial()
        self.starts = len(starts)
        for key in starts:
            if self._is_new(key):
                self._search_from(key)
            if self.stopped is not None or self.violated is not None:
                break
        self.stopped = self.stopped or self._depth_cut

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
        steps = self.system.steps(keys[-1])
        for step in steps:
            self.tally.count(name_of(step.action), step.bound)
        pending.append(steps[::-1])
        if self._check(keys, actions) or self._is_over():
            return True
        if steps and (limit := self._depth_limit(len(keys))):
            self._depth_cut = limit
            pending[-1] = []
        return False

    def _is_over(self) -> bool:
        self.stopped = self._state_limit()
        self._visits += 1
        if self._visits % STEPS_PER_CLOCK_CHECK == 0:
            self._report_progress(0)
            if self.clock.is_over:
                self.stopped = self.clock.stop_reason
        return self.stopped is not None
