"""Limits that end a search early, and progress reports while it runs."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple


class OutOfTime(Exception):
    """Raised when a search passes its deadline or is interrupted. Unfinished work is discarded."""


def never_interrupted() -> bool:
    """Return False: the default interrupt check."""
    return False


@dataclass(frozen=True)
class Limits:
    """Limits of a search; None means unlimited."""

    max_states: int | None = None  # breadth-first search finishes the level that reaches it
    max_depth: int | None = None  # states on a path
    deadline_s: float | None = None  # wall-clock time
    memory_bytes: int | None = None  # selects the bounded-memory search and sizes its table
    interrupted: Callable[[], bool] = never_interrupted  # polled; True ends the search


class Clock:
    """Tracks the elapsed time of a search, its deadline and interrupts."""

    def __init__(self, limits: Limits) -> None:
        self._deadline_s = limits.deadline_s
        self._interrupted = limits.interrupted
        self._began = time.perf_counter()

    @property
    def seconds(self) -> float:
        return time.perf_counter() - self._began

    @property
    def is_over(self) -> bool:
        return self._interrupted() or (self._deadline_s is not None and self.seconds >= self._deadline_s)

    @property
    def stop_reason(self) -> str:
        """Describe why the search ended: an interrupt or the deadline."""
        if self._deadline_s is None or self._interrupted():
            return "an interrupt"
        return f"the deadline of {self._deadline_s:g} s"

    def check(self) -> None:
        """Raise ``OutOfTime`` if the search has passed its deadline or was interrupted."""
        if self.is_over:
            raise OutOfTime


class Progress(NamedTuple):
    """A progress report. ``queue`` counts unexpanded states; ``rate`` is distinct states per second."""

    distinct: int
    queue: int
    depth: int
    seconds: float

    @property
    def rate(self) -> float:
        return self.distinct / self.seconds if self.seconds > 0 else 0.0

    def __str__(self) -> str:
        return (
            f"{self.distinct:,} distinct states, {self.queue:,} in the queue, depth {self.depth}, "
            f"{self.rate:,.0f} states/s, {self.seconds:.1f} s"
        )


ProgressCallback = Callable[[Progress], None]


def ignore_progress(progress: Progress) -> None:
    """Discard a progress report."""
