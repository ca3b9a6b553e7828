"""Rate-limited logging of TLS errors."""

import structlog
import trio

REPEAT_INTERVAL_S = 60.0
"""Minimum interval between identical log lines. A rejected peer redials twice a second."""

MAX_REMEMBERED = 1000
"""Maximum number of errors remembered for deduplication."""

log = structlog.get_logger()


class ErrorLog:
    """Logs TLS errors as warnings with the message ``event``, and suppresses repeated ones."""

    def __init__(self, event: str) -> None:
        self._event = event
        self._logged_at: dict[tuple[str, str], float] = {}

    def warn(self, who: str, reason: str) -> None:
        now = trio.current_time()
        if self._logged_at.get((who, reason), -REPEAT_INTERVAL_S) + REPEAT_INTERVAL_S > now:
            return
        if len(self._logged_at) >= MAX_REMEMBERED:
            self._logged_at.clear()
        self._logged_at[who, reason] = now
        log.warning(self._event, who=who, reason=reason)
