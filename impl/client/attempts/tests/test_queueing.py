"""A burst of calls waits inside the client, and meets failures and rate limits only with its first calls."""

import asyncio
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from io import BytesIO
from random import Random
from types import SimpleNamespace

import httpx2
import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft import Client, NotDone, OutcomeUnknown, TelegraftError
from telegraft.dev.sizes import sampled
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.client.http.connections import MAX_CALLS, MAX_IDLE_S, MAX_REQUESTS, MAX_SLOW_CALLS
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.client.tests.batch_outcomes import DONE
from telegraft.impl.client.tests.clients import IDS
from telegraft.impl.client.tests.forking import FORK_WARNING, in_child
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.client.tests.threaded import PATIENCE_S, PATIENT

pytestmark = pytest.mark.long


class Network(httpx2.AsyncBaseTransport):
    """Nodes that take a second for each request, and name node 1 as their leader."""

    def __init__(self, hung="", limited_until_s=0, retry_after_s=1):
        self.hung = hung
        self.limited_until_s = limited_until_s  # for the writes of user 7
        self.retry_after_s = retry_after_s
        self.requests = []
        self.latency_s = lambda: 1
        self.refusals = 0
        self.open = 0
        self.most_open = 0

    def client(self, timeout_s=1000):
        return Client(IDS, transport=self, rng=Random(1), user_id=7, timeout_s=timeout_s)

    async def handle_async_request(self, request):
        self.requests.append(request)
        self.open += 1
        self.most_open = max(self.most_open, self.open)
        try:
            await trio.sleep(1e6 if request.url.host == self.hung else self.latency_s())
        finally:
            self.open -= 1

        is_limited = request.method != "GET" and request.headers["Telegraft-User"] == "7"
        if is_limited and trio.current_time() < self.limited_until_s:
            self.refusals += 1
            return httpx2.Response(429, headers={"Retry-After": str(self.retry_after_s)})
        if request.url.path == "/v1/events":
            return httpx2.Response(200, content="event: position\nid: 1\ndata: {}\n\n")
        if "/files" in request.url.path:
            return httpx2.Response(200, json={"file_id": "1", "as_of": 1})
        messages = json.loads(request.content or "{}").get("messages", [])
        body = {"type": "end", "records": 0, "items": [], "outcomes": [DONE] * len(messages), **DONE}
        content = json.dumps(body, separators=(",", ":")) + "\n"
        return httpx2.Response(200, headers={"Telegraft-Leader-Id": "1"}, content=content)


CALLS = {
    "read": lambda client, number: client.read(number),
    "reaction": lambda client, number: client.react(number, 1, "+"),
    "export": lambda client, number: client.export_chat(number, BytesIO()),
    "read of each user": lambda client, number: client.as_user(number).read(number),
    "send of each user": lambda client, number: client.as_user(number).send(number, "a"),
}


async def burst(client, call, count):
    """Make calls at once, and return the errors by the number of the call."""
    errors = {}

    async def one(number):
        try:
            await call(client, number)
        except TelegraftError as error:
            errors[number] = error

    async with trio.open_nursery() as nursery:
        for number in range(1, count + 1):
            nursery.start_soon(one, number)
    return errors


def chats_of(requests):
    return [int(request.url.path.split("/")[3]) for request in requests]


@pytest.mark.parametrize("kind", CALLS)
async def test_burst_that_outlasts_the_attempt_timeout_makes_one_request_per_call(kind, autojump_clock):
    network = Network()
    assert await burst(network.client(), CALLS[kind], 150) == {}
    assert len(network.requests) == 150
    assert MAX_CALLS <= network.most_open <= MAX_REQUESTS


@pytest.mark.parametrize("kind", CALLS)
async def test_queued_calls_avoid_a_leader_that_earlier_calls_found_hung(kind, autojump_clock):
    network = Network(hung="a")
    assert await burst(network.client(), CALLS[kind], 150) == {}
    assert sum(request.url.host == "a" for request in network.requests) <= MAX_REQUESTS


@pytest.mark.parametrize("kind", ["reaction", "send of each user"])
async def test_write_that_times_out_in_the_queue_was_never_sent(kind, autojump_clock):
    network = Network()
    client = network.client(timeout_s=1.5)
    errors = await burst(client, CALLS[kind], 300)

    sent = set(chats_of(network.requests))
    assert len(sent) <= 2 * MAX_REQUESTS
    for number, error in errors.items():
        assert (type(error), error.attempts) == ((OutcomeUnknown, 1) if number in sent else (NotDone, 0))
        assert error.txn_id


async def test_calls_leave_in_order_and_cancelled_ones_lose_no_slot(autojump_clock):
    network = Network()
    client = network.client()

    async def read(number):
        with trio.move_on_after(1000 if number % 3 else 1):  # just when slots are passed on
            await client.read(number)

    async with trio.open_nursery() as nursery:
        for number in range(240):
            nursery.start_soon(read, number)
            await trio.sleep(1 / 1024)
    assert [chat for chat in chats_of(network.requests) if chat % 3] == [chat for chat in range(240) if chat % 3]

    network.most_open = 0
    await burst(client, CALLS["read"], 120)
    assert network.most_open == MAX_CALLS


