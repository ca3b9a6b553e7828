"""Deletes chats and closes accounts, and at once asks random nodes for them.

``telegraft.harness.chat.replay`` checks the responses, except those of subscriptions: ``DeletionLog`` keeps the first
that delivers a message of a deleted chat.

Deletions do not affect the history. Deleted chats belong to otherwise idle users, and accounts are closed only after
the history ends, because many responses include the user count. A node is paused while an account is closed, and is
probed first on resuming, before it learns of the deletion.
"""

import random
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

import trio

from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, ServiceCaller
from telegraft.harness.chat.workloads.sightings import Sighting
from telegraft.impl.chat.commands import CatchUp, Missed
from telegraft.impl.client.client import Client

PROBES = 4
"""Probes per deletion."""

PROBE_S = 0.5
"""Probe timeout, so that a node that is down does not stall the client."""

Probe: TypeAlias = Callable[[Client], Awaitable[object]]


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
    probes: int = 0
    violation: str = ""
    """Describes the first probe that found deleted data; empty if none did."""
    evidence: list[Sighting] = field(default_factory=list)


class Deletions:
    """Deletes chats and accounts, then asks nodes for them."""

    def __init__(self, caller: ServiceCaller, log: DeletionLog, rng: random.Random, token: str = "") -> None:
        """``token`` authenticates user lookups if the cluster requires a login."""
        self._caller = caller
        self._log = log
        self._rng = rng
        self._token = token

    async def delete_chat(self, owner: int) -> None:
        """Create and delete a chat, then ask nodes for it. Raises one of ``CLIENT_ERRORS``."""
        _, client = self._on_random_node(owner)
        chat = (await client.create_chat("a chat to be deleted")).chat_id
        await client.send(chat, "a text to be deleted")
        _, client = self._on_random_node(owner)
        await client.read(chat)  # so that a node has it in its cache
        node, client = self._on_random_node(owner)
        await client.delete_chat(chat)
        deletion = Sighting(trio.current_time(), f"node {node} acknowledged the deletion of chat {chat}")

        async def catch_up(client: Client) -> None:
            request = Sighting(trio.current_time(), f"user {owner} asked for all missed messages")
            missed = await client.execute(CatchUp(owner, 0, 0))
            events = missed.events if isinstance(missed, Missed) else ()
            seqs = [str(event.message.seq) for event in events if event.chat_id == chat]
            if seqs and not self._log.violation:
                reply = Sighting(trio.current_time(), f"the reply had these messages of that chat: {', '.join(seqs)}")
                self._log.violation = f"chat {chat} was delivered after node {node} had acknowledged its deletion"
                self._log.evidence = [deletion, request, reply]

        await self._probe(
            lambda probed: probed.as_user(owner).read(chat), lambda probed: probed.as_user(owner).chats(), catch_up
        )

    async def close_account(self, username: str, anywhere: Client, paused: Pausable | None = None) -> None:
        """Register a user through the client ``anywhere``, close the account, and ask nodes for it.
        The node ``paused`` is suspended during the closing. Raises one of ``CLIENT_ERRORS``."""
        user = (await anywhere.create_user(username, password=PASSWORD)).user_id
        session = await anywhere.log_in(username, PASSWORD)
        chat = (await session.create_chat("a chat of somebody who leaves")).chat_id

        with ExitStack() as stack:
            if paused is not None:
                stack.callback(paused.resume)
                paused.pause()
            await session.close_account(PASSWORD)

        await self._probe(
            lambda probed: probed.in_session(self._token).find_user(username),
            lambda probed: probed.in_session(session.token).chats(consistency="stale"),
            lambda probed: probed.as_user(user).read(chat),
            first=paused,
        )

    def _on_random_node(self, user_id: int) -> tuple[int, Client]:
        node, client = self._caller.random_node(self._rng)
        return node, client.as_user(user_id)

    async def _probe(self, *probes: Probe, first: Pausable | None = None) -> None:
        """Make these queries in turn, each once on the node ``first``, if given, and then on random nodes."""
        for turn in range(PROBES):
            _, client = self._caller.random_node(self._rng)
            if first is not None and turn < len(probes):
                _, client = self._caller.pinned_to(first.node_id)
            self._log.probes += 1
            with suppress(*CLIENT_ERRORS), trio.move_on_after(PROBE_S):
                await probes[turn % len(probes)](client)
