"""Histories of the chat service, drawn from a seed: ``telegraft.spec.chat`` itself, seen by concurrent clients.

Theory of operation
-------------------
Virtual clients call operations at random instants. Each takes effect by ``without_accounts.apply`` on one whole
state, at a random instant between its call and its return, so what is recorded is linearizable by construction. Some
calls lose their reply: their outcome is unknown, and they may have taken effect at once, take effect much later, or
never. Some transactions are used again, by the same or another client, with the same body or another one.
"""

import heapq
import random
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any

from linearizability import UNKNOWN, Operation, Outcome
from telegraft.harness.chat.oracle.commands import ABOUT, BY_NAME, DESCRIBE, FIRST_WRITES, RULES_VERSIONS, name_of
from telegraft.harness.chat.oracle.history_records import REQUESTS, reply_record
from telegraft.harness.chat.oracle.tests.falsifications import falsifications
from telegraft.harness.chat.oracle.tests.plain_records import plain_record, plain_reply
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

NS_PER_MS = 1_000_000
STRANGER = 999_999
"""An id that no user and no chat has."""


@dataclass(frozen=True)
class Mix:
    """What clients do. Probabilities; ``weights`` by kind of operation."""

    clients: int = 5
    operations: int = 60
    chats: int = 2
    users: int = 3
    unknown: float = 0.05
    repeat: float = 0.08
    other_body: float = 0.3  # of the repeated ones
    stranger: float = 0.03
    late: float = 0.3  # of the unknown ones that take effect
    weights: tuple[tuple[str, float], ...] = (
        ("send", 6),
        ("read", 5),
        ("join", 1.5),
        ("leave", 1),
        ("list_members", 1),
        ("list_chats", 1),
        ("create_user", 0.4),
        ("create_chat", 0.4),
    )
    manage: tuple[str, ...] = ("remove", "uninvite", *spec.ROLES)
    last_reads: bool = True
    hides_lengths: bool = False  # from the start; otherwise the first release answers until it lacks a command
    rules: int = spec.RULES_V11  # after the first release
    upgrade: float = 0.0  # the chance that newer rules begin at a command


WIDE = Mix()
TINY = Mix(clients=3, operations=4, chats=1, users=2, unknown=0.25, repeat=0.25, stranger=0.08, last_reads=False)
MURKY = replace(
    TINY,
    operations=6,
    unknown=0.45,
    repeat=0.3,
    weights=(
        ("send", 3),
        ("join", 2),
        ("leave", 2),
        ("read", 1),
        ("list_members", 1),
        ("list_chats", 2),
        ("create_chat", 0.7),
        ("create_user", 0.5),
    ),
)
"""Half of the writes have an unknown outcome and few reads look: holes, old answers, leaves without a trace."""


PRIVATE = replace(
    TINY,
    operations=6,
    weights=(
        ("make_private", 3),
        ("invite", 2),
        ("manage", 4),
        ("describe", 2),
        ("open_direct", 2),
        ("join", 4),
        ("leave", 1),
        ("send", 1),
        ("send_about", 3),
        ("read", 2),
        ("list_chats", 1),
    ),
)
"""What is allowed depends on more than on who is a member."""


KINDS = {"send_about": ABOUT, "describe": DESCRIBE}
"""Of commands that are several."""


@dataclass
class _World:
    """What clients have learnt."""

    users: list[int] = field(default_factory=list)
    chats: list[int] = field(default_factory=list)
    written: list[spec.Write] = field(default_factory=list)


