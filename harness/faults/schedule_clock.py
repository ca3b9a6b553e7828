"""Defines the clock that times a fault schedule."""

from collections.abc import Iterator
from contextlib import contextmanager

import trio


class ScheduleClock:
    """The pausable clock that times a fault schedule. Pausing it (``held``) delays all later faults equally."""

    def __init__(self, at_s: float = 0.0) -> None:
        self._zero_s = trio.current_time() - at_s  # advances by the duration of each pause
        self._holders = 0
        self._held_since_s = 0.0
        self._released = trio.Event()

    @property
    def now_s(self) -> float:
        return (self._held_since_s if self._holders else trio.current_time()) - self._zero_s

    async def reach(self, at_s: float) -> None:
        """Wait until the schedule's time is ``at_s``."""
        while True:
            if self._holders:
                await self._released.wait()
            elif (left_s := self._zero_s + at_s - trio.current_time()) > 0:
                await trio.sleep(left_s)
            else:
                return

    def skip(self, time_s: float) -> None:
        """Advance a clock that is paused."""
        self._zero_s -= time_s

    @contextmanager
    def held(self) -> Iterator[None]:
        """Pause the clock for the duration of the ``with`` block. It resumes once all such blocks have ended."""
        if not self._holders:
            self._held_since_s = trio.current_time()
            self._released = trio.Event()
        self._holders += 1
        try:
            yield
        finally:
            self._holders -= 1
            if not self._holders:
                self._zero_s += trio.current_time() - self._held_since_s
                self._released.set()
