"""Runs checks of a process at a later time, when all of its tasks wait. A pause of the process defers them."""

import math
from collections.abc import Callable

from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.cluster.outcome import Journal

INSTANT_S = 1e-7
"""Longer than any rounding error, and shorter than any latency."""


class Watch:
    """Schedules the checks of one process. The clock runs them only when no task can run."""

    def __init__(self, name: str, process: NodeProcess, journal: Journal) -> None:
        self.name = name
        self.process = process
        self.clock = process.clock
        self.journal = journal

    def fail(self, name: str, detail: str) -> None:
        if self.process.is_running:
            self.journal.fail_internally(name, f"{self.name} {detail}", self.process.node_id)

    def after(self, time_s: float, check: Callable[[], None], grace_s: float = 0.0) -> None:
        """Call ``check`` when the process has run for ``grace_s`` after this time, and has done all that it can."""
        if time_s < math.inf:
            self.clock.call_at(max(time_s, self.clock.now) + grace_s + INSTANT_S, self._run, check, grace_s)

    def _run(self, check: Callable[[], None], grace_s: float) -> None:
        process = self.process
        if not process.is_running:
            return
        if process.is_paused or process.resumed_s + grace_s >= self.clock.now:
            process.when_running(lambda: self.after(self.clock.now, check, grace_s))
        else:
            self.journal.guarded(check)()
