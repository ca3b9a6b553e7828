"""The client behaves alike under asyncio, under trio and without an event loop, on real connections."""

import asyncio
import gc
import socket
import ssl
import threading
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from io import BytesIO
from itertools import count
from random import Random

import anyio
import pytest

from telegraft import Client, ClientClosed, NotDone, OutcomeUnknown, RequestInvalid
from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.client.scheduling import run_blocking
from telegraft.impl.client.sync import _BlockingClient
from telegraft.impl.client.tests.threaded import PATIENCE_S, PATIENT, on_trio_thread, raw_server
from telegraft.impl.client.tests.tls import serving as serving_https
from telegraft.impl.http.https import Https
from telegraft.impl.transport.tls.tests.authority import files

pytestmark = pytest.mark.long

EVERY_BACKEND = pytest.mark.parametrize("backend", ["asyncio", "trio", "blocking"])
EVENT_LOOPS = pytest.mark.parametrize("backend", ["asyncio", "trio"])


class InOrder(Random):
    def shuffle(self, urls):
        """Leave the first node first for subscriptions."""


def run(backend, program, urls, **options):
    async def main(kind):
        async with kind(urls, rng=InOrder(1), **(PATIENT | options)) as client:
            return await program(client)

    if backend == "blocking":
        return run_blocking(main(_BlockingClient))
    return anyio.run(main, Client, backend=backend)


@EVERY_BACKEND
@pytest.mark.usefixtures("recovery_deadline")
def test_subscription_begins_on_entry_and_fails_over_with_calls_and_exports(backend, nodes):
    async def program(ann):
        async with ann.events(link=lambda link: links.append((link.url, events.epoch))) as events:
            await ann.send(nodes.chat, "first")
            with ThreadPoolExecutor() as pool:  # one trio thread cannot call another
                pool.submit(nodes.call, nodes.stop, 0).result()
            await ann.send(nodes.chat, "second")
            assert [(await anext(events)).message.text for _ in range(2)] == ["first", "second"]
        return await ann.export_chat(nodes.chat, file)

    links = []
    file = BytesIO()
    records = run(backend, program, nodes.urls, user_id=nodes.service.ann)
    assert links == [(nodes.urls[0], 0), ("", 0), (nodes.urls[1], 0)]
    assert len(file.getvalue().splitlines()) == records + 1


@EVERY_BACKEND
@pytest.mark.usefixtures("recovery_deadline")
def test_subscription_passes_over_a_frozen_node(backend, nodes):
    async def program(ann):
        async with ann.events() as events:
            await events.begin()
            return events.link.url

    with raw_server() as frozen:
        options = {"user_id": nodes.service.ann, "attempt_timeout_s": 0.2, "timeout_s": 10}
        assert run(backend, program, [frozen, nodes.urls[0]], **options) == nodes.urls[0]


def test_subscription_to_another_kind_of_server_fails():
    page = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhi"
    with raw_server(lambda connection, _: connection.sendall(page)) as url, pytest.raises(NotDone, match="node's URL"):
        run("blocking", lambda client: client.events().begin(), [url], user_id=1, timeout_s=0.1)


@EVERY_BACKEND
def test_trickling_response_does_not_extend_the_deadline(backend):
    def trickle(connection, _):
        connection.sendall(b"HTTP/1.1 201 Created\r\nContent-Length: 500\r\n\r\n")
        for _ in range(500):
            connection.sendall(b" ")
            time.sleep(0.01)

    with raw_server(trickle) as url, pytest.raises(OutcomeUnknown, match="no response within"):
        run(backend, lambda client: client.send(1, "x"), [url], user_id=1, timeout_s=1.5)


@EVERY_BACKEND
def test_path_and_login_of_a_proxys_url_are_sent(backend):
    def refuse(connection, request):
        seen.append(request)
        connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")

    seen = []
    with raw_server(refuse) as url, pytest.raises(RequestInvalid):
        run(backend, Client.status, [url.replace("127.0.0.1", "me:p%40ss@localhost") + "/chat/"])
    assert seen[0].startswith(b"GET /chat/v1/status HTTP/1.1\r\nHost: localhost:")
    assert b"Authorization: Basic " + b64encode(b"me:p@ss") in seen[0]


