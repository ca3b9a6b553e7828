"""Decides when a node that has exited by itself starts again.

Many programs exit when they lose their database, and rely on a supervisor. While faults last, that may happen any
number of times. Afterward, the run's check ``crash_loops`` sets a limit, beyond which an exit is an ordinary crash.
"""

import math
import time
from collections.abc import Callable

DELAYS_S = (0.1, 0.2, 0.5, 1.0)
"""Before the restarts that follow consecutive short runs. The last delay repeats."""

STEADY_S = 10.0
"""A start has succeeded after this time. A large program takes seconds even to fail."""


class RestartPolicy:
    """Follows one node with ``restart = true``."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.exits = 0
        self.max_exits = math.inf
        self._clock = clock
        self._up_since_s = math.inf
        self._short_runs = 0
        self._due_s = -math.inf

    def note_state(self, *, is_up: bool) -> None:
        if self.is_steady:
            self._short_runs = 0
        self._up_since_s = self._clock() if is_up else math.inf

    def note_exit(self) -> None:
        self.note_state(is_up=False)
        self.exits += 1
        self._due_s = self._clock() + DELAYS_S[min(self._short_runs, len(DELAYS_S) - 1)]
        self._short_runs += 1

    @property
    def is_exhausted(self) -> bool:
        return self.exits >= self.max_exits

    @property
    def is_due(self) -> bool:
        """Whether the delay after the last exit has passed."""
        return self._clock() >= self._due_s

    @property
    def is_steady(self) -> bool:
        """Whether a start has succeeded since the node's last exit, if it has had one."""
        return not self._short_runs or self._clock() - self._up_since_s >= STEADY_S
