"""The adapters' HTTP connections, and what subclasses of the etcd adapter may do with theirs."""

import json
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from math import inf
from pathlib import Path

import httpx2
import pytest
import trio

from telegraft.harness import http1
from telegraft.harness.bench.load.codecs import Codec
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.systems.adapters.etcd import Etcd
from telegraft.harness.systems.http_pool import HttpPool
from telegraft.harness.systems.system import HOST, Site

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
EMPTY = b"HTTP/1.1 204 No Content\r\n\r\n"
LAST = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}"
UNAVAILABLE = b"HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n[\r\n2\r\n7]\r\n0\r\nGrpc-Trailer: x\r\n\r\n"


class Server:
    """Gives the responses in order, and then ``OK``."""

    def __init__(self, responses, hangs_up):
        self.responses = list(responses)
        self.hangs_up = hangs_up
        self.requests = []
        self.connections = 0
        self.has_closed = trio.Event()
        self.port = 0

    async def handle(self, stream):
        self.connections += 1
        request = b""
        with suppress(trio.BrokenResourceError):
            async for chunk in stream:
                request += chunk
                if request.startswith(b"GET") or http1.message_length(request):
                    self.requests.append(request)
                    request = b""
                    await stream.send_all(self.responses.pop(0) if self.responses else OK)
                    if self.hangs_up:
                        break
        await stream.aclose()
        self.has_closed.set()


@asynccontextmanager
async def serving(*responses, hangs_up=False):
    server = Server(responses, hangs_up)
    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, server.handle, 0, host=HOST))
        server.port = listener.socket.getsockname()[1]
        yield server
        nursery.cancel_scope.cancel()


@pytest.fixture
async def get():
    with closing(HttpPool()) as pool:
        yield lambda port, deadline=inf: pool.request("GET", f"http://{HOST}:{port}", "/", {}, None, deadline=deadline)


@pytest.mark.parametrize("response", [OK, UNAVAILABLE])
def test_response_is_complete_only_with_its_last_byte(response):
    assert not any(http1.message_length(response[:size]) for size in range(len(response)))
    assert http1.message_length(response + OK) == len(response)


async def test_connection_is_reused_until_the_server_announces_its_end(get):
    large = b"HTTP/1.1 200 OK\r\nContent-Length: 300000\r\n\r\n" + bytes(300_000)
    async with serving(UNAVAILABLE, EMPTY, large, LAST) as server:
        for expected in [(503, b"[7]"), (204, b""), (200, bytes(300_000)), (200, b"{}")]:
            response = await get(server.port)
            assert (response.status, response.body) == expected
        assert server.connections == 1

        await get(server.port)
        assert server.connections == 2


async def test_connection_that_the_server_closed_while_idle_is_replaced(get):
    async with serving(hangs_up=True) as server:
        await get(server.port)
        await server.has_closed.wait()
        assert (await get(server.port)).status == 200


@pytest.mark.parametrize("response", [b"", OK[:-1], b"nonsense\r\n\r\n"])
async def test_broken_response_is_an_error_and_the_request_is_not_repeated(get, response):
    async with serving(response, hangs_up=True) as server:
        with pytest.raises(httpx2.RemoteProtocolError):
            await get(server.port)
        assert len(server.requests) == 1


async def test_timeout_closes_the_connection_so_that_no_late_response_is_read(get):
    async with serving(OK, b"") as server:
        await get(server.port)
        with pytest.raises(httpx2.ReadTimeout):
            await get(server.port, deadline=trio.current_time())
        with trio.fail_after(30):
            await server.has_closed.wait()


async def test_closed_port_is_a_connect_error(get):
    with pytest.raises(httpx2.ConnectError):
        await get(*free_ports(1))


@pytest.mark.long
async def test_etcd_connection_works_as_an_httpx_client_and_ask_accepts_another():
    etcd = Etcd()
    async with serving(OK, UNAVAILABLE) as server:
        connection = await etcd.connect(Site(1, Path(), {}, {"client": server.port}))
        with pytest.raises(httpx2.HTTPStatusError) as failure:
            await etcd.ask(connection, "write", "key", 1)
        assert failure.value.response.json() == [7]

        assert (await connection.post("/v3/lease/grant", json={"TTL": 2})).raise_for_status().json() == {}
        async with connection.stream("POST", "/v3/watch", json={}) as response:
            assert await response.aread() == b"{}"

        connection.headers["Authorization"] = "secret"
        await etcd.ask(connection, "write", "key", 1)
        assert b"secret" in server.requests[-1]
        await etcd.close(connection)

        async with httpx2.AsyncClient(base_url=connection.base_url, trust_env=False, verify=False) as own:
            await etcd.ask(own, "write", "key", 1)
        first, last = (json.loads(http1.message_body(server.requests[index])) for index in (1, -1))
        assert first == last


async def test_response_of_http_1_0_may_end_with_its_connection(get):
    async with serving(b"HTTP/1.0 200 OK\r\n\r\n17", hangs_up=True) as server:
        response = await get(server.port)
        assert (response.body, response.has_length) == (b"17", False)


CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
INTERIM = CONTINUE + b"HTTP/1.1 102\r\nContent-Length: 0\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"


def test_interim_responses_are_skipped_wherever_a_packet_ends():
    data = INTERIM + OK
    for size in range(len(data)):
        codec = Codec()
        codec.send(b"", "client")
        assert codec.receive(data[:size]) == []
        assert codec.receive(data[size:]) == [("client", OK)]


async def test_pool_skips_interim_responses(get):
    async with serving(INTERIM + OK, CONTINUE + EMPTY) as server:
        assert (await get(server.port)).body == b"{}"
        assert (await get(server.port)).status == 204
        assert server.connections == 1


def test_load_generator_skips_interim_responses_up_to_the_bound():
    most = CONTINUE * http1.MAX_INTERIM_RESPONSES
    assert http1.skip_interim(most + OK) == OK
    with pytest.raises(ValueError, match="interim"):
        http1.skip_interim(most + CONTINUE + OK)
