"""A minimal WebSocket client that exchanges JSON text frames (``docs/api.md``).

It exposes every frame, so that the harness can check flow control, in which a client grants the server credits to send.
The client library cannot check that: it uses server-sent events, which have no credits.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any, Final, Protocol

import msgspec
from wsproto import ConnectionType, WSConnection
from wsproto.connection import ConnectionState
from wsproto.events import (
    AcceptConnection,
    CloseConnection,
    Event,
    Ping,
    RejectConnection,
    RejectData,
    Request,
    TextMessage,
)
from wsproto.frame_protocol import CloseReason

from impl.client.credentials import user_header

READ_BYTES: Final = 64 * 1024


class SocketClosed(Exception):
    """The node ended or refused a subscription; the message gives the reason."""


class ByteStream(Protocol):
    async def send_all(self, data: bytes, /) -> None: ...
    async def receive_some(self, max_bytes: int, /) -> bytes | bytearray: ...


def credential_headers(user_id: int, token: str) -> Mapping[str, str]:
    """Return the header that carries ``token``, or that names the user if there is no token."""
    return {"Authorization": f"Bearer {token}"} if token else user_header(user_id)


class Socket:
    """A WebSocket client connection. The caller closes ``stream``."""

    def __init__(self, stream: ByteStream) -> None:
        self.status = 0  # of a rejected handshake
        self._stream = stream
        self._frames = WSConnection(ConnectionType.CLIENT)
        self._events: deque[Event] = deque()
        self._text = ""  # the incomplete message so far

    async def open(self, user_id: int, path: str = "/v1/socket", *, token: str = "") -> None:
        """Perform the handshake, authenticating with ``token`` if given. Raises ``SocketClosed``."""
        credentials = credential_headers(user_id, token)
        headers = [(name.encode("ascii"), value.encode("ascii")) for name, value in credentials.items()]
        await self.send(Request(host="node", target=path, extra_headers=headers))
        response = await self.next()
        if not isinstance(response, AcceptConnection):
            self.status = response.status_code if isinstance(response, RejectConnection) else 0
            raise SocketClosed(f"no WebSocket was opened: {self.status or 'no response'}")

    async def send_json(self, frame: Any) -> None:
        await self.send(TextMessage(msgspec.json.encode(frame).decode("utf-8")))

    async def send(self, event: Event) -> None:
        """Send a raw WebSocket event. Once the node's close frame has arrived, only a close frame is sent; others are
        dropped, and ``receive_text`` reports the close after the frames that preceded it."""
        if self._frames.state is not ConnectionState.REMOTE_CLOSING or isinstance(event, CloseConnection):
            await self._stream.send_all(self._frames.send(event))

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
                    text, self._text = self._text, ""
                    return text.encode("utf-8")

    async def next(self) -> Event:
        """Return the next WebSocket event (text, ping and so on), or ``CloseConnection`` at end of stream."""
        while not self._events:
            data = bytes(await self._stream.receive_some(READ_BYTES))
            if not data:
                return CloseConnection(CloseReason.ABNORMAL_CLOSURE)
            self._frames.receive_data(data)
            self._events.extend(event for event in self._frames.events() if not isinstance(event, RejectData))
        return self._events.popleft()
