"""Revokes sessions during a subscription, and checks that no later message is delivered.

A node that has not yet learned of the revocation may still deliver earlier messages. So after the acknowledgment, the
subscriber fetches the newest message id and keeps using the revoked session for a while; any greater id is a violation.
It then resumes from its position in a new session, and ``telegraft.harness.chat.workloads.subscribers`` detects lost
messages.
"""

import random
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Literal

import msgspec
import trio

from telegraft.harness.chat.workloads.chat import ClientState
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, Service
from telegraft.harness.chat.workloads.subscribers import (
    CONNECTION_ERRORS,
    POLL_PAUSE_S,
    Subscriber,
    connect_to,
)
from telegraft.harness.chat.workloads.subscription import Observer, SubscriptionEnded
from telegraft.harness.chat.workloads.visitors import Visitor
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.errors import OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.runtime.processes.supervisor import TimeLimit

ENDED_ONE_IN: Final = 2
"""The session is revoked in one of this many connections. A login costs as much as 50 messages."""

END_TIMEOUT_S: Final = 1.0
"""Timeout for revoking a session on one node, which may be down."""

MEMBERSHIP_S: Final = 0.8
"""The maximum time for which a visitor's slow subscriber stays in a chat, or out of it. Others stay longer."""

AFTER_END_S: Final = 1.5
"""How long a revoked session stays in use: long enough for clients to post some messages."""


@dataclass
class Sessions:
    """Opens and revokes one user's sessions. Client errors propagate."""

    client: Client  # acts as the user without a session
    username: str
    nodes: Sequence[Client]  # pinned to each node
    rng: random.Random
    uses_tokens: bool = False

    async def log_in(self) -> Client:
        return await self.client.log_in(self.username, PASSWORD, label="listener")

    async def end(self, session: Client) -> None:
        """Log out on a random node, or revoke the session as if from another device."""
        node = self.rng.choice(self.nodes)
        if not self.uses_tokens and self.rng.randrange(2):
            await node.in_session(session.token).log_out()
        else:
            assert self.client.user_id is not None
            await node.as_user(self.client.user_id).end_session(session_of(session.token))

    async def newest(self) -> int:
        """Return the highest message id so far."""
        async with self.client.events() as events:
            return await events.begin()


