"""A minimal WebSocket client that exchanges JSON text frames (``docs/chat/http_api.md``).

It exposes every frame, so that the harness can check flow control, in which a client grants the server credits to send.
The client library cannot check that: it uses server-sent events, which have no credits.
Its key and mask are fixed, where wsproto's are random, so that a simulation repeats its bytes.
"""

import re
from collections import deque
from collections.abc import Mapping
from typing import Any, Final, Protocol

import msgspec
from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason, XorMaskerSimple
from wsproto.utilities import RemoteProtocolError

from telegraft.harness.http1 import skip_interim
from telegraft.impl.client.credentials import user_header

READ_BYTES: Final = 64 * 1024

HANDSHAKE_HEADERS: Final = {
    "Host": "node",
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",  # the example of RFC 6455
    "Sec-WebSocket-Version": "13",
}
ACCEPTANCE: Final = (rb"(?i)\nupgrade: websocket", rb"(?i)\nconnection: upgrade", rb": s3pPLMBiTxaQ9kYGzzhZRbK\+xOo=")
"""Patterns of the headers with which a server accepts that handshake."""
MASK: Final = b"mask"


class SocketClosed(Exception):
    """The node ended or refused a subscription; the message gives the reason."""


class ByteStream(Protocol):
    async def send_all(self, data: bytes, /) -> None: ...
    async def receive_some(self, max_bytes: int, /) -> bytes | bytearray: ...


def credential_headers(user_id: int, token: str) -> Mapping[str, str]:
    """Return the header that carries ``token``, or that names the user if there is no token."""
    if token:
        return {"Authorization": f"Bearer {token}"}
    return user_header(user_id)


def _with_fixed_mask(frame: bytes) -> bytes:
    """Return a client's frame with ``MASK`` in place of its own mask."""
    # The length codes 126 and 127 are followed by a length of 2 and 8 bytes (RFC 6455, section 5.2).
    length_code = frame[1] & 0x7F
    mask_start = {126: 4, 127: 10}.get(length_code, 2)
    mask_end = mask_start + len(MASK)

    own_mask = bytearray(frame[mask_start:mask_end])
    payload = XorMaskerSimple(own_mask).process(bytearray(frame[mask_end:]))
    return frame[:mask_start] + MASK + XorMaskerSimple(bytearray(MASK)).process(payload)


class Socket:
    """A WebSocket client connection. The caller closes ``stream``."""

    def __init__(self, stream: ByteStream) -> None:
        self.status = 0  # of a rejected handshake
        self.headers: list[tuple[bytes, bytes]] = []  # of an accepted one
        self._stream = stream
        self._frames = Connection(ConnectionType.CLIENT)
        self._events: deque[Event] = deque()
        self._text = ""  # the incomplete message so far

    async def open(self, user_id: int, path: str = "/v1/socket", *, token: str = "") -> None:
        """Perform the handshake, authenticating with ``token`` if given. Raises ``SocketClosed``."""
        headers = {**HANDSHAKE_HEADERS, **credential_headers(user_id, token)}
        lines = [f"GET {path} HTTP/1.1", *map(": ".join, headers.items()), "", ""]
        await self._stream.send_all("\r\n".join(lines).encode("ascii"))

        data = b""
        while b"\r\n\r\n" not in (response := skip_interim(data)):
            more = await self._stream.receive_some(READ_BYTES)
            if not more:
                raise SocketClosed("no WebSocket was opened: no response")
            data += more

        head, _, frames = response.partition(b"\r\n\r\n")
        status = int(head.split()[1])
        if status != 101:
            self.status = status
            raise SocketClosed(f"no WebSocket was opened: {status}")
        if not all(re.search(pattern, head) for pattern in ACCEPTANCE):
            raise RemoteProtocolError(f"invalid response to the handshake: {head!r}")

        self.headers = re.findall(rb"\n([^:]+): ([^\r]*)", head)
        self._receive_data(frames)

    async def send_json(self, frame: Any) -> None:
        await self.send(TextMessage(msgspec.json.encode(frame).decode("utf-8")))

    async def send(self, event: Event) -> None:
        """Send a raw WebSocket event. Once the node's close frame has arrived, only a close frame is sent; others are
        dropped, and ``receive_text`` reports the close after the frames that preceded it."""
        if self._frames.state is not ConnectionState.REMOTE_CLOSING or isinstance(event, CloseConnection):
            await self._stream.send_all(_with_fixed_mask(self._frames.send(event)))

    async def receive_text(self) -> bytes:
        """Return the next JSON text. Safe to cancel. Raises ``SocketClosed``."""
        while True:
            event = await self.next()
            if isinstance(event, Ping):
                await self.send(event.response())
            elif isinstance(event, CloseConnection):
                raise SocketClosed(event.reason or f"code {event.code:d}")
            elif isinstance(event, TextMessage):
                self._text += event.data
                if event.message_finished:
                    text = self._text
                    self._text = ""
                    return text.encode("utf-8")

    async def next(self) -> Event:
        """Return the next WebSocket event (text, ping and so on), or ``CloseConnection`` at end of stream."""
        while not self._events:
            data = bytes(await self._stream.receive_some(READ_BYTES))
            if not data:
                return CloseConnection(CloseReason.ABNORMAL_CLOSURE)
            self._receive_data(data)
        return self._events.popleft()

    def _receive_data(self, data: bytes) -> None:
        self._frames.receive_data(data)
        self._events.extend(self._frames.events())