@EVERY_BACKEND
def test_tls_works_and_its_failures_are_client_errors(backend, tmp_path, monkeypatch):
    async def no_retry(*_):
        return False

    async def twice(client):
        return [await client.status(), await client.status()]

    def demand_certificate(connection, hello):
        received = ssl.MemoryBIO()
        to_send = ssl.MemoryBIO()
        tls = https.certificates.current.wrap_bio(received, to_send, server_side=True)
        data = hello
        while data:
            received.write(data)
            with suppress(ssl.SSLError):
                tls.do_handshake()
            connection.sendall(to_send.read())
            data = connection.recv(65536)
        connection.shutdown(socket.SHUT_RDWR)

    monkeypatch.setattr(Client, "_back_off", no_retry)
    made = files(tmp_path, "127.0.0.1")
    https = Https(made, allow_plain=False)
    trusting = ssl.create_default_context(cafile=made.ca)
    with on_trio_thread(serving_https(https)) as (_, address):
        assert run(backend, twice, [f"https://{address}"], tls=trusting) == [STATUS, STATUS]
        with pytest.raises(NotDone, match="certificate was rejected"):
            run(backend, twice, [f"https://{address}"], tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    https.certificates.current.verify_mode = ssl.CERT_REQUIRED  # TLS 1.3 reports this after the handshake
    with raw_server(demand_certificate) as url, pytest.raises(NotDone, match="client certificate"):
        run(backend, twice, [url.replace("http", "https")], tls=trusting)


@EVENT_LOOPS
def test_concurrent_sends_share_a_request(backend, nodes, monkeypatch):
    async def program(ann):
        async with anyio.create_task_group() as tasks:
            for text in "abcde":
                tasks.start_soon(ann.send, nodes.chat, text)

    def counting(self, url, requests, timer, exchange=Client._exchange):
        sizes.append(len(requests))
        return exchange(self, url, requests, timer)

    sizes = []
    monkeypatch.setattr(Client, "_exchange", counting)
    run(backend, program, nodes.urls, user_id=nodes.service.ann)
    assert sizes == [5]
    assert sorted(nodes.texts()) == list("abcde")


@EVENT_LOOPS
def test_async_callback_can_call_the_client(backend, nodes, ann):
    async def program(bob):
        async def accept():
            async for invitation in bob.iter_invitations():
                await bob.join(invitation.chat_id)

        with anyio.fail_after(PATIENCE_S):
            async with bob.events(invitations=accept) as events:
                return await anext(events)

    ann.invite(ann.create_chat("team", is_private=True).chat_id, nodes.service.bob)
    assert run(backend, program, nodes.urls, user_id=nodes.service.bob).message.kind == "join"


@EVENT_LOOPS
def test_closing_the_client_ends_a_subscription_in_another_task(backend, nodes):
    async def listen(events):
        with pytest.raises(ClientClosed):
            await anext(events)

    async def program(ann):
        async with ann.events() as events, anyio.create_task_group() as tasks:
            tasks.start_soon(listen, events)
            await anyio.wait_all_tasks_blocked()
            await ann.aclose()

    run(backend, program, nodes.urls, user_id=nodes.service.ann)


def test_asyncio_logs_no_error_for_a_subscription_that_is_left_open(nodes, caplog):
    async def program(ann):
        async for event in ann.events(0):
            return event.message.kind
        return None

    assert run("asyncio", program, nodes.urls, user_id=nodes.service.ann) == "create"
    gc.collect(1)
    assert not caplog.records


def test_one_client_serves_successive_event_loops(nodes):
    def use():
        ann = Client(nodes.urls, user_id=nodes.service.ann, **PATIENT)
        for backend in ("asyncio", "asyncio", "trio"):
            anyio.run(ann.send, nodes.chat, backend, backend=backend)
        anyio.run(ann.aclose, backend="trio")
        gc.collect()
        return ann.statistics().attempts

    with pytest.warns(ResourceWarning):  # a closed loop cannot close its connections
        assert use() == 3


@EVENT_LOOPS
def test_event_loops_on_different_threads_share_no_request_or_connection(backend, nodes, monkeypatch):
    def meeting(self, url, requests, timer, exchange=Client._exchange):
        all_sending.wait()
        return exchange(self, url, requests, timer)

    async def program(text):
        transport = ann._http.get()._transport()
        async with transport:
            await ann.send(nodes.chat, text)
            assert ann._http.get()._transport() is transport
        return transport

    all_sending = threading.Barrier(3, timeout=PATIENCE_S)
    monkeypatch.setattr(Client, "_exchange", meeting)
    ann = Client(nodes.urls, user_id=nodes.service.ann, **PATIENT)
    with ThreadPoolExecutor(3) as pool:
        transports = set(pool.map(lambda text: anyio.run(program, text, backend=backend), "abc"))
    assert len(transports) == 3
    assert sorted(nodes.texts()) == list("abc")


async def cancel_after(steps, task):
    """Cancel a task after some turns of the loop. Return False if it had ended by then."""
    for _ in range(steps):
        await asyncio.sleep(0)
        time.sleep(0.0002)  # noqa: ASYNC251  # lets the server's thread run
    if not task.cancel():
        return False
    await asyncio.wait([task], timeout=PATIENCE_S)
    assert task.cancelled(), steps
    return True


@pytest.mark.usefixtures("recovery_deadline")
def test_native_cancellation_at_any_step_of_a_send_spares_its_companion(nodes):
    async def main():
        for steps in count(1):
            async with Client(nodes.urls, user_id=nodes.service.ann) as ann:
                first = asyncio.create_task(ann.send(nodes.chat, "cancelled"))
                companion = asyncio.create_task(ann.send(nodes.chat, str(steps)))
                was_cancelled = await cancel_after(steps, first)
                await companion
                assert ann.statistics().open == 0
            if not was_cancelled:
                return steps
        return None

    last = asyncio.run(main())
    gc.collect()
    assert last > 5
    assert [int(text) for text in nodes.texts() if text != "cancelled"] == list(range(1, last + 1))


@pytest.mark.usefixtures("recovery_deadline")
def test_native_cancellation_at_any_step_of_a_read_loses_no_event(nodes):
    async def program(ann):
        for steps in count(1):
            async with ann.events(0) as events:
                if not await cancel_after(steps, asyncio.create_task(anext(events))):
                    return steps
                assert [(await anext(events)).message.seq for _ in range(2)] == [1, 2]
        return None

    assert run("asyncio", program, nodes.urls, user_id=nodes.service.ann) > 5
    gc.collect()
