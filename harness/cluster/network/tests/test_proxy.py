"""The proxy over memory streams: forwarding, cuts, healing and limits."""

import contextlib
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from trio.testing import MemoryReceiveStream, MemorySendStream

from telegraft.harness.cluster.network import proxy
from telegraft.harness.cluster.network.proxy import Direction, Link
from telegraft.harness.cluster.network.wire import WINDOW_BYTES, Distance, Transit, Wire
from telegraft.impl.runtime import event_loop

MORE_THAN_THE_KERNEL_KEEPS = 64 * 1024 * 1024
"""Bytes; the buffers of two loopback connections hold some megabytes."""

End = trio.StapledStream[MemorySendStream, MemoryReceiveStream]


class MemoryLink(Link):
    """Dials memory streams instead of sockets; ``far_ends`` are the target's sides of its connections."""

    def __init__(self) -> None:
        super().__init__("memory", ("nowhere", 0))
        self.far_ends: list[End] = []

    async def dial(self) -> trio.abc.HalfCloseableStream:
        near, far = trio.testing.memory_stream_pair()
        self.far_ends.append(far)
        return near


@asynccontextmanager
async def connection(link: MemoryLink) -> AsyncIterator[End]:
    """The dialling side of one connection through the link."""
    mine, accepted = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.handle_connection, accepted)
        await trio.testing.wait_all_tasks_blocked()
        yield mine
        nursery.cancel_scope.cancel()


async def arrived(stream: End) -> bytes:
    """What has reached this end by now."""
    received = bytearray()

    async def receive() -> None:
        received.extend(await stream.receive_some(1_000_000))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(receive)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    return bytes(received)


async def ended(stream: End) -> bool:
    """Whether the other side of this end is closed."""
    try:
        return await stream.receive_some(1) == b""
    except trio.BrokenResourceError, trio.ClosedResourceError:
        return True


async def test_proxy_forwards_and_counts_both_directions() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        await near.send_all(b"ping")
        assert await arrived(far) == b"ping"
        await far.send_all(b"pong!")
        assert await arrived(near) == b"pong!"
        statistics = link.statistics()
        assert (statistics.forward_bytes, statistics.backward_bytes, statistics.connections_open) == (4, 5, 1)
    assert link.statistics().connections_open == 0


async def test_half_close_is_forwarded_and_leaves_the_other_direction_open() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        await near.send_all(b"last words")
        await near.send_eof()
        assert await arrived(far) == b"last words"
        assert await far.receive_some(1) == b""
        await far.send_all(b"still here")
        assert await arrived(near) == b"still here"


async def test_a_cut_holds_bytes_and_a_heal_without_reset_delivers_them() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        link.close("fault")
        await near.send_all(b"held")
        assert await arrived(far) == b""
        link.release("fault", reset=False)
        assert await arrived(far) == b"held"
        assert link.statistics().chunks_held == 1


async def test_a_heal_with_reset_ends_connections_and_lets_new_ones_through() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        link.close("fault")
        await near.send_all(b"lost")
        await trio.testing.wait_all_tasks_blocked()
        link.release("fault", reset=True)
        await trio.testing.wait_all_tasks_blocked()
        assert await ended(near)
        assert await ended(far)
        assert link.statistics().connections_reset == 1
    async with connection(link) as near:
        await near.send_all(b"again")
        assert await arrived(link.far_ends[-1]) == b"again"


async def test_a_one_way_cut_lets_the_other_direction_through() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        link.close("fault", (Direction.BACKWARD,))
        await near.send_all(b"request")
        assert await arrived(far) == b"request"
        await far.send_all(b"reply")
        assert await arrived(near) == b""
        link.release("fault", reset=False)
        assert await arrived(near) == b"reply"


@pytest.mark.parametrize("direction", list(Direction))
async def test_no_connection_opens_across_a_cut(direction: Direction) -> None:
    link = MemoryLink()
    link.close("fault", (direction,))
    async with connection(link) as near:
        await near.send_all(b"hello")
        assert link.far_ends == []
        link.release("fault", reset=False)
        await trio.testing.wait_all_tasks_blocked()
        assert await arrived(link.far_ends[0]) == b"hello"


async def test_a_valve_opens_when_the_last_holder_releases_it() -> None:
    link = MemoryLink()
    async with connection(link) as near:
        (far,) = link.far_ends
        link.close("one")
        link.close("other")
        await near.send_all(b"x")
        link.release("one", reset=False)
        assert await arrived(far) == b""
        link.release("other", reset=False)
        assert await arrived(far) == b"x"


async def test_an_unreachable_target_is_a_reset() -> None:
    class Unreachable(MemoryLink):
        async def dial(self) -> trio.abc.HalfCloseableStream:
            raise ConnectionRefusedError

    link = Unreachable()
    async with connection(link) as near:
        assert await ended(near)
    assert link.statistics().connections_reset == 1


async def test_connections_beyond_the_bound_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "MAX_CONNECTIONS", 1)
    link = MemoryLink()
    async with connection(link), connection(link) as second:
        assert await ended(second)
        assert link.statistics().connections_refused == 1
        assert link.statistics().connections_open == 1


async def test_a_delay_holds_each_chunk(autojump_clock: trio.testing.MockClock) -> None:
    link = MemoryLink()
    link.delay_s = 2.0
    async with connection(link) as near:
        (far,) = link.far_ends
        began = trio.current_time()
        await near.send_all(b"slow")
        assert await far.receive_some(10) == b"slow"
        assert trio.current_time() - began == pytest.approx(2.0)


