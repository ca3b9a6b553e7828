"""Depth-first search. Its counterexamples are seldom the shortest.

Each state (under symmetry, each orbit) is expanded once, so an exhaustive run agrees with breadth-first search. With
``max_depth``, a state first reached at that depth is never expanded, even if a shorter path leads to it; such a run is
not exhaustive.
"""

from telegraft.model_checks.explorer.notation import action_name
from telegraft.model_checks.explorer.search.search_base import PathSearch
from telegraft.model_checks.explorer.transitions.transition_system import Successor

STEPS_PER_CLOCK_CHECK = 4096
"""Steps between clock checks and progress reports."""


class DepthFirst(PathSearch):
    """A search that follows one path to its end and then backtracks."""

    def run(self) -> None:
        starts = self.system.initial()
        self.starts = len(starts)
        depth_cut = None  # set if ``max_depth`` left some successors unvisited
        # The steps still to try: into the initial states, and from each state of the current path.
        pending = [iter([Successor(None, key, None) for key in starts])]
        while pending:
            step = next(pending[-1], None)
            if step is None:
                pending.pop()
                del self._trail[-1:]
            elif step.bound is None and self._is_new(step.key):
                if self._trail:
                    self.by_action[action_name(step.action)] += 1
                steps = self.system.steps(step.key, self.beyond.on_cut)
                for each in steps:
                    self.tally.count(action_name(each.action), each.bound)
                self._observe([step.key])
                if self._enter(step) or self._is_over():
                    break
                if steps and (limit := self._depth_limit(len(self._trail))):
                    depth_cut = limit
                    steps = []
                pending.append(iter(steps))
        self.stopped = self.stopped or depth_cut

    def _is_over(self) -> bool:
        self.stopped = self._state_limit()
        if self.distinct % STEPS_PER_CLOCK_CHECK == 0:
            self._report_progress(0)
            if self.clock.is_over:
                self.stopped = self.clock.stop_reason
        return self.stopped is not None
