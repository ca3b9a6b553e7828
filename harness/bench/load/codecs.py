"""The client side of the load generator's protocols: HTTP/1.1, server-sent events, WebSocket and gRPC.

A codec frames requests that are already encoded, and matches responses to them. It performs no I/O, and implements only
what a load needs. gRPC still costs the generator more than HTTP/1.1, because a call takes several frames.
"""

import re
import struct
from collections.abc import Iterable, Mapping
from typing import Any, Final

from telegraft.harness.http1 import message_length, skip_interim

ERRORS: Final = {200: "done in part", 503: "not done", 504: "unknown"}
"""Error kinds by the status of an unsuccessful response. Other statuses are counted as refusals."""


class Codec:
    """The state of one HTTP/1.1 connection, with one request in flight. Subclasses allow several."""

    def __init__(self) -> None:
        self.unsent = b""  # the caller removes what it has sent
        self.waiting: dict[int, Any] = {}  # the client of each request in flight, by the request's number
        self.is_ending = False  # the server takes no further request
        self._received = b""

    def send(self, request: bytes, client: Any) -> None:
        """Add a client's request to ``unsent``."""
        self.unsent = request
        self.waiting[0] = client

    def receive(self, data: bytes) -> list[tuple[Any, bytes]]:
        """Return the responses that this data completes, each after its client. Raises ``ValueError``."""
        if not self.waiting:
            raise ValueError("a response without a request")
        self._received += data
        data = skip_interim(self._received)
        if not message_length(data):
            return []
        self._received = b""
        self.is_ending = data.find(b"onnection: close", 0, data.find(b"\r\n\r\n")) >= 0
        return [(self.waiting.pop(0), data)]

    def error_kind(self, response: bytes) -> str:
        """Return the name under which an unsuccessful response is counted."""
        return _error_kind(int(response[9:12]))


def _error_kind(status: int) -> str:
    return ERRORS.get(status) or f"refused ({status})"


_MESSAGE_EVENT = re.compile(rb'\ndata: {"chat_id":"([0-9]+)","seq":([0-9]+)')


class EventStreamCodec(Codec):
    """A subscriber's event stream, which must deliver each new entry of its chats once and in order."""

    def __init__(self, request: bytes, chats: Iterable[int], lengths: Mapping[int, int]) -> None:
        """``lengths`` has the last acknowledged sequence number of each chat. The caller keeps it up to date."""
        super().__init__()
        self.unsent = request
        self.is_open = False
        self.deliveries = 0
        self.unexpected = 0  # deliveries that were repeated, late, or of another chat
        self._lengths = lengths
        self._positions = {chat: lengths[chat] for chat in chats}
        self._skipped: list[tuple[int, int]] = []

    def receive(self, data: bytes) -> list[tuple[Any, bytes]]:
        # A node's chunks hold whole events, so their framing can be ignored.
        events, _, self._received = (self._received + data).rpartition(b"\n\n")
        self.is_open = self.is_open or b"event: position" in events
        for chat, seq in _MESSAGE_EVENT.findall(events):
            self._deliver(int(chat), int(seq))
        return []

    def _deliver(self, chat: int, seq: int) -> None:
        position = self._positions.get(chat, seq)
        if seq <= position:
            self.unexpected += 1
            return
        if seq > position + 1:
            self._skipped += [(chat, skipped) for skipped in range(position + 1, seq)]
        self._positions[chat] = seq
        self.deliveries += 1

    def awaited(self) -> list[tuple[int, int]]:
        """Return the chat and sequence number of each acknowledged entry that may still arrive."""
        positions = self._positions.items()
        return [(chat, seq) for chat, last in positions for seq in range(last + 1, self._lengths[chat] + 1)]

    def missing(self) -> list[tuple[int, int]]:
        """Return the same for each entry that has not arrived in its turn."""
        return self._skipped + self.awaited()


class WebSocketCodec(Codec):
    """A WebSocket (RFC 6455) whose server answers text frames in order. Requests have 126 to 65,535 bytes."""

    def __init__(self, handshake: bytes) -> None:
        super().__init__()
        self.unsent = handshake
        self._held: bytes | None = b""  # frames that wait for the handshake; None once it is complete
        self._sent = self._answered = 0

    def send(self, request: bytes, client: Any) -> None:
        self.waiting[self._sent] = client
        self._sent += 1
        frame = struct.pack(">BBHI", 0x81, 0xFE, len(request), 0) + request  # the server unmasks even with a key of 0
        if self._held is None:
            self.unsent += frame
        else:
            self._held += frame

    def receive(self, data: bytes) -> list[tuple[Any, bytes]]:
        data = self._received + data
        at = 0
        responses = []
        if self._held is not None and b"\r\n\r\n" in skip_interim(data):
            data = skip_interim(data)
            if not data.startswith(b"HTTP/1.1 101"):
                raise ValueError("the handshake was refused")
            at = data.index(b"\r\n\r\n") + 4
            self.unsent = self._held
            self._held = None
        while self._held is None and at + 2 <= len(data):
            start = at + 2
            length = data[at + 1]
            if length == 126:
                start = at + 4
                length = int.from_bytes(data[at + 2 : at + 4])
            if start + length > len(data):
                break
            if data[at] == 0x81:  # text; a ping needs no answer, and a close is followed by the end of the stream
                responses.append((self.waiting.pop(self._answered), data[start : start + length]))
                self._answered += 1
            at = start + length
        self._received = data[at:]
        return responses

    def error_kind(self, response: bytes) -> str:
        return _error_kind(int(re.findall(rb'"status": ?([0-9]+)', response)[0]))


