"""The server on real sockets of the loopback: addresses, ports in use, a client that stops reading."""

import errno
import os
import socket
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest
import trio
from starlette.requests import Request
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.http import server
from telegraft.impl.http.responses import CompleteResponse
from telegraft.impl.http.server import AddressInUse, CannotListen, parse_bind
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.http.tests.applications import Responding
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.real_sockets import connect, flood, serve
from telegraft.impl.node.replication.futures import Futures, Tokens
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.runtime.sockets.socket_progress import Carried

pytestmark = pytest.mark.long


async def test_a_port_has_one_server_and_is_free_again_at_once():
    """Port 0 takes a free one and reports it."""
    app, address = create_app(FakeService()), "127.0.0.1:0"
    for _ in range(2):
        shutdown = trio.Event()
        async with trio.open_nursery() as nursery:
            address = await nursery.start(partial(serve, app, address, shutdown=shutdown))
            host, port = parse_bind(address)
            assert (host, port > 0) == ("127.0.0.1", True)
            with pytest.raises(AddressInUse, match=rf"127.0.0.1:{port} is in use .* choose another port"):
                await serve(app, address)
            async with await connect(address) as stream:
                client = PlainClient(stream)
                assert (await client.ask(request_bytes("GET", "/livez"))).json == {"status": "alive"}
                shutdown.set()
                assert await client.is_closed()


@pytest.mark.parametrize("bind", ["", "8101", "127.0.0.1", "127.0.0.1:", ":8101", "127.0.0.1:http", "127.0.0.1:70000"])
async def test_malformed_address_is_a_clear_error(bind):
    with pytest.raises(CannotListen, match="write host:port"):
        await serve(create_app(FakeService()), bind)


async def test_an_address_of_another_machine_is_a_clear_error():
    with pytest.raises(CannotListen, match=r"cannot listen on 192\.0\.2\.1:0.*address of this machine") as caught:
        await serve(create_app(FakeService()), "192.0.2.1:0")
    assert not isinstance(caught.value, AddressInUse)


@pytest.mark.parametrize(("bind", "expected"), [("[::1]:80", ("::1", 80)), ("localhost:0", ("localhost", 0))])
def test_addresses_are_parsed(bind, expected):
    assert parse_bind(bind) == expected


async def read_to_the_end(stream):
    while await stream.receive_some(65_536):
        pass


async def test_a_client_that_stops_reading_does_not_keep_the_server_from_stopping():
    """Kernel buffers and all. The grace is nothing, so that the test takes no time."""
    shutdown = trio.Event()
    limits = Limits(graceful_timeout_s=0.0, send_timeout_s=3600.0)
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, flood, "127.0.0.1:0", shutdown=shutdown, limits=limits))
        client = await connect(address)
        await client.send_all(request_bytes("GET", "/"))
        await client.receive_some(1)
        shutdown.set()
    async with client:
        with pytest.raises(trio.BrokenResourceError):  # a reset: the server threw away what it had not sent
            await read_to_the_end(client)


async def test_a_response_that_the_kernel_has_no_room_for_arrives_complete():
    content = bytes(range(256)) * 16 * 1024

    async def handler(head, body):
        return CompleteResponse(200, b"", content)

    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0"))
        async with await connect(address) as stream:
            client = PlainClient(stream)
            for _ in range(2):
                assert (await client.ask(request_bytes("GET", "/"))).body == content
        nursery.cancel_scope.cancel()


async def test_a_client_that_does_not_wait_for_answers_does_not_hold_up_the_others():
    asked = []

    async def handler(head, body):
        asked.append(head.method)
        return CompleteResponse(200, b"", b"")

    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0"))
        async with await connect(address) as hasty, await connect(address) as other:
            for stream in (hasty, other):
                await PlainClient(stream).ask(request_bytes("GET", "/"))
            os.write(hasty.socket.fileno(), request_bytes("GET", "/") * 500)  # no other task runs before both are sent
            os.write(other.socket.fileno(), request_bytes("PUT", "/"))
            while "PUT" not in asked:
                await trio.lowlevel.checkpoint()
            assert len(asked) < 20
            nursery.cancel_scope.cancel()


def deferred_responses():
    """A handler whose requests wait, and the slots into which their answers are put."""
    slots, waiting = Futures(Tokens()), []

    async def handler(head, body):
        with slots.open() as slot:
            waiting.append(slot)
            return CompleteResponse(200, b"", await slot.wait())

    return handler, waiting


async def test_early_data_or_disconnect_wakes_no_task():
    handler, waiting = deferred_responses()

    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0"))
        async with await connect(address) as stream:
            client = PlainClient(stream)
            await stream.send_all(request_bytes("GET", "/"))
            for number in range(2):
                while len(waiting) == number:
                    await trio.lowlevel.checkpoint()
                await stream.send_all(request_bytes("GET", "/"))
                await wait_all_tasks_blocked()
                waiting[number].put(b"%d" % number)
                assert (await client.answer()).body == b"%d" % number
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


