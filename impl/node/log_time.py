"""Keeps log time going while nobody writes, so that sessions expire.

Theory of operation
-------------------
The state machine reads no clock. It adds up the times between the stamps of log entries, and counts at most
``LOG_TIME_STEP_MS`` from one entry to the next: so a leader with a wrong clock does little harm. In a group in which
nobody writes for days, that would be an hour, and sessions would outlive their limits by months.

So before an hour has passed without an entry, the leader proposes one that does nothing but carry a stamp, if there are
any sessions: ``UseSession`` for a session that nobody has. That is one small entry an hour. The time in which a group
has no leader still counts as an hour at most.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from impl.chat.commands import Reply, UseSession, Write
from impl.chat.snowflake import EPOCH_MS
from impl.chat.store.applied_progress import NEVER_AN_ID
from impl.chat.store.logical_state import LOG_TIME_STEP_MS
from impl.node.applier import Applying
from impl.node.driver import Driver
from impl.node.service import NotDone, OutcomeUnknown

LOOK_S: Final = 600.0
"""Time between two looks at the clock: an idle node hardly notices one."""

SILENCE_MS: Final = LOG_TIME_STEP_MS - 2 * int(LOOK_S * 1000)
"""Time without an entry after which the leader proposes one. Two more looks fit into the hour, in case one fails."""

TIMEOUT_S: Final = 5.0


class LogTime:
    """The part of a node that keeps log time going while the node leads."""

    def __init__(
        self,
        driver: Driver,
        applying: Applying,
        clock_ms: Callable[[], int],
        propose: Callable[[Write, float], Awaitable[Reply]],
    ) -> None:
        """``clock_ms`` gives Unix milliseconds, as for stamps."""
        self._driver = driver
        self._applying = applying
        self._clock_ms = clock_ms
        self._propose = propose

    async def run(self) -> None:
        """Look at the clock now and then, for ever."""
        while True:
            await trio.sleep(LOOK_S)
            if self._driver.core.role != "leader" or self._silence_ms() < SILENCE_MS:
                continue
            if await self._applying.between_batches(lambda machine: machine.has_sessions()):
                with suppress(NotDone, OutcomeUnknown):  # the next look comes in time
                    await self._propose(UseSession(NEVER_AN_ID), trio.current_time() + TIMEOUT_S)

    def _silence_ms(self) -> int:
        """The time since the greatest stamp in the log."""
        return self._clock_ms() - EPOCH_MS - self._applying.machine.stamp_ms