@dataclass
class SessionSubscriber(Subscriber):
    """A subscriber that logs in or creates an API token, and sometimes has its session revoked."""

    sessions: Sessions = field(kw_only=True)
    _session: Client | None = None  # None if the last session has ended or may have

    @property
    def reader(self) -> Client:
        assert self._session is not None
        return self._session

    def choose_chat(self) -> None:
        if self._session is None or not self.behavior.token:  # a token is limited to its chat
            super().choose_chat()

    async def _open_session(self) -> Client:
        if not self.behavior.token:
            return await self.sessions.log_in()
        token = await self.client.make_token("subscriber", chat_id=self.only_chat or None)
        return self.client.in_session(token, self.user_id)

    async def subscribe_for(self, transport: str, seconds: float, move_on_after: TimeLimit) -> None:
        try:
            if self._session is None:
                self._session = await self._open_session()
            if self.rng.randrange(ENDED_ONE_IN) != 0:
                await super().subscribe_for(transport, seconds, move_on_after)
            else:
                await self._revoke_while_subscribed(transport, seconds, move_on_after)
        except SubscriptionEnded as ended:
            if ended.reason == "session-ended":  # by the user's other clients
                self._session = None
            raise
        except OutcomeUnknown, RequestInvalid, RequestRejected:
            self._session = None
            await trio.sleep(POLL_PAUSE_S)

    async def _revoke_while_subscribed(self, transport: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Revoke the session while subscribed, and check for messages posted after the revocation."""
        received_before = len(self.received)
        newest_id = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._subscribe_forever, transport)
            await trio.sleep(self.rng.uniform(0, seconds))
            with move_on_after(END_TIMEOUT_S), suppress(*CLIENT_ERRORS):
                await self.sessions.end(self.reader)
                newest_id = await self.sessions.newest()
            if newest_id is not None:  # otherwise the outcome of the revocation is unknown
                with move_on_after(AFTER_END_S):
                    await trio.sleep_forever()
            nursery.cancel_scope.cancel()

        self._session = None
        if newest_id is not None:
            self.sessions_ended += 1
            late = next(
                (event for event in self.received[received_before:] if event.message.message_id > newest_id), None
            )
            if late is not None:
                self.forbid(late, "in a session that had ended before the message was posted")

    async def _subscribe_forever(self, transport: str) -> None:
        """Subscribe until canceled, retrying after errors and rejections."""
        while True:
            with suppress(*CONNECTION_ERRORS, *CLIENT_ERRORS):
                await self.subscribe(transport)
            await trio.sleep(self.rng.uniform(POLL_PAUSE_S, AFTER_END_S / 2))


@dataclass
class VisitorSubscriber(Subscriber):
    """A subscriber that shares the current session of a visitor. Only a simulation can check what it receives."""

    visitor: Visitor = field(kw_only=True)
    neighbor: Visitor = field(kw_only=True)

    @property
    def reader(self) -> Client:
        return self.client.in_session(self.visitor.session, self.visitor.user_id)

    def choose_chat(self) -> None:
        if self.behavior.one_chat:
            self.only_chat = self.rng.choice(self.visitor.chats or [0])

    async def act(self) -> None:
        """Leave and rejoin a chat in which another visitor posts, so that membership changes race with deliveries."""
        await super().act()
        while self.neighbor.chats and self.is_acting:
            chat_id = self.rng.choice(self.neighbor.chats)
            for is_member in (True, False, True, False):
                longest_s = MEMBERSHIP_S if self.behavior.stall_s else 4 * MEMBERSHIP_S
                await trio.sleep(self.rng.uniform(0, longest_s))

                neighbor = self.client.in_session(self.neighbor.session, self.neighbor.user_id)
                with suppress(*CLIENT_ERRORS):
                    await neighbor.send_many([(chat_id, "tea")] * self.rng.choice((1, 3, 8)))
                    if is_member:
                        await self.reader.leave(chat_id)
                    else:
                        await self.reader.join(chat_id)


def draw_behaviors(rng: random.Random) -> tuple[Behavior, ...]:
    """Return the behaviors of a random number of subscribers, some of which may share a user."""
    count = rng.choice((0, 1, 2, 3, 3, 4))
    return tuple(draw_behavior(rng) for _ in range(count))


def draw_behavior(rng: random.Random) -> Behavior:
    """Return the behavior of one random subscriber."""
    start: Literal["last", "earlier", "now"] = rng.choice(("last", "last", "last", "earlier", "earlier", "now"))
    return Behavior(
        lane=rng.randrange(3),
        transport=rng.choice(("", "", "", "events", "socket")),
        uses_library=rng.random() < 0.3,
        connection_s=rng.choice((0.6, 2.0, 8.0)),
        start=start,
        one_chat=start != "last" and rng.random() < 0.6,
        stall_s=rng.choice((0.0, 0.0, 0.5, 2.0)),
        presence=rng.random() < 0.2,
        token=rng.random() < 0.35,
        visitor=rng.random() < 0.4,
    )


def subscribers_of(
    people: Sequence[ClientState],
    visitors: Sequence[Visitor],
    behaviors: Sequence[Behavior],
    service: Service,
    seed: int,
    observe: Observer,
    *,
    in_sessions: bool,
) -> list[Subscriber]:
    """Return a subscriber for each behavior. With ``in_sessions``, those without API tokens log in."""
    subscribers: list[Subscriber] = []
    urls = [*service.urls.values()]
    connect = partial(connect_to, tls=service.tls)

    for number, behavior in enumerate(behaviors):
        person = people[behavior.lane % len(people)]
        rng = substream(seed, "listener", number)
        visitor = None
        if behavior.visitor and visitors:
            visitor = visitors[behavior.lane % len(visitors)]
        behavior = msgspec.structs.replace(behavior, visitor=visitor is not None)
        user = visitor or person
        client = service.client_of(person.lane, str(user.user_id))

        common = (client, rng, urls, connect, number, behavior, observe)  # the fields of every ``Subscriber``
        if visitor:
            neighbor = visitors[(behavior.lane + 1) % len(visitors)]
            subscribers.append(VisitorSubscriber(*common, visitor=visitor, neighbor=neighbor))
        elif in_sessions or behavior.token:
            sessions = Sessions(client, f"user-{person.lane}", list(service.through.values()), rng, behavior.token)
            subscribers.append(SessionSubscriber(*common, sessions=sessions))
        else:
            subscribers.append(Subscriber(*common))
    return subscribers
