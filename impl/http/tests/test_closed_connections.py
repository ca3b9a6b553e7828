"""A client that closes its connection during a request gives up its slot, and its request still completes."""

from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.http.https import Https
from telegraft.impl.http.responses import CompleteResponse
from telegraft.impl.http.tests.applications import Responding
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.real_sockets import connect, serve
from telegraft.impl.http.tests.tls import encrypted
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.transport.tls.tests.authority import files

pytestmark = pytest.mark.long


class SlowServer:
    """Responds to a PUT once ``may_finish`` is set. It has one slot."""

    def __init__(self):
        self.begun, self.may_finish, self.done = trio.Event(), trio.Event(), []

    async def start(self, nursery, **options):
        limits = Limits(address_connections_max=1)
        return await nursery.start(partial(serve, Responding(self._respond), "127.0.0.1:0", limits=limits, **options))

    async def _respond(self, head, body):
        if head.method == "PUT":
            self.begun.set()
            await self.may_finish.wait()
            self.done.append(body)
        return CompleteResponse(200, b"", body)


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_closed_connection_gives_its_slot_to_the_next(has_tls, nursery, tmp_path):
    server, wrap = SlowServer(), encrypted if has_tls else lambda stream: stream
    https = Https(files(tmp_path, "localhost"), allow_plain=False) if has_tls else None
    address = await server.start(nursery, https=https)
    async with wrap(await connect(address)) as first:
        await first.send_all(request_bytes("PUT", "/", b"one"))
        await server.begun.wait()
    async with wrap(await connect(address)) as second:
        assert (await PlainClient(second).ask(request_bytes("GET", "/"))).status == 200
    server.may_finish.set()
    await wait_all_tasks_blocked()
    assert server.done == [b"one"]


async def test_a_client_that_closes_only_its_sending_half_gets_all_responses(nursery):
    server = SlowServer()
    address = await server.start(nursery)
    async with await connect(address) as first:
        await first.send_all(request_bytes("PUT", "/", b"one") + request_bytes("PUT", "/", b"two"))
        await first.send_eof()
        await server.begun.wait()
        async with await connect(address) as second:
            assert (await PlainClient(second).ask(request_bytes("GET", "/"))).status == 200
        server.may_finish.set()
        client = PlainClient(first)
        assert [(await client.answer()).body for _ in range(2)] == [b"one", b"two"]
