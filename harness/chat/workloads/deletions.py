"""Chats that are deleted, and accounts that are closed: after the acknowledgement no node may show a word of them.

Theory of operation
-------------------
The rule is about time alone: every *look* that begins after a deletion was acknowledged has to find nothing. So it
needs no search. Each deletion is followed by some looks at nodes drawn by lot, and ``DeletionLog`` keeps the first that
found something.

The history is the same with and without deletions. A deleted chat belongs to a user whom the workload has created and
does not use any further, so no other answer tells of it. Accounts are closed when the history is complete: many of its
answers tell the number of users, which then goes down. While an account is closed a node is paused. That node is asked
first when it runs again, at a moment when it has not heard of the deletion.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

import trio

from harness.chat.workloads.accounts import PASSWORD
from harness.chat.workloads.client_calls import REFUSED, ServiceCaller
from impl.chat.commands import CatchUp, Missed
from impl.chat.secrets import digest_of
from impl.client.client import Client

LOOKS = 4
"""Looks for something that was deleted."""

LOOK_S = 0.5
"""The longest time for one look: a node that is down must not hold the client up."""


class Pausable(Protocol):
    """A node that can be paused."""

    node_id: int

    def pause(self) -> None: ...

    def resume(self) -> None: ...


class Acknowledged(NamedTuple):
    """A deletion that was acknowledged: what is gone, in words, and when and by which node that was said."""

    what: str
    at_s: float
    node: int


@dataclass
class DeletionLog:
    """The deletions of a run."""

    idle_users: list[int] = field(default_factory=list)
    """The ids of users that the workload has created and does not use: they make the chats to be deleted."""
    closed_names: set[str] = field(default_factory=set)
    """The names of the accounts that were to be closed, and their digests, which the nodes keep."""
    looks: int = 0
    violation: str = ""
    """The first look that found something, in words; empty if there is none."""


class Deletions:
    """Deletes chats and accounts, and looks for them."""

    def __init__(self, caller: ServiceCaller, log: DeletionLog, rng: random.Random, token: str = "") -> None:
        """``log`` is that of the run. ``token``: the session in which names are looked up, where everybody has to log
        in."""
        self._caller = caller
        self._log = log
        self._rng = rng
        self._token = token

    async def delete_chat(self, owner: int) -> None:
        """Make a chat, delete it, and look for it. Raises one of ``REFUSED``."""
        _, client = self._any(owner)
        chat = (await client.create_chat("a chat to be deleted")).chat_id
        await client.send(chat, "a text to be deleted")
        _, client = self._any(owner)
        await client.read(chat)  # so that a node has it in its cache
        node, client = self._any(owner)
        await client.delete_chat(chat)
        gone = Acknowledged(f"chat {chat}", trio.current_time(), node)

        async def is_read(client: Client) -> bool:
            return bool((await client.as_user(owner).read(chat)).items)

        async def is_listed(client: Client) -> bool:
            return any(one.chat_id == chat for one in (await client.as_user(owner).chats()).items)

        async def is_told(client: Client) -> bool:
            missed = await client.execute(CatchUp(owner, 0, 0))
            return isinstance(missed, Missed) and any(event.chat_id == chat for event in missed.events)

        await self._look_for(gone, (is_read, is_listed, is_told))

    async def close_account(self, username: str, anywhere: Client, paused: Pausable | None = None) -> None:
        """Register a user, close its account, and look for it. ``anywhere`` is a client that knows all nodes. Raises
        one of ``REFUSED``."""
        self._log.closed_names |= {username, digest_of(username)}
        user = (await anywhere.create_user(username, password=PASSWORD)).user_id
        session = await anywhere.log_in(username, PASSWORD)
        chat = (await session.create_chat("a chat of somebody who leaves")).chat_id
        try:
            if paused is not None:
                paused.pause()
            await session.close_account(PASSWORD)
            gone = Acknowledged(f"user {user}", trio.current_time(), 0)
        finally:
            if paused is not None:
                paused.resume()

        async def is_found(client: Client) -> bool:
            return await client.in_session(self._token).find_user(username) is not None

        async def is_served(client: Client) -> bool:
            return bool((await client.in_session(session.token).chats(consistency="stale")).items)

        async def is_believed(client: Client) -> bool:
            return bool((await client.as_user(user).read(chat)).items)

        first = () if paused is None else (paused.node_id,)
        await self._look_for(gone, (is_found, is_served, is_believed), first)

    def _any(self, user_id: int) -> tuple[int, Client]:
        node, client = self._caller.through_any(self._rng)
        return node, client.as_user(user_id)

    async def _look_for(
        self, gone: Acknowledged, ways: Sequence[Callable[[Client], Awaitable[bool]]], first: Sequence[int] = ()
    ) -> None:
        """Look for it in each of these ways in turns, at the nodes in ``first`` and then at any."""
        for turn in range(LOOKS):
            node, client = self._caller.through_any(self._rng)
            if turn < len(first) * len(ways):
                node, client = self._caller.through_one(first[turn // len(ways)])
            began_s = trio.current_time()
            self._log.looks += 1
            with suppress(*REFUSED), trio.move_on_after(LOOK_S):
                if await ways[turn % len(ways)](client) and not self._log.violation:
                    after = f"{(began_s - gone.at_s) * 1000:.0f} ms after its deletion was acknowledged"
                    by = f" by node {gone.node}" if gone.node else ""
                    self._log.violation = f"node {node} showed {gone.what} {after}{by}"
