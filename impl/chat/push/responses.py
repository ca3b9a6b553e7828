"""Interprets the responses of push services."""

from __future__ import annotations

from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

MAX_ATTEMPTS: Final = 10
"""With the backoff, they span 14 minutes."""

MAX_BACKOFF_S: Final = 300.0
MAX_RETRY_AFTER_S: Final = 3600.0


class Response(NamedTuple):
    status: int  # 0 if none arrived
    retry_after: str = ""
    error: str = ""  # why none arrived

    @property
    def is_accepted(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_gone(self) -> bool:
        """Whether the browser's subscription has ended."""
        return self.status in (404, 410)

    @property
    def is_too_large(self) -> bool:
        return self.status == 413

    @property
    def is_transient(self) -> bool:
        """Whether the same request may succeed later. Microsoft's service throttles with 406."""
        return self.status in (0, 406, 408, 429) or self.status >= 500

    def pause_s(self, failures: int, now_s: float) -> float:
        """Return the time until the next request, after this many failures in a row. ``now_s`` is the Unix time."""
        backoff_s = min(2.0**failures, MAX_BACKOFF_S)
        return max(backoff_s, min(_requested_pause_s(self.retry_after, now_s), MAX_RETRY_AFTER_S))


def _requested_pause_s(retry_after: str, now_s: float) -> float:
    """Parse ``Retry-After``, which holds seconds or a date. Return 0 if it is malformed."""
    if retry_after.isdecimal():
        return float(retry_after)
    try:
        date = parsedate_to_datetime(retry_after)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now_s
    except (ValueError, OverflowError):
        return 0.0
