"""Nodes with addresses of their own, datagrams under link faults, and ports that concurrent runs do not share."""

import os
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from telegraft.harness.cluster.network import ports
from telegraft.harness.systems.clusters import shared_proxies
from telegraft.harness.systems.clusters.system_cluster import prepare
from telegraft.harness.systems.registry import load
from telegraft.harness.systems.system import HOST

Gossip = load(str(Path(__file__).with_name("gossip_system.py")))

SCRIPTED = """
import os, sys
from socket import *
def udp(*address):
    made = socket(type=SOCK_DGRAM)
    made.bind(address or ("", 0))
    return made
with open("script", "rb+", buffering=0) as script:
    for line in script:
        exec(line)
        os.write(1, b".")
"""


class Scripted(Gossip):
    """Its nodes execute the lines that a test gives them."""

    def commands(self, site):
        subprocess.run(["mkfifo", site.directory / "script"], check=True)
        return [[sys.executable, "-I", "-S", "-c", SCRIPTED]]


@asynccontextmanager
async def running(system, folder, nodes=3):
    cluster = await prepare(system, folder, nodes)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        try:
            with trio.fail_after(60):
                await cluster.start()
                yield cluster
        finally:
            await cluster.stop()
            nursery.cancel_scope.cancel()


@pytest.fixture(autouse=True)
def frequent_polls(monkeypatch):
    monkeypatch.setattr(shared_proxies, "BYPASS_POLL_S", 0.05)


async def until(condition):
    while not condition():
        await trio.sleep(0.01)


async def do(cluster, node, line):
    """Let a scripted node execute a line, in which REAL and PUBLIC are node 1's gossip addresses."""
    site, first = cluster.sites[node], cluster.sites[1]
    line = line.replace("REAL", str((first.bind_host, first.bind["gossip"])))
    line = line.replace("PUBLIC", str((first.advertise_host, first.advertise["gossip"])))
    done = site.log.read_text() + "."
    await trio.Path(site.directory / "script").write_text(line + "\n")
    await until(lambda: site.log.read_text() == done or cluster.nodes[node].note_crash())
    assert site.log.read_text() == done


async def ask(cluster, node, f, value=None):
    def call():
        with Gossip().connect(cluster.sites[node]) as connection:
            return Gossip().ask(connection, f, "key", value)

    while True:
        with suppress(OSError, ValueError):  # it is starting
            return await trio.to_thread.run_sync(call)
        await trio.sleep(0.02)


async def spreads(cluster, value, node):
    while value not in await ask(cluster, node, "read"):
        await trio.sleep(0.02)


def dropped(cluster, source, target):
    return cluster.links.routes[source, target, "gossip"].statistics().datagrams_dropped


async def blocked(cluster, *pairs):
    """Wait until these links have dropped several more rounds of gossip."""
    before = {pair: dropped(cluster, *pair) for pair in pairs}
    await until(lambda: all(dropped(cluster, *pair) >= count + 4 for pair, count in before.items()))


@pytest.mark.long
@pytest.mark.parametrize("own_addresses", [True, False])
async def test_partitions_stop_gossip_and_healing_or_a_restart_resumes_it(own_addresses, tmp_path):
    system = Gossip()
    system.own_addresses = own_addresses
    async with running(system, tmp_path) as cluster:
        links = cluster.links
        links.cut("one way", [(1, 2), (1, 3)])
        await ask(cluster, 1, "add", 1)
        await ask(cluster, 2, "add", 2)
        await spreads(cluster, 2, 1)
        await blocked(cluster, (1, 2), (1, 3))
        assert await ask(cluster, 2, "read") == [2]
        assert links.has_blocked_peer_traffic

        links.cut("partial", [(1, 2), (2, 1)])
        links.cut("another port", [(1, 3), (3, 2)], ports=["client"])
        links.heal("one way", reset=False)
        await spreads(cluster, 1, 2)  # through node 3
        await blocked(cluster, (1, 2), (2, 1))

        await cluster.nodes[3].kill()
        await cluster.start()
        await spreads(cluster, 1, 3)
        assert links.bypasses == set()


@pytest.mark.long
async def test_a_node_that_gossips_past_the_proxy_is_noticed_among_proxied_datagrams(tmp_path):
    async with running(Gossip(chosen={"leak": "true"}), tmp_path) as cluster:
        await until(lambda: cluster.links.has_carried(["gossip"]))
        await until(lambda: cluster.links.bypasses)
        port = cluster.sites[1].bind["gossip"]
        assert cluster.links.bypasses <= {(0, node, f"UDP port {port}") for node in (1, 2)}


@pytest.mark.long
@pytest.mark.parametrize("own_addresses", [True, False])
async def test_a_request_from_any_socket_and_its_reply_belong_to_the_senders_node(own_addresses, tmp_path):
    system = Scripted()
    system.own_addresses = own_addresses
    async with running(system, tmp_path) as cluster:
        await do(cluster, 1, "s = udp(*REAL)")
        await do(cluster, 2, "c = udp(); c.sendto(b'request', PUBLIC)")
        await do(cluster, 1, f"_, asker = s.recvfrom(9); assert asker[0] == {cluster.sites[2].advertise_host!r}")
        cluster.links.cut("replies", [(1, 2)])
        await do(cluster, 1, "s.sendto(b'lost', asker)")
        await until(lambda: dropped(cluster, 2, 1) == 1)
        cluster.links.heal("replies", reset=False)
        await do(cluster, 1, "s.sendto(b'reply', asker)")
        await do(cluster, 2, "assert c.recvfrom(9) == (b'reply', PUBLIC)")
        await trio.sleep(0.3)
        assert cluster.links.bypasses == set()


