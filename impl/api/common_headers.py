"""Builds the headers common to all responses: request id, current leader and cache control.

The leader headers are cached, and checked at the start of each response. Responses are per user and current only when
sent, so they must not be stored (RFC 9111, section 5.2.2.5) unless the operation overrides this. ``Vary`` protects
against caches that store them anyway.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, count
from random import Random

from telegraft.impl.chat.service import ChatService, leadership_of
from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.limits import REQUEST_ID_MAX_CHARACTERS
from telegraft.impl.http.responses import Headers, encoded, header_lines
from telegraft.impl.node.service import Leadership

_REQUEST_ID_NAME = header_formats.REQUEST_ID_HEADER.lower().encode("ascii")
_REQUEST_ID = re.compile(rb"[\x21-\x7e]{1,%d}" % REQUEST_ID_MAX_CHARACTERS)


def caching_headers(cache_control: str) -> Headers:
    return encoded([("Cache-Control", cache_control), ("Vary", f"Authorization, {header_formats.USER_HEADER}")])


CACHING = caching_headers(problems.NO_STORE)
"""Default cache headers, for responses that do not set their own."""

CACHING_LINES = header_lines(CACHING)


def request_ids(entropy: Random) -> Callable[[], bytes]:
    """Return a function that takes request ids from a randomly seeded counter, which avoids a system call per request.
    Do not use it for transaction ids, which must be unguessable."""
    prefix = entropy.getrandbits(68)
    first = 10**12 + entropy.getrandbits(49) // 100  # 13 digits, for longer than any process runs
    # Formatting a number is slow, so one yields a hundred ids.
    template = b" ".join(b"*%02d" % ending for ending in range(100))
    hundreds = (template.replace(b"*", b"%017x%d" % (prefix, number)).split() for number in count(first))
    return chain.from_iterable(hundreds).__next__


class CommonHeaders:
    """Builds and caches the common response headers of one node."""

    def __init__(self, service: ChatService) -> None:
        self._leadership = leadership_of(service)
        self._cached_for: Leadership | None = None
        self._node_headers: Headers = ()
        self._lines = b""  # ends where the value of the request id begins

    def extend(self, own: Sequence[tuple[bytes, bytes]], request_id: bytes) -> list[tuple[bytes, bytes]]:
        """Return a response's ``own`` headers, followed by the request id, leader and cache-control headers."""
        leadership = self._leadership()
        if leadership is not self._cached_for:
            self._rebuild(leadership)
        present = {name.lower() for name, _ in own}
        caching = [(name, value) for name, value in CACHING if name not in present]
        return [*own, (_REQUEST_ID_NAME, request_id), *self._node_headers, *caching]

    def lines(self, own: bytes, request_id: bytes, cors: bytes) -> bytes:
        """Like ``extend``, for HTTP/1.1 lines. ``own`` must have the cache headers."""
        leadership = self._leadership()
        if leadership is not self._cached_for:
            self._rebuild(leadership)
        return b"".join((own, self._lines, request_id, b"\r\n", cors))

    def _rebuild(self, leadership: Leadership) -> None:
        named = [
            (header_formats.NODE_HEADER, str(leadership.node_id)),
            (header_formats.TERM_HEADER, str(leadership.term)),
        ]
        if leadership.leader_id:
            named.append((header_formats.LEADER_ID_HEADER, str(leadership.leader_id)))
        if leadership.leader_url:
            named.append((header_formats.LEADER_HEADER, leadership.leader_url))
        self._cached_for = leadership
        self._node_headers = encoded(named)
        self._lines = header_lines(self._node_headers) + _REQUEST_ID_NAME + b": "


def client_request_id(headers: Iterable[tuple[bytes, bytes]]) -> bytes | None:
    """Return the first valid request id in the headers, if any."""
    for name, value in headers:
        if name == _REQUEST_ID_NAME and _REQUEST_ID.fullmatch(value):
            return value
    return None
