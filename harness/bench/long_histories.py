"""Long histories of a chat service and of a log, made from a seed, to measure the growth of a check.

Theory of operation
-------------------
Virtual clients make one call after the other, on a clock that jumps from event to event. A call takes effect at one
instant between its start and its end, carried out in place (``GrowingService``; for a log, on a list), so a history is
linearizable by construction and takes time in proportion to its length to make. A share of the writes lose their
reply: their outcome is unknown, half of them took effect, and their client continues under a new number.

The clients of the chat behave as in the harness's workload, but repeat no transactions: mostly they send, and read new
messages, in two chats each that they never leave; now and then there is a join, a leave or a list. At the end each chat
is read completely. Each message is one object, however many reads show it.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from heapq import heapify, heapreplace
from typing import Any

from harness.chat.oracle.commands import DIRECTORY, entry_of, made_by
from harness.chat.oracle.history_records import command_of, reply_record
from harness.chat.oracle.incremental_spec import GrowingService
from linearizability import UNKNOWN, Operation, Outcome
from spec import chat as spec

NS_PER_MS = 1_000_000
STEP_NS = 1000
"""The duration of a call that no other overlaps."""

HOMES = 2
READ_LIMIT = 20
FROM_START_LIMIT = 50
FINAL_READ_LIMIT = 200
LOG_READ_LIMIT = 200
"""More than is written between two reads of one client: no client lags behind."""
CLIENTS_PER_CHAT = 2
MIN_CHATS = HOMES + 3
"""Enough for a client to leave one that is none of its homes."""

MIX: tuple[tuple[str, int], ...] = (
    ("send", 48),
    ("read_new", 22),
    ("read_back", 8),
    ("read_all", 3),
    ("list_members", 4),
    ("list_chats", 4),
    ("join", 5),
    ("leave", 4),
    ("trespass", 2),
)
"""Weights in percent."""

WRITES = ("send", "join", "leave")


@dataclass
class _Client:
    lane: int
    user: str
    process: int
    homes: list[str] = field(default_factory=list)
    seen: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Shape:
    """The parameters of a history: ``unknown`` is the share of the writes whose outcome is unknown."""

    operations: int
    clients: int = 50
    unknown: float = 0.05
    seed: int = 1


def chat_history(shape: Shape) -> list[Operation]:
    """A history of the model ``chat``, in the order of the calls."""
    return _ChatHistory(shape).made()


class _ChatHistory:
    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.draw = random.Random(shape.seed)
        self.service = GrowingService(())
        self.operations: list[Operation] = []
        self.messages: dict[str, list[dict[str, Any]]] = {}
        self.now = 0
        self.made_names = 0
        self.clients: list[_Client] = []
        self.chats: list[str] = []
        self.waiting: list[tuple[int, int, Callable[[], None]]] = []

    def made(self) -> list[Operation]:
        shape, draw = self.shape, self.draw
        for lane in range(shape.clients):
            reply = self._at_once("create_user", {"username": f"user-{lane}", "txn_id": self._name()}, lane)
            self.clients.append(_Client(lane, reply["user_id"], lane))
        for number in range(max(MIN_CHATS, shape.clients // CLIENTS_PER_CHAT)):
            owner = self.clients[number % len(self.clients)]
            request = {"actor": owner.user, "txn_id": self._name(), "name": f"chat-{number}"}
            self.chats.append(self._at_once("create_chat", request, owner.process)["chat_id"])
            owner.homes.append(self.chats[-1])
        for client in self.clients:
            for step in range(HOMES):
                chat = self.chats[(client.lane + step) % len(self.chats)]
                if chat not in client.homes:
                    request = {"actor": client.user, "chat": chat, "txn_id": self._name()}
                    self._at_once("join", request, client.process)
                    client.homes.append(chat)
        kinds, weights = zip(*MIX, strict=True)
        left = shape.operations - len(self.operations)
        drawn = iter(draw.choices(kinds, weights, k=max(0, left)))
        # The next event of each client, by instant: a call, its effect or its return.
        due: list[tuple[int, int, int, Any]] = [
            (self.now + draw.randrange(NS_PER_MS), n, n, None) for n in range(len(self.clients))
        ]
        heapify(due)
        ties = len(due)
        while due[0][0] < 1 << 62:
            self.now, _, number, open_call = due[0]
            client = self.clients[number]
            ties += 1
            if open_call is None:
                kind = next(drawn, None)
                if kind is None:
                    heapreplace(due, (1 << 62, ties, number, None))
                    continue
                f, request = self._wish(client, kind)
                call = [client, self.now, f, request, command_of(f, request), None]
                heapreplace(due, (self.now + draw.randrange(NS_PER_MS), ties, number, call))
            elif open_call[5] is None:
                command = open_call[4]
                is_lost = open_call[2] in WRITES and draw.random() < shape.unknown
                is_done = not is_lost or draw.random() < 0.5
                open_call[5] = (is_lost, self._carry_out(command) if is_done else None)
                heapreplace(due, (self.now + draw.randrange(NS_PER_MS), ties, number, open_call))
            else:
                self._return(open_call)
                heapreplace(due, (self.now + draw.randrange(NS_PER_MS), ties, number, None))
        self._read_through()
        self.operations.sort(key=lambda op: (op.call, op.index))
        return self.operations

    def _read_through(self) -> None:
        """Read each chat from its first message to its last, after everything else."""
        self.now = max(op.call if op.ret is None else op.ret for op in self.operations) + 1
        for number, chat in enumerate(self.chats):
            reader = self.clients[number % len(self.clients)]
            for after in range(0, len(self.messages[chat]), FINAL_READ_LIMIT):
                request = {"actor": reader.user, "chat": chat, "after": after, "limit": FINAL_READ_LIMIT}
                self._at_once("read", request, reader.process)

    def _name(self) -> str:
        self.made_names += 1
        return f"t{self.made_names}"

    def _stamp(self) -> int:
        return (1 + self.now // NS_PER_MS) << spec.TIME_SHIFT

    def _at_once(self, f: str, request: dict[str, Any], process: int) -> dict[str, Any]:
        """A call that no other overlaps."""
        call = self.now
        reply = self._recorded(self._carry_out(command_of(f, request)), request)
        self.now += NS_PER_MS
        self.operations.append(Operation(len(self.operations), process, call, call + STEP_NS, (f, request), reply))
        return reply

    def _wish(self, client: _Client, kind: str) -> tuple[str, dict[str, Any]]:
        draw = self.draw
        chat = draw.choice(client.homes)
        if kind in ("join", "leave", "trespass"):
            chat = draw.choice(self.chats)
            while kind == "leave" and chat in client.homes:
                chat = draw.choice(self.chats)
        request: dict[str, Any] = {"actor": client.user}
        if kind == "list_chats":
            return kind, request
        request["chat"] = chat
        if kind in ("send", "trespass"):
            return "send", {**request, "txn_id": self._name(), "text": f"text {self.made_names}"}
        if kind in WRITES:
            return kind, {**request, "txn_id": self._name()}
        if kind == "list_members":
            return kind, request
        after, limit = client.seen.get(chat, 0), READ_LIMIT
        if kind == "read_back":
            after, limit = max(0, after - draw.randrange(2 * READ_LIMIT)), 1 + draw.randrange(READ_LIMIT)
        elif kind == "read_all":
            after, limit = 0, FROM_START_LIMIT
        return "read", {**request, "after": after, "limit": limit}

    def _carry_out(self, command: spec.Command) -> spec.Reply:
        reply = self.service.apply(command, self._stamp())
        made = made_by(command, reply)
        if made is not None and made.log != DIRECTORY:
            entry = entry_of(command, made.seq, made.message_id)
            shown = {**entry._asdict(), "message_id": str(entry.message_id), "author": str(entry.author)}
            self.messages.setdefault(str(made.log), []).append(shown)
        return reply

    def _return(self, call: list[Any]) -> None:
        client, called, f, request, _, (is_lost, answered) = call
        index = len(self.operations)
        if is_lost:
            lost = Operation(index, client.process, called, None, (f, request), UNKNOWN, Outcome.UNKNOWN)
            self.operations.append(lost)
            client.process += self.shape.clients
            return
        reply: spec.Reply = answered
        output = self._recorded(reply, request)
        if isinstance(reply, spec.Messages) and reply.items:
            client.seen[request["chat"]] = max(reply.items[-1].seq, client.seen.get(request["chat"], 0))
        self.operations.append(Operation(index, client.process, called, self.now, (f, request), output))

    def _recorded(self, reply: spec.Reply, request: dict[str, Any]) -> dict[str, Any]:
        """A reply as the recorder writes it."""
        if isinstance(reply, spec.Messages):
            log = self.messages[request["chat"]]
            items = log[request["after"] : request["after"] + len(reply.items)]
            return {"type": "messages", "items": items, "as_of": reply.as_of}
        return reply_record(reply)


def log_history(shape: Shape) -> list[Operation]:
    """A history of the model ``log``, in the order of the calls: half appends, half reads of new entries."""
    draw = random.Random(shape.seed)
    log: list[str] = []
    seen = [1] * shape.clients
    process = list(range(shape.clients))
    operations: list[Operation] = []
    free_at = [draw.randrange(NS_PER_MS) for _ in range(shape.clients)]
    due: list[tuple[int, int, int, Any]] = [(at, n, n, None) for n, at in enumerate(free_at)]
    heapify(due)
    ties, called = len(due), 0
    while due[0][0] < 1 << 62:
        now, _, client, call = due[0]
        ties += 1
        later = now + draw.randrange(NS_PER_MS)
        if call is None:
            if called == shape.operations:
                heapreplace(due, (1 << 62, ties, client, None))
                continue
            called += 1
            heapreplace(due, (later, ties, client, [now, draw.random() < 0.5, f"m{called}", None]))
            continue
        began, is_append, message, told = call
        if told is None:
            is_lost = is_append and draw.random() < shape.unknown
            if is_append:
                if not is_lost or draw.random() < 0.5:
                    log.append(message)
                call[3] = (is_lost, len(log))
            else:
                start = seen[client]
                call[3] = (False, log[start - 1 : start - 1 + LOG_READ_LIMIT])
            heapreplace(due, (later, ties, client, call))
            continue
        is_lost, output = told
        index = len(operations)
        if is_lost:
            operations.append(
                Operation(index, process[client], began, None, ("append", message), UNKNOWN, Outcome.UNKNOWN)
            )
            process[client] += shape.clients
        elif is_append:
            operations.append(Operation(index, process[client], began, now, ("append", message), output))
        else:
            asked = {"from": seen[client], "limit": LOG_READ_LIMIT}
            seen[client] += len(output)
            operations.append(Operation(index, process[client], began, now, ("read", asked), output))
        heapreplace(due, (later, ties, client, None))
    operations.sort(key=lambda op: (op.call, op.index))
    return operations


MAKERS: dict[str, Callable[[Shape], list[Operation]]] = {"chat": chat_history, "log": log_history}
"""By the name of the model of the history."""
