"""Subscribes to chats during a run, and compares the delivered messages with the chat logs.

A ``Subscriber`` follows the chats of one user. It keeps reconnecting to any node, rotating through server-sent events,
long polling and a WebSocket with few credits. Its ``Behavior`` says where it resumes and how slowly it reads.

After all faults heal, ``first_wrong_delivery`` checks that no message was lost, duplicated, reordered, altered or
delivered to a non-member. A user who left a chat while disconnected receives only the departure
(``telegraft.spec.chat.subscriptions``).
"""

import random
import ssl
from bisect import bisect_right
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from itertools import count
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import trio

from linearizability.shared_output.formatting import plural
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS
from telegraft.harness.chat.workloads.sightings import Sighting
from telegraft.harness.chat.workloads.subscription import Notice, Observer, Page, Subscription, ignore
from telegraft.harness.chat.workloads.websocket_client import SocketClosed
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.chat.commands import Event, Message
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, RequestInvalid, RequestRejected
from telegraft.impl.client.messages import as_logged
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.http.server import parse_bind
from telegraft.impl.runtime.processes.supervisor import TimeLimit
from telegraft.spec.chat import Message as SpecMessage
from telegraft.spec.chat import affected_members, without_text
from telegraft.spec.chat.bots import DEFAULT_LABEL

TRANSPORTS: Final = ("events", "sync", "socket")
"""The subscription transports, named after their paths under /v1."""

MIN_CONNECTION_S: Final = 0.2

POLL_PAUSE_S: Final = 0.1

REWIND_EVENTS: Final = 40
"""How far back a subscriber may resume."""

DELETABLE_KINDS: Final = ("text", "reply", "edit", "react")
"""Kinds of messages whose text may be gone when the log is read."""

CATCH_UP_S: Final = 20.0
"""Timeout for all subscribers to catch up after the faults heal."""

PAGES_SHOWN: Final = 8
"""The most deliveries in the evidence for a wrong one."""

CONNECTION_ERRORS: Final = (NotDone, SocketClosed, OSError, trio.BrokenResourceError)
"""The exceptions that indicate a lost subscription."""

Logs = Mapping[int, Sequence[Message]]
"""All messages of each chat."""


async def connect_to(url: str, tls: ssl.SSLContext | None = None) -> trio.abc.Stream:
    """Connect to a node's URL, over TLS if ``tls`` is given."""
    _, _, address = url.partition("://")
    host, port = parse_bind(address)
    stream = await trio.open_tcp_stream(host, port)
    if tls is None:
        return stream
    return trio.SSLStream(stream, tls, server_hostname=host, https_compatible=True)


class Delivery(NamedTuple):
    """A page that has messages or lowers the subscriber's position, and when and how it arrived."""

    at_s: float
    subscription: Subscription
    page: Page
    goes_back: bool


class WrongDelivery(NamedTuple):
    text: str
    event: Event


