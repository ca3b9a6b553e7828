"""TLS errors of peers and clients, in the log of this node."""

from __future__ import annotations

import structlog
import trio

SAY_AGAIN_S = 60.0
"""Time between two equal lines: a peer that is refused dials again twice a second."""

MAX_SAID = 1000
"""Faults that are remembered, so that they are not logged again at once."""

log = structlog.get_logger()


class Faults:
    """``event`` is the text that all the log lines share."""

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
