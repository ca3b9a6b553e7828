"""The workloads of the clients: one class for each, which makes its users and chats beforehand.

To add one, write its class and name it in ``WORKLOADS``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from itertools import cycle
from random import Random
from typing import ClassVar, Protocol

from harness.bench.load.generator import Ask, succeeded
from harness.bench.load.log_ins import Account
from harness.bench.load.nodes import Group
from harness.bench.load.requests import Requests
from harness.bench.load.setting_up import SettingUp, together
from impl.http.limits import TEXT_MAX_CHARACTERS

TEXT = "x" * 100
"""A message of usual length."""

PAGE = 10
"""Messages in the page that a read returns."""

USERS = 20
"""Users who write in turns: a node takes only so much from one of them (``user_writes_per_s``)."""

USERS_IN_SESSION = 5
"""The same for users who log in, which a node allows an address fifty times at once."""

CHATS = 500
CHATS_OF_ONE = 5


class Ready(Protocol):
    """A workload that can begin. ``per_request`` is the number of messages or reads in one request; ``leader`` is the
    number of the node that leads now."""

    per_request: ClassVar[int]
    leader: int

    def ask(self, client: int) -> Ask:
        """The next request of a client."""

    def is_done(self, answer: bytes) -> bool:
        """Whether an answer says that everything was done that was asked."""


class Chatting(Ready, Protocol):
    """A workload on the chat service."""

    async def prepare(self, make: SettingUp, clients: int) -> None:
        """Make the users and chats for this number of clients."""


class _Load:
    """The common part of the workloads."""

    per_request: ClassVar[int] = 1

    def __init__(self, group: Group, run: str) -> None:
        self.leader = group.leader
        self._nodes = len(group.ids)
        self._requests = Requests(group.hosts, run)

    def is_done(self, answer: bytes) -> bool:
        return succeeded(answer)


class _OneChat(_Load):
    """One chat, which has a page of messages, and in which users write in turns."""

    async def prepare(self, make: SettingUp, clients: int) -> None:
        users = await self._new_users(make)
        self._requests.tokens = make.tokens
        self._chat = await make.chat(users[0])
        await together([partial(make.join, user, self._chat) for user in users[1:]])
        self._users = cycle(users)
        for _ in range(PAGE):
            await make.send(users[0], self._chat, TEXT)

    async def _new_users(self, make: SettingUp) -> list[int]:
        return await together([make.user] * USERS)

    def _next_user(self) -> int:
        """The user whose turn it is."""
        return next(self._users)


class Send(_OneChat):
    """One message in each request, at the leader."""

    text: ClassVar[str] = TEXT

    def ask(self, client: int) -> Ask:
        return self._requests.send(self.leader, self._next_user(), self._chat, self.text)


class SendWithToken(Send):
    """The same by a user who has logged in, which shows the cost of a session."""

    async def _new_users(self, make: SettingUp) -> list[int]:
        return await together([make.user_in_session] * USERS_IN_SESSION)


class SendBesideLogIns(Send):
    """The same while somebody logs in at the leader, again and again (``harness.bench.load.log_ins``)."""

    account: Account

    async def prepare(self, make: SettingUp, clients: int) -> None:
        await super().prepare(make, clients)
        self.account = await make.account()


class Large(Send):
    """The longest messages."""

    text = "x" * TEXT_MAX_CHARACTERS


class SendAnywhere(_OneChat):
    """One message in each request; every client has its node."""

    def ask(self, client: int) -> Ask:
        return self._requests.send(client % self._nodes, self._next_user(), self._chat, TEXT)


class SendThroughFollower(_OneChat):
    """One message in each request; every client has one of the nodes that do not lead, if there are any."""

    def ask(self, client: int) -> Ask:
        node = (self.leader + 1 + client % max(self._nodes - 1, 1)) % self._nodes
        return self._requests.send(node, self._next_user(), self._chat, TEXT)


class Batch(_OneChat):
    """Many messages in each request, at the leader."""

    per_request = 100

    def ask(self, client: int) -> Ask:
        return self._requests.send_many(self.leader, self._next_user(), self._chat, TEXT, self.per_request)

    def is_done(self, answer: bytes) -> bool:
        return answer.count(b'"status":201') == self.per_request


class Read(_OneChat):
    """Linearizable reads of a short page, at the leader."""

    def ask(self, client: int) -> Ask:
        return self._requests.read(self.leader, self._next_user(), self._chat, PAGE)


class Mixed(_OneChat):
    """Nine reads to one message, at the leader."""

    def __init__(self, group: Group, run: str) -> None:
        super().__init__(group, run)
        self._asked = 0

    def ask(self, client: int) -> Ask:
        self._asked += 1
        if self._asked % 10:
            return self._requests.read(self.leader, self._next_user(), self._chat, PAGE)
        return self._requests.send(self.leader, self._next_user(), self._chat, TEXT)


class Listen(_OneChat):
    """One message at a time, for all clients, who listen at all nodes."""

    def ask(self, client: int) -> Ask:
        return self._requests.send(self.leader, self._next_user(), self._chat, TEXT)

    def listen(self, client: int) -> Ask:
        """The request for the stream of a client."""
        return self._requests.listen(client % self._nodes, self._next_user(), self._chat)


class ListenToMany(Listen):
    """The same with many messages at a time."""

    per_request = 10

    def ask(self, client: int) -> Ask:
        return self._requests.send_many(self.leader, self._next_user(), self._chat, TEXT, self.per_request)

    def is_done(self, answer: bytes) -> bool:
        return answer.count(b'"status":201') == self.per_request


class ManyChats(_Load):
    """Each message goes to the next of many chats, at the leader."""

    async def prepare(self, make: SettingUp, clients: int) -> None:
        users = await together([make.user] * USERS)
        self._requests.tokens = make.tokens
        made = await together([partial(make.chat, users[number % USERS]) for number in range(CHATS)])
        self._chats = cycle([(users[number % USERS], chat) for number, chat in enumerate(made)])

    def ask(self, client: int) -> Ask:
        return self._requests.send(self.leader, *next(self._chats), TEXT)


class Original(_Load):
    """Every client is a user of its own, in some chats with others. It reads and sends in turns, each time in a chat
    and at a node drawn by lot. ``chats`` are those of each of the ``users``."""

    def __init__(self, group: Group, run: str) -> None:
        super().__init__(group, run)
        self._random = Random(run)

    async def prepare(self, make: SettingUp, clients: int) -> None:
        self.users = await together([make.user] * clients)
        self._requests.tokens = make.tokens
        made = await together([partial(make.chat, user) for user in self.users])
        # Number N is in the chats N, N + 1 and so on, in a circle.
        self.chats = [[made[(number + step) % clients] for step in range(CHATS_OF_ONE)] for number in range(clients)]
        await together(
            [
                partial(make.join, user, chat)
                for user, its in zip(self.users, self.chats, strict=True)
                for chat in its[1:]
            ]
        )
        self._reads = [False] * clients

    def ask(self, client: int) -> Ask:
        user, chat = self.users[client], self._random.choice(self.chats[client])
        node = self._random.randrange(self._nodes)
        reads = self._reads[client] = not self._reads[client]
        if reads:
            return self._requests.read(node, user, chat, PAGE)
        return self._requests.send(node, user, chat, TEXT)


WITH_LOG_INS = "send-beside-log-ins"

WORKLOADS: Mapping[str, Callable[[Group, str], Chatting]] = {
    "send": Send,
    "send-token": SendWithToken,
    WITH_LOG_INS: SendBesideLogIns,
    "send-anywhere": SendAnywhere,
    "send-follower": SendThroughFollower,
    "read": Read,
    "mixed": Mixed,
    "batch": Batch,
    "large": Large,
    "listen": Listen,
    "listen-to-many": ListenToMany,
    "many-chats": ManyChats,
    "original": Original,
}
