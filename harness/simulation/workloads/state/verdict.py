"""Reports the first broken promise of a workload, with the steps that led to it."""

from __future__ import annotations

import traceback
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from harness.chat.replay.differences import shortened
from harness.simulation.cluster.outcome import Event
from harness.simulation.workloads.workload import Workload
from impl.runtime.output import leaf_exceptions
from model_checks.conformance.chat_lockstep import Divergence

SHOWN_STEPS = 12
VALUE_CHARACTERS = 300


class Violation(Exception):
    """Its arguments are the name of a property and a description."""


def require(holds: object, name: str, detail: str) -> None:
    if not holds:
        raise Violation(name, detail)


def require_equal(name: str, what: str, actual: object, promised: object) -> None:
    if actual != promised:
        raise Violation(name, _difference(what, actual, promised))


def require_refusal(kind: type[Exception], what: str, function: Callable[[], object]) -> None:
    """Require that a call raises exactly this type. ``what`` describes its input."""
    try:
        function()
    except kind as error:
        require_equal("missing-refusal", f"the error for {what}", type(error).__name__, kind.__name__)
    else:
        raise Violation("missing-refusal", f"{what} is accepted")


def _difference(*parts: object) -> str:
    what, actual, promised = (shortened(part, VALUE_CHARACTERS) for part in parts)
    return f"{what}: {actual}, but expected {promised}"


class Steps:
    """The latest steps of a workload. There are too many for the journal."""

    def __init__(self, workload: Workload) -> None:
        self.coverage = workload.journal.coverage
        self._journal = workload.journal
        self._clock = workload.cluster.clock
        self._recent: deque[Event] = deque(maxlen=SHOWN_STEPS)

    def note(self, text: str) -> None:
        self._recent.append(Event(self._clock.now, "node", text))
        self._journal.digest.update(text.encode())

    @contextmanager
    def judging(self) -> Iterator[None]:
        """Fail the run if the block raises."""
        try:
            yield
        except* Exception as errors:
            self.fail(next(iter(leaf_exceptions(errors))))

    def fail(self, error: BaseException) -> None:
        if isinstance(error, Violation):
            name, detail = error.args
        elif isinstance(error, Divergence):
            name = "specified-state"
            detail = _difference(error.what, error.found, error.wanted)
        else:
            name = "exception"
            detail = f"no fault explains {type(error).__name__}: {error}"
        self._journal.fail(name, detail, tuple(self._recent), "".join(traceback.format_exception(error)))
