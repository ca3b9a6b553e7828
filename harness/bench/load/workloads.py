"""The chat workloads of ``telegraft bench load``. To add one, write its class and list it in ``registry``."""

import secrets
from collections.abc import Mapping
from functools import cache, partial
from itertools import cycle
from random import Random
from typing import ClassVar

from telegraft.harness.bench.load.accounts import ACCOUNTS, Account, Setup, run_concurrently
from telegraft.harness.bench.load.cluster import Endpoints
from telegraft.harness.bench.load.codecs import Codec, WebSocketCodec
from telegraft.harness.bench.load.generator import RawRequest, Workload
from telegraft.harness.chat.workloads.websocket_client import HANDSHAKE_HEADERS
from telegraft.harness.http1 import encode_http
from telegraft.impl.chat.commands import ReadMessages, Send
from telegraft.impl.client.credentials import user_header
from telegraft.impl.client.requests import Request, events_request, get, ignore_body, request_of, requests_of_many
from telegraft.impl.http.limits import PAGE_MAX_ITEMS, TEXT_MAX_CHARACTERS

TEXT = "x" * 100
"""A message of typical length."""

LARGEST_TEXT = "noise " + "\N{BELL}" * (TEXT_MAX_CHARACTERS - 6)

PAGE = 10
"""Messages in the page that a read returns."""

USERS = 20
"""Writes rotate among this many users, to stay under the rate limit ``user_writes_per_s``."""

CHATS = 500
CHATS_PER_USER = 5


_PLACEHOLDER = "TRANSACTION-TRANSACTION"
"""Placeholder for a transaction id, or its prefix, in a request template."""

RUN_CHARACTERS = 9
_DIGITS = len(_PLACEHOLDER) - RUN_CHARACTERS


