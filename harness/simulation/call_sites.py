"""Chooses which calls of simulated resources fail, and with which error.

Failing calls at a fixed rate would nearly always hit the few that are frequent. So calls are told apart by their
*site*, the innermost frames of the product on the stack. A site that has not failed yet soon does. After that, its
chance falls with each call, and it gets the errors that it has had least often.

A simulated resource calls ``draw``, and raises the error itself. The product has no branch for any of this.
"""

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from types import FrameType
from typing import NamedTuple, TypeAlias

import trio

from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS, Process, run_deterministically

PRODUCT_PACKAGES = ("telegraft.impl.", "telegraft.embedded")
"""Not all of ``telegraft``, which in a wheel also contains the simulator."""

SITE_FRAMES = 3
"""Enough to tell the callers of a helper function apart."""

FIRST_CHANCE = 0.5
"""The chance of an error at a site that has had none. With 1, every run would fail its sites in the same order."""

_Site: TypeAlias = tuple[tuple[str, int], ...]


class InjectedError(NamedTuple):
    """An error that a call is about to return."""

    call: str
    error: str
    site: str
    """The calling functions, innermost first, such as "create_draft < Wal._begin_segment"."""
    process: Process
    path: Path | None = None
    """The file or directory of a disk call."""


@dataclass(eq=False, kw_only=True)
class Arming:
    """The permission to fail some calls of one host; see ``CallSites.arming``."""

    host: str
    calls: str | tuple[str, ...]
    random: Random
    on_error: Callable[[InjectedError], object]
    limit: float
    repeats: float
    by_operation: bool
    errors: list[InjectedError] = field(default_factory=list)
    exhausted: trio.Event = field(default_factory=trio.Event)
    """Set once there have been ``limit`` errors."""


def _calling_site(frames: int) -> _Site:
    """Return the product's innermost functions and lines, without those of a command that has started the run."""
    site: list[tuple[str, int]] = []
    frame: FrameType | None = sys._getframe()
    while frame is not None and len(site) < frames:
        module = frame.f_globals
        if module.get("__name__", "").startswith(PRODUCT_PACKAGES):
            site.append((frame.f_code.co_qualname, frame.f_lineno))
        elif module is run_deterministically.__globals__ and frame.f_code is run_deterministically.__code__:
            break
        frame = frame.f_back
    return tuple(site)


def _outermost_function() -> str:
    functions = [function for function, _ in _calling_site(sys.maxsize)]
    return next((function for function in reversed(functions) if "<locals>" not in function), "")


class CallSites:
    """The sites that one run has seen, and the errors that each has had."""

    def __init__(self, frames: int = SITE_FRAMES) -> None:
        self.armings: list[Arming] = []
        self._frames = frames
        self._calls_since_first_error: dict[tuple[str, _Site], int] = {}
        self._errors_by_site: Counter[tuple[str, _Site, str]] = Counter()
        self._errors_by_call: Counter[tuple[str, str]] = Counter()

    @contextmanager
    def arming(
        self,
        host: str,
        calls: str | tuple[str, ...],
        random: Random,
        on_error: Callable[[InjectedError], object] = lambda _: None,
        *,
        limit: float = 1,
        repeats: float = 1.0,
        by_operation: bool = False,
    ) -> Iterator[Arming]:
        """During the block, fail up to ``limit`` calls of the processes on ``host`` whose names begin with ``calls``.

        ``on_error`` runs inside the failing call. In n calls, a site fails again about ``repeats * ln(n)`` times.
        With ``by_operation``, all calls below one outermost function count as one site. That suits errors that stop a
        node, of which a run can afford only a few.
        """
        arming = Arming(
            host=host,
            calls=calls,
            random=random,
            on_error=on_error,
            limit=limit,
            repeats=repeats,
            by_operation=by_operation,
        )
        self.armings.append(arming)
        try:
            yield arming
        finally:
            self.armings.remove(arming)

    def draw(self, call: str, errors: Sequence[str], path: Path | None = None) -> str:
        """Return which of ``errors`` this call of the current process must fail with, or "" if it succeeds."""
        if not self.armings or not errors:
            return ""
        process = CURRENT_PROCESS.get(None)
        if process is None or process.has_ended:
            return ""

        for arming in self.armings:
            if arming.host == process.host and call.startswith(arming.calls) and len(arming.errors) < arming.limit:
                return self._draw_for(arming, process, call, errors, path)
        return ""

    def _draw_for(self, arming: Arming, process: Process, call: str, errors: Sequence[str], path: Path | None) -> str:
        site = _calling_site(self._frames)
        if not site:
            return ""
        key = (_outermost_function(), ()) if arming.by_operation else (call, site)
        if arming.random.random() >= self._count_call(*key, arming.repeats):
            return ""

        def uses(error: str) -> tuple[int, int, float]:
            return self._errors_by_site[call, site, error], self._errors_by_call[call, error], arming.random.random()

        error = min(errors, key=uses)
        self._calls_since_first_error.setdefault(key, 0)
        self._errors_by_site[call, site, error] += 1
        self._errors_by_call[call, error] += 1

        injected = InjectedError(call, error, " < ".join(function for function, _ in site), process, path)
        arming.errors.append(injected)
        if len(arming.errors) >= arming.limit:
            arming.exhausted.set()
        arming.on_error(injected)
        return error

    def _count_call(self, call: str, site: _Site, repeats: float) -> float:
        """Count a call, and return its chance of failing."""
        calls = self._calls_since_first_error.get((call, site))
        if calls is None:
            return FIRST_CHANCE
        self._calls_since_first_error[call, site] = calls + 1
        return repeats / (repeats / FIRST_CHANCE + calls + 1)
