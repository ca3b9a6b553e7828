"""Gives checks access to a running process: to its calls, and to the instants in which all of its tasks wait."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.cluster.outcome import Journal

INSTANT_S = 1e-7
"""Longer than any rounding error, and shorter than any latency."""

INSPECTIONS_PER_AUDIT = 16

Original: TypeAlias = Callable[..., Any]


def intercept(component: object, method: str, wrapper: Callable[..., Any]) -> None:
    """Route the calls of one object's method through ``wrapper``, which gets the original as its first argument."""
    setattr(component, method, partial(wrapper, getattr(component, method)))


@dataclass(eq=False)
class Wait:
    """Something for which a task waits. As a context manager, it lasts for the block."""

    name: str
    has_ended: bool = False

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self.has_ended = True


class Watch:
    """Schedules the checks of one process. The clock runs them only when no task can run."""

    def __init__(self, name: str, process: NodeProcess, journal: Journal) -> None:
        self.name = name
        self.process = process
        self.clock = process.clock
        self.journal = journal
        self.inspections: list[Callable[[], None]] = []
        """Called at the end of each instant in which ``touch`` was."""
        self.audits: list[Callable[[], None]] = []
        """Called after some of the inspections. They compare statistics, whose errors last."""
        self._is_touched = False
        self._inspected = 0

    def fail(self, name: str, detail: str) -> None:
        if self.process.is_running:
            self.journal.fail_internally(name, f"{self.name} {detail}", self.process.node_id)

    def compare(self, name: str, reported: float, least: float, most: float | None = None) -> None:
        """Check a statistic against its true value, or against a range."""
        if not least <= reported <= (least if most is None else most):
            truth = least if most is None else f"{least} to {most}"
            self.fail("wrong-accounting", f"counts {reported} {name}, but there are {truth}")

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

    def require_end(self, wait: Wait, cause: str, time_s: float = 0.0, grace_s: float = 0.0) -> None:
        """Require that a wait ends in this instant, or by ``time_s``."""

        def check() -> None:
            if not wait.has_ended:
                self.fail("needless-wait", f"keeps {wait.name} waiting, although {cause}")

        self.after(time_s, check, grace_s)

    def touch(self) -> None:
        if not self._is_touched:
            self._is_touched = True
            self.clock.call_later(INSTANT_S, self._run, self._inspect, 0.0)

    def _inspect(self) -> None:
        self._is_touched = False
        for inspect in self.inspections:
            inspect()

        self._inspected += 1
        if self._inspected % INSPECTIONS_PER_AUDIT == 0:
            for audit in self.audits:
                audit()
