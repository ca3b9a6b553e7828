"""One subscription over one transport, which reports everything that it receives to an observer.

It speaks the protocols itself, because the client library hides what the checks need: which node responded, the
positions and end reasons that the node sent, and when the client was waiting for data.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final, Literal, NamedTuple, TypeAlias

import msgspec
import trio

from telegraft.harness.chat.workloads.websocket_client import READ_BYTES, Socket, SocketClosed, credential_headers
from telegraft.harness.http1 import skip_interim
from telegraft.impl.chat.commands import Event
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.subscriber import Gap
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestRejected
from telegraft.impl.client.messages import as_logged
from telegraft.impl.client.requests import event_of, missed_of
from telegraft.impl.http.parser import ChunkedBody

CREDITS: Final = 8
"""The maximum credits granted at once: few, so that messages have to wait for more."""

WITHOUT_CREDITS_S: Final = 0.2
"""The maximum time for which a subscriber withholds credits, apart from its stalls."""

STALL_RATE: Final = 0.15
"""The share of reads before which a slow subscriber stalls."""

POLL_WAITS_S: Final = (0, 1, 1, 2)

REFUSALS: Final = {401: "session-ended", 403: "not-a-member"}
"""The end reasons that correspond to HTTP statuses."""


class Page(NamedTuple):
    """Messages, possibly none, and the position after them."""

    events: tuple[Event, ...]
    position: int
    is_all: bool = False  # the node says that no more are waiting


class End(NamedTuple):
    """The node ended or refused the subscription."""

    reason: str
    status: int = 0  # of an HTTP response that has no more specific reason


class SubscriptionEnded(SocketClosed):
    """Raised after an ``End``. ``reason`` is the node's code, such as "session-ended"."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


Notice: TypeAlias = (
    Literal["requested", "accepted", "invitations", "keep-alive", "closed"] | Page | Gap | ChatPresence | End
)
"""A step of a subscription."""

Observer: TypeAlias = Callable[["Subscription", Notice], None]


def ignore(subscription: Subscription, notice: Notice) -> None:
    """Observe nothing."""


