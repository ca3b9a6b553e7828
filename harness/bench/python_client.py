"""Benchmarks the CPU time that the Python clients take for a sequential send, against a bare request with httpx2.

Each client is compared with httpx2's client of the same kind, which sends the same request on a warm connection and
checks only the status. The time is that of all threads of this process; the node has its own.
"""

import time
from collections.abc import Iterator
from functools import partial
from itertools import count, product
from pathlib import Path

import anyio
import httpx2
import trio

from telegraft.harness.bench.framework import BenchmarkError, Figure, medians
from telegraft.harness.chat.cluster import prepare_direct
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import user_header
from telegraft.impl.client.errors import TelegraftError
from telegraft.impl.client.sync import SyncClient

TARGET_RATIO = 1.25

ROUNDS = 9
SENDS = 200
QUICK_ROUNDS = 1
QUICK_SENDS = 20
WARM_UP_SENDS = 5

TEXT = "a message of ordinary length, from a benchmark"

CLIENTS = {
    "asyncio": "Client / httpx2.AsyncClient, asyncio",
    "trio": "Client / httpx2.AsyncClient, trio",
    "blocking": "SyncClient / httpx2.Client",
}


class _Senders:
    """Sends messages to one chat in each of the ways that are compared."""

    def __init__(self, url: str, user_id: int, chat_id: int, sends: int) -> None:
        self._url = url
        self._user_id = user_id
        self._chat_id = chat_id
        self._sends = sends
        self._headers = user_header(user_id)
        self._message_urls = (f"{url}/v1/chats/{chat_id}/messages/bare-{number}" for number in count())
        self._cpu_s = 0.0

    def cpu_ms(self, case: tuple[str, bool]) -> float:
        """Return the CPU time of one send."""
        kind, is_bare = case
        if kind != "blocking":
            anyio.run(self._async_bare if is_bare else self._async_client, backend=kind)
        elif is_bare:
            self._blocking_bare()
        else:
            self._blocking_client()
        return 1000 * self._cpu_s / self._sends

    def _timed_loop(self) -> Iterator[int]:
        yield from range(WARM_UP_SENDS)
        start_s = time.process_time()
        yield from range(self._sends)
        self._cpu_s = time.process_time() - start_s

    async def _async_client(self) -> None:
        async with Client([self._url], user_id=self._user_id) as client:
            for _ in self._timed_loop():
                await client.send(self._chat_id, TEXT)

    async def _async_bare(self) -> None:
        async with httpx2.AsyncClient(headers=self._headers, trust_env=False) as http:
            for _ in self._timed_loop():
                response = await http.put(next(self._message_urls), json={"text": TEXT})
                response.raise_for_status()

    def _blocking_client(self) -> None:
        with SyncClient([self._url], user_id=self._user_id) as client:
            for _ in self._timed_loop():
                client.send(self._chat_id, TEXT)

    def _blocking_bare(self) -> None:
        with httpx2.Client(headers=self._headers, trust_env=False) as http:
            for _ in self._timed_loop():
                http.put(next(self._message_urls), json={"text": TEXT}).raise_for_status()


def _measure(url: str, *, rounds: int, sends: int) -> list[Figure]:
    cases = list(product(CLIENTS, (False, True)))
    with SyncClient([url]) as client:
        user_id = client.create_user("bench").user_id
        user = client.as_user(user_id)
        chat = user.create_chat("bench")
        cpu_ms = medians(cases, _Senders(url, user_id, chat.chat_id, sends).cpu_ms, rounds)
        posted = user.chat(chat.chat_id).as_of - chat.as_of
    expected = len(cases) * rounds * (WARM_UP_SENDS + sends)
    if posted != expected:
        raise BenchmarkError(f"{expected} messages were sent, but the chat has {posted}")

    results = []
    for kind, name in CLIENTS.items():
        own_ms = cpu_ms[kind, False]
        bare_ms = cpu_ms[kind, True]
        detail = f"{own_ms:.2f} ms / {bare_ms:.2f} ms; medians of {rounds} x {sends} sends"
        results.append(Figure(f"CPU time of a send, {name}", own_ms / bare_ms, "", "at most", TARGET_RATIO, detail))
    return results


def figures(directory: Path, *, quick: bool) -> list[Figure]:
    """Start a node and measure each client. Raises ``BenchmarkError`` or ``NodeFailed``."""
    cluster = prepare_direct(directory, nodes=1, name="bench")
    rounds = QUICK_ROUNDS if quick else ROUNDS
    sends = QUICK_SENDS if quick else SENDS

    async def run() -> list[Figure]:
        try:
            await cluster.start()
            measure = partial(_measure, cluster.direct_url(1), rounds=rounds, sends=sends)
            return await trio.to_thread.run_sync(measure, abandon_on_cancel=True)  # it starts event loops
        except (TelegraftError, httpx2.HTTPError) as error:
            raise BenchmarkError(f"a request failed: {error}") from error
        finally:
            await cluster.stop()
            cluster.kill_now()

    return trio.run(run)
