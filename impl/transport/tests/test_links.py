"""Links keep the promises of ``mesh`` under any sequence of faults, and react to each kind of fault in time."""

from itertools import pairwise, permutations

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.cluster.tls import AUTHORITY, certified_name, write_files
from telegraft.harness.simulation.runtime.certificates import Certificate
from telegraft.harness.simulation.runtime.network import ERRORS
from telegraft.impl.tests.budget import examples
from telegraft.impl.transport import tcp
from telegraft.impl.transport.links import LINGER_S
from telegraft.impl.transport.peer_tls import PeerSecurity
from telegraft.impl.transport.tests.mesh import LONGEST_PAUSE_S, NODES, UNKNOWN_NODE, connected_mesh
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, host_of, is_closed, run_virtually
from telegraft.impl.transport.tests.simulated_peers import ADMIT_S, address_of
from telegraft.impl.transport.tls.certificates import CertificateFiles
from telegraft.impl.transport.tls.tests.authority import CLUSTER

pytestmark = pytest.mark.long

VANISHED_S = 3.0
"""The time in which a node must detect that a peer is gone."""

SIZES = (0, 0.5, 0.5 + 1e-9, 1.1)
"""Two halves just fit into a queue, but not with one more byte."""


@pytest.fixture(scope="module", params=[(), NODES], ids=["plain", "TLS"])
def securities(request, tmp_path_factory):
    """The simulator's certificates give handshakes of a fixed size, so that runs repeat."""
    by_node = {}
    for node_id in request.param:
        certificate = Certificate(f"node {node_id}", AUTHORITY, (certified_name(CLUSTER, node_id),))
        files = CertificateFiles(*write_files(tmp_path_factory.mktemp("node"), certificate))
        by_node[node_id] = PeerSecurity(files, CLUSTER, node_id, allow_plain=False)
    return by_node


without_tls = pytest.mark.parametrize("securities", [()], ids=["plain"], indirect=True)


@pytest.fixture
async def mesh(securities):
    async with connected_mesh(securities) as mesh:
        yield mesh


# --- any sequence of faults ------------------------------------------------------------------------------------------

SOCKET_ERRORS = [(call, error) for call, errors in ERRORS.items() if call.startswith("socket.") for error in errors]

faults = st.one_of(
    st.tuples(st.sampled_from(["none", "reset", "restart", "power off", "remove", "add"]), st.none()),
    st.tuples(st.sampled_from(["cut", "stall"]), st.sampled_from([0.002, 0.5, 2.2, 4.0])),
    st.tuples(st.just("fail"), st.sampled_from(SOCKET_ERRORS)),
)
steps = st.tuples(
    st.sampled_from(list(permutations(NODES, 2))),
    faults,
    st.lists(st.sampled_from(SIZES), max_size=4),
    st.booleans(),
    st.sampled_from([0.0, 0.0005, 0.002, 0.02, 0.03, 0.1, 0.7, 2.1]),
)


def inject(mesh, source, target, fault):
    match fault:
        case "reset", _:
            mesh.disturb(source, target)
            for sock in mesh.nodes[source].dials_to(target)[-1:]:
                if sock.peer is not None:
                    sock.reset()
        case "restart", _:
            mesh.start(target)
        case "power off", _:
            mesh.network.power_off(host_of(target))
            mesh.start(target)
        case "remove", _:
            mesh.disturb(source, target)
            mesh.nodes[source].set_peers(mesh.peers_of(source, without=target))
        case "add", _:
            mesh.nodes[source].set_peers(mesh.peers_of(source))
        case "cut", duration_s:
            mesh.disturb(source, target)
            routes = [(host_of(source), host_of(target))]
            mesh.network.cut(routes)
            mesh.network.clock.call_later(duration_s, mesh.network.heal, routes)
        case "stall", duration_s:
            mesh.disturb(target)
            mesh.nodes[target].stalls_until_s = trio.current_time() + duration_s
        case "fail", (call, error):
            mesh.disturb()
            mesh.hosts.errors.setdefault(call, []).append(error)


@settings(max_examples=examples(12))
@given(st.lists(steps, min_size=1, max_size=40), st.sampled_from([700, 4096, 20_000]), st.integers(0, 99))
def test_links_deliver_in_order_report_losses_and_recover(securities, steps, window_bytes, seed):
    async def main():
        async with connected_mesh(securities, window_bytes, seed) as mesh:
            for (source, target), fault, sizes, is_batch, wait_s in steps:
                inject(mesh, source, target, fault)
                mesh.send(source, *((target, size) for size in sizes), is_batch=is_batch)
                await trio.sleep(wait_s)
                for node in mesh.nodes.values():
                    node.transport.check_invariants()

            await trio.sleep(4.0)  # until the last cut or stall is over
            mesh.hosts.errors.clear()
            for node_id, node in mesh.nodes.items():
                node.set_peers(mesh.peers_of(node_id))

    run_virtually(main, seed)


