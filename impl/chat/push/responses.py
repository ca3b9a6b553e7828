"""Interprets the responses of push services.

404 and 410 delete the subscription, and 413 causes one more attempt without names and text. 406, 408, 429, 5xx and a
timeout pause the subscription and are retried; a new leader does not know of the pause. A redirect or any other error
abandons the notification, and keeps the subscription.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

import msgspec

MAX_ATTEMPTS: Final = 10
"""With the backoff, they span 14 minutes."""

MAX_BACKOFF_S: Final = 300.0
MAX_RETRY_AFTER_S: Final = 3600.0

MAX_REASON_CHARACTERS: Final = 200

_PLAIN_WORD: Final = re.compile(r"""[("']?([A-Za-z][A-Za-z'-]{0,29}?|[0-9]{1,4})[)"'.,:;!]{0,3}""")
_MIN_SECRET_CHARACTERS: Final = 6  # shorter words occur in an endpoint by chance


class Response(NamedTuple):
    status: int  # 0 if none arrived
    retry_after: str = ""
    error: str = ""  # why none arrived
    reason: str = ""  # the service's words for a refusal

    def describe(self) -> str:
        if self.error:
            return self.error
        return f"status {self.status}: {self.reason}" if self.reason else f"status {self.status}"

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


class _Refusal(msgspec.Struct):
    reason: str = ""
    message: str = ""


def refusal_reason(headers: Mapping[bytes, bytes], body: bytes, target: str) -> str:
    """Return why a service has refused a request for ``target``, as one line for the log.

    Microsoft's service says so in a header, and others in JSON or plain text. Only plain words are kept, because a
    response may quote the endpoint or the signature.
    """
    text = headers.get(b"x-wns-error-description", body).decode(errors="replace")
    with suppress(msgspec.DecodeError, RecursionError):
        refusal = msgspec.json.decode(text, type=_Refusal)
        text = refusal.reason or refusal.message

    words = [word if _is_safe_to_log(word, target) else "..." for word in text.split()[:MAX_REASON_CHARACTERS]]
    return " ".join(words)[:MAX_REASON_CHARACTERS]


def _is_safe_to_log(word: str, target: str) -> bool:
    plain = _PLAIN_WORD.fullmatch(word)
    return plain is not None and (len(plain[1]) < _MIN_SECRET_CHARACTERS or plain[1] not in target)


def _requested_pause_s(retry_after: str, now_s: float) -> float:
    """Parse ``Retry-After``, which holds seconds or a date. Return 0 if it is malformed."""
    if retry_after.isdecimal():
        return float(retry_after)
    try:
        date = parsedate_to_datetime(retry_after)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now_s
    except ValueError, OverflowError:
        return 0.0
