"""Deletes chats and closes accounts, and checks that no node returns them after the deletion is acknowledged.

The rule depends only on real-time order, so it needs no search: each deletion is followed by probes on random nodes,
and ``DeletionLog`` keeps the first that found something.

Deletions do not affect the history. Deleted chats belong to otherwise idle users, and accounts are closed only after
the history ends, because many responses include the user count. A node is paused while an account is closed, and is
probed first on resuming, before it learns of the deletion.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, ServiceCaller
from harness.cluster.node import SupervisedNode
from impl.chat.commands import CatchUp, Missed
from impl.chat.secrets import digest_of
from impl.client.client import Client

PROBES = 4
"""Probes per deletion."""

PROBE_S = 0.5
"""Probe timeout, so that a node that is down does not stall the client."""


class Acknowledged(NamedTuple):
    """An acknowledged deletion: what was deleted, when, and on which node."""

    what: str
    at_s: float
    node: int


@dataclass
class DeletionLog:
    """The deletions of a run."""

    idle_users: list[int] = field(default_factory=list)
    """The ids of otherwise unused users, who own the chats to be deleted."""
    closed_names: set[str] = field(default_factory=set)
    """The names of the accounts to be closed, and their digests, which the nodes retain."""
    probes: int = 0
    violation: str = ""
    """Describes the first probe that found deleted data; empty if none did."""


class Deletions:
    """Deletes chats and accounts, then probes for them."""

    def __init__(self, caller: ServiceCaller, log: DeletionLog, rng: random.Random, token: str = "") -> None:
        """``token`` authenticates user lookups if the cluster requires a login."""
        self._caller = caller
        self._log = log
        self._rng = rng
        self._token = token

    async def delete_chat(self, owner: int) -> None:
        """Create a chat, delete it, and probe for it. Raises one of ``CLIENT_ERRORS``."""
        _, client = self._any(owner)
        chat = (await client.create_chat("a chat to be deleted")).chat_id
        await client.send(chat, "a text to be deleted")
        _, client = self._any(owner)
        await client.read(chat)  # so that a node has it in its cache
        node, client = self._any(owner)
        await client.delete_chat(chat)
        deletion = Acknowledged(f"chat {chat}", trio.current_time(), node)

        async def is_read(client: Client) -> bool:
            return bool((await client.as_user(owner).read(chat)).items)

        async def is_listed(client: Client) -> bool:
            return any(one.chat_id == chat for one in (await client.as_user(owner).chats()).items)

        async def is_delivered(client: Client) -> bool:
            missed = await client.execute(CatchUp(owner, 0, 0))
            return isinstance(missed, Missed) and any(event.chat_id == chat for event in missed.events)

        await self._probe(deletion, (is_read, is_listed, is_delivered))

    async def close_account(self, username: str, anywhere: Client, paused: SupervisedNode | None = None) -> None:
        """Register a user through the unpinned client ``anywhere``, close the account, and probe for it. Raises one of
        ``CLIENT_ERRORS``."""
        self._log.closed_names |= {username, digest_of(username)}
        user = (await anywhere.create_user(username, password=PASSWORD)).user_id
        session = await anywhere.log_in(username, PASSWORD)
        chat = (await session.create_chat("a chat of somebody who leaves")).chat_id
        try:
            if paused is not None:
                paused.pause()
            await session.close_account(PASSWORD)
            deletion = Acknowledged(f"user {user}", trio.current_time(), 0)
        finally:
            if paused is not None:
                paused.resume()

        async def is_found(client: Client) -> bool:
            return await client.in_session(self._token).find_user(username) is not None

        async def is_served(client: Client) -> bool:
            return bool((await client.in_session(session.token).chats(consistency="stale")).items)

        async def is_header_trusted(client: Client) -> bool:
            return bool((await client.as_user(user).read(chat)).items)

        first = () if paused is None else (paused.node_id,)
        await self._probe(deletion, (is_found, is_served, is_header_trusted), first)

    def _any(self, user_id: int) -> tuple[int, Client]:
        node, client = self._caller.random_node(self._rng)
        return node, client.as_user(user_id)

    async def _probe(
        self, deletion: Acknowledged, probes: Sequence[Callable[[Client], Awaitable[bool]]], first: Sequence[int] = ()
    ) -> None:
        """Run the probes in ``probes`` in rotation, on the nodes in ``first`` and then on random nodes."""
        for turn in range(PROBES):
            node, client = self._caller.random_node(self._rng)
            if turn < len(first) * len(probes):
                node, client = self._caller.pinned_to(first[turn // len(probes)])
            began_s = trio.current_time()
            self._log.probes += 1
            with suppress(*CLIENT_ERRORS), trio.move_on_after(PROBE_S):
                if await probes[turn % len(probes)](client) and not self._log.violation:
                    after = f"{(began_s - deletion.at_s) * 1000:.0f} ms after its deletion was acknowledged"
                    by = f" by node {deletion.node}" if deletion.node else ""
                    self._log.violation = f"node {node} showed {deletion.what} {after}{by}"