# --- the network -----------------------------------------------------------------------------------------------------


async def flood(mesh, duration_s):
    """Make node 1 send more than its links carry."""
    for is_batch in (False, True):
        for size in SIZES:
            mesh.send(1, (2, 0.5), (UNKNOWN_NODE, 0), (3, size), (2, size), (2, 0), is_batch=is_batch)
            await trio.sleep(duration_s / (2 * len(SIZES)))


async def test_batch_does_not_overtake_a_write_that_is_about_to_resume(mesh, virtual_clock):
    """At each delivery the window has just opened, but the blocked write has not resumed yet."""
    check_delivery = mesh.nodes[2].on_message
    sizes = [0, 0.2, 0.6] * 4

    def send_next(message):
        check_delivery(message)
        if sizes:
            mesh.send(1, (2, sizes.pop()), is_batch=True)

    mesh.nodes[2].on_message = send_next
    for size in (0, 0, 2.5):
        mesh.send(1, (2, size), is_batch=True)
    await trio.sleep(PROMPT_S)
    assert sizes == []


async def test_link_recovers_from_every_error_of_a_socket_call(mesh, virtual_clock):
    mesh.disturb()
    for call, error in SOCKET_ERRORS:
        mesh.hosts.errors = {call: [error]}
        mesh.nodes[1].stream_to(2).reset()
        await trio.sleep(2 * LONGEST_PAUSE_S)
        await mesh.check_delivers(1, 2)


@without_tls
async def test_streams_survive_a_short_cut(mesh, virtual_clock):
    routes = [(host_of(1), host_of(2)), (host_of(2), host_of(1))]
    mesh.network.cut(routes)
    await flood(mesh, 0.9 * tcp.SEND_TIMEOUT_S)
    mesh.network.heal(routes)


async def test_vanished_peer_is_given_up_on_busy_idle_and_new_streams(mesh, virtual_clock):
    sockets = [sock.peer for sock in mesh.nodes[2].sockets]
    started_s = trio.current_time()
    mesh.network.power_off(host_of(2))
    mesh.kill(2)
    mesh.send(1, (2, 0))  # too little to fill a buffer, but it suspends keepalive
    await trio.sleep(VANISHED_S + PROMPT_S)
    assert all(map(is_closed, sockets))

    timeout_s = tcp.SECURE_CONNECT_TIMEOUT_S if mesh.securities else tcp.CONNECT_TIMEOUT_S
    await flood(mesh, timeout_s)
    attempt = mesh.nodes[1].dials_to(2, started_s)[0]
    assert attempt.closed_s - attempt.opened_s == pytest.approx(timeout_s)
    mesh.start(2)


@pytest.mark.parametrize("bit", [0, 14, 28, 40, 500], ids="bit {}".format)
async def test_corrupt_stream_ends_and_is_replaced(mesh, bit, virtual_clock):
    """Bits 14 and 28 give a frame or a TLS record a length that is possible, but does not arrive for a long time."""
    stream = mesh.doomed_stream(1, 2)
    stream.flips_bit = bit
    for _ in range(10):
        mesh.send(1, (2, 0.25))
        await trio.sleep((tcp.FRAME_TIMEOUT_S + PROMPT_S) / 10)
    assert is_closed(stream)
    assert all(line["log_level"] == "warning" for line in mesh.hosts.take_log())


# --- the peer --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("share", [0.9, 1.1])
async def test_peer_that_stops_reading_is_given_up_at_the_timeout(mesh, share, virtual_clock):
    stream = mesh.doomed_stream(1, 2)
    stall_s = share * tcp.SEND_TIMEOUT_S
    mesh.nodes[2].stalls_until_s = trio.current_time() + stall_s
    for size in (0, 1.5, 1):
        mesh.send(1, (2, size))
        await trio.sleep(0.01)
    await flood(mesh, stall_s)
    assert is_closed(stream) == (share > 1)