async def test_requests_wake_no_task_of_their_connection():
    """Whether they come one after another, or 20 clients send theirs together."""
    handler, waiting = deferred_responses()

    class Turns(trio.abc.Instrument):
        count = 0

        def before_task_step(self, task):
            self.count += task.name.startswith("telegraft.impl.")

    async with trio.open_nursery() as nursery, AsyncExitStack() as streams:
        address = await nursery.start(partial(serve, Responding(handler), "127.0.0.1:0"))
        clients = [PlainClient(await streams.enter_async_context(await connect(address))) for _ in range(20)]
        for turn in range(3):
            turns = Turns()
            for client in clients:
                os.write(client.stream.socket.fileno(), request_bytes("GET", "/"))
            if turn:  # the first request waits for a slot
                trio.lowlevel.add_instrument(turns)
            while len(waiting) < len(clients):
                await wait_all_tasks_blocked()
            for slot in waiting:
                slot.put(b"done")
            waiting.clear()
            assert [(await client.answer()).body for client in clients] == [b"done"] * len(clients)
            if turn:
                trio.lowlevel.remove_instrument(turns)
                assert turns.count < len(clients)  # two, unless the kernel delivers some later
        nursery.cancel_scope.cancel()


async def test_an_application_can_ask_whether_its_client_has_left():
    found = trio.Event()

    async def asking(scope, receive, send):
        request = Request(scope, receive)
        assert await request.body() == b"hello"
        assert not await request.is_disconnected()
        stream.socket.shutdown(socket.SHUT_RDWR)
        while not await request.is_disconnected():
            await trio.lowlevel.checkpoint()
        found.set()

    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, asking, "127.0.0.1:0"))
        async with await connect(address) as stream:
            await stream.send_all(request_bytes("PUT", "/", b"hello"))
            await found.wait()
        nursery.cancel_scope.cancel()


async def test_a_client_that_reads_quickly_does_not_hold_up_the_others():
    """The kernel takes every piece of its response at once."""
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, Responding(live, ["/livez"], flood), "127.0.0.1:0"))
        async with await connect(address) as greedy, await connect(address) as other:
            await greedy.send_all(request_bytes("GET", "/"))
            nursery.start_soon(read_to_the_end, greedy)
            for _ in range(10):
                assert (await PlainClient(other).ask(request_bytes("GET", "/livez"))).status == 200
            nursery.cancel_scope.cancel()


async def live(head, body):
    return CompleteResponse(200, b"", b"")


async def test_abort_closes_a_socket_that_rejects_options(monkeypatch):
    """macOS rejects every option once the peer has reset the connection."""

    def reject(*arguments):
        raise OSError(errno.EINVAL, "Invalid argument")

    ours, client = socket.socketpair()
    with client:
        inner = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        monkeypatch.setattr(socket.socket, "setsockopt", reject)
        await ClientStream(inner, send_timeout_s=1.0).abort()
        assert ours.fileno() == -1


async def test_a_closed_connection_does_not_touch_the_file_that_has_its_number_now():
    ours, client = socket.socketpair()
    other, peer = socket.socketpair()
    with client, other, peer:
        number = ours.fileno()
        stream = ClientStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)), send_timeout_s=1.0)
        await stream.abort()
        os.dup2(other.fileno(), number)
        peer.sendall(b"of another")
        assert await stream.receive() == b""
        with pytest.raises(trio.BrokenResourceError):
            await stream.send(b"an answer")
        os.close(number)
        assert other.recv(100) == b"of another"


@pytest.mark.parametrize(
    ("packets_in_flight", "delivered_bytes", "is_dropped"),
    [
        pytest.param(9, lambda now: 2000 * now, False, id="slow link"),
        pytest.param(9, lambda now: 60_000 * (1 + now // 30), False, id="link with losses"),
        pytest.param(9, lambda now: 500 * now, True, id="trickle"),
        pytest.param(9, lambda now: 10**9, True, id="vanished client"),
        pytest.param(0, lambda now: 2000 * now, True, id="slow reader"),
    ],
)
async def test_a_blocked_response_is_kept_only_while_the_link_delivers(
    packets_in_flight, delivered_bytes, is_dropped, monkeypatch, autojump_clock
):
    def carried(_):
        return Carried(packets_in_flight, delivered_bytes(trio.current_time()), 0)

    monkeypatch.setattr("telegraft.impl.http.stream.carried", carried)
    ours, client = socket.socketpair()
    with ours, client:
        stream = ClientStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)), send_timeout_s=10.0)
        with trio.move_on_after(100), suppress(trio.BrokenResourceError):
            await stream.send(bytes(2**21))
        assert stream.has_stalled == is_dropped
        await stream.abort()


class Turns(trio.abc.Instrument):
    """How often the task that accepts connections was run."""

    count = 0

    def before_task_step(self, task):
        self.count += task.name.endswith("Connections._accept")


async def test_clients_that_come_together_are_accepted_together():
    """A busy node has few turns of the scheduler, and after a failure all clients reconnect at once."""
    many = server.ACCEPT_BATCH_SIZE + 6
    shutdown, turns = trio.Event(), Turns()
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, create_app(FakeService()), "127.0.0.1:0", shutdown=shutdown))
        trio.lowlevel.add_instrument(turns)
        clients = [socket.create_connection(parse_bind(address)) for _ in range(many)]
        for client in clients:
            async with trio.SocketStream(trio.socket.from_stdlib_socket(client)) as stream:
                assert (await PlainClient(stream).ask(request_bytes("GET", "/livez"))).json == {"status": "alive"}
        trio.lowlevel.remove_instrument(turns)
        shutdown.set()
    assert 0 < turns.count < 10, turns.count
