"""Defines the result of a simulated run, and the journal in which the run collects it."""

from collections import Counter
from collections.abc import Callable
from hashlib import blake2b
from pathlib import Path
from traceback import extract_tb, format_exception
from typing import Literal

import msgspec
import trio

from telegraft.harness.message import Message, Text
from telegraft.harness.simulation.cluster.blame import is_simulator_error
from telegraft.harness.simulation.code_coverage import BlockId
from telegraft.harness.simulation.runtime.scheduler import VirtualClock

CHECK_FAILED = "check-failed"
"""The property of a run that ended with an error in a check, and so has no verdict."""


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """A step of a run that may help to explain a failure."""

    time_s: float
    kind: Literal["fault", "heal", "node", "leader", "operator", "internal", "client"]
    text: str
    """A phrase that reads on its own, such as "node 2 loses power"."""
    nodes: tuple[int, ...] = ()
    """The nodes that it concerns."""
    client: str = ""
    """The name of the client that called the first of ``nodes``, if any."""
    end_s: float = 0.0
    """When the client got its response."""


class Failure(msgspec.Struct, frozen=True):
    """The first violation of a run."""

    property: str
    """A short fixed name, such as ``linearizability``. Failures are grouped and shrunk by it."""
    detail: str
    """The contradiction, in a sentence or two."""
    time_s: float
    evidence: tuple[Event, ...] = ()
    """The client operations that contradict each other."""
    traceback: str = ""
    summary: str = ""
    """The beginning of ``detail`` that a headline shows, or empty for all of it."""


class Outcome(msgspec.Struct, frozen=True):
    """The result of one plan. Only ``cpu_s`` differs between two runs of it."""

    seed: int
    failure: Failure | None
    digest: str
    """Covers every TCP segment with its time, the history and the final state."""
    faults: dict[str, int]
    """The number of faults that took effect, by kind. Operators' actions count only as coverage."""
    coverage: dict[str, int]
    operations: int
    simulated_s: float
    cpu_s: float
    events: tuple[Event, ...]
    reached: frozenset[BlockId] = frozenset()
    """The code that ran, including the warm-up of its process. Only campaigns measure it."""


class Journal:
    """Collects the events, counters, digest and first failure of a run."""

    def __init__(self, clock: VirtualClock) -> None:
        self.events: list[Event] = []
        self.faults: Counter[str] = Counter()
        self.coverage: Counter[str] = Counter()
        self.digest = blake2b(digest_size=16)
        self.failure: Failure | None = None
        self.internal_failure: Failure | None = None
        self._events_before_it = 0
        self.cancel_scope = trio.CancelScope()
        """The scope of the run, which the first failure cancels."""
        self._clock = clock

    def note(
        self, kind: Literal["fault", "heal", "node", "leader", "operator", "internal"], text: str, *nodes: int
    ) -> None:
        """Record an event at the current time. A counterexample shows only the ``internal`` ones near its failure."""
        if self.failure is None:
            self.events.append(Event(self._clock.now, kind, text, nodes))

    def cover_if(self, event: str, has_occurred: bool) -> None:
        """Count a coverage event if it has occurred. Otherwise only list it, so that reports show it with 0."""
        self.coverage.setdefault(event, 0)
        if has_occurred:
            self.coverage[event] += 1

    def fail(self, name: str, detail: Text, evidence: tuple[Event, ...] = (), traceback: str = "") -> None:
        """Record a violation of the property ``name`` and end the run. Does not raise, so observers may call it."""
        if self.failure is None:
            summary = detail.summary if isinstance(detail, Message) and detail.details else ""
            self.failure = Failure(name, str(detail), self._clock.now, evidence, traceback, summary)
            self.cancel_scope.cancel()

    def fail_with(self, error: BaseException, name: str, detail: str) -> None:
        """Record an exception as a violation of ``name`` or of an assertion, unless it is the simulator's."""
        if is_simulator_error(error):
            self.fail_check(error)
            return

        violated = "assertion" if isinstance(error, AssertionError) else name
        self.fail(violated, detail, traceback="".join(format_exception(error)))

    def fail_check(self, error: BaseException) -> None:
        """End the run without a verdict, because a check has raised an exception."""
        place = extract_tb(error.__traceback__)[-1]
        detail = f"{type(error).__name__} at {Path(place.filename).name}:{place.lineno}: {error}"
        self.fail(CHECK_FAILED, detail, traceback="".join(format_exception(error)))

    def guarded[*Ts](self, observer: Callable[[*Ts], object]) -> Callable[[*Ts], None]:
        """Return an observer whose errors never reach its caller, which would be blamed for them or hide them."""

        def call(*arguments: *Ts) -> None:
            try:
                observer(*arguments)
            except Exception as error:
                self.fail_check(error)

        return call

    def observe[*Ts](self, hook: list[Callable[[*Ts], None]], observer: Callable[[*Ts], object]) -> None:
        """Add a check's observer to a hook, such as ``Driver.on_step``."""
        hook.append(self.guarded(observer))

    def fail_internally(self, name: str, detail: str, *nodes: int) -> None:
        """Record that a component has broken its contract, and let the run go on to show what harm that does.

        A later failure has this one among its events. Without one, ``conclude`` makes this the run's failure.
        """
        if self.failure is None and self.internal_failure is None:
            self.internal_failure = Failure(name, detail, self._clock.now)
            self._events_before_it = len(self.events)
            self.note("node", f"{detail} ({name})", *nodes)

    def conclude(self) -> None:
        """Settle the run's failure, once all checks are done."""
        has_violation = self.failure is not None and self.failure.property != CHECK_FAILED
        if not has_violation and self.internal_failure is not None:
            self.failure = self.internal_failure
            del self.events[self._events_before_it :]