@sampled("0-1", "1-5")
@pytest.mark.parametrize("retry_after_s", [1, 5])
@pytest.mark.parametrize("call", [CALLS["reaction"], lambda client, number: client.send(number, "a")])
async def test_rate_limit_refuses_few_requests_and_holds_up_no_other_lane(call, retry_after_s, autojump_clock):
    network = Network(limited_until_s=6, retry_after_s=retry_after_s)
    client = network.client()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(burst, client, call, 400)
        await wait_all_tasks_blocked()
        await client.read(1)
        await client.as_user(8).react(1, 1, "+")
        assert client.statistics().answered == 2
    assert client.statistics().answered == 402
    assert network.refusals <= 3 * MAX_CALLS


@pytest.mark.parametrize("kind", CALLS)
async def test_hundred_calls_to_a_distant_node_take_one_round_trip(kind, autojump_clock):
    assert await burst(Network().client(timeout_s=1.5), CALLS[kind], 100) == {}


async def test_burst_that_overloads_a_node_slows_down_until_the_node_keeps_up(autojump_clock):
    def after_earlier_requests():  # also after those that the client has given up
        nonlocal busy_until_s
        busy_until_s = max(busy_until_s, trio.current_time()) + 0.05
        return busy_until_s - trio.current_time()

    busy_until_s = 0
    network = Network()
    network.latency_s = after_earlier_requests
    client = network.client(timeout_s=40)
    assert await burst(client, CALLS["read"], 400) == {}
    assert len(network.requests) <= 400 + 2 * MAX_CALLS

    network.latency_s = lambda: 0.1
    network.most_open = 0
    await burst(client, CALLS["read"], 400)
    assert network.most_open == MAX_CALLS


async def test_uploads_of_many_users_hold_up_no_read(autojump_clock):
    client = Network().client(timeout_s=8)
    files = [("a", bytes(20 * CHUNK_BYTES))]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(burst, client, lambda _, number: client.as_user(number).send(1, files=files), 270)
        await trio.sleep(3)
        await client.read(1)
        nursery.cancel_scope.cancel()


async def test_burst_of_subscriptions_is_queued(autojump_clock):
    async def subscribe(client, _):
        async with client.events() as events:
            await events.begin()

    network = Network()
    assert await burst(Client([IDS[1]], transport=network, user_id=7), subscribe, 150) == {}
    assert (len(network.requests), network.most_open) == (150, MAX_CALLS)


async def test_sequential_calls_share_a_connection_until_it_has_been_idle_too_long(monkeypatch):
    async def recording(*arguments, connect=trio.open_tcp_stream, **options):
        streams.append(await connect(*arguments, **options))
        return streams[-1]

    streams = []
    monkeypatch.setattr(trio, "open_tcp_stream", recording)
    async with serving() as nodes, Client(nodes.urls[:1], user_id=nodes.service.ann, **PATIENT) as client:
        await client.me()
        await client.me()
        later_s = time.monotonic() + MAX_IDLE_S + 1
        monkeypatch.setattr("telegraft.impl.client.http.connections.time", SimpleNamespace(monotonic=lambda: later_s))
        await client.me()
        assert [stream.socket.fileno() >= 0 for stream in streams] == [False, True]
    assert streams[1].socket.fileno() < 0


async def test_operator_calls_are_queued(autojump_clock):
    network = Network()
    async with httpx2.AsyncClient(transport=network) as http:
        await burst(NodeApi(IDS[1], http), lambda api, _: api.at(IDS[2]).cluster(), 50)
    assert (len(network.requests), network.most_open) == (50, MAX_SLOW_CALLS)


async def test_open_subscriptions_take_no_connection_from_calls():
    async with serving() as nodes, AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(nodes.urls, **PATIENT))
        for number in range(11):
            user = client.as_user((await client.create_user(f"u{number}")).user_id)
            for _ in range(10):
                await (await stack.enter_async_context(user.events())).begin()
        assert (await user.me()).username == "u10"


def test_burst_under_asyncio_survives_native_cancellation(nodes):
    async def main():
        async with Client(nodes.urls, user_id=nodes.service.ann, **PATIENT) as client:
            tasks = [asyncio.create_task(client.me()) for _ in range(240)]
            await asyncio.sleep(0)
            for task in tasks[::2]:
                task.cancel()
            await asyncio.gather(*tasks[1::2])
            return client.statistics()

    statistics = asyncio.run(main())
    assert (statistics.open, statistics.attempts, statistics.answered) == (0, 120, 120)


@pytest.mark.filterwarnings(FORK_WARNING)
def test_threads_wait_for_a_slot_but_a_forked_child_has_its_own(ann, monkeypatch):
    def holding(*arguments, exchange=Client._exchange):
        if threading.current_thread() is not threading.main_thread():
            held.release()
            released.wait(PATIENCE_S)
        return exchange(*arguments)

    held = threading.Semaphore(0)
    released = threading.Event()
    monkeypatch.setattr(Client, "_exchange", holding)
    with ThreadPoolExecutor(110) as pool:
        calls = [pool.submit(ann.me) for _ in range(110)]
        for _ in range(MAX_CALLS):
            assert held.acquire(timeout=PATIENCE_S)
        assert in_child(ann.me).username == "ann"
        attempts = ann.statistics().attempts
        released.set()
    assert attempts == MAX_CALLS
    assert {call.result().username for call in calls} == {"ann"}
