"""Sends and receives chat messages over a WebSocket (RFC 6455).

Every frame is JSON text. The client sends ``{"messages": [...]}`` as in ``POST /v1/messages`` and receives that
operation's responses in order. New messages arrive in the format of ``GET /v1/sync``, under credit-based flow control:
``{"credits": 100}`` allows 100 more. Delivery pauses without credits and resumes at the same position. Presence events
and invitation notices cost no credits.

A browser shows a page neither the handshake's response nor pings. So a client can ask for ``progress`` frames, which
carry its position and the epoch: one comes first, and others replace the pings.

After authentication, the application hands the connection to ``WebSocket`` (see ``telegraft.impl.http.asgi``). One task
reads and executes frames in order, and another writes new messages.

*Coalescing.* The frames of one read are executed as one batch, and each gets its own response. Nothing is read in the
meantime, which bounds the work in flight, keeps the order across a change of leader, and lets the next batch form.
"""

import base64
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, cast

import msgspec
import trio
from pydantic import TypeAdapter, ValidationError
from wsproto.frame_protocol import CloseReason, Frame, Opcode, ParseFailed

from telegraft.impl.api import error_mapping, schemas
from telegraft.impl.api.event_stream import encode_presence
from telegraft.impl.api.request_body import validation_problem
from telegraft.impl.chat.subscriptions.subscriber import Ended, Gap, Subscriber
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.http.websocket_frames import ServerFrames
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime.byte_limit import take_bytes
from telegraft.impl.runtime.event_loop import Waiter, current_time, next_turn

_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"

PROGRESS_PAGE_BYTES: Final = 16 * 1024
"""The size of a page for a client that watches for silence. A browser shows nothing of a frame until it is complete."""

Send = Callable[[schemas.NewMessages], Awaitable[bytes]]


def accept_of(key: str) -> str:
    """Compute ``Sec-WebSocket-Accept`` for a handshake key."""
    return base64.b64encode(hashlib.sha1(key.encode("ascii") + _GUID, usedforsecurity=False).digest()).decode("ascii")


