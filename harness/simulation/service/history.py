"""Records the calls of a service's clients, and checks them against the user's model."""

from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime
from io import BytesIO
from typing import Any, Literal

from linearizability import models
from linearizability.checker import check
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.model import Model
from telegraft.harness.message import beginning_with
from telegraft.harness.simulation.cluster.machines import START_MS
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.simulation.service.coverage import HISTORY_CHECKED
from telegraft.harness.simulation.service.diagnosis import ServiceUnusable, shown, without_addresses
from telegraft.harness.simulation.service.loading import blaming
from telegraft.harness.workloads.recorder import Recorder

MAX_CONFIGURATIONS = 500_000
"""Bounds the search without a clock, so that its verdict repeats."""


@dataclass(eq=False)
class Call:
    """A command or query with all its attempts."""

    client: int
    method: Literal["execute", "query"]
    request: Any
    may_be_stale: bool = False
    output: Any = UNKNOWN
    """The result or the exception, once it is known."""
    node_id: int = 0
    problem: str = "no response"
    """Why the last attempt failed."""
    started_s: float = 0.0
    ended_s: float = 0.0
    process: int = 0

    def __str__(self) -> str:
        return f"{self.method}({shown(self.request)})"

    @property
    def has_ended(self) -> bool:
        return self.output is not UNKNOWN

    @property
    def has_effect(self) -> bool:
        return self.method == "execute" and not isinstance(self.output, Exception)

    def result(self) -> Any:
        if isinstance(self.output, Exception):
            raise self.output
        return deepcopy(self.output)  # the operations may change it

    def event(self, prefix: str = "") -> Event:
        text = f"{prefix}{self} -> {shown(self.output) if self.has_ended else self.problem}"
        return Event(self.started_s, "client", text, (self.node_id,), f"client {self.client}", self.ended_s)


def model_of(model: object) -> Model[Any]:
    """Return the model that a service gives as an object, a class or a name. Raises ``ServiceUnusable``."""
    with blaming("the model cannot be created"):
        if isinstance(model, str):
            model = models.find(model)
        elif isinstance(model, type):
            model = model()
    if not isinstance(model, Model):
        raise ServiceUnusable(f"the model must be a linearizability.Model or the name of one, not {shown(model)}")
    return model


class History:
    """The calls in the order of their starts. ``file`` has their values as text, because they need not be JSON."""

    def __init__(self, clients: int, clock: VirtualClock) -> None:
        self.calls: list[Call] = []
        self.file = BytesIO()
        self.recorder = Recorder(
            self.file,
            lanes=clients,
            clock_ns=lambda: int(clock.now * 1e9),
            wall_clock=lambda: datetime.fromtimestamp(START_MS / 1000 + clock.now, UTC),
        )
        self._clock = clock
        self._busy: set[int] = set()

    def begin(self, call: Call) -> None:
        call.started_s = self._clock.now
        call.process = call.client
        while call.process in self._busy:  # the operations may overlap their calls, or cancel them
            call.process += self.recorder.lanes
        self._busy.add(call.process)
        self.calls.append(call)
        self.recorder.invoke(call.process, call.method, {"request": without_addresses(repr(call.request))})

    def end(self, call: Call) -> None:
        """Record the output of a call. A canceled one has none, and stays pending."""
        if call.has_ended:
            call.ended_s = self._clock.now
            self._busy.remove(call.process)
            self.recorder.complete(call.process, "ok", {"reply": without_addresses(repr(call.output))})

    def check(self, model: Model[Any], journal: Journal) -> None:
        """Fail the run if the model rejects the history. Raises ``ServiceUnusable`` if the model raises."""
        takes_exceptions = not type(model).step.__module__.startswith("linearizability.")
        operations = []
        for index, call in enumerate(self.calls):
            if not call.may_be_stale and (takes_exceptions or not isinstance(call.output, Exception)):
                operations.append(_operation_of(index, call))

        has_results = any(operation.outcome is Outcome.OK for operation in operations)
        journal.cover_if(HISTORY_CHECKED, has_results)
        if not has_results:
            return

        with blaming("the model fails"):
            # The faults of one seed may leave every read unanswered, which is no failure of the service.
            result = check(model, operations, max_configurations=MAX_CONFIGURATIONS, allow_vacuous=True)
        if result.verdict == "unknown":
            raise RuntimeError(f"the history could not be checked against the model: {result.reason}")
        if result.verdict == "invalid":
            culprits = result.core or filter(None, [result.offending])
            evidence = tuple(self.calls[operation.index].event(f"#{operation.index} ") for operation in culprits)
            journal.fail("linearizability", beginning_with(result.message.summary, result.reason), evidence)


def _operation_of(index: int, call: Call) -> Operation:
    started_ns = int(call.started_s * 1e9)
    if not call.has_ended:
        return Operation(index, call.process, started_ns, None, call.request, outcome=Outcome.PENDING)
    return Operation(index, call.process, started_ns, int(call.ended_s * 1e9), call.request, call.output)