@pytest.mark.long
async def test_senders_that_close_their_sockets_at_once_are_reported(tmp_path):
    async with running(Scripted(), tmp_path, nodes=2) as cluster:
        first = cluster.sites[1]
        for _ in range(shared_proxies.MAX_UNATTRIBUTED + 1):
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                sender.sendto(b"x", (first.advertise_host, first.advertise["gossip"]))
        await until(lambda: cluster.links.bypasses)
        assert cluster.links.bypasses == {(0, 1, f"UDP port {first.bind['gossip']}")}


@pytest.mark.long
async def test_with_own_addresses_tcp_comes_from_the_advertised_host_and_a_direct_connection_is_named(tmp_path):
    async with running(Scripted(), tmp_path) as cluster:
        first, second, _ = cluster.sites.values()
        assert first.bind == first.advertise == second.bind
        assert (second.host_of(1), second.host_of(2)) == (first.advertise_host, second.bind_host)
        await do(cluster, 1, "s = create_server(REAL)")
        await do(cluster, 2, "c = socket()")
        await do(cluster, 2, "while c.connect_ex(PUBLIC): c = socket()")
        await do(cluster, 1, f"a, (host, _) = s.accept(); assert host == {second.advertise_host!r}")
        with pytest.raises(ConnectionRefusedError):  # node 2 does not listen
            socket.create_connection((second.advertise_host, second.advertise["gossip"]))
        await do(cluster, 3, "c = create_connection(REAL)")
        await until(lambda: cluster.links.bypasses)
        assert cluster.links.bypasses == {(3, 1, "gossip")}


@pytest.mark.long
async def test_two_clusters_share_no_address(tmp_path):
    async with running(Scripted(), tmp_path / "a", 2) as one, running(Scripted(), tmp_path / "b", 2) as other:
        sites = [*one.sites.values(), *other.sites.values()]
        assert len({HOST, *(host for site in sites for host in (site.bind_host, site.advertise_host))}) == 9


@pytest.mark.long
def test_reserved_port_is_not_given_to_another_process():
    (port,) = ports.free_ports(1)
    code = f"from telegraft.harness.cluster.network import ports as p; p.LOWEST_PORT = {port}"
    code += f"; p.ephemeral_start = lambda: {port + 1}"
    other = subprocess.run([sys.executable, "-P", "-c", f"{code}; p.free_ports(1)"], capture_output=True, check=False)
    assert b"fewer than 1 ports are free" in other.stderr


def test_reservations_are_bounded_and_avoid_udp_sockets():
    (port,) = ports.free_ports(1)
    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind((HOST, port))
        os.close(ports._reservations.pop())
        assert not ports._reserve(port, HOST)
    for _ in range(3):
        ports.free_ports(ports.MAX_RESERVED // 2)
    assert len(ports._reservations) == ports.MAX_RESERVED


def tcp_addresses(cluster):
    """Return the real address of node 1's client port, and the addresses at which node 2 can reach it."""
    site = cluster.sites[1]
    port = site.bind["client"]
    return (site.bind_host, port), [
        (site.advertise_host, site.advertise["client"]),
        (cluster.sites[2].host_of(1), port),
    ]


@pytest.mark.long
@pytest.mark.parametrize("own_addresses", [True, False])
async def test_proxy_forwards_to_a_new_port_resets_at_a_closed_one_and_refuses_after_a_kill(own_addresses, tmp_path):
    system = Scripted()
    system.own_addresses = own_addresses
    async with running(system, tmp_path, nodes=2) as cluster:
        real, proxies = tcp_addresses(cluster)
        for proxy in proxies:
            await do(cluster, 1, f"s = create_server({real}); c = create_connection({proxy}); s.accept(); s.close()")
            await do(cluster, 2, f"import errno, select; c = socket(); error = c.connect_ex({proxy})")
            await do(cluster, 2, "select.select([c], [], []); error = error or c.getsockopt(SOL_SOCKET, SO_ERROR)")
            await do(cluster, 2, "assert error == errno.ECONNRESET, error")

        await cluster.nodes[1].kill()
        for proxy in proxies:
            await do(cluster, 2, f"assert socket().connect_ex({proxy}) == errno.ECONNREFUSED")


@pytest.mark.long
async def test_adapter_is_refused_until_a_starting_node_listens(tmp_path):
    async with running(Scripted(), tmp_path, nodes=2) as cluster:
        real, (proxy, _) = tcp_addresses(cluster)
        with pytest.raises(ConnectionRefusedError):
            await trio.to_thread.run_sync(socket.create_connection, proxy)

        with socket.create_server(real):
            socket.create_connection(proxy).close()
