"""Moves read markers during a run, and reads them on every node at its end.

These requests are not in the history. ``telegraft.harness.chat.replay`` checks their responses.
"""

import random
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product

import trio

from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, ServiceCaller
from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.client.client import Client

MOVED_ONE_IN = 4
"""The marker moves after one in this many non-empty reads."""

MOVE_TIMEOUT_S = 0.5
"""Short, because the move extends the recorded read, and a longer operation constrains the order less."""

PAGE = 250


@dataclass
class MarkerLog:
    """The users who have moved a read marker, and the number of moves."""

    users: set[int] = field(default_factory=set)
    moves: int = 0

    async def move(self, client: Client, user_id: int, chat_id: int, seq: int) -> None:
        """Move a marker. Client errors propagate."""
        await client.as_user(user_id).mark_read(chat_id, seq)
        self.users.add(user_id)
        self.moves += 1

    async def read_on_all_nodes(self, clients: dict[int, Client]) -> None:
        """Ask every node for all read markers. Client errors propagate."""
        for client, user_id in product(clients.values(), sorted(self.users)):
            after = 0
            while True:
                page = await client.as_user(user_id).own_chats(after=after, limit=PAGE)
                if len(page.items) < PAGE:
                    break
                after = page.items[-1].chat_id


class MarkerCaller:
    """Wraps a ``Caller``. After some reads, it asks a random node to move the read marker to the last message read."""

    def __init__(self, caller: Caller, service: ServiceCaller, log: MarkerLog, rng: random.Random) -> None:
        self._caller = caller
        self._service = service
        self._log = log
        self._rng = rng

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        has_read = completion.reply_type == "messages" and completion.reply["items"]
        if has_read and self._rng.randrange(MOVED_ONE_IN) == 0:
            _, client = self._service.random_node(self._rng)
            last = int(completion.reply["items"][-1]["seq"])
            with suppress(*CLIENT_ERRORS), trio.move_on_after(MOVE_TIMEOUT_S):  # it may have left, or no node may lead
                await self._log.move(client, int(request["actor"]), int(request["chat"]), last)
        return completion
