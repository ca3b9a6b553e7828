"""Runs the checks that remove deleted data from a node's files, on the schedule that ``erase_hours`` requires."""

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

import trio

from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import Limits

HOUR_S: Final = 3600.0

FIRST_ERASURE_S: Final = 600.0
"""The latest time of the first check after a start, so that a node that restarts within every hour erases too."""

Check: TypeAlias = Callable[[], Awaitable[None]]


class Eraser:
    """The schedule of one node's erasures."""

    def __init__(self, config: NodeConfig, limits: Limits) -> None:
        limit_s = min(config.erase_hours * HOUR_S, limits.max_erase_s)
        self.is_enabled: Final = limit_s > 0

        # An erasure takes at most twice the age plus four check intervals. So an age of 6/16 of the limit and an
        # interval of 1/16 keep within the limit.
        self.interval_s: Final = min(limit_s / 16, HOUR_S)
        self.age_ms: Final = int(limit_s * 1000) * 6 // 16
        """The *erasure age*, at which a log entry or a safety copy is erased."""

    async def run(self, check: Check, *others: Check) -> None:
        """Background task: repeat each check, unless erasure is off."""
        if not self.is_enabled:
            return
        await trio.sleep(min(self.interval_s, FIRST_ERASURE_S))
        async with trio.open_nursery() as nursery:  # any of them may have to wait for long
            for other in others:
                nursery.start_soon(self._repeat, other)
            await self._repeat(check)

    async def _repeat(self, check: Check) -> None:
        while True:
            await check()
            await trio.sleep(self.interval_s)