class WebSocket:
    """The server side of one client's WebSocket, which posts the client's chat messages and pushes new ones to it."""

    def __init__(self, subscriber: Subscriber, send: Send, *, reports_progress: bool = False) -> None:
        """Set up a socket that pushes new messages from ``subscriber`` and passes the client's messages to ``send``."""
        self._subscriber = subscriber
        self._send = send
        self._reports_progress = reports_progress
        self._credits = 0
        self._frames = ServerFrames()
        self._is_closed = False  # a close frame was written
        self._text = ""  # the incomplete message so far
        self._batch: list[schemas.NewMessages] = []  # received and not yet executed
        self._batch_messages = 0
        self._is_writing = False
        self._other_writer = Waiter[bool]()  # the task that waits until the other one has written

    async def run(self, stream: ClientStream, head: bytes) -> None:
        """Serve the client until it disconnects or the subscription ends. Raises ``trio.BrokenResourceError``."""
        try:
            await stream.send(head)
            if self._reports_progress:
                await self._send_keep_alive(stream)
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

    async def _write(self, stream: ClientStream, frames: bytes | bytearray, *, is_last: bool = False) -> None:
        """Write encoded frames, unless a close frame was written before."""
        if self._is_writing:
            await self._other_writer.outcome()
        self._is_writing = True
        try:
            if not self._is_closed:
                self._is_closed = is_last
                await stream.send(bytes(frames))
        finally:
            # A waiting task gets the next turn, so that neither can starve the other.
            self._is_writing = self._other_writer.task is not None
            if self._is_writing:
                other_writer = self._other_writer
                self._other_writer = Waiter()
                other_writer.wake(True)

    async def _write_texts(self, stream: ClientStream, *texts: bytes) -> None:
        await self._write(stream, b"".join(map(self._frames.text, texts)))

    async def _close(self, stream: ClientStream, code: int, reason: str = "") -> None:
        await self._write(stream, self._frames.close(code, reason or None), is_last=True)

    # --- from the client ---------------------------------------------------------------------------------------------

    async def _receive_frames(self, stream: ClientStream) -> None:
        """Handle the client's frames until the connection ends. Messages that arrive together form one batch."""
        while data := await stream.receive():
            try:
                for frame in self._frames.read(data):
                    if isinstance(frame, str):
                        await self._take_request(stream, frame)
                    else:
                        await self._take_frame(stream, frame)
            except ParseFailed as error:
                await self._execute_batch(stream)  # the earlier frames still get their responses
                await self._close(stream, error.code, str(error))
                return
            await self._execute_batch(stream)

    async def _take_frame(self, stream: ClientStream, frame: Frame) -> None:
        """Handle a control frame, a binary frame or a piece of a text message.

        Raises ``ParseFailed``, with the close code and reason, if the connection must be closed.
        """
        if frame.opcode is Opcode.TEXT:
            assert isinstance(frame.payload, str)
            self._text += frame.payload
            if len(self._text) > BATCH_MAX_BYTES:
                raise ParseFailed("", CloseReason.MESSAGE_TOO_BIG)
            if frame.message_finished:
                text = self._text
                self._text = ""
                await self._take_request(stream, text)
                return
        elif frame.opcode is Opcode.BINARY:
            raise ParseFailed("send text", CloseReason.UNSUPPORTED_DATA)
        elif frame.opcode is Opcode.PING:
            await self._write(stream, self._frames.pong(cast("bytes", frame.payload)))
        elif frame.opcode is Opcode.CLOSE:  # the reply repeats the code and the reason
            code, reason = cast("tuple[CloseReason, str]", frame.payload)
            raise ParseFailed(reason, code)
        await next_turn()  # one read may hold thousands of frames

    async def _take_request(self, stream: ClientStream, text: str) -> None:
        """Add a frame's messages to the batch, or grant its credits, or respond that it is invalid."""
        try:
            request = _frame.validate_json(text)
        except ValidationError as error:
            await self._execute_batch(stream)  # first, because responses come in the order of the frames
            await self._write_texts(stream, _frame_problem(error).body())
            await next_turn()  # one read may hold thousands of frames
            return

        if isinstance(request, schemas.Credits):
            self._credits += request.credits
            self._subscriber.wake()
            await next_turn()  # one read may hold thousands of frames
            return

        if self._batch_messages + len(request.messages) > BATCH_MAX_MESSAGES:
            await self._execute_batch(stream)
        self._batch.append(request)
        self._batch_messages += len(request.messages)

    async def _execute_batch(self, stream: ClientStream) -> None:
        requests = self._batch
        self._batch = []
        self._batch_messages = 0
        if requests:
            await self._execute(stream, requests)

    async def _execute(self, stream: ClientStream, requests: Sequence[schemas.NewMessages]) -> None:
        """Send the messages of several requests as one batch, and write a separate response for each request."""
        messages = tuple([message for request in requests for message in request.messages])
        try:
            response = await self._send(requests[0].model_copy(update={"messages": messages}))
        except (Problem, NotDone, OutcomeUnknown) as error:
            await next_turn()  # a rejection need not have waited, and hundreds more may follow
            # If the batch was rejected as a whole, for example by the rate limit, single requests may still succeed.
            if isinstance(error, Problem) and len(requests) > 1:
                for request in requests:
                    await self._execute(stream, [request])
                return
            responses = [error_mapping.problem_of(error).body()] * len(requests)
        else:
            outcomes = iter(_decode_outcomes(response)["outcomes"])
            responses = [schemas.sent_batch(islice(outcomes, len(request.messages))) for request in requests]
        await self._write_texts(stream, *responses)

    # --- to the client -----------------------------------------------------------------------------------------------

    async def _send_events(self, stream: ClientStream) -> None:
        """Write messages, notices and keep-alives as they become due, until the subscription ends."""
        subscriber = self._subscriber
        woken = Waiter[bool]()
        subscriber.wake = partial(woken.wake, True)
        try:
            while True:
                if subscriber.end_reason or (self._credits and subscriber.is_readable):
                    await self._send_page(stream)
                elif subscriber.needs_auth_check:
                    await subscriber.check()
                elif subscriber.presence_updates:
                    await self._send_presence(stream)
                elif subscriber.has_invitation_news:
                    subscriber.has_invitation_news = False
                    await self._write_texts(stream, b'{"invitations":{}}')
                elif subscriber.needs_keep_alive:
                    await self._send_keep_alive(stream)
                else:
                    woken.value = None
                    await woken.outcome()
        except (Ended, NotDone) as end:
            await self._close(stream, CloseReason.NORMAL_CLOSURE, end.reason)

    async def _send_page(self, stream: ClientStream) -> None:
        """Send as many new messages as the credits allow. Raises ``Ended`` or ``NotDone``."""
        subscriber = self._subscriber
        events = await subscriber.read(self._credits)
        if isinstance(events, Gap):
            await self._write_texts(stream, b'{"gap":{"after":"%d","position":"%d"}}' % (events.after, events.position))
            return
        if not events:
            return

        self._credits -= len(events)
        items = [event.encoded(schemas.event) for event in events]
        frames = b""
        while self._reports_progress and len(items) > 1:
            part, _ = take_bytes(items, len, PROGRESS_PAGE_BYTES)
            if len(part) == len(items):
                break
            del items[: len(part)]
            last = events[-len(items) - 1]
            frames += self._frames.text(schemas.event_page(part, last.message_id, True))
        frames += self._frames.text(schemas.event_page(items, subscriber.position, subscriber.has_more))
        await self._write(stream, frames)
        subscriber.last_write_at = current_time()

    async def _send_keep_alive(self, stream: ClientStream) -> None:
        subscriber = self._subscriber
        if self._reports_progress:
            progress = b'{"progress":{"position":"%d","epoch":"%d"}}' % (subscriber.position, subscriber.epoch)
            await self._write_texts(stream, progress)
        else:
            await self._write(stream, self._frames.ping())
        subscriber.last_write_at = current_time()

    async def _send_presence(self, stream: ClientStream) -> None:
        subscriber = self._subscriber
        updates = b",".join(map(encode_presence, subscriber.presence_updates.values()))
        subscriber.presence_updates = {}
        await self._write_texts(stream, b'{"people":[%b]}' % updates)
        subscriber.last_write_at = current_time()


_frame: TypeAdapter[schemas.NewMessages | schemas.Credits] = TypeAdapter(schemas.NewMessages | schemas.Credits)
_decode_outcomes: Callable[[bytes], Any] = msgspec.json.Decoder(dict[str, list[msgspec.Raw]]).decode


def _frame_problem(error: ValidationError) -> Problem:
    """Convert a WebSocket frame's validation errors to a ``Problem``. pydantic reports errors for both frame types;
    keep those for ``Credits`` if the frame has a ``credits`` field, otherwise those for ``NewMessages``."""
    details = error.errors(include_url=False)
    missing = [detail["loc"] for detail in details if detail["type"] == "missing"]
    other_type = "Credits" if ("Credits", "credits") in missing else "NewMessages"

    # Each location begins with the frame type, which means nothing to the client.
    relevant = [detail for detail in details if detail["loc"][:1] != (other_type,)]
    return validation_problem([{**detail, "loc": detail["loc"][1:]} for detail in relevant])