@dataclass(eq=False)
class Subscription:
    """The request and the progress of one connection. Its transport methods end by raising a connection error."""

    client: Client  # has the user and the token
    transport: str
    url: str  # empty if the client library chooses the nodes
    since: int | None  # None: from now
    rng: Random
    observe: Observer
    only_chat: int = 0
    wants_presence: bool = False
    stall_s: float = 0.0
    wants_invitations: bool = False
    events: list[Event] = field(default_factory=list)
    presence: dict[int, ChatPresence] = field(default_factory=dict)
    credits: float = math.inf  # negative if the node has sent more than it may
    wait_s: int = 0  # of a poll
    reading_since: float = math.inf  # when the current wait for data began

    def _notify(self, notice: Notice) -> None:
        self.observe(self, notice)
        if isinstance(notice, Page):
            self.events += notice.events
        elif isinstance(notice, ChatPresence):
            self.presence[notice.chat_id] = notice
        elif isinstance(notice, End):
            raise SubscriptionEnded(notice.reason)

    def _refused(self, status: int) -> None:
        if status in REFUSALS:
            self._notify(End(REFUSALS[status]))
        else:
            self._notify(End(f"status {status}", status))

    def _target(self, **more: object) -> str:
        """Return the path and query of the request. ``more`` overrides parameters, and None omits one."""
        defaults = {
            "since": self.since,
            "chat": self.only_chat or None,
            "people": "true" if self.wants_presence else None,
            "invitations": "true" if self.wants_invitations else None,
        }
        query = "&".join(f"{name}={value}" for name, value in (defaults | more).items() if value is not None)
        return f"/v1/{self.transport}?{query}"

    def _stall_s(self) -> float:
        if self.rng.random() < STALL_RATE:
            return self.rng.uniform(0, self.stall_s)
        return 0.0

    async def run(self, stream: trio.abc.Stream | None) -> None:
        """Subscribe over a connection, or through the client library if there is none. A poll returns."""
        self._notify("requested")
        try:
            if stream is None:
                await self._use_library()
            else:
                self._stream = stream
                self._buffer = b""
                readers = {"events": self._read_events, "sync": self._poll, "socket": self._read_frames}
                await readers[self.transport]()
        finally:
            self._notify("closed")

    async def send_all(self, data: bytes) -> None:
        await self._stream.send_all(data)

    async def receive_some(self, max_bytes: int) -> bytes | bytearray:
        """Wait for data from the node, sometimes after a stall."""
        if stall_s := self._stall_s():
            await trio.sleep(stall_s)
        self.reading_since = trio.current_time()
        try:
            return await self._stream.receive_some(max_bytes)
        finally:
            self.reading_since = math.inf

    async def _read_more(self) -> None:
        data = await self.receive_some(READ_BYTES)
        if not data:
            raise SocketClosed("the connection was closed")
        self._buffer += data

    async def _read_head(self) -> bytes:
        while b"\r\n\r\n" not in (response := skip_interim(self._buffer)):
            await self._read_more()
        head, _, self._buffer = response.partition(b"\r\n\r\n")
        return head

    async def _get(self, target: str, headers: dict[str, str]) -> dict[bytes, bytes]:
        """Send a request, and return the headers of a successful response."""
        headers = {"Host": "node", **credential_headers(self.client.user_id or 0, self.client.token), **headers}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        await self.send_all(f"GET {target} HTTP/1.1\r\n{lines}\r\n".encode("ascii"))

        head = await self._read_head()
        status = int(head.split()[1])
        if status != 200:
            self._refused(status)
        self._notify("accepted")
        return _fields(head.lower())

    async def _poll(self) -> None:
        self.wait_s = self.rng.choice(POLL_WAITS_S)
        headers = await self._get(self._target(wait=self.wait_s, people=None), {})
        while len(self._buffer) < int(headers[b"content-length"]):
            await self._read_more()
        self._notify(_page_of(self._buffer))

    async def _read_event(self, body: ChunkedBody) -> bytes:
        """Return the lines of the next server-sent event."""
        while True:
            self._buffer = body.add(self._buffer)
            event, end, rest = body.buffer.partition(b"\n\n")
            if end:
                body.buffer = rest
                return bytes(event)
            await self._read_more()

    async def _read_events(self) -> None:
        if self.since is not None and self.rng.randrange(2):  # as a browser reconnects: the header takes precedence
            await self._get(self._target(since=0), {"Last-Event-ID": str(self.since)})
        else:
            await self._get(self._target(), {})

        body = ChunkedBody()
        while True:
            event = await self._read_event(body)
            self._report_event(_fields(event))

    def _report_event(self, fields: dict[bytes, Any]) -> None:
        """Pass one server-sent event to the observer."""
        name = fields.get(b"event")
        position = int(fields.get(b"id", 0))
        data = fields.get(b"data", b"")

        if name == b"people":
            self._notify(msgspec.json.decode(data, type=ChatPresence, strict=False))
        elif name == b"invitations":
            self._notify("invitations")
        elif not fields:
            self._notify("keep-alive")
        elif name == b"gap":
            self._notify(Gap(int(msgspec.json.decode(data)["after"]), position))
            raise SocketClosed("gap")  # the next subscription fetches the skipped messages
        elif data and not name:  # only messages have no name
            event = _as_logged(event_of(data))
            self._notify(Page((event,), position))
        elif data:
            self._notify(Page((), position))
            if name == b"end":
                self._notify(End(msgspec.json.decode(data)["reason"]))

    async def _read_frames(self) -> None:
        socket = Socket(self)
        self.credits = 0
        try:
            await socket.open(self.client.user_id or 0, self._target(), token=self.client.token)
        except SocketClosed:
            if socket.status:
                self._refused(socket.status)
            raise
        self._notify("accepted")

        while True:
            for _ in range(self.rng.choice((1, 1, 2))):  # credits add up
                granted = self.rng.randint(1, CREDITS)
                self.credits += granted
                await socket.send_json({"credits": granted})
            while self.credits > 0:
                await self._read_frame(socket)

            # Keep reading for a while without credits, to catch a node that sends anyway.
            with trio.move_on_after(self.rng.uniform(0, WITHOUT_CREDITS_S + self.stall_s / 2)):
                while self.credits == 0:
                    await self._read_frame(socket)

    async def _read_frame(self, socket: Socket) -> None:
        try:
            frame = await socket.receive_text()
        except SocketClosed as closed:
            self._notify(End(str(closed)))  # raises

        if frame.startswith(b'{"people"'):
            decoded = msgspec.json.decode(frame, type=dict[str, list[ChatPresence]], strict=False)
            for presence in decoded["people"]:
                self._notify(presence)
        elif frame.startswith(b'{"invitations"'):
            self._notify("invitations")
        else:
            page = _page_of(frame)
            self.credits -= len(page.events)
            self._notify(page)

    async def _use_library(self) -> None:
        people = self._notify if self.wants_presence else None
        try:
            async with self.client.events(self.since, chat_id=self.only_chat, people=people) as events:
                self._notify(Page((), await events.begin()))
                async for event in events:
                    self._notify(Page((_as_logged(event),), event.message.message_id))
                    await trio.sleep(self._stall_s())
        except RequestRejected as rejected:
            self._notify(End(rejected.reply.reason))


def _as_logged(event: Event) -> Event:
    return Event(event.chat_id, as_logged(event.message))


def _page_of(body: bytes) -> Page:
    missed = missed_of(body)
    return Page(tuple(map(_as_logged, missed.events)), missed.position, missed.is_all)


def _fields(block: bytes) -> dict[bytes, Any]:
    """Parse the ``name: value`` lines of an HTTP head or a server-sent event."""
    return dict(line.split(b": ", 1) for line in block.splitlines() if b": " in line)
