"""The small transport behaves like that of httpx2, whatever the server does."""

import httpx2
import pytest
import trio

from telegraft.harness.simulation.chat.http_transport import HTTPX_SEED_PERIOD, new_transport
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.network import LinkConditions, Network
from telegraft.harness.simulation.runtime.scheduler import Process, VirtualClock, run_deterministically
from telegraft.impl.client.http.connections import open_http

OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b"Content-Length: 2\r\n\r\nhi"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\nh\r\n1\r\ni\r\n"


@pytest.mark.parametrize("seed", [0, HTTPX_SEED_PERIOD - 1], ids=["small", "httpx2"])
@pytest.mark.parametrize(
    ("response", "then", "result", "connections"),
    [
        (PLAIN, "stay", b"hi", 1),
        (PLAIN, "close", b"hi", 2),
        (OK + b"Connection: close\r\nContent-Length: 2\r\n\r\nhi", "stay", b"hi", 2),
        (CHUNKED + b"0\r\n\r\n", "stay", b"hi", 1),
        (OK + b"\r\nhi", "close", b"hi", 2),
        (b"HTTP/1.1 304 Not Modified\r\n\r\n", "stay", b"", 1),
        (CHUNKED, "close", httpx2.RemoteProtocolError, 2),
        (CHUNKED + b"x\r\n", "stay", httpx2.RemoteProtocolError, 2),
        (PLAIN[:-1], "close", httpx2.RemoteProtocolError, 2),
        (PLAIN[:-1], "stay", httpx2.ReadTimeout, 2),
        (b"", "close", httpx2.RemoteProtocolError, 2),
        (b"", "reset", httpx2.ReadError, 2),
        (b"nonsense\r\n\r\n", "stay", httpx2.RemoteProtocolError, 2),
        (b"", "refuse", httpx2.ConnectError, 0),
        (b"", "cut", httpx2.ConnectTimeout, 0),
    ],
)
def test_transports_agree_on_outcomes_and_connection_reuse(seed, response, then, result, connections):
    clock, accepted, results = VirtualClock(), [], []
    network = Network(clock, 0, LinkConditions(split_rate=0.5))

    async def serve(stream):
        accepted.append(stream)
        request = b""
        async for data in stream:
            if not (request := request + data).endswith(b"\r\n\r\n"):
                continue
            await stream.send_all(response)
            if then == "reset":
                stream.socket.reset()
            if then != "stay":
                return

    async def main():
        network.install()
        with Process(clock, "127.0.0.1").entered():
            async with trio.open_nursery() as nursery:
                listener = trio.socket.socket()
                await listener.bind(("127.0.0.1", 81 if then == "refuse" else 8101))
                listener.listen()
                nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listener)])
                network.cut([("127.0.0.1", "127.0.0.1")] if then == "cut" else [])
                http = open_http(1.0, new_transport(Plan(seed=seed, duration_s=0), Journal(clock)))
                for _ in range(2):
                    try:
                        results.append((await http.get("http://127.0.0.1:8101/")).content)
                    except httpx2.RequestError as error:
                        results.append(type(error))
                    await trio.sleep(0.1)
                nursery.cancel_scope.cancel()

    run_deterministically(main, clock, 0)
    assert results == [result, result]
    assert len(accepted) == connections
