"""Sends and receives chat messages over a WebSocket (RFC 6455).

Every frame is JSON text. The client sends ``{"messages": [...]}`` as in ``POST /v1/messages`` and receives that
operation's responses in order. New messages arrive in the format of ``GET /v1/sync``, under credit-based flow control:
``{"credits": 100}`` allows 100 more. Delivery pauses without credits and resumes at the same position. Presence events
cost no credits.

After authentication, the application hands the connection to ``WebSocket`` (see ``impl.http.asgi``). One task reads and
executes frames in order, and another writes new messages.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio
from pydantic import TypeAdapter, ValidationError
from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import RemoteProtocolError

from impl.api import error_mapping, schemas
from impl.api.event_stream import encode_presence
from impl.api.request_body import validation_problem
from impl.chat.subscriptions.subscriber import Ended, Gap, Subscriber
from impl.http.limits import BATCH_MAX_BYTES
from impl.http.problems import Problem
from impl.http.stream import ClientStream
from impl.node.service import NotDone, OutcomeUnknown

_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"

Send = Callable[[schemas.NewMessages], Awaitable[bytes]]


def accept_of(key: str) -> str:
    """Compute ``Sec-WebSocket-Accept`` for a handshake key."""
    return base64.b64encode(hashlib.sha1(key.encode("ascii") + _GUID, usedforsecurity=False).digest()).decode("ascii")


class WebSocket:
    """The server side of one client's WebSocket, which posts the client's chat messages and pushes new ones to it."""

    def __init__(self, subscriber: Subscriber, send: Send) -> None:
        """Set up a socket that pushes new messages from ``subscriber`` and passes the client's messages to ``send``."""
        self._subscriber = subscriber
        self._send = send
        self._credits = 0
        self._frames = Connection(ConnectionType.SERVER)
        self._write_lock = trio.Lock()  # serializes writes

    async def run(self, stream: ClientStream, head: bytes) -> None:
        """Serve the client until it disconnects or the subscription ends. Raises ``trio.BrokenResourceError``."""
        try:
            await stream.send(head)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_and_cancel, self._send_events, stream, nursery.cancel_scope)
                nursery.start_soon(self._run_and_cancel, self._receive_frames, stream, nursery.cancel_scope)
        finally:
            self._subscriber.close()

    async def _run_and_cancel(
        self, task: Callable[[ClientStream], Awaitable[None]], stream: ClientStream, scope: trio.CancelScope
    ) -> None:
        with suppress(trio.BrokenResourceError):  # the client disconnected
            await task(stream)
        scope.cancel()

    async def _write(self, stream: ClientStream, event: Event) -> None:
        """Write a frame. Once either side has sent a close frame, only the reply to the client's close is written."""
        async with self._write_lock:
            is_close_reply = self._frames.state is ConnectionState.REMOTE_CLOSING and isinstance(event, CloseConnection)
            if self._frames.state is ConnectionState.OPEN or is_close_reply:
                await stream.send(self._frames.send(event))

    # --- from the client ---------------------------------------------------------------------------------------------

    async def _receive_frames(self, stream: ClientStream) -> None:
        text = ""
        while data := await stream.receive():
            try:
                self._frames.receive_data(data)
                for event in self._frames.events():
                    if isinstance(event, Ping | CloseConnection):
                        await self._write(stream, event.response())
                        if isinstance(event, CloseConnection):
                            return
                    elif isinstance(event, TextMessage):
                        text += event.data
                        if len(text) > BATCH_MAX_BYTES:
                            await self._write(stream, CloseConnection(CloseReason.MESSAGE_TOO_BIG))
                            return
                        if event.message_finished:
                            await self._execute(stream, text)
                            text = ""
                    elif isinstance(event, BytesMessage):
                        await self._write(stream, CloseConnection(CloseReason.UNSUPPORTED_DATA, "send text"))
                        return
            except RemoteProtocolError as error:
                await self._write(stream, error.event_hint or CloseConnection(CloseReason.PROTOCOL_ERROR))
                return

    async def _execute(self, stream: ClientStream, text: str) -> None:
        """Execute the request in a frame and send the response."""
        try:
            frame = _frame.validate_json(text)
            if isinstance(frame, schemas.Credits):
                self._credits += frame.credits
                self._subscriber.wake()
                return
            response = await self._send(frame)
        except ValidationError as error:
            response = _frame_problem(error).body()
        except (Problem, NotDone, OutcomeUnknown) as error:
            response = error_mapping.problem_of(error).body()
        await self._write(stream, TextMessage(response.decode("utf-8")))

    # --- to the client -----------------------------------------------------------------------------------------------

    async def _send_events(self, stream: ClientStream) -> None:
        subscriber = self._subscriber
        try:
            while True:
                if subscriber.end_reason or (self._credits and subscriber.is_readable):
                    events = await subscriber.read(self._credits)
                    assert not isinstance(events, Gap)
                    if events:
                        self._credits -= len(events)
                        items = [event.encoded(schemas.event) for event in events]
                        page = schemas.event_page(items, subscriber.position, subscriber.is_readable)
                        await self._write(stream, TextMessage(page.decode("utf-8")))
                        subscriber.last_write_at = trio.current_time()
                elif subscriber.needs_auth_check:
                    await subscriber.check()
                elif subscriber.presence_updates:
                    presence, subscriber.presence_updates = subscriber.presence_updates, {}
                    text = b'{"people":[%b]}' % b",".join([encode_presence(one) for one in presence.values()])
                    await self._write(stream, TextMessage(text.decode("ascii")))
                    subscriber.last_write_at = trio.current_time()
                elif subscriber.needs_keep_alive:
                    await self._write(stream, Ping())
                    subscriber.last_write_at = trio.current_time()
                else:
                    woken = trio.Event()
                    subscriber.wake = woken.set
                    await woken.wait()
        except (Ended, NotDone) as end:
            await self._write(stream, CloseConnection(CloseReason.NORMAL_CLOSURE, end.reason))


_frame: TypeAdapter[schemas.NewMessages | schemas.Credits] = TypeAdapter(schemas.NewMessages | schemas.Credits)


def _frame_problem(error: ValidationError) -> Problem:
    """Convert a WebSocket frame's validation errors to a ``Problem``. pydantic reports errors for both frame types;
    keep those for ``Credits`` if the frame has a ``credits`` field, otherwise those for ``NewMessages``."""
    details = error.errors(include_url=False)
    has_credits = all(one["loc"] != ("Credits", "credits") or one["type"] != "missing" for one in details)
    other = "NewMessages" if has_credits else "Credits"
    return validation_problem([{**one, "loc": one["loc"][1:]} for one in details if one["loc"][:1] != (other,)])
