"""Streams between nodes on loopback: delivery in order, reported losses, reconnection, and links that are given up."""

import ctypes
import os
import socket
import struct
import sys
from contextlib import AsyncExitStack
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.raft.messages import AppendEntries, Entry
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.transport.framing import WIRE_VERSION, BadFrame, Hello, WireMessage, encode
from telegraft.impl.transport.tcp import KEEPALIVE_OPTIONS
from telegraft.impl.transport.tests.endpoints import (
    HELLO,
    PATIENCE_S,
    End,
    dial,
    ended,
    free_port,
    pair,
    reply,
    running,
)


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
            assert stream.getsockopt(socket.IPPROTO_TCP, getattr(socket, "TCP_NOTSENT_LOWAT", 25)) == 16 * 1024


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


async def test_a_removed_peer_is_notified_on_the_stream_that_it_keeps() -> None:
    """A node that was frozen while it was removed still has its streams: it opens none, and gets no new one."""
    ports = {1: free_port(), 2: free_port()}
    said = [1]
    heard: list[int] = []

    async def admit(hello: Hello) -> None:
        heard.append(hello.configuration_index)

    def introduce(peer: int) -> Hello:
        return Hello(WIRE_VERSION, "tea", 2, peer, "run-2", configuration_index=said[-1])

    one = End(1, ports[1], {2: ports[2]}, admit=admit)
    two = End(2, ports[2], {1: ports[1]}, introduce=introduce)
    async with running(one, two):
        await one.send_when_up(reply(1))
        await two.send_when_up(reply(1, 2, 1))
        with trio.fail_after(PATIENCE_S):
            await two.received.receive()
            await one.received.receive()
        assert heard == [1]
        said.append(2)
        for peers in ({}, {1: ("127.0.0.1", ports[1])}, {}):  # also where it comes and goes at one instant
            two.network.set_peers(peers)
        with trio.fail_after(PATIENCE_S):
            while heard[-1] != 2:
                await trio.sleep(0.005)
        assert one.network.send(reply(2))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(2)
        assert one.network.statistics().links[2].connections == 1


async def test_the_last_hello_of_a_peer_is_handled_when_its_own_stream_has_ended() -> None:
    """A node that was frozen finds both at once; where it knows that peer by its streams alone, its link ends too."""
    heard: list[int] = []

    async def admit(hello: Hello) -> None:
        await trio.lowlevel.checkpoint()
        heard.append(hello.configuration_index)

    port = free_port()
    two = End(2, port, {}, admit=admit)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    at = f"127.0.0.1:{listener.socket.getsockname()[1]}"
    async with listener, trio.open_nursery() as nursery:
        await nursery.start(two.network.run)
        async with await dial(port) as stream:
            await stream.send_all(encode(Hello(WIRE_VERSION, "tea", 1, 2, "x", at)))
            with trio.fail_after(PATIENCE_S):
                answers = await listener.accept()
            async with answers:
                await answers.receive_some()
                await wait_all_tasks_blocked()
                last = Hello(WIRE_VERSION, "tea", 1, 2, "x", at, configuration_index=9)
                os.write(answers.socket.fileno(), encode(last))
                stream.socket.close()
                assert await ended(answers)
        assert heard == [0, 9]
        nursery.cancel_scope.cancel()
