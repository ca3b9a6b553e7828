"""Test helpers: two ends of a peer link on loopback."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from random import Random

import trio

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.raft.messages import AppendEntriesResponse
from telegraft.impl.runtime import event_loop
from telegraft.impl.transport.framing import WIRE_VERSION, Hello, WireMessage, encode
from telegraft.impl.transport.peer_tls import PeerSecurity
from telegraft.impl.transport.tcp import Identity, TcpNetwork

PATIENCE_S = 60.0
"""For what takes milliseconds on an idle machine."""

GIVEN: set[int] = set()


def free_port() -> int:
    """One that no test here has had before."""
    while (port := free_ports(1)[0]) in GIVEN:
        pass
    GIVEN.add(port)
    return port


def reply(number: int, source: int = 1, target: int = 2) -> AppendEntriesResponse:
    return AppendEntriesResponse(0, source, target, 1, True, number, 0, 0, number)


HELLO = encode(Hello(WIRE_VERSION, "tea", 1, 2, "x"))


async def dial(port: int) -> trio.SocketStream:
    return await trio.open_tcp_stream("127.0.0.1", port)


async def ended(stream: trio.SocketStream) -> bool:
    """Waits until the other side has closed or reset the stream."""
    with trio.fail_after(PATIENCE_S), suppress(trio.BrokenResourceError):
        assert await stream.receive_some(1) == b""
    return True


class End:
    """One side of a pair of nodes, with what it received and lost."""

    def __init__(
        self,
        node_id: int,
        port: int,
        peers: dict[int, int],
        host: str = "127.0.0.1",
        deliver: Callable[[WireMessage], Awaitable[None]] | None = None,
        admit: Callable[[Hello], Awaitable[None]] | None = None,
        introduce: Callable[[int], Hello] | None = None,
        security: PeerSecurity | None = None,
    ) -> None:
        self.sink, self.received = trio.open_memory_channel[WireMessage](1000)
        self.lost: list[int] = []
        self.network = TcpNetwork(
            Identity("tea", node_id, f"run-{node_id}", f"127.0.0.1:{port}"),
            ("127.0.0.1", port),
            {peer: (host, at) for peer, at in peers.items()},
            deliver or self.sink.send,
            self.lost.append,
            Random(node_id),
            admit=admit,
            introduce=introduce,
            security=security,
        )

    async def send_when_up(self, message: WireMessage) -> None:
        with trio.fail_after(PATIENCE_S):
            while not self.network.send(message):
                await trio.sleep(0.005)


@asynccontextmanager
async def running(*ends: End) -> AsyncIterator[None]:
    event_loop.install()  # as in a node
    async with trio.open_nursery() as nursery:
        for end in ends:
            await nursery.start(end.network.run)
        yield
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def pair() -> AsyncIterator[tuple[End, End]]:
    ports = {1: free_port(), 2: free_port()}
    one, two = End(1, ports[1], {2: ports[2]}), End(2, ports[2], {1: ports[1]})
    async with running(one, two):
        yield one, two
