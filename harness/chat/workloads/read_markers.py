"""Moves read markers, and checks that an acknowledged marker never moves back.

``MarkerLog`` keeps the highest acknowledged position per user and chat, and every later request must return at least
that. The response to each move is checked, and at the end every node is asked for all markers. The history is not
affected.
"""

from __future__ import annotations

import random
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product

import trio

from harness.chat.workloads.client_calls import CLIENT_ERRORS, ServiceCaller
from harness.recorder import Value
from harness.run.recorded_calls import Caller, Completion
from impl.client.client import Client

MOVED_ONE_IN = 4
"""The marker moves after one in this many non-empty reads."""

MOVE_TIMEOUT_S = 0.5
"""Short, because the move extends the recorded read, and a longer operation constrains the order less."""

PAGE = 250


@dataclass
class MarkerLog:
    """The highest acknowledged position of each user's read marker in each chat, and the first violation."""

    acknowledged: dict[tuple[int, int], int] = field(default_factory=dict)
    moves: int = 0
    violation: str = ""
    """Describes the first marker that moved back; empty if none did."""

    def note(self, user_id: int, chat_id: int, before: int, shown: int) -> None:
        """Record a read marker's position ``shown``; one below the acknowledged ``before`` is a violation."""
        if shown < before and not self.violation:
            self.violation = (
                f"the read marker of user {user_id} in chat {chat_id} went back: it is at message {shown}, after a "
                f"move to message {before} had been acknowledged"
            )
        key = user_id, chat_id
        self.acknowledged[key] = max(shown, self.acknowledged.get(key, 0))

    async def move(self, client: Client, user_id: int, chat_id: int, seq: int) -> None:
        """Move a marker and check the response. Client errors propagate."""
        before = self.acknowledged.get((user_id, chat_id), 0)
        moved = await client.as_user(user_id).mark_read(chat_id, seq)
        self.moves += 1
        self.note(user_id, chat_id, max(before, seq), moved.read)

    async def check_all_nodes(self, clients: dict[int, Client]) -> None:
        """Ask every node for all read markers, and record a violation if any moved back. Client errors propagate."""
        for client, user_id in product(clients.values(), sorted({user for user, _ in self.acknowledged})):
            before = dict(self.acknowledged)
            after = 0
            while items := (await client.as_user(user_id).own_chats(after=after, limit=PAGE)).items:
                for own in items:
                    self.note(user_id, own.chat_id, before.get((user_id, own.chat_id), 0), own.read)
                if len(items) < PAGE:
                    break
                after = items[-1].chat_id


class MarkerCaller:
    """Wraps a ``Caller``. After some reads, it asks a random node to move the read marker to the last message read."""

    def __init__(self, caller: Caller, service: ServiceCaller, log: MarkerLog, rng: random.Random) -> None:
        self._caller = caller
        self._service = service
        self._log = log
        self._rng = rng

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        if completion.reply_type == "messages" and completion.reply["items"] and self._rng.randrange(MOVED_ONE_IN) == 0:
            _, client = self._service.random_node(self._rng)
            last = int(completion.reply["items"][-1]["seq"])
            with suppress(*CLIENT_ERRORS), trio.move_on_after(MOVE_TIMEOUT_S):  # it may have left, or no node may lead
                await self._log.move(client, int(request["actor"]), int(request["chat"]), last)
        return completion
