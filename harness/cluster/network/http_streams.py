"""Reads HTTP/1 from the data that a link's tap sees. The streams themselves are never changed."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple
from weakref import WeakKeyDictionary

from harness.cluster.network.proxy import Stream
from impl.http.parser import TLS_HANDSHAKE, Body, Head, Malformed, check_head_prefix

MAX_HEAD_BYTES = 64 * 1024

MAX_REQUEST_BYTES = 2**20
"""Of a larger request, only the method and the path are kept."""

HEAD_END = b"\r\n\r\n"

NOT_ASCII = re.compile(rb"[\x80-\xff]")

HTTP2_PREFACE = b"PRI * HTTP/2"

STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([0-9]{3})")
STATUS_BYTES = len(b"HTTP/1.1 200")

INTERIM = (100, 102, 103)
"""These precede the response. After 101, another protocol follows instead."""

FIRST_ERROR = 400


class Request(NamedTuple):
    method: str
    path: str  # without the query string, which may hold a token
    data: bytes  # as it was sent; empty if that was more than ``MAX_REQUEST_BYTES``


class RequestReader:
    """Finds the requests in what a client sends on one connection."""

    def __init__(self) -> None:
        self.other_protocol = ""
        """What the stream has turned out to carry instead. The rest of it is ignored."""
        self._data = bytearray()  # of the current request
        self._current: tuple[Head, Body] | None = None
        self._is_too_large = False

    def add(self, data: bytes) -> Iterator[Request]:
        """Yield the requests that these bytes complete."""
        while data and not self.other_protocol:
            try:
                data = self._add_to_body(data if self._current else self._add_to_head(data))
            except Malformed:
                self.other_protocol = _protocol_of(bytes(self._data))
                self._data.clear()
                return

            if self._current and self._current[1].is_complete:
                yield self._take(self._current[0])

    def _add_to_head(self, data: bytes) -> bytes:
        """Return what follows the head."""
        searched = max(len(self._data) - len(HEAD_END), 0)
        if not self._data:
            data = data.lstrip(b"\r\n")  # some clients send a line break after a body
        self._data += data

        end = self._data.find(HEAD_END, searched)
        if end < 0 and len(self._data) > MAX_HEAD_BYTES:
            raise Malformed
        if end < 0:
            if data and not searched:
                check_head_prefix(bytes(self._data))
            return b""

        # Unlike our own server, many accept a target that is not ASCII, and curl sends one as it was typed.
        head = Head(NOT_ASCII.sub(lambda byte: b"%%%02X" % byte[0][0], bytes(self._data[:end])))
        self._current = head, head.new_body()
        rest = bytes(self._data[end + len(HEAD_END) :])
        del self._data[end + len(HEAD_END) :]
        return rest

    def _add_to_body(self, data: bytes) -> bytes:
        """Return what follows the body."""
        if self._current is None:
            return b""
        _, body = self._current
        rest = body.add(data)
        body.take()

        self._data += data[: len(data) - len(rest)]
        self._is_too_large |= len(self._data) > MAX_REQUEST_BYTES
        if self._is_too_large:
            self._data.clear()
        return rest

    def _take(self, head: Head) -> Request:
        request = Request(head.method, head.path, bytes(self._data))
        self._data.clear()
        self._current = None
        self._is_too_large = False
        return request


def _protocol_of(beginning: bytes) -> str:
    if beginning.startswith(TLS_HANDSHAKE):
        return "TLS"
    return "HTTP/2" if beginning.startswith(HTTP2_PREFACE) else "another protocol"


class ErrorResponses:
    """Tells whether all responses are plain HTTP with a status of 400 or above. It stops reading at the first other.

    Where a response ends depends on its request, so status lines are searched for instead. One that an error page
    quotes may therefore pass for a response, but no response is overlooked.
    """

    def __init__(self) -> None:
        self.statuses: Counter[int] = Counter()
        self._has_other = False
        self._beginnings: WeakKeyDictionary[Stream, bytes] = WeakKeyDictionary()  # until they have a status
        self._ends: WeakKeyDictionary[Stream, bytes] = WeakKeyDictionary()  # which may hold half a status line

    @property
    def are_all(self) -> bool:
        return bool(self.statuses) and not self._has_other and not self._beginnings

    def add(self, stream: Stream, data: bytes) -> None:
        if self._has_other:
            return

        if stream in self._ends:
            data = self._ends[stream] + data
        else:
            data = self._beginnings.pop(stream, b"") + data
            if len(data) < STATUS_BYTES:
                self._beginnings[stream] = data
                self._has_other = not b"HTTP/1.".startswith(data[: len(b"HTTP/1.")])
                return
            self._has_other = not STATUS_LINE.match(data)
        self._ends[stream] = data[1 - STATUS_BYTES :]

        for status in map(int, STATUS_LINE.findall(data)):
            if status >= FIRST_ERROR:
                self.statuses[status] += 1
            elif status not in INTERIM:
                self._has_other = True
