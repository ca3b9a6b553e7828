"""Listeners whose sessions end while they listen: nothing that is posted later may reach them.

Theory of operation
-------------------
A ``SessionListener`` logs in, and listens in its session. During some of its stays the session is ended through any
node. A node that does not know this yet may still send messages that were posted before. So once the end is
acknowledged, the listener asks for the id of the newest message, and goes on trying to listen in the ended session for
a while: each message with a greater id is a violation.

Positions are the same in all sessions. In the next one the listener continues from its position, and the comparison
with the logs (``harness.chat.workloads.subscribers``) shows whether it has lost a message.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Protocol

import trio

from harness.chat.workloads.accounts import PASSWORD
from harness.chat.workloads.chat import Person
from harness.chat.workloads.client_calls import REFUSED, Service
from harness.chat.workloads.subscribers import LOST, POLL_PAUSE_S, Listener, connecting, words_of
from harness.randomness import substream
from impl.client.accounts import session_of
from impl.client.client import Client
from impl.client.errors import OutcomeUnknown, RequestInvalid, RequestRejected
from impl.runtime.supervisor import TimeLimit

ENDED_ONE_IN: Final = 2
"""The session ends in one of this many stays. Each log-in costs its node as much as 50 messages."""

END_TIMEOUT_S: Final = 1.0
"""The time to end a session at one node, which may be down."""

AFTER_END_S: Final = 1.5
"""The time for which a listener goes on in an ended session: clients post some messages in it."""


class Sessions(Protocol):
    """The sessions of one user. The methods raise as a client does."""

    async def log_in(self) -> Client:
        """A client in a new session."""
        ...

    async def end(self, session: Client) -> None:
        """End the session of a client."""
        ...

    async def newest(self) -> int:
        """The greatest id that any message has now."""
        ...


class SessionsAtNodes:
    """The sessions of a user of the workload, at real nodes."""

    def __init__(self, client: Client, username: str, nodes: Sequence[Client], rng: random.Random) -> None:
        """``client`` acts for the user without a session. Each of ``nodes`` is a client that knows one node."""
        self._client = client
        self._username = username
        self._nodes = nodes
        self._rng = rng

    async def log_in(self) -> Client:
        return await self._client.log_in(self._username, PASSWORD, label="listener")

    async def end(self, session: Client) -> None:
        """Log out at one of the nodes, or end the session from outside of it, as from another device."""
        node = self._rng.choice(self._nodes)
        if self._rng.randrange(2):
            await node.in_session(session.token).log_out()
        else:
            assert self._client.user_id is not None
            await node.as_user(self._client.user_id).end_session(session_of(session.token))

    async def newest(self) -> int:
        async with self._client.events() as events:
            return await events.begin()


@dataclass
class SessionListener(Listener):
    """A listener that listens in sessions."""

    sessions: Sessions = field(kw_only=True)
    _session: Client | None = None  # None: the last one has ended, or may have

    @property
    def reader(self) -> Client:
        assert self._session is not None
        return self._session

    async def stay(self, way: str, seconds: float, move_on_after: TimeLimit) -> None:
        try:
            if self._session is None:
                self._session = await self.sessions.log_in()
            if self.rng.randrange(ENDED_ONE_IN):
                await super().stay(way, seconds, move_on_after)
            else:
                await self._stay_beyond_the_end(way, seconds, move_on_after)
        except (OutcomeUnknown, RequestInvalid, RequestRejected):
            self._session = None
            await trio.sleep(POLL_PAUSE_S)

    async def _stay_beyond_the_end(self, way: str, seconds: float, move_on_after: TimeLimit) -> None:
        """Listen, have the session ended meanwhile, and look for messages that were posted after its end."""
        before, newest = len(self.told), None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._listen_on, way)
            await trio.sleep(self.rng.uniform(0, seconds))
            with move_on_after(END_TIMEOUT_S), suppress(*REFUSED):
                await self.sessions.end(self.reader)
                newest = await self.sessions.newest()
            if newest is not None:  # otherwise it is not known whether the session has ended
                with move_on_after(AFTER_END_S):
                    await trio.sleep_forever()
            nursery.cancel_scope.cancel()
        self._session = None
        if newest is not None:
            self.sessions_ended += 1
            late = next((event for event in self.told[before:] if event.message.message_id > newest), None)
            if late is not None and not self.violation:
                told = words_of(self.user_id, late)
                self.violation = f"{told} in a session that had ended before the message was posted"

    async def _listen_on(self, way: str) -> None:
        """Listen until cancelled, also when a node refuses it."""
        while True:
            with suppress(*LOST, *REFUSED):
                await self.listen(way)
            await trio.sleep(POLL_PAUSE_S)


def listeners_of(
    people: Sequence[Person], service: Service, urls: Sequence[str], seed: int, *, in_sessions: bool
) -> list[Listener]:
    """A listener for each of these clients of a run."""
    found: list[Listener] = []
    connect = connecting(service.tls)
    for lane, person in enumerate(people):
        client, rng = service.client_of(person.lane, person.user_id), substream(seed, "listener", lane)
        if in_sessions:
            sessions = SessionsAtNodes(client, f"user-{person.lane}", list(service.through.values()), rng)
            found.append(SessionListener(client, rng, urls, connect, first_way=lane, sessions=sessions))
        else:
            found.append(Listener(client, rng, urls, connect, first_way=lane))
    return found
