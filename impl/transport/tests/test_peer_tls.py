"""TLS between nodes on loopback: authentication, log messages, and migration from plaintext."""

import select
import socket
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import structlog
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.raft.messages import AppendEntries, Entry
from telegraft.impl.runtime import event_loop
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.transport.framing import FrameReader, encode
from telegraft.impl.transport.peer_tls import PeerSecurity, node_name
from telegraft.impl.transport.tcp import SEND_TIMEOUT_S, NotAdmitted
from telegraft.impl.transport.tests.endpoints import HELLO, PATIENCE_S, End, dial, free_port, reply, running
from telegraft.impl.transport.tls.tests.authority import CLUSTER, files_of_node


def security(folder, node_id, *, allow_plain=False, **more):
    return PeerSecurity(files_of_node(folder, node_id, **more), CLUSTER, node_id, allow_plain=allow_plain)


@asynccontextmanager
async def pair(one, two):
    """Nodes 1 and 2, with their TLS or None."""
    ports = {1: free_port(), 2: free_port()}
    ends = (End(1, ports[1], {2: ports[2]}, security=one), End(2, ports[2], {1: ports[1]}, security=two))
    async with running(*ends):
        yield ends


async def talk(one, two):
    """Have both nodes reach each other."""
    with trio.fail_after(PATIENCE_S):
        for sender, receiver, message in ((one, two, reply(1)), (two, one, reply(2, 2, 1))):
            await sender.send_when_up(message)
            assert await receiver.received.receive() == message


async def until_logged(said, **wanted):
    """Wait until the log has a warning whose fields contain these values."""

    def matches(line):
        return line["log_level"] == "warning" and all(value in line.get(field, "") for field, value in wanted.items())

    with trio.move_on_after(PATIENCE_S):
        while not any(map(matches, said)):
            await trio.sleep(0.01)
    assert any(map(matches, said)), said


async def test_peers_talk_over_tls(tmp_path):
    async with pair(security(tmp_path, 1), security(tmp_path, 2)) as (one, two):
        await talk(one, two)
        await one.send_when_up(reply(0))
        for number in range(1, 500):
            assert one.network.send(reply(number))
        with trio.fail_after(PATIENCE_S):
            for number in range(500):
                assert await two.received.receive() == reply(number)


async def test_heartbeat_over_tls_is_delivered_ahead_of_waiting_clients(tmp_path, monkeypatch):
    """A client's work is a jump of the loop's clock. The first client sends the heartbeat."""
    request_s = 0.003
    order = []
    clock = SimpleNamespace(perf_counter=lambda: len(order) * request_s)
    requests_arrive = trio.Event()

    async def deliver(_message):
        order.append("heartbeat")

    async def client():
        await requests_arrive.wait()
        if not order:
            one.network.send_together([reply(3)])
            assert select.select([two.network._inbound[1].reader.stream._inner.socket], [], [], PATIENCE_S)[0]
        order.append("client")

    async with pair(security(tmp_path, 1), security(tmp_path, 2)) as (one, two), trio.open_nursery() as clients:
        await talk(one, two)
        two.network._deliver = deliver
        for _ in range(100):
            clients.start_soon(client)
        await wait_all_tasks_blocked()
        monkeypatch.setattr(event_loop, "time", clock)
        event_loop._current_loop()._urgent_at_s = 0.0
        requests_arrive.set()
    assert "heartbeat" in order[: int(event_loop.URGENT_INTERVAL_S / request_s) + 2]


async def test_round_trips_over_tls_take_no_step_of_trio(tmp_path):
    round_trips = 50
    steps = []
    done = trio.Event()

    class Steps(trio.abc.Instrument):
        def before_task_step(self, task):
            steps.append(task.name)

    async def answer(end, message):
        if message == reply(round_trips, 2, 1):
            done.set()
        else:
            end.network.send_together([next(conversation)])

    conversation = (reply(number, *route) for number in range(1, round_trips + 1) for route in ((1, 2), (2, 1)))
    async with pair(security(tmp_path, 1), security(tmp_path, 2)) as (one, two):
        await talk(one, two)
        await wait_all_tasks_blocked()
        for end in (one, two):
            end.network._deliver = partial(answer, end)
        trio.lowlevel.add_instrument(Steps())
        one.network.send_together([next(conversation)])
        with trio.fail_after(PATIENCE_S):
            await done.wait()
        assert [name for name in steps if name.startswith("telegraft.impl.transport.tcp")] == []


