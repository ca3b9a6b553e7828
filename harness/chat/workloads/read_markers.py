"""Clients that say how far they have read: no read marker whose move was acknowledged may ever go back.

Theory of operation
-------------------
``Readers`` stands between the workload and the service, and does not change the history. After some of the reads that
it passes on, it moves the user's marker to the last message that was read, through any node.

The rule needs no search. ``MarkerLog`` keeps the furthest place that was acknowledged for each user and chat. Every
request made after that has to get a marker at this place, or further. Each move is such a request, because its answer
says where the marker is; at the end each node is asked for the markers of each user.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

import trio

from harness.chat.workloads.client_calls import REFUSED, ServiceCaller
from harness.recorder import Value
from harness.run.recorded_calls import Caller, Completion
from impl.client.client import Client

MOVED_ONE_IN = 4
"""The marker moves after one in this many reads that showed messages."""

MOVE_TIMEOUT_S = 0.5
"""The operation of the history ends only after the move: one that takes long would say less about the order."""

PAGE = 250


@dataclass
class MarkerLog:
    """The markers of a run, by user and chat."""

    acknowledged: dict[tuple[int, int], int] = field(default_factory=dict)
    moves: int = 0
    violation: str = ""
    """The first marker that went back, in words; empty if there is none."""

    def note(self, user_id: int, chat_id: int, before: int, shown: int) -> None:
        """Check a marker that an answer shows; ``before``: the place acknowledged when the request was made."""
        if shown < before and not self.violation:
            self.violation = (
                f"the read marker of user {user_id} in chat {chat_id} went back: it is at message {shown}, after a "
                f"move to message {before} had been acknowledged"
            )
        key = user_id, chat_id
        self.acknowledged[key] = max(shown, self.acknowledged.get(key, 0))

    async def move(self, client: Client, user_id: int, chat_id: int, seq: int) -> None:
        """Move a marker. Raises as the client does."""
        before = self.acknowledged.get((user_id, chat_id), 0)
        moved = await client.as_user(user_id).mark_read(chat_id, seq)
        self.moves += 1
        self.note(user_id, chat_id, max(before, seq), moved.read)

    async def look(self, client: Client, user_id: int) -> None:
        """Compare all markers of a user with the acknowledged places. Raises as the client does."""
        before = {chat: seq for (user, chat), seq in self.acknowledged.items() if user == user_id}
        after = 0
        while items := (await client.as_user(user_id).own_chats(after=after, limit=PAGE)).items:
            for own in items:
                self.note(user_id, own.chat_id, before.get(own.chat_id, 0), own.read)
            after = items[-1].chat_id

    async def look_everywhere(self, clients: dict[int, Client]) -> None:
        """Compare all markers at each node. Raises as the clients do."""
        for client in clients.values():
            for user_id in sorted({user for user, _ in self.acknowledged}):
                await self.look(client, user_id)


class Readers:
    """The calls of one lane. See ``harness.run.recorded_calls.Caller``."""

    def __init__(self, caller: Caller, service: ServiceCaller, log: MarkerLog, rng: random.Random) -> None:
        """``log`` is that of the run."""
        self._caller = caller
        self._service = service
        self._log = log
        self._rng = rng

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        if completion.reply_type == "messages" and completion.reply["items"] and self._rng.randrange(MOVED_ONE_IN) == 0:
            _, client = self._service.through_any(self._rng)
            try:
                with trio.move_on_after(MOVE_TIMEOUT_S):
                    last = int(completion.reply["items"][-1]["seq"])
                    await self._log.move(client, int(request["actor"]), int(request["chat"]), last)
            except REFUSED:
                pass  # the client has left the chat meanwhile, or the node knows of no leader
        return completion