class Simulator:
    """One history from one seed."""

    def __init__(self, seed: int, mix: Mix = WIDE) -> None:
        self.random = random.Random(seed)
        self.mix = mix
        self.state = spec.initial()
        self.world = _World()
        self.operations: list[Operation] = []
        self.names = 0
        self.rules = mix.rules
        self.hides_lengths = mix.hides_lengths

    def run(self) -> list[Operation]:
        """The operations, in the order of their calls."""
        now = 0
        for _ in range(self.mix.users):
            now = self._alone(now, spec.CreateUser(self._txn(), f"user{self.names}"))
        for _ in range(self.mix.chats):
            now = self._alone(now, spec.CreateChat(self.world.users[0], self._txn(), f"chat{self.names}"))
        now = self._crowd(now)
        if self.mix.last_reads:
            for chat in list(self.world.chats):
                for user in self.world.users:
                    now = self._alone(now, spec.ReadMessages(user, chat, 0, 10_000))
        return sorted(self.operations, key=lambda op: (op.call, op.index))

    def _alone(self, now: int, command: spec.Command) -> int:
        reply = self._apply(now, command)
        self._record(0, now, now + NS_PER_MS // 2, command, reply)
        return now + NS_PER_MS

    def _crowd(self, start: int) -> int:
        """All clients at once, each one operation after the other."""
        draw = self.random
        queue: list[tuple[int, int, str, int]] = []  # time, tie, what, key
        pending: dict[int, tuple[int, int, spec.Command, str]] = {}
        replies: dict[int, spec.Reply] = {}
        started = ties = 0
        now = start
        process = 0

        def push(time: int, what: str, key: int) -> None:
            nonlocal ties
            ties += 1
            heapq.heappush(queue, (time, ties, what, key))

        for client in range(self.mix.clients):
            push(start + draw.randrange(3 * NS_PER_MS), "call", client)
        while queue:
            now, _, what, key = heapq.heappop(queue)
            if what == "call":
                if started == self.mix.operations:
                    continue
                started += 1
                process = key
                command = self._command()
                fate = "ok"
                if isinstance(command, spec.Write) and draw.random() < self.mix.unknown:
                    fate = draw.choice(["never", "now", "late"])
                number = started
                pending[number] = (process, now, command, fate)
                if fate == "late":
                    push(now + draw.randrange(60 * NS_PER_MS), "effect", number)
                elif fate != "never":
                    push(now + draw.randrange(2 * NS_PER_MS), "effect", number)
                if fate != "ok":
                    self._record(process, now, None, command, None)
                    push(now + 2 * NS_PER_MS, "call", process + self.mix.clients)
            elif what == "effect":
                process, called, command, fate = pending[key]
                replies[key] = self._apply(now, command)
                if fate == "ok":
                    push(now + draw.randrange(2 * NS_PER_MS), "return", key)
            else:
                process, called, command, fate = pending[key]
                self._record(process, called, now, command, replies[key])
                push(now + draw.randrange(2 * NS_PER_MS), "call", process)
        return now + NS_PER_MS

    def _apply(self, now: int, command: spec.Command) -> spec.Reply:
        if isinstance(command, spec.Write):
            jitter_ms = self.random.choice([0, 0, 0, -2])
            stamp = (max(1, 1000 + now // NS_PER_MS + jitter_ms)) << spec.TIME_SHIFT
            command = command._replace(proposed_id=stamp)
        if self.mix.upgrade and self.random.random() < self.mix.upgrade:
            self.rules = next((newer for newer in RULES_VERSIONS if newer > self.rules), self.rules)
        if isinstance(command, spec.Decline) or getattr(command, "kind", "") in ("ban", "unban"):
            self.rules = max(self.rules, spec.RULES_V6)  # an older cluster does not accept it

        if isinstance(command, spec.Write) and type(command) not in FIRST_WRITES:
            self.hides_lengths = True

        self.state, reply = without_accounts.apply(self.state, command, self.rules)
        return spec.visible_reply(self.state, command, reply) if self.hides_lengths else reply

    def _record(
        self, process: int, call: int, ret: int | None, command: spec.Command, reply: spec.Reply | None
    ) -> None:
        outcome = Outcome.UNKNOWN if ret is None else Outcome.OK
        output = UNKNOWN if reply is None else reply_record(reply)
        self.operations.append(
            Operation(len(self.operations), process, call, ret, request_record(command), output, outcome)
        )
        if isinstance(reply, spec.UserCreated) and reply.user_id not in self.world.users:
            self.world.users.append(reply.user_id)
        if isinstance(reply, spec.ChatCreated | spec.ChatFound) and reply.chat_id not in self.world.chats:
            self.world.chats.append(reply.chat_id)

    def _txn(self) -> str:
        self.names += 1
        return f"t{self.names}"

    def _command(self) -> spec.Command:
        draw, mix, world = self.random, self.mix, self.world
        if world.written and draw.random() < mix.repeat:
            again = draw.choice(world.written)
            if draw.random() < mix.other_body:
                if isinstance(again, spec.Send):
                    return again._replace(text=f"other {self._txn()}")
                if isinstance(again, spec.CreateChat):
                    return again._replace(name=f"other {self._txn()}")
            return again
        actor = STRANGER if draw.random() < mix.stranger else draw.choice(world.users)
        chat = STRANGER if draw.random() < mix.stranger else draw.choice(world.chats)
        kinds, weights = zip(*mix.weights, strict=True)
        kind = draw.choices(kinds, weights)[0]
        fields = {
            "actor": actor,
            "chat_id": chat,
            "txn_id": self._txn(),
            "text": f"text {self.names}",
            "username": f"user{draw.randrange(self.names)}",
            "name": f"chat{self.names}",
            "user_ids": (*world.users[1:], STRANGER),
            "after": draw.choice([0, 0, 1, 3]),
            "limit": draw.choice([0, 1, 3, 10_000]),
        }
        if kind in ("invite", "open_direct", "manage", *KINDS):
            user, kinds, seq = (
                draw.choice(world.users),
                (KINDS | {"manage": mix.manage}).get(kind, ("",)),
                draw.choice([1, 2, 3]),
            )
            fields |= {"user_id": user, "kind": draw.choice(kinds), "seq": seq, "remark": f"remark {self.names}"}
        made = BY_NAME[kind].command
        command: spec.Command = made(**{name: fields[name] for name in made._fields if name in fields})
        if isinstance(command, spec.Write):
            world.written.append(command)
        return command


def simulate(seed: int, mix: Mix = WIDE) -> list[Operation]:
    """A linearizable history."""
    return Simulator(seed, mix).run()


def request_record(command: spec.Command) -> tuple[str, dict[str, Any]]:
    """A command as a history has it."""
    name = name_of(command)
    return name, REQUESTS[name].write(command)


# --- changes -----------------------------------------------------------------------------------------------------


def changed(op: Operation, **fields: Any) -> Operation:
    """The operation with other fields in its reply."""
    return replace(op, output={**op.output, **fields})


def perturbed(operations: list[Operation], draw: random.Random, *, replies: int = 1, times: int = 0) -> list[Operation]:
    """The history with some replies falsified and some intervals drawn anew."""
    result = list(operations)
    for _ in range(times):
        at = draw.randrange(len(result))
        op = result[at]
        end = max(o.ret or o.call for o in result)
        call = draw.randrange(end + 1)
        result[at] = replace(op, call=call, ret=None if op.ret is None else draw.randrange(call, end + 2))
    for _ in range(replies):
        answered = [i for i, op in enumerate(result) if op.ret is not None]
        if not answered:
            break
        at = draw.choice(answered)
        result[at] = replace(result[at], output=_falsified(result[at].output, draw))
    return sorted(result, key=lambda op: (op.call, op.index))


def _falsified(record: dict[str, Any], draw: random.Random) -> dict[str, Any]:
    """Another answer. The field is drawn first, because a long list has far more falsifications than a number.

    Its type changes only to those that say that nothing was done. Most others are wrong in any state.
    """
    groups = defaultdict(list)
    for one in falsifications(plain_reply(record)):
        if one.path or isinstance(one.value, spec.Rejected | spec.Unchanged):
            groups[one.fields, type(one.value)].append(one.value)
    return plain_record(draw.choice(draw.choice(list(groups.values()))))
