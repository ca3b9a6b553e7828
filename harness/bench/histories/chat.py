"""Generates long valid histories of the chat service by running its specification in the simulation.

Clients behave as in the harness's chat workload, but never retry. They mostly send and read in two home chats that they
never leave, and occasionally join, leave or list. Finally, each chat is read in full. To save memory, all reads share
one object per message.
"""

import random
from typing import Any

from linearizability import Operation
from telegraft.harness.bench.histories.concurrent_clients import NS_PER_MS, Request, Shape, Simulation, Subject
from telegraft.harness.chat.oracle.commands import DIRECTORY, acknowledged_entry, entry_of
from telegraft.harness.chat.oracle.history_records import command_of, reply_record
from telegraft.harness.chat.oracle.incremental_spec import Service
from telegraft.spec import chat as spec

STEP_NS = 1000
"""The duration of a call that no other overlaps."""

HOME_CHATS = 2
READ_LIMIT = 20
FROM_START_LIMIT = 50
FINAL_READ_LIMIT = 200
CLIENTS_PER_CHAT = 2
MIN_CHATS = HOME_CHATS + 3
"""Enough that most clients have a chat to leave. A chat's creator counts it as a home chat too."""

MIX: tuple[tuple[str, int], ...] = (
    ("send", 48),
    ("read_new", 22),
    ("read_back", 8),
    ("read_all", 3),
    ("list_members", 4),
    ("list_chats", 4),
    ("join", 5),
    ("leave", 4),
    ("send_anywhere", 2),
)
"""Weights in percent."""

WRITES = ("send", "join", "leave")


class _Chat(Subject):
    min_delay_ns = 0
    draws_delay_first = False

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.simulation = Simulation(shape)
        self.service = Service()
        self.messages: dict[str, list[dict[str, Any]]] = {}
        self.txn_count = 0
        self.users: list[str] = []  # by client, like the next two
        self.homes: list[list[str]] = [[] for _ in range(shape.clients)]
        self.seen: list[dict[str, int]] = [{} for _ in range(shape.clients)]
        self.chats: list[str] = []

    def generate(self) -> list[Operation]:
        simulation = self.simulation
        self._set_up()
        kinds, weights = zip(*MIX, strict=True)
        calls = max(0, self.shape.operations - len(simulation.operations))
        self.kinds = iter(simulation.rng.choices(kinds, weights, k=calls))
        operations = simulation.run(self, calls)
        simulation.now = max(op.call if op.ret is None else op.ret for op in operations) + 1
        for number, chat in enumerate(self.chats):
            client = number % self.shape.clients
            actor = self.users[client]
            for after in range(0, len(self.messages[chat]), FINAL_READ_LIMIT):
                self._call_alone(client, "read", actor=actor, chat=chat, after=after, limit=FINAL_READ_LIMIT)
        return operations

    def _set_up(self) -> None:
        for client in range(self.shape.clients):
            reply = self._call_alone(client, "create_user", username=f"user-{client}", txn_id=self._new_txn_id())
            self.users.append(reply["user_id"])
        for number in range(max(MIN_CHATS, self.shape.clients // CLIENTS_PER_CHAT)):
            owner = number % self.shape.clients
            name = f"chat-{number}"
            reply = self._call_alone(
                owner, "create_chat", actor=self.users[owner], txn_id=self._new_txn_id(), name=name
            )
            self.chats.append(reply["chat_id"])
            self.homes[owner].append(reply["chat_id"])
        for client, homes in enumerate(self.homes):
            for step in range(HOME_CHATS):
                chat = self.chats[(client + step) % len(self.chats)]
                if chat not in homes:
                    self._call_alone(client, "join", actor=self.users[client], chat=chat, txn_id=self._new_txn_id())
                    homes.append(chat)

    def _new_txn_id(self) -> str:
        self.txn_count += 1
        return f"t{self.txn_count}"

    def _call_alone(self, client: int, f: str, **request: Any) -> dict[str, Any]:
        """Execute and record a call that overlaps no other."""
        simulation = self.simulation
        reply = self.apply(client, (f, request))
        index = len(simulation.operations)
        process = simulation.process[client]
        call = simulation.now
        simulation.operations.append(Operation(index, process, call, call + STEP_NS, (f, request), reply))
        simulation.now += NS_PER_MS
        return reply

    def can_lose_response(self, f: str) -> bool:
        return f in WRITES

    def next_request(self, client: int, rng: random.Random) -> Request:
        kind = next(self.kinds)
        chat = rng.choice(self.homes[client])
        if kind in ("join", "leave", "send_anywhere"):
            chat = rng.choice(self.chats)
            if kind == "leave" and len(self.homes[client]) == len(self.chats):
                kind = "join"  # a client that has only home chats cannot leave any
            while kind == "leave" and chat in self.homes[client]:
                chat = rng.choice(self.chats)
        request: dict[str, Any] = {"actor": self.users[client]}
        if kind == "list_chats":
            return kind, request
        request["chat"] = chat
        if kind in ("send", "send_anywhere"):
            return "send", {**request, "txn_id": self._new_txn_id(), "text": f"text {self.txn_count}"}
        if kind in WRITES:
            return kind, {**request, "txn_id": self._new_txn_id()}
        if kind == "list_members":
            return kind, request
        after = self.seen[client].get(chat, 0)
        limit = READ_LIMIT
        if kind == "read_back":
            after = max(0, after - rng.randrange(2 * READ_LIMIT))
            limit = 1 + rng.randrange(READ_LIMIT)
        elif kind == "read_all":
            after = 0
            limit = FROM_START_LIMIT
        return "read", {**request, "after": after, "limit": limit}

    def _execute(self, command: spec.Command) -> spec.Reply:
        if isinstance(command, spec.Query):
            return self.service.query(command)
        stamp = (1 + self.simulation.now // NS_PER_MS) << spec.TIME_SHIFT
        effect = self.service.write(command, stamp, spec.RULES_V11, responses=None)
        self.service, _ = self.service.after(effect)
        return effect.reply

    def apply(self, client: int, request: Request) -> dict[str, Any]:
        f, arguments = request
        command = command_of(f, arguments)
        reply = self._execute(command)
        reply = self.service.visible_reply(command, reply)
        made = acknowledged_entry(command, reply)
        if made is not None and made.log != DIRECTORY:
            entry = entry_of(command, made.seq, made.message_id)
            message = {**entry._asdict(), "message_id": str(entry.message_id), "author": str(entry.author)}
            self.messages.setdefault(str(made.log), []).append(message)
        if not isinstance(reply, spec.Messages):
            return reply_record(reply)
        chat = arguments["chat"]
        after = arguments["after"]
        if reply.items:
            self.seen[client][chat] = max(reply.items[-1].seq, self.seen[client].get(chat, 0))
        items = self.messages[chat][after : after + len(reply.items)]
        return {"type": "messages", "items": items, "as_of": reply.as_of}


def chat_history(shape: Shape) -> list[Operation]:
    """Return a valid history of the ``chat`` model, sorted by invocation."""
    return _Chat(shape).generate()
