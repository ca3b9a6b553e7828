"""Rate-limited logging of TLS errors."""

from __future__ import annotations

import structlog
import trio

SAY_AGAIN_S = 60.0
"""Minimum interval between identical log lines. A rejected peer redials twice a second."""

MAX_SAID = 1000
"""Maximum number of errors remembered for deduplication."""

log = structlog.get_logger()


class Faults:
    """Logs errors as warnings with the message ``event``, suppressing repeats."""

    def __init__(self, event: str) -> None:
        self._event = event
        self._said: dict[tuple[str, str], float] = {}

    def say(self, who: str, reason: str) -> None:
        now = trio.current_time()
        if self._said.get((who, reason), -SAY_AGAIN_S) + SAY_AGAIN_S > now:
            return
        if len(self._said) >= MAX_SAID:
            self._said.clear()
        self._said[who, reason] = now
        log.warning(self._event, who=who, reason=reason)