_DATA = 0
_HEADERS = 1
_RST_STREAM = 3
_SETTINGS = 4
_PING = 6
_WINDOW_UPDATE = 8
_END_STREAM = _ACK = 1
_END_HEADERS = 4
_FRAME_HEAD = struct.Struct(">IBI")  # the length and type, the flags, and the stream
_WINDOW_BYTES = 1 << 30
_INITIAL_WINDOW_BYTES = 65_535
_MAX_FRAME_BYTES = 16_384


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _FRAME_HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


class GrpcCodec(Codec):
    """An HTTP/2 connection (RFC 9113) for unary calls of one gRPC method, with small requests and responses.

    Like etcd's Go client, it sends the headers once and then refers to them by index (RFC 7541). It decodes none: a
    unary call has a response message only if it succeeds, so the response to a failed call is returned as empty.
    """

    def __init__(self, host: str, method: str, *, use_tls: bool = False) -> None:
        super().__init__()
        self._method_and_scheme = b"\x83\x87" if use_tls else b"\x83\x86"  # POST, and https or http
        self.unsent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(_SETTINGS, 0, 0, b"")
        fields = {":path": method, ":authority": host, "content-type": "application/grpc", "te": "trailers"}
        self._headers = b"".join(
            b"\x40%c%b%c%b" % (len(name), name.encode(), len(value), value.encode()) for name, value in fields.items()
        )
        self._stream = -1
        self._messages: dict[int, list[bytes]] = {}  # by stream, until it ends
        self._acknowledgments = b""  # sent with the next request, which saves a system call
        self._window_bytes = 0  # granted to the server and not used yet

    def send(self, request: bytes, client: Any) -> None:
        self._stream = stream = self._stream + 2
        self.waiting[stream] = client
        if self._window_bytes < _WINDOW_BYTES // 2:
            self._window_bytes += _WINDOW_BYTES
            self.unsent += _frame(_WINDOW_UPDATE, 0, 0, _WINDOW_BYTES.to_bytes(4))
        head = _frame(_HEADERS, _END_HEADERS, stream, self._method_and_scheme + self._headers)
        body = self._data_frames(len(request).to_bytes(5) + request)
        self.unsent += self._acknowledgments + head + body
        self._acknowledgments = b""
        self._headers = b"\xc1\xc0\xbf\xbe"

    def _data_frames(self, message: bytes) -> bytes:
        return _frame(_DATA, _END_STREAM, self._stream, message)

    def _note_window(self, stream: int, increment: bytes) -> None:
        """Ignore the server's flow control, which small requests never reach."""

    def receive(self, data: bytes) -> list[tuple[Any, bytes]]:
        data = self._received + data
        at = 0
        responses = []
        while (start := at + _FRAME_HEAD.size) <= len(data):
            word, flags, stream = _FRAME_HEAD.unpack_from(data, at)
            kind = word & 0xFF
            end = start + (word >> 8)
            if end > len(data):
                break
            if kind == _DATA:
                self._messages.setdefault(stream, []).append(data[start:end])
                self._window_bytes -= end - start
            elif (kind == _HEADERS and flags & _END_STREAM) or (kind == _RST_STREAM and stream in self.waiting):
                message = b"".join(self._messages.pop(stream, ()))[5:]
                responses.append((self.waiting.pop(stream), message if kind == _HEADERS else b""))
            elif kind in (_SETTINGS, _PING) and not flags & _ACK:
                self._acknowledgments += _frame(kind, _ACK, 0, data[start:end] if kind == _PING else b"")
            elif kind == _WINDOW_UPDATE:
                self._note_window(stream, data[start:end])
            at = end
        self._received = data[at:]
        return responses

    def error_kind(self, response: bytes) -> str:
        return "failed call"


class LargeGrpcCodec(GrpcCodec):
    """A connection for a single call, whose request and response may exceed a frame and the windows of flow control.

    It answers no pings. A gRPC server therefore keeps its settings, and opens its windows as it reads the request.
    """

    def __init__(self, host: str, method: str) -> None:
        super().__init__(host, method)
        self._rest = memoryview(b"")  # of the request
        self._allowed_bytes = dict.fromkeys((0, 1), _INITIAL_WINDOW_BYTES)  # on the connection, and on the stream

    def _data_frames(self, message: bytes) -> bytes:
        self._rest = memoryview(message)
        return _frame(_WINDOW_UPDATE, 0, self._stream, _WINDOW_BYTES.to_bytes(4)) + self._allowed_frames()

    def _note_window(self, stream: int, increment: bytes) -> None:
        self._allowed_bytes[stream] += int.from_bytes(increment)
        self.unsent += self._allowed_frames()

    def _allowed_frames(self) -> bytes:
        frames = []
        while size := min(len(self._rest), _MAX_FRAME_BYTES, *self._allowed_bytes.values()):
            flags = _END_STREAM if size == len(self._rest) else 0
            frames.append(_frame(_DATA, flags, self._stream, bytes(self._rest[:size])))
            self._rest = self._rest[size:]
            for stream in self._allowed_bytes:
                self._allowed_bytes[stream] -= size
        return b"".join(frames)