def new_run_id() -> str:
    """Return a random id of ``RUN_CHARACTERS`` characters."""
    return secrets.token_hex(RUN_CHARACTERS // 2) + "-"


class RequestTemplates:
    """Caches the Python client's encoded requests, and fills in transaction ids that start with the run id."""

    def __init__(self, hosts: list[str], run: str) -> None:
        self._hosts = hosts
        self._run = run
        self._sent = 0
        self.tokens: Mapping[int, str] = {}
        """The token of each user's session; the requests of other users name the user instead."""
        self._send_template = cache(self._build_send_template)
        self._batch_template = cache(self._build_batch_template)
        self.read = cache(self._build_read)

    def send(self, node: int, user: int, chat: int, text: str) -> RawRequest:
        """Return a request that sends one message with a new transaction id."""
        self._sent += 1
        txn_id = f"{self._run}{self._sent}"
        before, after = self._send_template(node, user, chat, text)
        return RawRequest(node, before + txn_id.encode() + after, Send(user, chat, txn_id, text))

    def send_many(self, node: int, user: int, chat: int, text: str, count: int) -> RawRequest:
        """Return a request that sends ``count`` messages with new transaction ids."""
        self._sent += 1
        txn_id = f"{self._run}{self._sent:0{_DIGITS}}"
        template = self._batch_template(node, user, chat, text, count)
        return RawRequest(node, template.replace(_PLACEHOLDER.encode(), txn_id.encode()))

    def subscribe(self, node: int, user: int, chat: int) -> RawRequest:
        """Return a request for a chat's event stream."""
        return RawRequest(node, self._encode(events_request(user, None, chat), node, user))

    def open_socket(self, node: int, user: int) -> bytes:
        """Return the handshake of a WebSocket."""
        return self._encode(get("/v1/socket", user, ignore_body)._replace(headers=HANDSHAKE_HEADERS), node, user)

    def frame(self, node: int, chat: int, text: str) -> RawRequest:
        """Return the text of a WebSocket frame that sends one message with a new transaction id."""
        self._sent += 1
        message = f'{{"chat_id":"{chat}","txn_id":"{self._run}{self._sent}","text":"{text}"}}'
        return RawRequest(node, b'{"messages":[%b]}' % message.encode())

    def _encode(self, request: Request, node: int, user: int) -> bytes:
        """Encode a client request for a node, authenticated by the user's token or else by the user header."""
        token = self.tokens.get(user)
        credentials = {"Authorization": f"Bearer {token}"} if token else user_header(user)
        headers = {**request.headers, "Host": self._hosts[node], **credentials}
        return encode_http(request.method, request.path, headers, request.body)

    def _build_send_template(self, node: int, user: int, chat: int, text: str) -> list[bytes]:
        """Encode a request that sends a message, and return the bytes before and after its transaction id."""
        data = self._encode(request_of(Send(user, chat, _PLACEHOLDER, text)), node, user)
        return data.split(_PLACEHOLDER.encode(), 1)

    def _build_batch_template(self, node: int, user: int, chat: int, text: str, count: int) -> bytes:
        """Encode a request that sends ``count`` messages, with a placeholder in each transaction id. The placeholder is
        as long as its replacement, so ``Content-Length`` stays valid."""
        assert len(_PLACEHOLDER) == len(self._run) + _DIGITS
        sends = [Send(user, chat, f"{_PLACEHOLDER}.{number}", text) for number in range(count)]
        ((_, request),) = requests_of_many(sends)
        return self._encode(request, node, user)

    def _build_read(self, node: int, user: int, chat: int, limit: int) -> RawRequest:
        """Return a linearizable read of a chat's first messages."""
        query = ReadMessages(user, chat, 0, limit)
        return RawRequest(node, self._encode(request_of(query), node, user), query)


class ChatWorkload(Workload):
    """A workload on the chat service."""

    needs_tls: ClassVar[bool] = False  # whether a temporary cluster for it must use TLS

    def __init__(self, endpoints: Endpoints, run: str) -> None:
        self.leader = endpoints.leader
        self._endpoints = endpoints
        self._nodes = len(endpoints.ids)
        self._requests = RequestTemplates(endpoints.hosts, run)

    async def prepare(self, setup: Setup, clients: int) -> None:
        """Create the users and chats for this many clients."""
        raise NotImplementedError

    async def before_run(self, setup: Setup, clients: int, seconds: float) -> None:
        """Provide what one run uses up."""

    def _follower(self, client: int) -> int:
        """Return the client's node among those that do not lead, learners included; the leader if there are none."""
        return (self.leader + 1 + client % max(self._nodes - 1, 1)) % self._nodes


class _OneChat(ChatWorkload):
    """A workload whose users take turns in a single chat, which is first filled with one page of messages."""

    async def prepare(self, setup: Setup, clients: int) -> None:
        users = await self._new_users(setup)
        self._requests.tokens = setup.tokens
        self._chat = await setup.chat_of(users)
        self._users = cycle(users)
        for _ in range(PAGE):
            await setup.send(users[0], self._chat, TEXT)

    async def _new_users(self, setup: Setup) -> list[int]:
        return await run_concurrently([setup.user] * USERS)


class SendToLeader(_OneChat):
    """A workload that sends one message per request to the leader."""

    text: ClassVar[str] = TEXT

    def next_request(self, client: int) -> RawRequest:
        return self._requests.send(self.leader, next(self._users), self._chat, self.text)


class SendWithToken(SendToLeader):
    """A workload in which logged-in users send messages, which shows the cost of token authentication."""

    async def _new_users(self, setup: Setup) -> list[int]:
        return await setup.shared_accounts(ACCOUNTS)


class SendDuringLogins(SendToLeader):
    """A workload that sends messages while another user logs in repeatedly at the leader."""

    account: Account

    async def prepare(self, setup: Setup, clients: int) -> None:
        await super().prepare(setup, clients)
        _, self.account = await setup.register()


class SendLarge(SendToLeader):
    """A workload that sends messages of the maximum length."""

    text = "x" * TEXT_MAX_CHARACTERS


class SendOnWebSocket(_OneChat):
    """A workload whose clients share one user's WebSocket to the leader, and send one message per frame."""

    shares_connections = True

    def new_codec(self, node: int) -> Codec:
        return WebSocketCodec(self._requests.open_socket(node, next(self._users)))

    def next_request(self, client: int) -> RawRequest:
        return self._requests.frame(self.leader, self._chat, TEXT)

    def is_success(self, response: bytes) -> bool:
        return response.startswith(b'{"outcomes":[{"status":201,')


class SendAnywhere(_OneChat):
    """A workload that sends one message per request, with the clients spread over all nodes."""

    def next_request(self, client: int) -> RawRequest:
        return self._requests.send(client % self._nodes, next(self._users), self._chat, TEXT)


class SendThroughFollower(_OneChat):
    """A workload that sends one message per request, with the clients spread over the followers, if there are any."""

    def next_request(self, client: int) -> RawRequest:
        return self._requests.send(self._follower(client), next(self._users), self._chat, TEXT)


class Batch(_OneChat):
    """A workload that sends many messages per request to the leader."""

    per_request = 100

    def next_request(self, client: int) -> RawRequest:
        return self._requests.send_many(self.leader, next(self._users), self._chat, TEXT, self.per_request)

    def is_success(self, response: bytes) -> bool:
        return response.count(b'"status":201') == self.per_request


class Read(_OneChat):
    """A workload of linearizable reads of a short page of messages, at the leader."""

    def next_request(self, client: int) -> RawRequest:
        return self._requests.read(self.leader, next(self._users), self._chat, PAGE)


class ReadAtFollower(_OneChat):
    """A workload of the same reads, with the clients spread over the followers."""

    def next_request(self, client: int) -> RawRequest:
        return self._requests.read(self._follower(client), next(self._users), self._chat, PAGE)


class Mixed(_OneChat):
    """A workload of nine reads for each send, all at the leader."""

    _count = 0

    def next_request(self, client: int) -> RawRequest:
        self._count += 1
        if self._count % 10:
            return self._requests.read(self.leader, next(self._users), self._chat, PAGE)
        return self._requests.send(self.leader, next(self._users), self._chat, TEXT)


class FanOut(SendToLeader):
    """A workload that sends one message at a time, which is delivered to subscribers on all nodes."""

    def subscribe(self, client: int) -> RawRequest:
        """Return the request for a subscriber's event stream."""
        return self._requests.subscribe(client % self._nodes, next(self._users), self._chat)


class FollowerFanOut(FanOut):
    """A workload that sends one message at a time, which is delivered to subscribers on the followers."""

    def subscribe(self, client: int) -> RawRequest:
        return self._requests.subscribe(self._follower(client), next(self._users), self._chat)


class BatchFanOut(Batch, FanOut):
    """A workload that sends ten messages at a time, which are delivered to subscribers on all nodes."""

    per_request = 10


class ManyChats(ChatWorkload):
    """A workload that sends messages to the leader, rotating through many chats."""

    async def prepare(self, setup: Setup, clients: int) -> None:
        users = await run_concurrently([setup.user] * USERS)
        self._requests.tokens = setup.tokens
        chat_ids = await run_concurrently([partial(setup.chat, users[number % USERS]) for number in range(CHATS)])
        self._chats = cycle([(users[number % USERS], chat) for number, chat in enumerate(chat_ids)])

    def next_request(self, client: int) -> RawRequest:
        return self._requests.send(self.leader, *next(self._chats), TEXT)


class RandomReadsAndSends(ChatWorkload):
    """Each client is a user in several chats, and alternates reads and sends in a random chat at a random node."""

    changes_nodes = True

    def __init__(self, endpoints: Endpoints, run: str) -> None:
        super().__init__(endpoints, run)
        self._random = Random(run)

    async def prepare(self, setup: Setup, clients: int) -> None:
        self.users = await run_concurrently([setup.user] * clients)
        self._requests.tokens = setup.tokens
        chat_ids = await run_concurrently([partial(setup.chat, user) for user in self.users])
        # User N is in chats N, N + 1 and so on, wrapping around.
        self.chats = [
            [chat_ids[(number + step) % clients] for step in range(CHATS_PER_USER)] for number in range(clients)
        ]
        user_chats = zip(self.users, self.chats, strict=True)
        await run_concurrently([partial(setup.join, user, chat) for user, chats in user_chats for chat in chats[1:]])
        self._reads = [False] * clients

    def next_request(self, client: int) -> RawRequest:
        user = self.users[client]
        chat = self._random.choice(self.chats[client])
        node = self._random.randrange(self._nodes)
        reads = self._reads[client] = not self._reads[client]
        if reads:
            return self._requests.read(node, user, chat, PAGE)
        return self._requests.send(node, user, chat, TEXT)


class NoisyNeighbor(ChatWorkload):
    """A workload in which one user alternates sends and reads, beside the load of ``noisy_neighbor`` by another."""

    chats = 3000
    """The number of the noisy user's chats."""

    _count = 0

    async def prepare(self, setup: Setup, clients: int) -> None:
        self._user, noisy, author = [await setup.user() for _ in range(3)]
        self._requests.tokens = setup.tokens
        self._chat = await setup.chat(self._user)
        chat, *_ = await run_concurrently([partial(setup.chat, noisy)] * self.chats)
        await setup.join(author, chat)  # whose texts the noisy user cannot erase
        await run_concurrently([partial(setup.send, author, chat, LARGEST_TEXT)] * PAGE_MAX_ITEMS)
        self.neighbor = noisy, chat, setup.tokens.get(noisy, "")
        """The noisy user's id, its chat with the largest pages, and its token if it needs one."""

    def next_request(self, client: int) -> RawRequest:
        self._count += 1
        if self._count % 2:
            return self._requests.send(self.leader, self._user, self._chat, TEXT)
        return self._requests.read(self.leader, self._user, self._chat, PAGE)
