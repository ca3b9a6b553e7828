"""The interface between the server and its fast path.

The fast path handles the most frequent requests without ASGI: it takes a complete request and returns a complete
response. If it returns ``None``, the application gets the request, so the fast path must then have had no effect.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from impl.http.parser import Head


class Answer(NamedTuple):
    """A complete response. The server adds ``Content-Length``, ``Date`` and ``Connection``."""

    status: int
    headers: bytes
    """Header lines, each ending in CRLF."""
    body: bytes


Quick = Callable[[Head, bytes], Awaitable[Answer | None]]
"""The fast path: takes a head and a body of at most ``BATCH_MAX_BYTES``, and returns a response or ``None``."""
