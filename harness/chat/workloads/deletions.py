"""Deletes chats and closes accounts, and checks that no node returns them after the deletion is acknowledged.

The rule depends only on real-time order, so it needs no search: each deletion is followed by probes on random nodes,
and ``DeletionLog`` keeps the first that found something.

Deletions do not affect the history. Deleted chats belong to otherwise idle users, and accounts are closed only after
the history ends, because many responses include the user count. A node is paused while an account is closed, and is
probed first on resuming, before it learns of the deletion.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

import trio

from harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, ServiceCaller
from impl.chat.commands import CatchUp, Missed
from impl.chat.secrets import digest_of
from impl.client.client import Client

PROBES = 4
"""Probes per deletion."""

PROBE_S = 0.5
"""Probe timeout, so that a node that is down does not stall the client."""

Probe: TypeAlias = Callable[[Client], Awaitable[bool]]


class Pausable(Protocol):
    """A node's process, real or simulated."""

    @property
    def node_id(self) -> int: ...

    def pause(self) -> None: ...

    def resume(self) -> None: ...


@dataclass
class DeletionLog:
    """The state of a run's deletion checks, including the first read that found deleted data."""

    idle_users: list[int] = field(default_factory=list)
    """The ids of otherwise unused users, who own the chats to be deleted."""
    closed_names: set[str] = field(default_factory=set)
    """The names of the accounts to be closed, and their digests, which the nodes retain."""
    probes: int = 0
    violation: str = ""
    """Describes the first probe that found deleted data; empty if none did."""


class Deletions:
    """Deletes chats and accounts, then checks that no node still returns them."""

    def __init__(self, caller: ServiceCaller, log: DeletionLog, rng: random.Random, token: str = "") -> None:
        """``token`` authenticates user lookups if the cluster requires a login."""
        self._caller = caller
        self._log = log
        self._rng = rng
        self._token = token

    async def delete_chat(self, owner: int) -> None:
        """Create and delete a chat, then check that nodes no longer return it. Raises one of ``CLIENT_ERRORS``."""
        _, client = self._any(owner)
        chat = (await client.create_chat("a chat to be deleted")).chat_id
        await client.send(chat, "a text to be deleted")
        _, client = self._any(owner)
        await client.read(chat)  # so that a node has it in its cache
        node, client = self._any(owner)
        await client.delete_chat(chat)

        async def is_read(client: Client) -> bool:
            return bool((await client.as_user(owner).read(chat)).items)

        async def is_listed(client: Client) -> bool:
            return any(one.chat_id == chat for one in (await client.as_user(owner).chats()).items)

        async def is_delivered(client: Client) -> bool:
            missed = await client.execute(CatchUp(owner, 0, 0))
            return isinstance(missed, Missed) and any(event.chat_id == chat for event in missed.events)

        await self._probe(f"chat {chat}", is_read, is_listed, is_delivered, by=f" by node {node}")

    async def close_account(self, username: str, anywhere: Client, paused: Pausable | None = None) -> None:
        """Register a user through the client ``anywhere``, close the account, and check that nodes no longer show it.
        The node ``paused`` is suspended during the closing. Raises one of ``CLIENT_ERRORS``."""
        self._log.closed_names |= {username, digest_of(username)}
        user = (await anywhere.create_user(username, password=PASSWORD)).user_id
        session = await anywhere.log_in(username, PASSWORD)
        chat = (await session.create_chat("a chat of somebody who leaves")).chat_id
        with ExitStack() as stack:
            if paused is not None:
                stack.callback(paused.resume)
                paused.pause()
            await session.close_account(PASSWORD)

        async def is_found(client: Client) -> bool:
            return await client.in_session(self._token).find_user(username) is not None

        async def is_served(client: Client) -> bool:
            return bool((await client.in_session(session.token).chats(consistency="stale")).items)

        async def is_header_trusted(client: Client) -> bool:
            return bool((await client.as_user(user).read(chat)).items)

        await self._probe(f"user {user}", is_found, is_served, is_header_trusted, first=paused)

    def _any(self, user_id: int) -> tuple[int, Client]:
        node, client = self._caller.random_node(self._rng)
        return node, client.as_user(user_id)

    async def _probe(self, what: str, *probes: Probe, by: str = "", first: Pausable | None = None) -> None:
        """Record a violation if a node still returns the deleted item ``what``. The queries ``probes`` take turns, each
        running once on the node ``first``, if given, and then on random nodes."""
        deleted_s = trio.current_time()
        for turn in range(PROBES):
            node, client = self._caller.random_node(self._rng)
            if first is not None and turn < len(probes):
                node, client = self._caller.pinned_to(first.node_id)
            late_ms = (trio.current_time() - deleted_s) * 1000
            self._log.probes += 1
            with suppress(*CLIENT_ERRORS), trio.move_on_after(PROBE_S):
                if await probes[turn % len(probes)](client) and not self._log.violation:
                    after = f"{late_ms:.0f} ms after its deletion was acknowledged{by}"
                    self._log.violation = f"node {node} showed {what} {after}"
