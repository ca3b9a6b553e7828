"""A WebSocket: messages to a client and from it, on one connection (RFC 6455).

Theory of operation
-------------------
Each frame is a JSON text in a format of the API's other operations. The client sends ``{"messages": [...]}``, as in
``POST /v1/messages``, and gets the answers of that operation, in the same order. It gets new messages in the format of
``GET /v1/sync``, if it has granted *credits* for them: ``{"credits": 100}`` allows a hundred more. A client without
credits falls behind, and continues from there when it grants some. Reports of users who are present or typing cost no
credits.

The application has identified the caller, and has handed the connection over to ``WebSocket`` (``impl.http.asgi``). One
task reads frames and has them carried out, one after the other; another writes what is new.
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
from impl.api.event_stream import people
from impl.api.request_body import wrong_fields
from impl.chat.subscriptions.subscriber import Ended, Gap, Listener
from impl.http.limits import BATCH_MAX_BYTES
from impl.http.problems import Problem
from impl.http.stream import ClientStream
from impl.node.service import NotDone, OutcomeUnknown

_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"

Send = Callable[[schemas.NewMessages], Awaitable[bytes]]


def accept_of(key: str) -> str:
    """The answer to the key of a handshake."""
    return base64.b64encode(hashlib.sha1(key.encode("ascii") + _GUID, usedforsecurity=False).digest()).decode("ascii")


class WebSocket:
    """The WebSocket of one client."""

    def __init__(self, listener: Listener, send: Send) -> None:
        """``send`` carries out the messages of a frame."""
        self._listener = listener
        self._send = send
        self._credits = 0
        self._frames = Connection(ConnectionType.SERVER)
        self._turn = trio.Lock()  # to write

    async def run(self, stream: ClientStream, head: bytes) -> None:
        """Serve the client until it leaves, or the feed ends it. Raises ``trio.BrokenResourceError``."""
        try:
            await stream.send(head)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._until_over, self._tell, stream, nursery.cancel_scope)
                nursery.start_soon(self._until_over, self._take, stream, nursery.cancel_scope)
        finally:
            self._listener.close()

    async def _until_over(
        self, part: Callable[[ClientStream], Awaitable[None]], stream: ClientStream, both: trio.CancelScope
    ) -> None:
        with suppress(trio.BrokenResourceError):  # the client has left
            await part(stream)
        both.cancel()

    async def _write(self, stream: ClientStream, event: Event) -> None:
        """Write a frame. After a close frame of either end, only the answer to the client's close frame is written."""
        async with self._turn:
            is_answer = self._frames.state is ConnectionState.REMOTE_CLOSING and isinstance(event, CloseConnection)
            if self._frames.state is ConnectionState.OPEN or is_answer:
                await stream.send(self._frames.send(event))

    # --- from the client ---------------------------------------------------------------------------------------------

    async def _take(self, stream: ClientStream) -> None:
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
                            await self._carry_out(stream, text)
                            text = ""
                    elif isinstance(event, BytesMessage):
                        await self._write(stream, CloseConnection(CloseReason.UNSUPPORTED_DATA, "send text"))
                        return
            except RemoteProtocolError as error:
                await self._write(stream, error.event_hint or CloseConnection(CloseReason.PROTOCOL_ERROR))
                return

    async def _carry_out(self, stream: ClientStream, text: str) -> None:
        """Carry out the request in a frame."""
        try:
            frame = _frame.validate_json(text)
            if isinstance(frame, schemas.Credits):
                self._credits += frame.credits
                self._listener.wake()
                return
            answer = await self._send(frame)
        except ValidationError as error:
            answer = _fault(error).body()
        except (Problem, NotDone, OutcomeUnknown) as refusal:
            answer = error_mapping.problem_of(refusal).body()
        await self._write(stream, TextMessage(answer.decode("utf-8")))

    # --- to the client -----------------------------------------------------------------------------------------------

    async def _tell(self, stream: ClientStream) -> None:
        listener = self._listener
        try:
            while True:
                if listener.why_ended or (self._credits and listener.has_news):
                    events = await listener.read(self._credits)
                    assert not isinstance(events, Gap)
                    if events:
                        self._credits -= len(events)
                        items = [event.encoded(schemas.event) for event in events]
                        news = schemas.news(items, listener.position, listener.has_news)
                        await self._write(stream, TextMessage(news.decode("utf-8")))
                        listener.quiet_since = trio.current_time()
                elif listener.may_have_ended:
                    await listener.check()
                elif listener.in_chats:
                    told, listener.in_chats = listener.in_chats, {}
                    text = b'{"people":[%b]}' % b",".join([people(one) for one in told.values()])
                    await self._write(stream, TextMessage(text.decode("ascii")))
                    listener.quiet_since = trio.current_time()
                elif listener.is_quiet:
                    await self._write(stream, Ping())
                    listener.quiet_since = trio.current_time()
                else:
                    woken = trio.Event()
                    listener.wake = woken.set
                    await woken.wait()
        except (Ended, NotDone) as end:
            await self._write(stream, CloseConnection(CloseReason.NORMAL_CLOSURE, end.reason))


_frame: TypeAdapter[schemas.NewMessages | schemas.Credits] = TypeAdapter(schemas.NewMessages | schemas.Credits)


def _fault(error: ValidationError) -> Problem:
    """The problem with a frame: with its credits if it has the field, and otherwise with its messages. pydantic tells
    what is wrong with it as either, and names the class first."""
    details = error.errors(include_url=False)
    has_credits = all(one["loc"] != ("Credits", "credits") or one["type"] != "missing" for one in details)
    other = "NewMessages" if has_credits else "Credits"
    return wrong_fields([{**one, "loc": one["loc"][1:]} for one in details if one["loc"][:1] != (other,)])
