"""The web UI's requests as Chromium sends them, and workloads that each repeat one of its writes."""

import math
from collections import deque
from itertools import count
from typing import ClassVar

import msgspec

from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load import workloads
from telegraft.harness.bench.load.accounts import Setup
from telegraft.harness.bench.load.cluster import Endpoints
from telegraft.harness.bench.load.generator import RawRequest
from telegraft.harness.bench.load.workloads import TEXT, ChatWorkload

HEADERS = (
    "Host: {host}",
    "Connection: keep-alive",
    "Content-Length: %d",
    'sec-ch-ua-platform: "Linux"',
    "Authorization: Bearer {token}",
    "Idempotency-Key: %b",
    'sec-ch-ua: "Not;A=Brand";v="8", "Chromium";v="150"',
    "Content-Type: application/json",
    "sec-ch-ua-mobile: ?0",
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/150.0.0.0 Safari/537.36",
    "Accept: */*",
    "Origin: {origin}",
    "Sec-Fetch-Site: same-origin",
    "Sec-Fetch-Mode: cors",
    "Sec-Fetch-Dest: empty",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Accept-Language: en-US,en;q=0.9",
)
"""The headers of a write with a body. Other requests have some of them."""

REACTION = "\N{THUMBS UP SIGN}"

MAX_REQUESTS_PER_S = 50_000
MAX_CLIENT_REQUESTS_PER_S = 5000
"""The rates, in all and for one client, for which messages are provided to refer to."""


class Tab:
    """Encodes the requests of one user's browser tab. They all go to the node that served the page."""

    def __init__(self, endpoints: Endpoints, node: int, token: str) -> None:
        def head(*omitted: str) -> bytes:
            lines = [line for line in HEADERS if not line.startswith(omitted)]
            origin = endpoints.urls[endpoints.ids[node]]
            template = "\r\n".join([" HTTP/1.1", *lines, "", ""])
            return template.format(host=endpoints.hosts[node], token=token, origin=origin).encode()

        self.node = node
        self._read_head = head("Content-", "Idempotency-Key", "Origin")
        self._write_head = head()
        self._bodiless_head = head("Content-Type")
        run = workloads.new_run_id().encode()
        self._txn_ids = (b"w%b%018d" % (run, number) for number in count())

    def get(self, path: bytes) -> RawRequest:
        return RawRequest(self.node, b"GET " + path + self._read_head)

    def write(
        self, method_and_path: bytes, fields: object = None, command: object = None, txn_id: bytes = b""
    ) -> RawRequest:
        """Return a write with these fields as its JSON body, or without a body."""
        return RawRequest(self.node, self._encode(method_and_path, fields, txn_id or next(self._txn_ids)), command)

    def post(self, chat: int, fields: object, command: object = None, txn_id: bytes = b"") -> RawRequest:
        """Return a request that adds a message, reply, edit or reaction to a chat, by default with a new id."""
        txn_id = txn_id or next(self._txn_ids)
        data = self._encode(b"PUT /v1/chats/%d/messages/%b" % (chat, txn_id), fields, txn_id)
        return RawRequest(self.node, data, command)

    def mark_read(self, chat: int, seq: int, command: object = None) -> RawRequest:
        return self.write(b"PUT /v1/chats/%d/marker" % chat, {"read": seq}, command)

    def _encode(self, method_and_path: bytes, fields: object, txn_id: bytes) -> bytes:
        if fields is None:
            return method_and_path + self._bodiless_head % (0, txn_id)
        body = msgspec.json.encode(fields)
        return method_and_path + self._write_head % (len(body), txn_id) + body


class BrowserWorkload(ChatWorkload):
    """A workload of users who are logged in to the web UI."""

    needs_tls: ClassVar[bool] = True


class _AtLeader(BrowserWorkload):
    """A workload in which each client is a tab of one of a few users, at the leader."""

    async def prepare(self, setup: Setup, clients: int) -> None:
        self._users = await setup.shared_accounts(min(workloads.USERS, clients))
        tokens = [setup.tokens[self._users[client % len(self._users)]] for client in range(clients)]
        self._tabs = [[Tab(self._endpoints, node, token) for token in tokens] for node in range(self._nodes)]


class BrowserSend(_AtLeader):
    """A workload that sends messages to one chat."""

    async def prepare(self, setup: Setup, clients: int) -> None:
        await super().prepare(setup, clients)
        self._chat = await setup.chat_of(self._users)

    def next_request(self, client: int) -> RawRequest:
        return self._tabs[self.leader][client].post(self._chat, {"text": TEXT})


class _AboutMessages(_AtLeader):
    """A workload in which each client goes through the messages of a chat, and refers to each of them once.

    The clients of one user are in different chats. No request therefore repeats or overtakes another, and each one
    changes the state.
    """

    async def prepare(self, setup: Setup, clients: int) -> None:
        await super().prepare(setup, clients)
        users = len(self._users)
        chats = [await setup.chat_of(self._users) for _ in range(0, clients, users)]
        self._chats = [chats[client // users] for client in range(clients)]
        self._unused: list[deque[int]] = [deque() for _ in range(clients)]

    async def before_run(self, setup: Setup, clients: int, seconds: float) -> None:
        needed = math.ceil(seconds * min(MAX_CLIENT_REQUESTS_PER_S, MAX_REQUESTS_PER_S / clients))
        for first in range(0, clients, len(self._users)):
            queues = self._unused[first : min(first + len(self._users), clients)]
            missing = needed - min(map(len, queues))
            seqs = await setup.fill(self._chats[first], self._users, [TEXT] * missing)
            for queue in queues:
                queue.extend(seqs)

    def next_request(self, client: int) -> RawRequest:
        if not self._unused[client]:
            raise BenchmarkError("the load has used up the messages that it refers to; limit it with --rate")
        return self._request(self._tabs[self.leader][client], self._chats[client], self._unused[client].popleft())

    def _request(self, tab: Tab, chat: int, seq: int) -> RawRequest:
        raise NotImplementedError


class BrowserReply(_AboutMessages):
    """A workload that replies to one message after the other."""

    def _request(self, tab: Tab, chat: int, seq: int) -> RawRequest:
        return tab.post(chat, {"text": TEXT, "kind": "reply", "about": seq})


class BrowserReaction(_AboutMessages):
    """A workload that reacts to one message after the other."""

    def _request(self, tab: Tab, chat: int, seq: int) -> RawRequest:
        return tab.post(chat, {"text": REACTION, "kind": "react", "about": seq})


class BrowserMarker(_AboutMessages):
    """A workload that moves read markers forward by one message."""

    def _request(self, tab: Tab, chat: int, seq: int) -> RawRequest:
        return tab.mark_read(chat, seq)
