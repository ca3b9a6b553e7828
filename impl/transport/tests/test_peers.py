"""Peer admission, and peers that join, leave or change address."""

from __future__ import annotations

import os
from contextlib import AsyncExitStack, suppress

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from impl.transport import tcp
from impl.transport.framing import WIRE_VERSION, Hello, WireMessage, encode
from impl.transport.tcp import HELLO_TIMEOUT_S
from impl.transport.tests.endpoints import HELLO, PATIENCE_S, End, dial, ended, free_port, pair, reply, running


@pytest.mark.parametrize(
    ("first", "why"),
    [
        (Hello(WIRE_VERSION, "coffee", 1, 2, "x"), "another cluster"),
        (Hello(WIRE_VERSION, "tea", 1, 3, "x"), "another target"),
        (Hello(WIRE_VERSION + 1, "tea", 1, 2, "x"), "another version"),
        (Hello(WIRE_VERSION, "tea", 7, 2, "x"), "no address to answer at"),
        (Hello(WIRE_VERSION, "tea", 7, 2, "x", "nowhere"), "no address that can be"),
        (Hello(WIRE_VERSION, "tea", 2, 2, "x", "127.0.0.1:1"), "this very node"),
        (Hello(WIRE_VERSION, "tea", 5000, 2, "x", "127.0.0.1:1"), "an id that no node can have"),
        (reply(1), "no hello"),
    ],
)
async def test_unknown_nodes_are_turned_away(first: WireMessage | Hello, why: str) -> None:
    port = free_port()
    two = End(2, port, {1: free_port()})
    async with running(two):
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        async with stream:
            await stream.send_all(encode(first) + encode(reply(5)))
            with trio.fail_after(PATIENCE_S):
                with suppress(trio.BrokenResourceError):  # reset rather than closed: turned away as well
                    assert await stream.receive_some(1) == b""
        assert two.received.statistics().current_buffer_used == 0, why


async def test_an_unknown_node_is_served_while_its_stream_lasts() -> None:
    ports = {1: free_port(), 2: free_port()}
    one, two = End(1, ports[1], {2: ports[2]}), End(2, ports[2], {})  # 2 has never heard of 1
    async with trio.open_nursery() as nursery:
        await nursery.start(two.network.run)
        assert two.network.send(reply(0, 2, 1)) is False
        async with trio.open_nursery() as mortal:
            await mortal.start(one.network.run)
            await one.send_when_up(reply(1))
            with trio.fail_after(PATIENCE_S):
                assert await two.received.receive() == reply(1)
                await two.send_when_up(reply(2, 2, 1))
                assert await one.received.receive() == reply(2, 2, 1)
            mortal.cancel_scope.cancel()
        with trio.fail_after(PATIENCE_S):
            while two.network.statistics().links:
                await trio.sleep(0.005)
        nursery.cancel_scope.cancel()


async def test_a_configured_address_overrides_an_announced_one() -> None:
    ports = {1: free_port(), 2: free_port(), 3: free_port()}
    two = End(2, ports[2], {}, known={1: ("127.0.0.1", ports[3])})
    one = End(1, ports[1], {2: ports[2]})
    one_behind_a_proxy = End(1, ports[3], {2: free_port()})  # hears 2, and has no way to it
    async with trio.open_nursery() as nursery:
        for end in (one, two, one_behind_a_proxy):
            await nursery.start(end.network.run)
        await one.send_when_up(reply(1))
        with trio.fail_after(PATIENCE_S):
            await two.received.receive()
            await two.send_when_up(reply(2, 2, 1))
            assert await one_behind_a_proxy.received.receive() == reply(2, 2, 1)
        nursery.cancel_scope.cancel()


async def test_unknown_nodes_beyond_the_bound_push_out_the_earliest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("impl.transport.links.MAX_STRANGERS", 2)
    port = free_port()
    two = End(2, port, {1: free_port()})
    async with trio.open_nursery() as nursery, AsyncExitStack() as streams:
        await nursery.start(two.network.run)
        for source in (5, 6, 7):
            stream = await streams.enter_async_context(await dial(port))
            await stream.send_all(encode(Hello(WIRE_VERSION, "tea", source, 2, "x", "127.0.0.1:1")))
            with trio.fail_after(PATIENCE_S):
                while source not in two.network.statistics().links:
                    await trio.sleep(0.005)
        assert set(two.network.statistics().links) == {1, 6, 7}
        nursery.cancel_scope.cancel()


async def test_links_follow_added_removed_and_moved_peers() -> None:
    ports = {number: free_port() for number in (1, 2, 3)}
    one, two, moved = End(1, ports[1], {2: ports[2]}), End(2, ports[2], {1: ports[1]}), End(2, ports[3], {1: ports[1]})
    async with trio.open_nursery() as nursery:
        for end in (one, two, moved):
            await nursery.start(end.network.run)
        await one.send_when_up(reply(1))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(1)
        one.network.set_peers({2: ("127.0.0.1", ports[3])})
        await one.send_when_up(reply(2))
        with trio.fail_after(PATIENCE_S):
            assert await moved.received.receive() == reply(2)
        statistics = one.network.statistics().links[2]
        assert (statistics.connections, statistics.sent_messages) == (1, 1)
        two.network.set_peers({})
        moved.network.set_peers({})
        one.network.set_peers({})
        with trio.fail_after(PATIENCE_S):
            while any(end.network.statistics().links for end in (one, two, moved)):
                await trio.sleep(0.005)
        assert one.network.send(reply(3)) is False
        nursery.cancel_scope.cancel()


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


async def test_a_former_peer_that_still_sends_is_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    """As a leader is that was removed and added again, by a member that has not caught up with its return."""
    monkeypatch.setattr(tcp, "LINGER_S", 0.0)
    async with pair() as (one, two):
        await one.send_when_up(reply(1))
        await two.send_when_up(reply(1, 2, 1))
        with trio.fail_after(PATIENCE_S):
            await two.received.receive()
            two.network.set_peers({})
            while two.network.statistics().links:
                await trio.sleep(0.005)
            assert one.network.send(reply(2))
            assert await two.received.receive() == reply(2)
            await two.send_when_up(reply(3, 2, 1))
            while await one.received.receive() != reply(3, 2, 1):
                pass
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


async def test_a_stream_without_a_hello_ends_and_one_with_it_may_be_silent(mock_clock: MockClock) -> None:
    mock_clock.rate = 1
    port = free_port()
    two = End(2, port, {1: free_port()})
    async with running(two), await dial(port) as stranger, await dial(port) as peer:
        await peer.send_all(HELLO + encode(reply(1)))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(1)
        await wait_all_tasks_blocked()
        mock_clock.jump(HELLO_TIMEOUT_S)
        assert await ended(stranger)
        await peer.send_all(encode(reply(2)))
        with trio.fail_after(PATIENCE_S):
            assert await two.received.receive() == reply(2)


async def test_a_peer_cannot_impersonate_another() -> None:
    port = free_port()
    two = End(2, port, {1: free_port(), 3: free_port()})
    async with running(two):
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(
                encode(Hello(WIRE_VERSION, "tea", 1, 2, "x")) + encode(reply(1)) + encode(reply(2, 3))
            )
            with trio.fail_after(PATIENCE_S):
                assert await two.received.receive() == reply(1)
                with suppress(trio.BrokenResourceError):
                    assert await stream.receive_some(1) == b""
        assert two.received.statistics().current_buffer_used == 0
