"""Streams between nodes on loopback: delivery in order, reported losses, reconnection, and links that are given up."""

from __future__ import annotations

import ctypes
import socket
import struct
import sys
from contextlib import AsyncExitStack
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from impl.raft.messages import AppendEntries, Entry
from impl.runtime.limits import DEFAULT_LIMITS, Limits
from impl.transport import tcp
from impl.transport.framing import BadFrame, WireMessage, encode
from impl.transport.tcp import KEEPALIVE_OPTIONS
from impl.transport.tests.endpoints import HELLO, PATIENCE_S, End, dial, ended, free_port, pair, reply, running


async def test_messages_arrive_in_order() -> None:
    async with pair() as (one, two):
        await one.send_when_up(reply(0))
        for number in range(1, 500):
            assert one.network.send(reply(number))
        with trio.fail_after(PATIENCE_S):
            for number in range(500):
                assert await two.received.receive() == reply(number)


async def test_messages_that_are_sent_together_leave_in_one_piece_and_keep_their_place() -> None:
    """Also where the kernel takes only a part of them, and the rest waits for the link's task."""
    large = AppendEntries(0, 1, 2, 1, 0, 0, (Entry(1, 1, bytes(DEFAULT_LIMITS.peer_queue_bytes // 8)),), 0, 1)
    async with pair() as (one, two):
        await one.send_when_up(reply(0))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(0)
            for start in range(1, 100, 10):
                one.network.send(reply(start))
                one.network.send_together([reply(start + 1), reply(7, target=9), large, reply(start + 2)])
                one.network.send_together([reply(start + 3)])
                one.network.send(reply(start + 4))
                expected = [reply(start), reply(start + 1), large, *(reply(start + more) for more in (2, 3, 4))]
                assert [await two.received.receive() for _ in expected] == expected


async def test_a_batch_on_an_idle_link_costs_one_write_and_no_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with pair() as (one, two):
        await one.send_when_up(reply(0))
        with trio.fail_after(PATIENCE_S):
            await two.received.receive()
            await wait_all_tasks_blocked()
            written: list[int] = []
            direct = one.network._links.all()[2]._stream._direct
            write = direct.write
            monkeypatch.setattr(direct, "write", lambda data: written.append(len(data)) or write(data))
            messages = [reply(number) for number in range(20)]
            one.network.send_together(messages)
            assert written == [sum(len(encode(message)) for message in messages)]
            assert one.network._links.all()[2]._wake.is_awaited
            assert [await two.received.receive() for _ in messages] == messages


async def test_a_message_without_a_stream_is_certainly_unsent() -> None:
    end = End(1, free_port(), {2: free_port()})
    assert end.network.send(reply(1)) is False
    assert end.network.send(reply(1, target=9)) is False


async def test_loss_is_reported_when_a_stream_breaks_and_the_link_comes_back() -> None:
    ports = {1: free_port(), 2: free_port()}
    one = End(1, ports[1], {2: ports[2]})
    async with trio.open_nursery() as nursery:
        await nursery.start(one.network.run)
        for life in range(2):
            two = End(2, ports[2], {1: ports[1]})
            async with trio.open_nursery() as mortal:
                await mortal.start(two.network.run)
                await one.send_when_up(reply(life))
                with trio.fail_after(PATIENCE_S):
                    assert await two.received.receive() == reply(life)
                mortal.cancel_scope.cancel()
            with trio.fail_after(PATIENCE_S):
                while len(one.lost) <= life:
                    await trio.sleep(0.005)
        assert set(one.lost) == {2}
        nursery.cancel_scope.cancel()


async def test_loss_is_reported_when_a_new_address_replaces_a_connected_link() -> None:
    async with pair() as (one, two):
        await one.send_when_up(reply(0))
        one.network.set_peers({2: ("127.0.0.1", free_port())})
        await wait_all_tasks_blocked()
        assert one.lost == [2]
        assert two.lost == []


async def test_a_peer_that_dials_is_dialed_back_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has just started; a pause of minutes between attempts shows that nobody waits for its end."""
    monkeypatch.setattr(tcp, "RECONNECT_MIN_S", 1000.0)
    monkeypatch.setattr(tcp, "RECONNECT_MAX_S", 1000.0)
    ports = {1: free_port(), 2: free_port()}
    one, two = End(1, ports[1], {2: ports[2]}), End(2, ports[2], {1: ports[1]})
    failed = trio.Event()
    connect = tcp._Link._connect

    async def watched(self: Any) -> Any:
        stream = await connect(self)
        if stream is None:
            failed.set()
        return stream

    monkeypatch.setattr(tcp._Link, "_connect", watched)
    async with trio.open_nursery() as nursery:
        await nursery.start(one.network.run)
        with trio.fail_after(PATIENCE_S):
            await failed.wait()
        await nursery.start(two.network.run)
        await one.send_when_up(reply(7))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(7)
        nursery.cancel_scope.cancel()


async def test_a_queue_that_overflows_drops_and_reports_it() -> None:
    async with pair() as (one, _):
        await one.send_when_up(reply(0))
        large = AppendEntries(0, 1, 2, 1, 0, 0, (Entry(1, 1, bytes(DEFAULT_LIMITS.peer_queue_bytes // 2)),), 0, 1)
        outcomes = [one.network.send(large) for _ in range(3)]  # no checkpoint in between: nothing leaves the queue
        assert outcomes == [True, False, False]
        assert one.lost == [2]  # each further report would make a leader resend its window


async def test_a_message_larger_than_the_queue_is_sent_alone() -> None:
    """Otherwise it could never be sent, and the peer would stay behind."""
    ports = {1: free_port(), 2: free_port()}
    one, two = End(1, ports[1], {2: ports[2]}, limits=Limits(peer_queue_bytes=1)), End(2, ports[2], {1: ports[1]})
    async with running(one, two):
        await one.send_when_up(reply(0))
        assert not one.network.send(reply(1))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(0)


async def test_a_new_stream_of_a_node_retires_its_earlier_one() -> None:
    port = free_port()
    two = End(2, port, {1: free_port()})
    async with running(two):
        earlier = await dial(port)
        await earlier.send_all(HELLO + encode(reply(0)))
        assert await two.received.receive() == reply(0)
        for number in range(1, 10):
            latest = await dial(port)
            await latest.send_all(HELLO + encode(reply(number)))
            with trio.fail_after(PATIENCE_S):
                assert await two.received.receive() == reply(number)
            async with earlier:
                assert await ended(earlier)
            earlier = latest
        async with latest:
            await latest.send_all(encode(reply(10)))
            with trio.fail_after(PATIENCE_S):
                assert await two.received.receive() == reply(10)


async def test_a_stream_whose_messages_wait_is_retired_too() -> None:
    """A node that is behind holds streams that wait to deliver: those must not pile up either."""
    waiting: list[WireMessage] = []

    async def deliver(message: WireMessage) -> None:
        waiting.append(message)
        try:
            await trio.sleep_forever()
        finally:
            waiting.remove(message)

    port = free_port()
    two = End(2, port, {1: free_port()}, deliver=deliver)
    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        await nursery.start(two.network.run)
        for number in range(5):
            stream = await stack.enter_async_context(await dial(port))
            await stream.send_all(HELLO + encode(reply(number)))
            with trio.fail_after(PATIENCE_S):
                while waiting != [reply(number)]:
                    await trio.sleep(0.005)
        nursery.cancel_scope.cancel()


async def test_both_ends_of_a_stream_are_watched_by_the_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    streams: list[trio.SocketStream] = []
    original = trio.SocketStream.__init__

    def remember(stream: trio.SocketStream, sock: trio.socket.SocketType) -> None:
        original(stream, sock)
        streams.append(stream)

    monkeypatch.setattr(trio.SocketStream, "__init__", remember)
    async with pair() as (one, two):
        await one.send_when_up(reply(1))
        await two.send_when_up(reply(1, 2, 1))
        with trio.fail_after(PATIENCE_S):
            await two.received.receive()
            await one.received.receive()
        assert len(streams) == 4
        for stream in streams:
            for level, name, value in KEEPALIVE_OPTIONS:
                if hasattr(socket, name):
                    assert stream.getsockopt(level, getattr(socket, name)) == value, name
            assert stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


if sys.platform == "linux":  # elsewhere a socket cannot be made deaf, nor the kernel told to notice it

    def swallow_everything(stream: trio.SocketStream) -> None:
        """From now on no packet reaches this socket, so none is acknowledged: as on a link that drops all."""
        so_attach_filter, drop_all = 26, struct.pack("HBBI", 0x06, 0, 0, 0)  # <asm/socket.h>; BPF_RET of 0 bytes
        program = ctypes.create_string_buffer(drop_all)
        stream.setsockopt(socket.SOL_SOCKET, so_attach_filter, struct.pack("HP", 1, ctypes.addressof(program)))

    @pytest.mark.long
    async def test_a_link_that_swallows_everything_is_given_up_in_seconds_busy_or_idle() -> None:
        """The time is the kernel's, so it is real; both links are watched at once."""
        async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
            listeners = [
                await stack.enter_async_context((await trio.open_tcp_listeners(0, host="127.0.0.1"))[0])
                for _ in range(2)
            ]
            busy_port, idle_port = (int(listener.socket.getsockname()[1]) for listener in listeners)
            one = End(1, free_port(), {2: busy_port, 3: idle_port})
            await nursery.start(one.network.run)
            for listener in listeners:
                stream = await stack.enter_async_context(await listener.accept())
                await stream.receive_some()  # the Hello
                swallow_everything(stream)
            with trio.fail_after(PATIENCE_S):
                while set(one.lost) != {2, 3}:
                    if 2 not in one.lost:
                        one.network.send(reply(1))  # heartbeats, far from filling a buffer
                    await trio.sleep(0.05)
            nursery.cancel_scope.cancel()


async def test_a_socket_that_takes_no_options_does_not_end_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any) -> None:
        raise OSError(22, "Invalid argument")  # what some systems say of a connection that was reset

    monkeypatch.setattr(trio.SocketStream, "setsockopt", refuse)
    async with pair() as (one, two):
        await one.send_when_up(reply(1))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(1)


@pytest.mark.parametrize("kind", [BadFrame, trio.BrokenResourceError, trio.ClosedResourceError, RuntimeError])
async def test_an_exception_in_deliver_ends_the_node(kind: type[Exception]) -> None:
    async def deliver(message: WireMessage) -> None:
        raise kind("the consumer's own")

    port = free_port()
    two = End(2, port, {1: free_port()}, deliver=deliver)
    with trio.fail_after(PATIENCE_S), pytest.RaisesGroup(kind, flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            await nursery.start(two.network.run)
            async with await dial(port) as stream:
                await stream.send_all(HELLO + encode(reply(1)))
                await trio.sleep_forever()


async def test_invalid_input_from_a_peer_ends_only_its_stream() -> None:
    port = free_port()
    two = End(2, port, {1: free_port()})
    async with running(two):
        for bad in (HELLO, encode(reply(1, source=3)), b"\0\0\0\1" + bytes(5), bytes(100)):
            async with await dial(port) as stream:
                await stream.send_all(HELLO + encode(reply(1)))
                with trio.fail_after(PATIENCE_S):
                    assert await two.received.receive() == reply(1)
                await stream.send_all(bad)
                assert await ended(stream)