@dataclass
class Subscriber:
    """One user's subscriber and the messages it received."""

    client: Client
    rng: random.Random
    urls: Sequence[str]  # of the nodes
    connect: Callable[[str], Awaitable[trio.abc.Stream]] = connect_to
    first_transport: int = 0  # an index in ``TRANSPORTS``
    behavior: Behavior = field(default_factory=Behavior)
    observe: Observer = ignore
    subscriptions: list[Subscription] = field(default_factory=list)
    received: list[Event] = field(default_factory=list)
    received_by: Counter[str] = field(default_factory=Counter)  # the number of messages, by transport
    deliveries: list[Delivery] = field(default_factory=list)
    forbidden: WrongDelivery | None = None  # the first that should not have happened then, such as without a credit
    sessions_ended: int = 0  # during a subscription
    position: int = 0  # the last one that a node reported
    only_chat: int = 0
    is_acting: bool = True

    @property
    def user_id(self) -> int:
        assert self.client.user_id is not None
        return self.client.user_id

    @property
    def reader(self) -> Client:
        """The client used to subscribe."""
        return self.client

    async def run(self, move_on_after: TimeLimit = trio.move_on_after) -> None:
        """Subscribe until canceled."""
        for turn in count(self.first_transport):
            transport = self.behavior.transport or TRANSPORTS[turn % len(TRANSPORTS)]
            self.choose_chat()
            try:
                seconds = self.rng.uniform(MIN_CONNECTION_S, self.behavior.connection_s)
                await self.subscribe_for(transport, seconds, move_on_after)
            except (*CONNECTION_ERRORS, RequestInvalid):  # the checks judge refusals
                await trio.sleep(self.rng.uniform(POLL_PAUSE_S, 4 * POLL_PAUSE_S))

    def choose_chat(self) -> None:
        """Choose the chat to follow next, if any, giving rarely used chats the same chance as busy ones."""
        if self.behavior.one_chat:
            chats = sorted({event.chat_id for event in self.received})
            self.only_chat = self.rng.choice([0, *chats])

    async def subscribe_for(self, transport: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Run ``subscribe`` for at most ``seconds``."""
        with move_on_after(seconds):
            await self.subscribe(transport)

    async def subscribe(self, transport: str) -> None:
        """Receive messages over one of ``TRANSPORTS`` until disconnected. Raises one of ``CONNECTION_ERRORS``."""
        since = self._choose_position()
        url = self._choose_url(transport)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.act)
            try:
                await self._connect(transport, url, since)
            except (*CONNECTION_ERRORS, *CLIENT_ERRORS) as error:
                lost = error  # raised below, outside of an exception group
            nursery.cancel_scope.cancel()
        raise lost

    def _choose_position(self) -> int | None:
        """Return the position from which the next connection resumes; None for the present."""
        if self.behavior.start == "now":
            return None
        if self.behavior.start == "earlier" and self.received:
            event = self.rng.choice(self.received[-REWIND_EVENTS:])
            return event.message.message_id - self.rng.randrange(2)  # just after it, or just before
        return self.position

    def _choose_url(self, transport: str) -> str:
        """Return the URL of the node to connect to; empty if the client library chooses."""
        if self.behavior.uses_library and transport == "events":
            return ""
        pinned = [url for node, url in enumerate(self.urls, 1) if node == self.behavior.node]
        return self.rng.choice(pinned or self.urls)

    async def _connect(self, transport: str, url: str, since: int | None) -> None:
        behavior = self.behavior  # ``settle`` may replace it during the connection
        connection = await self.connect(url) if url else nullcontext()
        async with connection as stream:
            while True:  # only polls return, and they share the connection
                subscription = Subscription(
                    client=self.reader,
                    transport=transport,
                    url=url,
                    since=since,
                    rng=self.rng,
                    observe=self._record,
                    only_chat=self.only_chat,
                    wants_presence=behavior.presence,
                    stall_s=behavior.stall_s,
                )
                self.subscriptions.append(subscription)
                await subscription.run(stream)

                since = self.position
                await trio.sleep(self.rng.uniform(0, POLL_PAUSE_S))

    async def act(self) -> None:
        """Make the user's own requests during a connection."""
        if self.behavior.presence and self.received and self.rng.randrange(2):
            with suppress(*CLIENT_ERRORS):
                await self.reader.say_typing(self.received[-1].chat_id)

    def _record(self, subscription: Subscription, notice: Notice) -> None:
        self.observe(subscription, notice)
        if isinstance(notice, Page):
            goes_back = notice.position < self.position
            if notice.events or goes_back:
                self.deliveries.append(Delivery(trio.current_time(), subscription, notice, goes_back))
            self.position = notice.position
            self.received += notice.events
            self.received_by[subscription.transport] += len(notice.events)
            if subscription.credits < 0:
                self.forbid(notice.events[-1], "without a credit for it")

    def forbid(self, event: Event, why: str) -> None:
        self.forbidden = self.forbidden or WrongDelivery(f"{describe_delivery(self.user_id, event)} {why}", event)

    def settle(self) -> None:
        """Stop stalling and changing chats, for the final checks."""
        self.is_acting = False
        self.behavior = msgspec.structs.replace(self.behavior, stall_s=0.0, node=0)
        if self.subscriptions:
            self.subscriptions[-1].stall_s = 0.0

    def forget_chats(self, chats: Collection[int]) -> None:
        """Discard the messages that were received in these chats."""
        self.received = [event for event in self.received if event.chat_id not in chats]
        for subscription in self.subscriptions:
            subscription.events = [event for event in subscription.events if event.chat_id not in chats]

    def first_error(self, logs: Logs) -> WrongDelivery | None:
        if self.behavior.start == "last":
            return first_wrong_delivery(self.received, self.user_id, logs) or self.forbidden

        # Its subscriptions overlap or leave gaps, so each is checked by itself.
        for subscription in self.subscriptions:
            if not subscription.events:
                continue
            since = subscription.since
            if since is None:
                since = subscription.events[0].message.message_id - 1
            error = first_wrong_delivery(subscription.events, self.user_id, logs, since)
            if error:
                return error
        return self.forbidden

    def evidence(self, wrong: Event, logs: Logs) -> list[Sighting]:
        """Return this event's delivery, its earlier ones, the last one of its chat, and the last step back."""
        last = next((n for n, each in enumerate(self.deliveries) if any(e is wrong for e in each.page.events)), None)
        if last is None:
            return []
        seqs: dict[int, list[int]] = {}
        for number, delivery in enumerate(self.deliveries[: last + 1]):
            if of_chat := [event.message.seq for event in delivery.page.events if event.chat_id == wrong.chat_id]:
                seqs[number] = of_chat
        repeats = [number for number in seqs if wrong.message.seq in seqs[number]]
        steps_back = [number for number in range(last) if self.deliveries[number].goes_back]
        shown = sorted({*repeats, *list(seqs)[-2:], *steps_back[-1:]})[-PAGES_SHOWN:]
        sightings = [self._sighting(self.deliveries[number], wrong.chat_id) for number in shown]

        log = logs.get(wrong.chat_id, ())
        if not _is_in_log(wrong.message, log):
            logged = next((message for message in log if message.seq == wrong.message.seq), "no such message")
            text = f"it brought {wrong.message}, and the log has {logged}"
            sightings.append(Sighting(self.deliveries[last].at_s, text))
        return sightings

    def _sighting(self, delivery: Delivery, chat_id: int) -> Sighting:
        at_s, subscription, page, goes_back = delivery
        url = subscription.url
        node = f"node {self.urls.index(url) + 1}" if url else "the client library"
        since = "now" if subscription.since is None else subscription.since
        number = self.subscriptions.index(subscription) + 1
        seqs = [str(event.message.seq) for event in page.events if event.chat_id == chat_id]
        brought = [f"{'message' if len(seqs) == 1 else 'messages'} {', '.join(seqs)} of chat {chat_id}"] if seqs else []
        if others := len(page.events) - len(seqs):
            brought.append(f"{plural(others, 'message')} of other chats")
        source = f"subscription {number} (/v1/{subscription.transport} through {node}, since {since})"
        position = f"{'back' if goes_back else 'up'} to position {page.position}"
        return Sighting(at_s, f"{source} brought {' and '.join(brought) or 'no message'}, {position}")


class Subscribers:
    """All subscribers of a run."""

    def __init__(self, subscribers: Sequence[Subscriber], move_on_after: TimeLimit = trio.move_on_after) -> None:
        self._subscribers = subscribers
        # Visitors delete their chats, which leaves no log to compare with.
        self._compared = [subscriber for subscriber in subscribers if not subscriber.behavior.visitor]
        self._move_on_after = move_on_after
        self._running = trio.CancelScope()
        self.unread_chats: set[int] = set()
        """The chats whose deliveries were not compared, because a guest deleted them or ended a membership."""
        self.violation = ""
        """Describes the first delivery violation; empty if there is none."""
        self.evidence: list[Sighting] = []

    @property
    def received_by(self) -> dict[str, int]:
        """The total number of messages received, by transport."""
        totals: Counter[str] = Counter()
        for subscriber in self._subscribers:
            totals += subscriber.received_by
        return {transport: totals[transport] for transport in TRANSPORTS}

    @property
    def wants_presence(self) -> bool:
        return any(subscriber.behavior.presence for subscriber in self._subscribers)

    @property
    def sessions_ended(self) -> int:
        return sum(subscriber.sessions_ended for subscriber in self._subscribers)

    async def run(self) -> None:
        """Run all subscribers until canceled."""
        with self._running:
            async with trio.open_nursery() as nursery:
                for subscriber in self._subscribers:
                    nursery.start_soon(subscriber.run, self._move_on_after)

    def settle(self) -> None:
        for subscriber in self._subscribers:
            subscriber.settle()

    async def compare(self, members: Mapping[int, Client], has_guests: Callable[[], bool] = lambda: False) -> str:
        """Wait for the subscribers to catch up, and set ``violation`` if their messages differ from the chats' logs.
        Return an error message on timeout, or an empty string.

        ``has_guests`` tells whether clients outside the run have written so far. They may go on during the comparison.
        """
        self.settle()
        logs: Logs = {}
        missing = "the logs of all chats were not read"  # what is still awaited when the time runs out
        with self._move_on_after(CATCH_UP_S):
            logs = await self._read_logs(members, has_guests)
            missing = ""
            for subscriber in self._compared:
                if subscriber.behavior.start != "last":  # it may skip messages
                    continue
                while missing := missing_delivery(subscriber.received, subscriber.user_id, logs):  # noqa: ASYNC110 - no event to wait on
                    await trio.sleep(POLL_PAUSE_S)

        if logs and has_guests():
            logs = {}
            with self._move_on_after(CATCH_UP_S) as scope:
                logs = await self._read_final_logs(members)
            if scope.cancelled_caught:
                missing = missing or "the logs of all chats were not read again"

        if logs:
            self._find_violation(logs)
        if missing:
            return f"{missing} within {CATCH_UP_S:g} s after all faults healed"
        return ""

    def _find_violation(self, logs: Logs) -> None:
        for subscriber in self._compared:
            if wrong := subscriber.first_error(logs):
                self.violation = wrong.text
                self.evidence = subscriber.evidence(wrong.event, logs)
                return

    async def _read_final_logs(self, members: Mapping[int, Client]) -> Logs:
        """Stop the subscribers, and only then read the logs, so that these have every message that a guest has sent."""
        self._running.cancel()
        logs = await self._read_logs(members, has_guests=lambda: True)

        delivered = {event.chat_id for subscriber in self._compared for event in subscriber.received}
        self.unread_chats = delivered - logs.keys()
        for subscriber in self._compared:
            subscriber.forget_chats(self.unread_chats)
        return logs

    async def _read_logs(self, members: Mapping[int, Client], has_guests: Callable[[], bool]) -> Logs:
        """Read each chat through its client in ``members``, and all other chats of the subscribers."""
        readers = dict(members)
        for subscriber in self._compared:  # finds chats whose creation had an unknown outcome
            chats = await subscriber.client.chats()
            readers |= {chat.chat_id: subscriber.client for chat in chats.items}

        logs = {}
        for chat_id, client in readers.items():
            try:
                logs[chat_id] = await log_of(chat_id, client)
            except RequestRejected:
                if not has_guests():  # a guest may have deleted the chat, or removed its reader
                    raise
        return logs

    def write(self, path: Path) -> None:
        """Write the received messages as JSON Lines, each with its user and chat."""
        records = [
            {"user_id": str(subscriber.user_id), "chat_id": str(event.chat_id), "message": event.message}
            for subscriber in self._subscribers
            for event in subscriber.received
        ]
        path.write_bytes(msgspec.json.Encoder().encode_lines(records))


async def log_of(chat_id: int, client: Client) -> list[Message]:
    """Return all messages of a chat. ``client`` must be a member."""
    log: list[Message] = []
    while True:
        page = await client.read(chat_id, after=len(log), limit=PAGE_MAX_ITEMS)
        log += map(as_logged, page.items)
        if len(log) >= page.as_of:
            return log


class Membership(NamedTuple):
    """A membership interval, given by the sequence numbers of its first and last message."""

    first: int
    last: int
    is_over: bool  # whether the user left with the last message


def memberships_of(user_id: int, log: Sequence[Message]) -> list[Membership]:
    """Return a user's membership intervals in a chat."""
    intervals: list[Membership] = []
    for message in log:
        entry = SpecMessage(message.seq, message.message_id, message.kind, message.author, message.txn_id, message.text)
        if user_id in affected_members(entry):
            if intervals and not intervals[-1].is_over:
                intervals[-1] = Membership(intervals[-1].first, message.seq, is_over=True)
            else:
                intervals.append(Membership(message.seq, len(log), is_over=False))
    return intervals


def missing_delivery(received: Sequence[Event], user_id: int, logs: Logs) -> str:
    """Describe a message that the subscriber has not received yet; empty if it has caught up."""
    newest = {event.chat_id: event.message.seq for event in received}
    for chat_id, log in logs.items():
        last = max((interval.last for interval in memberships_of(user_id, log)), default=0)
        if newest.get(chat_id, 0) < last:
            return f"user {user_id} did not receive message {last} of chat {chat_id}"
    return ""


def describe_delivery(user_id: int, event: Event) -> str:
    """Return the common prefix of violation messages, which names the user, message and chat."""
    return f"user {user_id} received message {event.message.seq} of chat {event.chat_id}"


def _is_in_log(message: Message, log: Sequence[Message]) -> bool:
    """Return whether the log has a delivered message, whose text may have been deleted since."""
    if not 1 <= message.seq <= len(log):
        return False
    logged = log[message.seq - 1]
    if logged == message:
        return True
    if message.kind not in DELETABLE_KINDS:
        return False
    text = without_text(message.kind, message.text)
    label = DEFAULT_LABEL if message.bot else ""  # a bot's label is erased with its text
    return logged == msgspec.structs.replace(message, text=text, files=(), bot=label)


def first_wrong_delivery(
    received: Sequence[Event], user_id: int, logs: Logs, position: int = 0
) -> WrongDelivery | None:
    """Return the first one after ``position``. Messages that have not arrived yet are not errors."""
    intervals = {chat_id: memberships_of(user_id, log) for chat_id, log in logs.items()}
    newest = {chat_id: bisect_right(log, position, key=attrgetter("message_id")) for chat_id, log in logs.items()}

    for event in received:
        chat_id = event.chat_id
        message = event.message
        delivery = describe_delivery(user_id, event)
        if not _is_in_log(message, logs.get(chat_id, ())):
            return WrongDelivery(f"{delivery}, which does not match the log", event)
        if message.message_id <= position:
            return WrongDelivery(f"{delivery} twice or out of order", event)

        interval = next((span for span in intervals[chat_id] if span.first <= message.seq <= span.last), None)
        if interval is None:
            return WrongDelivery(f"{delivery}, which was posted while the user was not a member", event)

        # A user who left while disconnected receives only the departure, so a gap may precede that.
        before = newest.get(chat_id, 0)
        is_departure = interval.is_over and message.seq == interval.last
        if message.seq != max(before + 1, interval.first) and not is_departure:
            return WrongDelivery(f"{delivery} after message {before}: those in between were lost", event)

        newest[chat_id] = message.seq
        position = message.message_id
    return None
