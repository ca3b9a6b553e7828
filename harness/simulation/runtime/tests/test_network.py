"""Simulated TCP. The tests that take ``run`` also run on the operating system's loopback sockets."""

import math
import socket
import struct
import sys
from contextlib import ExitStack
from random import Random

import pytest
import trio

from telegraft.harness.simulation.runtime.network import LinkConditions, Network
from telegraft.harness.simulation.runtime.scheduler import Process, VirtualClock, run_deterministically
from telegraft.harness.simulation.runtime.socket_options import TCP_NOTSENT_LOWAT, UnsupportedOption

CLIENT, SERVER = "127.0.0.2", "127.0.0.1"
TO_SERVER, TO_CLIENT = [(CLIENT, SERVER)], [(SERVER, CLIENT)]
CONDITIONS = LinkConditions(latency_s=(0.001, 0.01), window_bytes=4096, split_rate=0.5)
SETTLE_S = 0.05
"""Longer than a round trip."""


def set_options(sock, **options):
    for name, value in options.items():
        option = TCP_NOTSENT_LOWAT if name == "TCP_NOTSENT_LOWAT" else getattr(socket, name)
        sock.setsockopt(socket.SOL_SOCKET if name.startswith("SO_") else socket.IPPROTO_TCP, option, value)


class Hosts(ExitStack):
    """A client and a server; real ones if ``network`` is None."""

    def __init__(self, network):
        super().__init__()
        self.network = network
        self.processes = {host: Process(network and network.clock, host) for host in (CLIENT, SERVER)}

    def socket(self, host):
        with self.processes[host].entered():
            sock = self.enter_context(trio.socket.socket())
        set_options(sock, TCP_NODELAY=1, TCP_NOTSENT_LOWAT=2**14)  # as trio's streams do
        return sock

    async def listen(self):
        self.listener = self.socket(SERVER)
        set_options(self.listener, SO_REUSEADDR=1)
        await self.listener.bind((SERVER, 0))
        self.listener.listen()

    async def connect(self):
        client = self.socket(CLIENT)
        await client.connect(self.listener.getsockname())
        return client

    async def pair(self):
        client = await self.connect()
        return client, self.enter_context((await self.listener.accept())[0])


async def with_hosts(test, network):
    if network is not None:
        network.install()
    with Hosts(network) as hosts, trio.fail_after(60 if network is None else 10_000):
        await hosts.listen()
        await test(hosts)


def simulated(test, conditions=CONDITIONS):
    clock = VirtualClock()
    run_deterministically(lambda: with_hosts(test, Network(clock, 1, conditions)), clock, 0)


@pytest.fixture(params=["simulated", "real"])
def run(request):
    return simulated if request.param == "simulated" else lambda test: trio.run(with_hosts, test, None)


async def read_to_end(sock):
    data = b""
    while more := await sock.recv(65536):
        data += more
    return data


async def read_for(sock, time_s):
    data = b""
    with trio.move_on_after(time_s):
        while True:
            data += await sock.recv(65536) or pytest.fail("the stream ended")
    return data


def test_bytes_arrive_in_order_and_then_the_end(run):
    data = Random(0).randbytes(50_000)

    @run
    async def _(hosts):
        client, server = await hosts.pair()
        assert (client.getsockname(), client.getpeername()) == (server.getpeername(), server.getsockname())

        async def send():
            async with trio.SocketStream(client) as stream:
                for start in range(0, len(data), 700):
                    await stream.send_all(data[start : start + 700])

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            assert await read_to_end(server) == data


def test_a_sender_waits_until_the_receiver_reads(run):
    @run
    async def _(hosts):
        (client, server), sent = await hosts.pair(), 0
        while True:
            with trio.move_on_after(SETTLE_S) as waiting:
                sent += await client.send(bytes(1 << 20))
            if waiting.cancelled_caught:
                break
        while sent:
            sent -= len(await server.recv(1 << 20))
        assert await client.send(b"x") == 1
        assert await client.send(b"") == 0


def test_a_half_closed_connection_still_carries_the_other_direction(run):
    @run
    async def _(hosts):
        client, server = await hosts.pair()
        await client.send(b"request")
        client.shutdown(socket.SHUT_WR)
        with pytest.raises(BrokenPipeError):
            await client.send(b"more")
        assert await server.recv(1, socket.MSG_PEEK) == b"r"
        assert await read_to_end(server) == b"request"
        await server.send(b"response")
        server.close()
        assert await read_to_end(client) == b"response"


@pytest.mark.parametrize("cause", ["unread input", "no lingering", "never accepted"])
def test_closing_abruptly_resets_the_connection(run, cause):
    @run
    async def _(hosts):
        client, closing = (await hosts.connect(), hosts.listener) if cause == "never accepted" else await hosts.pair()
        if cause == "unread input":
            await client.send(b"x")
        elif cause == "no lingering":
            closing.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await trio.sleep(SETTLE_S)
        closing.close()
        with pytest.raises(ConnectionResetError):
            await client.recv(1)