async def check_backoff(mesh, stream):
    """Check that the pauses between dials start short, grow to about their limit, and vary."""
    await flood(mesh, 16 * tcp.RECONNECT_MAX_S)
    attempts = mesh.nodes[1].dials_to(2, stream.opened_s)
    pauses_s = [attempt.opened_s - previous.closed_s for previous, attempt in pairwise(attempts)]
    assert min(pauses_s) >= tcp.RECONNECT_MIN_S / 4
    assert pauses_s[0] <= 2 * tcp.RECONNECT_MIN_S
    assert pauses_s[1] < tcp.RECONNECT_MAX_S / 2
    assert min(pauses_s[-5:]) >= tcp.RECONNECT_MAX_S / 4
    assert max(*pauses_s, trio.current_time() - attempts[-1].closed_s) <= LONGEST_PAUSE_S
    assert pauses_s[-1] != pytest.approx(pauses_s[-2])


async def test_stopped_peer_is_dialed_with_backoff_and_at_once_when_it_dials_in(mesh, virtual_clock):
    stream = mesh.nodes[1].stream_to(2)
    mesh.kill(2)
    await trio.sleep(PROMPT_S)
    assert is_closed(stream)
    await check_backoff(mesh, stream)

    mesh.start(2)
    await trio.sleep(PROMPT_S)
    assert [mesh.nodes[source].links[2].connections for source in (1, 3)] == [2, 2]


@without_tls
async def test_refused_node_learns_by_whom_and_backs_off_until_a_stream_has_lasted(mesh, virtual_clock):
    for _ in range(2):
        hellos = len(mesh.nodes[1].hellos)
        mesh.nodes[2].unwelcome.add(1)
        stream = mesh.doomed_stream(1, 2)
        stream.reset()
        await check_backoff(mesh, stream)
        assert {hello.source for hello in mesh.nodes[1].hellos[hellos:]} == {2}

        mesh.nodes[2].unwelcome.clear()
        await mesh.check_recovery()


# --- addresses and membership ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_removed_first", [False, True])
@without_tls
async def test_link_follows_a_peer_that_moves(mesh, is_removed_first, virtual_clock):
    started_s = trio.current_time()
    mesh.addresses[2] = (host_of(12), address_of(2)[1])
    mesh.start(2)
    await trio.sleep(1)
    assert len(mesh.nodes[1].dials_to(2, started_s)) < 0.5 / tcp.RECONNECT_MIN_S  # although the peer has dialed in

    if is_removed_first:
        mesh.nodes[1].set_peers(mesh.peers_of(1, without=2))
    for node_id, node in mesh.nodes.items():
        node.set_peers(mesh.peers_of(node_id))
    await trio.sleep(PROMPT_S)
    await mesh.check_delivers(1, 2)


@pytest.mark.parametrize(("share", "redials"), [(0.8, False), (1.1, False), (1.1, True)])
async def test_removed_peer_is_told_so_and_answered_for_as_long_as_it_sends(mesh, share, redials, virtual_clock):
    stream = mesh.doomed_stream(1, 2) if share > 1 else mesh.nodes[1].stream_to(2)
    hellos = len(mesh.nodes[2].hellos)
    mesh.nodes[1].set_peers(mesh.peers_of(1, without=2))
    await trio.sleep(ADMIT_S / 2)
    if redials:  # while it verifies the notice
        mesh.doomed_stream(2, 1).reset()
        mesh.send(2, (1, 0))
    await trio.sleep(ADMIT_S)
    assert len(mesh.nodes[2].hellos) == hellos + 1

    await trio.sleep(share * LINGER_S)
    assert is_closed(stream) == (share > 1)
    assert (2 in mesh.nodes[1].links) == (share < 1 or redials)
    await mesh.check_delivers(2, 1)
    await mesh.check_delivers(1, 2)
    mesh.nodes[1].set_peers(mesh.peers_of(1))


@without_tls
async def test_name_is_resolved_at_each_dial_and_each_outage_is_logged_once(mesh, virtual_clock):
    node = mesh.nodes[1]
    mesh.doomed_stream(1, 2)
    mesh.send(1, (2, 1.5))  # lost with the old link
    node.set_peers(mesh.peers_of(1) | {2: ("peer.invalid", address_of(2)[1])})

    for has_outage, lookup_s in (True, 0), (False, 2 * tcp.SECURE_CONNECT_TIMEOUT_S), (True, 0):
        node.lookup_s = lookup_s
        if has_outage:
            node.dns.clear()
            await trio.sleep(0.5)
        node.dns["peer.invalid"] = [host_of(99), host_of(2)]  # the first address is dead
        await trio.sleep(lookup_s + 2 * LONGEST_PAUSE_S)
        await mesh.check_delivers(1, 2)

        logged = [(line["log_level"], line["peer"], line["host"]) for line in mesh.hosts.take_log()]
        assert logged == [(level, 2, "peer.invalid") for level in ("warning", "info") if has_outage]
        node.stream_to(2).reset()
