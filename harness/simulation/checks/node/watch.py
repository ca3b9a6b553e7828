"""Gives checks access to a running process: to its calls, and to the instants in which all of its tasks wait."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias, TypeVar

from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.scheduler import Process
from impl.node.futures import DeadlineExceeded, LeaderChanged
from impl.node.service import NotDone, OutcomeUnknown

INSTANT_S = 1e-7
"""Longer than any rounding error, and shorter than any latency."""

POLLING_S = 0.05
"""The time by which an operator's request may miss its deadline, because it polls."""

INSPECTIONS_PER_AUDIT = 16

Original: TypeAlias = Callable[..., Any]
T = TypeVar("T")


def intercept(component: object, method: str, wrapper: Callable[..., Any]) -> None:
    """Route the calls of one object's method through ``wrapper``, which gets the original as its first argument."""
    setattr(component, method, partial(wrapper, getattr(component, method)))


async def outcome_of(call: Awaitable[Any]) -> Any:
    """Return the result of a request, or the error with which it ends."""
    try:
        return await call
    except (NotDone, OutcomeUnknown, LeaderChanged, DeadlineExceeded) as error:
        return error


async def outcome_within(variable: ContextVar[T], value: T, call: Awaitable[Any]) -> Any:
    """Like ``outcome_of``, with a context variable that tells the checks of inner calls whom they serve."""
    token = variable.set(value)
    try:
        return await outcome_of(call)
    finally:
        variable.reset(token)


def unwrap(outcome: Any) -> Any:
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def summary(outcome: object) -> str:
    """Return what an outcome tells its caller, apart from the response."""
    if isinstance(outcome, NotDone):
        return f"not done ({outcome.reason})"
    if isinstance(outcome, LeaderChanged):
        return "interrupted"
    return "unknown" if isinstance(outcome, Exception) else "done"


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

    def __init__(self, name: str, process: Process, journal: Journal) -> None:
        self.name = name
        self.node_ids: tuple[int, ...] = ()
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
        if not self.process.is_stopping and not self.process.has_ended:
            self.journal.fail_internally(name, f"{self.name} {detail}", *self.node_ids)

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
        if process.has_ended or process.is_stopping:
            return
        if process.is_paused or process.resumed_s + grace_s >= self.clock.now:
            process.when_running(lambda: self.after(self.clock.now, check, grace_s))
        else:
            check()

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


class NodeWatch(Watch):
    """The watch of a whole node, with what its checks tell each other."""

    process: NodeProcess

    def __init__(self, process: NodeProcess, journal: Journal) -> None:
        super().__init__(f"node {process.node_id}", process, journal)
        self.node_ids = (process.node_id,)
        self.raft = process.node.raft
        self.core = self.raft.driver.core
        self.on_effect: defaultdict[str, list[Callable[..., None]]] = defaultdict(list)
        """Observers of the driver's calls of its ``EffectHandlers``, by field. They run before the handler."""
        self.open_requests = 0

    def has_subscribers(self) -> bool:
        if self.process.machine.cluster.runs_chat:
            return self.process.node.subscriptions.has_subscribers()
        return self.raft.application.has_subscribers()

    def is_outsider(self) -> bool:
        """Return whether the node cannot expect to find a leader, because it is not a member."""
        return not self.core.leader_id and self.raft.status().membership not in ("voter", "learner")
