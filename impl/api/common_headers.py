"""The headers that every answer has: the request's id, the cluster's leader, and rules for caches.

Theory of operation
-------------------
The application's middleware (``impl.api.middleware``) and the quick way (``impl.api.fast_path``) take them from here.
They are made again when the leadership has changed, and read when the answer starts, so that they are as recent as the
answer.

*Caches.* An answer is for the calling user, and a read shows the latest acknowledged write only at the moment at which
it is answered. So no answer may be stored (RFC 9111, section 5.2.2.5), except one whose operation says so: the API's
description. ``Vary`` names the headers that identify the caller, for a cache that stores answers nevertheless.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence

from impl.chat.service import ChatService, leadership_of
from impl.http import problems, wire
from impl.http.limits import REQUEST_ID_MAX_CHARACTERS
from impl.http.responses import Headers, encoded, header_lines
from impl.node.service import Leadership

_REQUEST_ID_NAME = wire.REQUEST_ID_HEADER.lower().encode("ascii")
_REQUEST_ID = re.compile(rb"[\x21-\x7e]{1,%d}" % REQUEST_ID_MAX_CHARACTERS)


CACHING = encoded([*problems.NO_CACHE.items(), ("Vary", f"Authorization, {wire.USER_HEADER}")])
"""Headers of every answer that does not set its own."""


class CommonHeaders:
    """The common headers of one node."""

    def __init__(self, service: ChatService, make_id: Callable[[], str]) -> None:
        self._leadership = leadership_of(service)
        self._make_id = make_id
        self._known: Leadership | None = None
        self._of_node: Headers = ()
        self._lines = b""

    def request_id(self, headers: Iterable[tuple[bytes, bytes]]) -> bytes:
        """The id that a request has, or a new one."""
        return stated_request_id(headers) or self._make_id().encode("ascii")

    def beside(self, own: Sequence[tuple[bytes, bytes]], request_id: bytes) -> list[tuple[bytes, bytes]]:
        """An answer's ``own`` headers and the common ones."""
        if (now := self._leadership()) != self._known:
            self._learn(now)
        stated = {name.lower() for name, _ in own}
        caching = (header for header in CACHING if header[0] not in stated)
        return [*own, (_REQUEST_ID_NAME, request_id), *self._of_node, *caching]

    def lines(self, request_id: bytes) -> bytes:
        """The common headers as lines of HTTP/1.1."""
        if (now := self._leadership()) != self._known:
            self._learn(now)
        return b"%b: %b\r\n%b" % (_REQUEST_ID_NAME, request_id, self._lines)

    def _learn(self, now: Leadership) -> None:
        named = [(wire.NODE_HEADER, str(now.node_id)), (wire.TERM_HEADER, str(now.term))]
        if now.leader_id:
            named.append((wire.LEADER_ID_HEADER, str(now.leader_id)))
        if now.leader_url:
            named.append((wire.LEADER_HEADER, now.leader_url))
        self._known = now
        self._of_node = encoded(named)
        self._lines = header_lines((*self._of_node, *CACHING))


def stated_request_id(headers: Iterable[tuple[bytes, bytes]]) -> bytes | None:
    """The first valid request id among the headers of a request."""
    for name, value in headers:
        if name == _REQUEST_ID_NAME and _REQUEST_ID.fullmatch(value):
            return value
    return None