def test_the_second_write_to_a_closed_peer_fails(run):
    @run
    async def _(hosts):
        client, server = await hosts.pair()
        server.close()
        assert await client.recv(1) == b""
        await client.send(b"x")
        await trio.sleep(SETTLE_S)
        with pytest.raises(BrokenPipeError):
            await client.send(b"x")


def test_a_port_without_a_listener_refuses(run):
    @run
    async def _(hosts):
        bound = hosts.socket(SERVER)
        await bound.bind((SERVER, 0))
        with pytest.raises(ConnectionRefusedError):
            await hosts.socket(CLIENT).connect(bound.getsockname())


def test_closing_wakes_a_waiting_reader(run):
    @run
    async def _(hosts):
        client, _ = await hosts.pair()

        async def close_soon():
            await trio.sleep(0.01)
            client.close()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(close_soon)
            with pytest.raises(trio.ClosedResourceError):
                await client.recv(1)


def test_nested_cuts_hold_one_direction_until_the_last_heals():
    @simulated
    async def _(hosts):
        client, server = await hosts.pair()
        for data in (b"one ", b"two "):
            hosts.network.cut(TO_SERVER)
            await client.send(data)
        await server.send(b"back")
        assert await read_for(client, 1) == b"back"
        hosts.network.heal(TO_SERVER)
        assert await read_for(server, 1) == b""
        hosts.network.heal(TO_SERVER)
        await client.send(b"three")
        client.close()
        assert await read_to_end(server) == b"one two three"


def test_a_cut_delays_connecting():
    @simulated
    async def _(hosts):
        hosts.network.cut(TO_SERVER)
        hosts.network.clock.call_at(2.5, hosts.network.heal, TO_SERVER)
        await hosts.connect()
        assert 3.0 < trio.current_time() < 3.0 + SETTLE_S


def test_a_reset_does_not_overtake_the_response_before_it():
    @simulated
    async def _(hosts):
        client, server = await hosts.pair()
        hosts.network.cut(TO_CLIENT)
        await server.send(b"response")
        server.close()
        await client.send(b"x")
        assert await read_for(client, 1) == b""
        hosts.network.heal(TO_CLIENT)
        assert await read_to_end(client) == b"response"


@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_host_without_power_is_silent_and_resets_after_its_restart(is_accepted):
    @simulated
    async def _(hosts):
        client = (await hosts.pair())[0] if is_accepted else await hosts.connect()
        hosts.network.power_off(SERVER)
        await client.send(b"x")
        assert await read_for(client, 10) == b""
        hosts.network.power_on(SERVER)
        with pytest.raises(ConnectionResetError):
            await client.recv(1)


@pytest.mark.parametrize("power_off_s", [0.75, 1.25])
def test_segments_behind_data_lost_in_a_power_loss_are_not_delivered(power_off_s):
    async def test(hosts):
        (client, server), network = await hosts.pair(), hosts.network
        network.cut(TO_SERVER)
        network.clock.call_later(power_off_s, network.power_off, CLIENT)
        network.clock.call_later(1.4, network.heal, TO_SERVER)
        await client.send(b"lost")
        await trio.sleep(0.5)
        await client.send(b"in transit until after the cut")
        assert await read_for(server, 10) == b""

    simulated(test, LinkConditions(latency_s=(1.0, 1.0)))


def test_a_paused_process_receives_and_a_killed_one_closes():
    @simulated
    async def _(hosts):
        hosts.processes[SERVER].pause()
        client = await hosts.connect()
        await client.send(b"x")
        await trio.sleep(SETTLE_S)
        hosts.processes[SERVER].resume()
        server, _ = await hosts.listener.accept()
        assert await server.recv(1) == b"x"
        hosts.network.close_all(hosts.processes[SERVER])
        assert await client.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            await hosts.connect()


def test_a_firewall_resets_both_ends():
    @simulated
    async def _(hosts):
        ends = await hosts.pair()
        await ends[0].send(b"in transit")
        ends[0].reset()
        await trio.sleep(SETTLE_S)
        for end in ends:
            with pytest.raises(ConnectionResetError):
                await end.recv(1)


# --- options ---------------------------------------------------------------------------------------------------------

KEEPALIVE = {"SO_KEEPALIVE": 1, "TCP_KEEPIDLE": 2, "TCP_KEEPINTVL": 3, "TCP_KEEPCNT": 4}

