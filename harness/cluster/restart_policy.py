"""Decides when a node that has exited by itself starts again, and whether it stays up.

Many programs exit when they lose their database, and rely on a supervisor. That is no failure. But a program that exits
after every start has hardly been tested, and no count of restarts tells the two apart: only the time between them does.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable

DELAYS_S = (0.1, 0.2, 0.5, 1.0)
"""Before the restarts that follow consecutive short runs. The last delay repeats."""

MIN_STEADY_S = 3.0
MAX_STEADY_S = 10.0
"""A node has stayed up after twice the time until its last exit, within these limits. A slow program fails slowly."""

LOOP_EXITS = 3
"""The consecutive exits, without staying up in between, that make a crash loop."""


class RestartPolicy:
    """Follows one node with ``restart = true``."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.exits = 0
        self.last_exit = ""
        """Describes the last exit, with the end of the log."""
        self._clock = clock
        self._up_since_s: float | None = None
        self._steady_s = MIN_STEADY_S
        self._short_runs = 0
        self._due_s = -math.inf

    def note_state(self, *, is_up: bool) -> None:
        if self.is_steady:
            self._short_runs = 0
        self._up_since_s = self._clock() if is_up else None

    def note_exit(self, description: str) -> None:
        uptime_s = self._uptime_s
        self.note_state(is_up=False)
        self.exits += 1
        self.last_exit = description

        self._steady_s = min(max(2 * uptime_s, MIN_STEADY_S), MAX_STEADY_S)
        self._due_s = self._clock() + DELAYS_S[min(self._short_runs, len(DELAYS_S) - 1)]
        self._short_runs += 1

    @property
    def _uptime_s(self) -> float:
        return 0.0 if self._up_since_s is None else self._clock() - self._up_since_s

    @property
    def is_due(self) -> bool:
        """Whether the delay after the last exit has passed."""
        return self._clock() >= self._due_s

    @property
    def is_steady(self) -> bool:
        """Whether the node has stayed up since its last exit, if it has had one."""
        return not self._short_runs or self._uptime_s >= self._steady_s

    @property
    def is_looping(self) -> bool:
        return self._short_runs >= LOOP_EXITS and not self.is_steady
