"""Reads HTTP/1 from the data that a link's tap sees. The streams themselves are never changed."""

import re
from collections import Counter
from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple
from weakref import WeakKeyDictionary

from telegraft.harness.cluster.network.proxy import Stream
from telegraft.impl.http.parser import TLS_HANDSHAKE, Body, Head, Malformed, check_head_prefix

MAX_HEAD_BYTES = 64 * 1024

MAX_REQUEST_BYTES = 2**20
"""Of a larger request, only the method and the path are kept."""

HEAD_END = b"\r\n\r\n"

NOT_ASCII = re.compile(rb"[\x80-\xff]")

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

FRAME_HEAD_BYTES = 9

UPKEEP_FRAMES = (2, 3, 4, 6, 7, 8)
"""The types of HTTP/2 frames that carry no request: PRIORITY, RST_STREAM, SETTINGS, PING, GOAWAY and WINDOW_UPDATE."""

UPGRADE_HEADER = re.compile(rb"\r\nupgrade:[^\r]*", re.IGNORECASE)

STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([0-9]{3})")
STATUS_BYTES = len(b"HTTP/1.1 200")

INTERIM = (100, 102, 103)
"""These precede the response. After 101, another protocol follows instead."""

FIRST_ERROR = 400


class OtherProtocol(StrEnum):
    TLS = "TLS"
    HTTP2 = "HTTP/2"
    WEBSOCKET = "WebSocket"
    UNKNOWN = "another protocol"


class Request(NamedTuple):
    method: str
    path: str  # without the query string, which may hold a token
    data: bytes  # as it was sent; empty if that was more than ``MAX_REQUEST_BYTES``

    @property
    def without_upgrade(self) -> bytes:
        """The data without the offer of another protocol, so that the response comes in HTTP/1."""
        head, end, body = self.data.partition(HEAD_END)
        return UPGRADE_HEADER.sub(b"", head) + end + body


class RequestReader:
    """Finds the requests in what a client sends on one connection."""

    def __init__(self) -> None:
        self.other_protocol: OtherProtocol | None = None
        """What the stream has turned out to carry instead. The rest of it is ignored."""
        self._data = bytearray()  # of the current request
        self._current: tuple[Head, Body] | None = None
        self._is_too_large = False
        self._offers_websocket = False  # in its last request
        self._frames: _Http2Frames | None = None

    def add(self, data: bytes) -> Iterator[Request]:
        """Yield the requests that these bytes complete."""
        while data and not self.other_protocol:
            if self._frames:
                self.other_protocol = OtherProtocol.HTTP2 if self._frames.has_request(data) else None
                return
            try:
                data = self._add_to_body(data if self._current else self._add_to_head(data))
            except Malformed:
                data = bytes(self._data)
                self._data.clear()
                self._leave_http1(data)
                continue

            if self._current and self._current[1].is_complete:
                yield self._take(self._current[0])

    def _leave_http1(self, beginning: bytes) -> None:
        if beginning.startswith(HTTP2_PREFACE.partition(HEAD_END)[0]):
            self._frames = _Http2Frames()
        elif self._offers_websocket:
            self.other_protocol = OtherProtocol.WEBSOCKET
        elif beginning.startswith(TLS_HANDSHAKE):
            self.other_protocol = OtherProtocol.TLS
        else:
            self.other_protocol = OtherProtocol.UNKNOWN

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
        self._offers_websocket = head.value_of("upgrade").lower() == "websocket"
        return request


class _Http2Frames:
    """Follows a client's frames. After an upgrade, it may only wait for the response to its request in HTTP/1."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._next_frame = len(HTTP2_PREFACE)  # its offset in that data

    def has_request(self, data: bytes) -> bool:
        self._data += data
        while len(head := self._data[self._next_frame : self._next_frame + FRAME_HEAD_BYTES]) == FRAME_HEAD_BYTES:
            if head[3] not in UPKEEP_FRAMES:
                return True
            self._next_frame += FRAME_HEAD_BYTES + int.from_bytes(head[:3])

        passed = min(self._next_frame, len(self._data))
        del self._data[:passed]
        self._next_frame -= passed
        return False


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