if sys.platform == "linux":  # other systems lack some of the options, and count a backlog differently

    @pytest.mark.parametrize(
        ("options", "data", "cut_s", "ends_s"),
        [
            ({"TCP_USER_TIMEOUT": 6000}, b"", 9000, math.inf),
            (KEEPALIVE | {"SO_KEEPALIVE": 0}, b"", 9000, math.inf),
            ({"SO_KEEPALIVE": 1}, b"", 9000, 7875),
            (KEEPALIVE, b"", 9000, 14),
            (KEEPALIVE, b"", 10, math.inf),
            (KEEPALIVE, b"x", 9000, 924.6),
            (KEEPALIVE | {"TCP_USER_TIMEOUT": 6000}, b"", 9000, 8),
            (KEEPALIVE | {"TCP_USER_TIMEOUT": 1}, b"", 9000, 5),
            ({"TCP_USER_TIMEOUT": 6000}, b"x", 9000, 6),
            ({"TCP_USER_TIMEOUT": 6000}, b"x", 5, math.inf),
        ],
    )
    def test_the_options_decide_when_a_cut_ends_a_connection(options, data, cut_s, ends_s):
        @simulated
        async def _(hosts):
            client, _ = await hosts.pair()
            set_options(client, **options)
            hosts.network.cut(TO_SERVER)
            hosts.network.clock.call_later(cut_s, hosts.network.heal, TO_SERVER)
            await client.send(data)

            with trio.move_on_after(cut_s + 100) as waiting, pytest.raises(TimeoutError):
                await client.recv(1)
            ended_s = math.inf if waiting.cancelled_caught else trio.current_time()
            assert ended_s == pytest.approx(ends_s, abs=SETTLE_S)

    @pytest.mark.parametrize("options", [{"TCP_KEEPIDLE": 0}, {"TCP_KEEPCNT": 128}, {"TCP_USER_TIMEOUT": -1}])
    def test_a_value_out_of_range_is_rejected(run, options):
        @run
        async def _(hosts):
            with pytest.raises(OSError, match="Invalid argument"):
                set_options(hosts.listener, **options)

    def test_a_full_backlog_delays_connecting(run):
        @run
        async def _(hosts):
            hosts.listener.listen(1)
            for _ in range(2):
                await hosts.connect()
            await trio.sleep(SETTLE_S)
            with pytest.raises(trio.TooSlowError), trio.fail_after(SETTLE_S):
                await hosts.connect()

            hosts.enter_context((await hosts.listener.accept())[0])
            await hosts.connect()


def test_a_port_with_a_closed_connection_can_be_bound_only_with_reuse(run):
    @run
    async def _(hosts):
        address = hosts.listener.getsockname()
        client, server = await hosts.pair()
        hosts.listener.close()
        server.close()
        assert await client.recv(1) == b""
        client.close()

        successor = hosts.socket(SERVER)
        with pytest.raises(OSError, match="in use"):
            await successor.bind(address)
        set_options(successor, SO_REUSEADDR=1)
        await successor.bind(address)


@pytest.mark.parametrize(("no_delay", "at_once", "later"), [(1, b"abc", b""), (0, b"a", b"bc")])
def test_small_writes_wait_for_an_acknowledgment_without_no_delay(no_delay, at_once, later):
    @simulated
    async def _(hosts):
        client, server = await hosts.pair()
        set_options(client, TCP_NODELAY=no_delay)
        for data in (b"a", b"b", b"c"):
            await client.send(data)
        assert await read_for(server, 0.03) == at_once
        assert await read_for(server, 0.03) == later


@pytest.mark.parametrize(("mark_bytes", "taken_bytes"), [(2**14, 4096), (2**15, 4096 + 2**14), (0, 2**20)])
def test_the_low_water_mark_limits_what_the_kernel_takes(mark_bytes, taken_bytes):
    @simulated
    async def _(hosts):
        client, _ = await hosts.pair()
        set_options(client, TCP_NOTSENT_LOWAT=mark_bytes)
        assert await client.send(bytes(2**20)) == taken_bytes


@pytest.mark.parametrize("is_on", [True, False])
def test_closing_with_a_linger_time_of_zero_discards_unsent_data(is_on):
    @simulated
    async def _(hosts):
        client, server = await hosts.pair()
        set_options(server, SO_LINGER=struct.pack("ii", is_on, 0))
        hosts.network.cut(TO_CLIENT)
        await server.send(b"response")
        await trio.sleep(SETTLE_S)
        server.close()
        hosts.network.heal(TO_CLIENT)

        if is_on:
            with pytest.raises(ConnectionResetError):
                await client.recv(1)
        else:
            assert await read_to_end(client) == b"response"


@pytest.mark.parametrize("options", [{"SO_SNDBUF": 4096}, {"SO_REUSEPORT": 1}, {"SO_LINGER": struct.pack("ii", 1, 5)}])
def test_an_option_that_is_not_simulated_is_raised_and_reported(options):
    @simulated
    async def _(hosts):
        reported = []
        hosts.network.on_unsupported.append(reported.append)
        with pytest.raises(UnsupportedOption) as raised:
            set_options(hosts.listener, **options)
        assert reported == [raised.value]