async def test_a_stalled_receiver_stops_the_sender_after_a_window() -> None:
    wire = Wire(Distance())
    sink, _ = trio.testing.lockstep_stream_pair()
    transit = Transit(wire, sink)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(transit.deliver)
        nursery.start_soon(transit.send_all, bytes(2 * WINDOW_BYTES))
        await trio.testing.wait_all_tasks_blocked()
        assert wire.carried_bytes == WINDOW_BYTES
        nursery.cancel_scope.cancel()


def distant_link(distance: Distance) -> MemoryLink:
    link = MemoryLink()
    link.wires = {direction: Wire(distance) for direction in Direction}
    return link


async def test_a_wire_delays_the_handshake_and_every_chunk_alike(autojump_clock: trio.testing.MockClock) -> None:
    link = distant_link(Distance(round_trip_ms=20_000))
    async with connection(link) as near:
        await trio.sleep_until(19)
        assert not link.far_ends
        for at_s in (21, 22, 23):
            await trio.sleep_until(at_s)
            await near.send_all(b"%d" % at_s)
        await near.send_eof()

        (far,) = link.far_ends
        assert [(chunk, trio.current_time()) async for chunk in far] == [(b"21", 31), (b"22", 32), (b"23", 33)]
        await far.send_all(b"back")
        assert (await near.receive_some(), trio.current_time()) == (b"back", 43)


async def test_connections_share_a_wire_and_keep_it_full(autojump_clock: trio.testing.MockClock) -> None:
    link = distant_link(Distance(200, bandwidth_mbit=8))
    sent = random.Random(1).randbytes(100_000)
    async with connection(link) as first, connection(link) as second:
        for near in (first, second):
            await near.send_all(sent)
            await near.send_eof()
        await trio.sleep(0.25)
        assert link.wires[Direction.FORWARD].carried_bytes <= len(sent)  # the senders have to wait
        for far in link.far_ends:
            assert b"".join([chunk async for chunk in far]) == sent
        assert trio.current_time() == pytest.approx(0.2 + 0.2 + 0.1)  # the handshake, the bytes and the delay


async def test_over_sockets_a_cut_pushes_back_on_the_sender_and_a_reset_is_detected_as_one() -> None:
    event_loop.install()
    received = bytearray()
    first_bytes = trio.Event()

    async def swallow(stream: trio.SocketStream) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            async for chunk in stream:
                received.extend(chunk)
                first_bytes.set()

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(trio.serve_tcp, swallow, 0)
        link = Link("sockets", ("127.0.0.1", listeners[0].socket.getsockname()[1]))
        address = await link.open()
        nursery.start_soon(link.serve)
        async with await trio.open_tcp_stream(*address) as client:
            await client.send_all(b"before")
            await first_bytes.wait()
            link.close("fault")
            with trio.move_on_after(0.5) as patience:
                await client.send_all(bytes(MORE_THAN_THE_KERNEL_KEEPS))
            assert patience.cancelled_caught  # the kernel's buffers filled, and then the sender had to wait
            assert received == b"before"
            link.release("fault", reset=True)
            with pytest.raises(trio.BrokenResourceError):
                await client.send_all(bytes(MORE_THAN_THE_KERNEL_KEEPS))
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize(("has_inner_loop", "has_wires"), [(False, False), (True, False), (True, True)])
async def test_over_sockets_a_slow_target_pushes_back_and_then_gets_every_byte_in_order(
    has_inner_loop: bool, has_wires: bool
) -> None:
    if has_inner_loop:
        event_loop.install()
    sent = random.Random(1).randbytes(MORE_THAN_THE_KERNEL_KEEPS // 64 + 1) * 64
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    link = Link("sockets", listener.socket.getsockname())
    if has_wires:
        link.wires = {direction: Wire(Distance(2)) for direction in Direction}
    address = await link.open()
    has_sent = trio.Event()

    async def send() -> None:
        async with await trio.open_tcp_stream(*address) as client:
            await client.send_all(sent)
            has_sent.set()

    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(link.serve)
        nursery.start_soon(send)
        async with await listener.accept() as target:
            await trio.sleep(0.2)
            assert not has_sent.is_set()
            is_intact = b"".join([chunk async for chunk in target]) == sent
            assert is_intact
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("cleanly", "first_part", "is_reset"), [(False, b"", True), (True, b"", False), (True, b"headers", True)]
)
async def test_clean_close_ends_the_stream_despite_unread_data_unless_it_would_cut_a_reply(
    cleanly: bool, first_part: bytes, is_reset: bool, nursery: trio.Nursery
) -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    link = Link("sockets", listener.socket.getsockname())
    address = await link.open()
    nursery.start_soon(link.serve)
    async with listener, await trio.open_tcp_stream(*address) as near, await listener.accept() as far:
        await near.send_all(b"ask")
        await far.receive_some()
        if first_part:
            await far.send_all(first_part)
            await near.receive_some()
        link.close("fault", (Direction.BACKWARD,))
        await far.send_all(b"lost")
        while not link.counts.chunks_held:
            await trio.sleep(0.001)

        near.socket._sock.send(b"unread")  # without a checkpoint, at which the proxy would read it
        link.release("fault", reset=True, cleanly=cleanly)
        with pytest.raises(trio.BrokenResourceError) if is_reset else contextlib.nullcontext():
            assert await near.receive_some() == b""
