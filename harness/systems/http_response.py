"""Reads one HTTP response of a system under test, in linear time and bounded memory. h11 decides where it ends."""

from collections.abc import Sequence
from functools import lru_cache
from http import HTTPStatus
from typing import NamedTuple

import h11

from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES, TOO_LARGE, ReplyRefused

MAX_HEAD_BYTES = 2**20
"""Parsed headers take many times their size."""

LARGE_HEAD = f"the reply has more than {MAX_HEAD_BYTES // 2**20} MiB of headers"


class InvalidResponse(ValueError):
    """What has arrived is not a whole HTTP response."""


class Response(NamedTuple):
    status: int
    body: bytes
    has_length: bool = True  # if not, it ended with its connection, and may be incomplete
    fields: Sequence[tuple[bytes, bytes]] = ()

    @property
    def headers(self) -> dict[str, str]:
        """The headers by their lower-case names."""
        return {name.decode(): value.decode("latin-1") for name, value in self.fields}


@lru_cache(maxsize=16)
def _request(method: str) -> h11.Request:
    """Only the method of a request affects how its response ends."""
    return h11.Request(method=method, target="/", headers=[("Host", "node")])


class ResponseReader:
    """Takes what the server sends after a request with this method."""

    def __init__(self, method: str) -> None:
        self._method = method
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._http.send(_request(method))
        self._head: h11.Response | None = None
        self._body = bytearray()
        self._received_bytes = 0

    @property
    def status(self) -> int | None:
        """It is known before the body."""
        return self._head.status_code if self._head else None

    @property
    def may_reuse_connection(self) -> bool:
        """Whether the next bytes will belong to the next response. Some servers answer HEAD with a body."""
        surplus, has_ended = self._http.trailing_data
        return self._http.their_state is h11.DONE and not surplus and not has_ended and self._method != "HEAD"

    def add(self, data: bytes) -> Response | None:
        """Return the response once it is whole. Empty data means that the connection has ended.

        Raises ``InvalidResponse`` or ``ReplyRefused``.
        """
        self._received_bytes += len(data)
        if self._received_bytes > MAX_REPLY_BYTES:
            raise ReplyRefused(TOO_LARGE)

        has_new_head = False
        self._http.receive_data(data)
        while (event := self._next_event(has_ended=not data)) is not h11.NEED_DATA:
            if type(event) is h11.Data:
                self._body += event.data
            elif type(event) is h11.Response:
                self._head = event
                has_new_head = True
            elif type(event) is h11.EndOfMessage:
                assert self._head is not None
                return Response(self._head.status_code, bytes(self._body), bool(data), self._head.headers)
            elif event is h11.PAUSED:  # after a 2xx to CONNECT, what follows the head belongs to a tunnel
                assert self._head is not None
                return Response(self._head.status_code, b"", fields=self._head.headers)

        # The call may time out before that much has arrived.
        if has_new_head and self._head and int(dict(self._head.headers).get(b"content-length", 0)) > MAX_REPLY_BYTES:
            raise ReplyRefused(TOO_LARGE)
        return None

    def _next_event(self, *, has_ended: bool) -> object:
        try:
            return self._http.next_event()
        except h11.RemoteProtocolError as error:
            if error.error_status_hint == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                raise ReplyRefused(LARGE_HEAD) from error
            if has_ended:
                raise InvalidResponse("the server closed the connection without a complete response") from error
            raise InvalidResponse(f"the response is not valid HTTP: {error}") from error