@pytest.mark.parametrize("is_admitted", [True, False])
async def test_peer_with_the_tls_stream_of_earlier_releases_is_heard_or_told_of_its_refusal(tmp_path, is_admitted):
    async def admit(_hello):
        if not is_admitted:
            raise NotAdmitted

    two = End(2, port := free_port(), {1: free_port()}, admit=admit, security=security(tmp_path, 2))
    context = security(tmp_path, 1).certificates.current.dialing
    async with running(two), await dial(port) as carrier:
        stream = trio.SSLStream(carrier, context, server_hostname=node_name(CLUSTER, 2), https_compatible=True)
        await stream.send_all(HELLO + encode(reply(1)))
        with trio.fail_after(PATIENCE_S):
            if is_admitted:
                assert await two.received.receive() == reply(1)
            else:
                assert [hello.source for hello in FrameReader().feed(await stream.receive_some())] == [2]
                assert stream.getpeercert()
                assert await stream.receive_some() == b""


async def test_a_node_of_another_ca_is_refused_and_both_sides_log_the_cause(tmp_path):
    with structlog.testing.capture_logs() as said:
        async with pair(security(tmp_path, 1), security(tmp_path, 2, ca="theirs")) as (one, two):
            for who in ("node 1", "node 2"):
                await until_logged(said, who=who, reason="certificate")
            await until_logged(said, who="127.0.0.1", reason="unknown ca")
            assert not one.network.send(reply(1))
            assert two.received.statistics().current_buffer_used == 0


@pytest.mark.long
@pytest.mark.parametrize("ours", [None, "mixed"])
async def test_a_cluster_can_be_changed_to_tls_while_it_runs(tmp_path, ours):
    """A node that allows both talks with one that has no TLS yet, one like itself, and one that has only TLS."""
    mixed = partial(security, tmp_path, 2, allow_plain=True)
    first = None if ours is None else security(tmp_path, 1, allow_plain=True)
    async with pair(first, mixed()) as ends:
        await talk(*ends)
    async with pair(security(tmp_path, 1), mixed()) as ends:
        await talk(*ends)


async def test_a_plaintext_peer_is_refused_and_both_sides_log_the_cause(tmp_path):
    with structlog.testing.capture_logs() as said:
        async with pair(None, security(tmp_path, 2)) as (one, two):
            one.network.send(reply(1))
            await until_logged(said, who="127.0.0.1", reason="peer_allow_plain")
            await until_logged(said, who="node 1", reason="TLS")
            await until_logged(said, error="TLS")
            assert two.received.statistics().current_buffer_used == 0


async def test_a_peer_that_stops_reading_is_given_up(tmp_path, mock_clock):
    """It has shaken hands, and takes nothing more once the kernel's buffers are full."""
    large = AppendEntries(0, 1, 2, 1, 0, 0, (Entry(1, 1, bytes(DEFAULT_LIMITS.peer_queue_bytes // 8)),), 0, 1)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    listener.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    one = End(1, free_port(), {2: listener.socket.getsockname()[1]}, security=security(tmp_path, 1))
    async with listener, trio.open_nursery() as nursery:
        await nursery.start(one.network.run)
        async with security(tmp_path, 2).accepted(await listener.accept()) as stream:
            assert await stream.receive()
            for _ in range(7):
                assert one.network.send(large)
            await wait_all_tasks_blocked()
            assert one.lost == []
            mock_clock.jump(SEND_TIMEOUT_S)
            while one.lost != [2]:
                await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("cluster", ["two words", "empty..part", "x" * 64])
def test_a_cluster_name_that_no_certificate_can_have_is_rejected(tmp_path, cluster):
    with pytest.raises(ConfigError):
        PeerSecurity(files_of_node(tmp_path, 1), cluster, 1, allow_plain=False)
