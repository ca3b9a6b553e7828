"""The whole answer to a request, as the server and a *quick way* exchange them.

Theory of operation
-------------------
A server hands each request to its quick way first, if it has one, and to the ASGI application only if the quick way
returns ``None``. The quick way is a function for the few kinds of requests that make up most of the load: it gets the
whole request and returns the whole answer, without the messages of ASGI. It must have had no effect when it returns
``None``, since the application then carries out the same request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from impl.http.parser import Head


class Answer(NamedTuple):
    """One answer. The server adds ``Content-Length``, ``Date`` and ``Connection``."""

    status: int
    headers: bytes
    """Whole lines, each with its CRLF."""
    body: bytes


Quick = Callable[[Head, bytes], Awaitable[Answer | None]]
"""Takes a request and its whole body, of at most ``BATCH_MAX_BYTES``. Returns the answer; ``None``: ask the
application."""
