"""Generates the load of a user who does the worst that the API allows, on all nodes, and ignores every refusal.

It runs in a process of its own, so that it does not delay the generator that measures the other user.
"""

import json
import os
import random
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from string import ascii_lowercase

import trio

from telegraft.harness.bench.framework import OUTPUT_TAIL, BenchmarkError, launch, python
from telegraft.harness.bench.load.cluster import Endpoints, discover
from telegraft.harness.bench.load.generator import Generator, RawRequest, Workload
from telegraft.harness.bench.load.tls import connect
from telegraft.harness.bench.load.workloads import TEXT, NoisyNeighbor, new_run_id
from telegraft.harness.http1 import encode_http
from telegraft.impl.chat.text import MAX_MENTIONS
from telegraft.impl.client.credentials import user_header
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES, PAGE_MAX_ITEMS, SYNC_WAIT_MAX_S

OTHER_CLIENTS, OTHER_RATE = 16, 50.0
"""The other user's connections, and its default number of requests per second."""

QUIET_WARM_UPS = 5
"""The quiet run warms up this many times longer, so that work left by the setup or by earlier noise does not count."""

ABANDONED, ABANDON_AFTER_S = 20, 0.25
"""How many subscriptions are opened at a time on one node, and how soon they are closed."""

MESSAGES_WITH_MENTIONS = 380
"""The most that fit into a batch."""

SETTINGS = "TELEGRAFT_NOISY_NEIGHBOR"
"""The environment variable that passes the arguments, which may include a token."""


def other_user(endpoints: Endpoints, workload: NoisyNeighbor, rate: float) -> Generator:
    """Return the generator that measures the other user, in an open loop."""
    return Generator(endpoints.addresses, workload, OTHER_CLIENTS, rate=rate or OTHER_RATE, tls=endpoints.tls)


@contextmanager
def running(endpoints: Endpoints, workload: NoisyNeighbor, clients: int, seconds: float) -> Iterator[None]:
    """Run the noisy user on ``clients`` connections, for a block of ``seconds``. Raises ``BenchmarkError``."""
    settings = json.dumps([list(endpoints.urls.values()), clients, seconds, *workload.neighbor])
    with launch(python("-m", __name__), env={SETTINGS: settings}) as process:
        assert process.stdout is not None
        if has_started := process.stdout.readline():
            yield
        if not has_started or process.poll():
            raise BenchmarkError(f"the noisy neighbor failed: {process.communicate()[1][-OUTPUT_TAIL:]}")


class Noise(Workload):
    """The noisy user's requests. Each client repeats one kind of request on one node."""

    def __init__(self, endpoints: Endpoints, user: int, chat: int, token: str) -> None:
        self._endpoints = endpoints
        self._chat = chat
        self._credentials = {"Authorization": f"Bearer {token}"} if token else user_header(user)
        mentions = [" ".join(_mention() for _ in range(MAX_MENTIONS)) for _ in range(MESSAGES_WITH_MENTIONS)]
        self._kinds = (
            ("POST", "/v1/messages", self._batch(mentions)),
            ("POST", "/v1/messages", self._batch([TEXT] * BATCH_MAX_MESSAGES)),
            ("DELETE", "/v1/users/me/messages", None),
            ("GET", "/v1/sync?since=0", None),
            ("GET", f"/v1/search?text=noise&limit={PAGE_MAX_ITEMS}", None),
            ("GET", f"/v1/chats/{chat}/messages?limit={PAGE_MAX_ITEMS}", None),
            ("GET", "/v1/users/me/chats", None),
            ("GET", f"/v1/users/me/chats?limit={PAGE_MAX_ITEMS}", None),
        )

    def _batch(self, texts: list[str]) -> bytes:
        messages = [{"chat_id": str(self._chat), "txn_id": f"RUN{n}", "text": text} for n, text in enumerate(texts)]
        return json.dumps({"messages": messages}, separators=(",", ":")).encode()

    def _encode(self, node: int, method: str, path: str, body: bytes | None = None) -> bytes:
        headers = {"Host": self._endpoints.hosts[node], **self._credentials}
        return encode_http(method, path, headers, body and body.replace(b"RUN", new_run_id().encode()))

    def next_request(self, client: int) -> RawRequest:
        turn, kind = divmod(client, len(self._kinds))
        node = (self._endpoints.leader + turn) % len(self._endpoints.ids)
        return RawRequest(node, self._encode(node, *self._kinds[kind]))

    def is_success(self, response: bytes) -> bool:
        return True  # so that the generator never pauses

    def abandon_subscriptions(self, node: int) -> None:
        """Open long polls, and streams from the first message on, and close them unread; until the process ends."""
        address = self._endpoints.addresses[node]
        tls = self._endpoints.tls
        while True:
            with ExitStack() as connections:
                for path in (f"/v1/sync?since={2**62}&wait={SYNC_WAIT_MAX_S}", "/v1/events?since=0") * (ABANDONED // 2):
                    with suppress(OSError):
                        sock = connections.enter_context(connect(address, tls))
                        sock.sendall(self._encode(node, "GET", path))
                time.sleep(ABANDON_AFTER_S)


def _mention() -> str:
    return "@" + "".join(random.choices(ascii_lowercase, k=3))


def main() -> None:
    """Print a line, and then make noise for a second longer than the measurement takes."""
    urls, clients, seconds, *neighbor = json.loads(os.environ[SETTINGS])
    endpoints = trio.run(discover, urls)
    noise = Noise(endpoints, *neighbor)
    sys.stdout.write("started\n")
    sys.stdout.flush()
    for node in range(len(urls)):
        threading.Thread(target=noise.abandon_subscriptions, args=(node,), daemon=True).start()
    Generator(endpoints.addresses, noise, clients, tls=endpoints.tls).run(seconds + 1)


if __name__ == "__main__":
    main()
