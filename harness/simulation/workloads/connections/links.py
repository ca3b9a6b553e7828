"""The workload ``links``: faults of the connections between transports, under traffic.

``mesh`` checks what holds throughout. Each step adds the time within which the transport must react to its fault, and
names the streams that the fault may end. All others must survive it.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import pairwise
from pathlib import Path

import trio

from harness.simulation.runtime.network import ERRORS, Socket
from harness.simulation.workloads.connections.endpoint import ADMIT_S, Endpoint
from harness.simulation.workloads.connections.mesh import LONGEST_PAUSE_S, QUEUE_OVERFLOW, Mesh, connect_mesh
from harness.simulation.workloads.connections.testbed import PROMPT_S, InjectedFailure, Suite, host_of
from impl.storage.errors import StorageFailed
from impl.transport import tcp
from impl.transport.framing import WireMessage
from impl.transport.links import LINGER_S

VANISHED_S = 3.0
"""The time in which keepalive must detect that a peer is gone."""

CORRUPTION_DETECTED = "corrupt peer stream ended"

COVERAGE = (QUEUE_OVERFLOW, CORRUPTION_DETECTED)


async def _traffic(mesh: Mesh, sender: Endpoint, duration_s: float, bursts: int = 4) -> None:
    for _ in range(bursts):
        mesh.burst(sender)
        await trio.sleep(duration_s / bursts)


def _require_ended(mesh: Mesh, stream: Socket, cause: str) -> None:
    mesh.bed.require(stream.closed_s < math.inf, "peer-timeout", f"the socket {stream.route} is still open {cause}")


def _check_backoff(mesh: Mesh, attempts: list[Socket]) -> None:
    """Check that the pauses between attempts double up to their limit, and start over after a lasting connection."""
    failures = 0
    for previous, attempt in pairwise(attempts):
        has_lasted = previous.closed_s - previous.connected_s > tcp.RECONNECT_MAX_S
        failures = 0 if has_lasted else failures + 1
        mean_s = min(tcp.RECONNECT_MIN_S * 2**failures, tcp.RECONNECT_MAX_S)
        pause_s = attempt.opened_s - previous.closed_s
        detail = f"after {failures} failed attempts, a transport pauses for {pause_s:.3f} s instead of about {mean_s} s"
        mesh.bed.require(0.499 * mean_s <= pause_s <= 1.501 * mean_s, "peer-backoff", detail)

    is_trying = mesh.bed.clock.now - attempts[-1].closed_s < LONGEST_PAUSE_S
    mesh.bed.require(is_trying, "peer-reconnect", "a transport has stopped dialing its peer")


# --- the network -----------------------------------------------------------------------------------------------------


async def _flood(mesh: Mesh) -> None:
    sender, _ = mesh.pick("{0} sends more than its links carry")
    await _traffic(mesh, sender, 0.01, bursts=15)


async def _pipeline(mesh: Mesh) -> None:
    """Send a batch at each delivery. The window has then just opened, but a blocked write has not resumed yet."""
    bed = mesh.bed
    sender, receiver = mesh.pick("{0} sends whenever {1} receives")
    check_delivery = receiver.on_message
    sizes = [bed.random.choice((0, bed.window_bytes // 3, bed.window_bytes + 1)) for _ in range(12)]

    def send(size_bytes: int) -> None:
        mesh.send(sender, [mesh.message(sender, receiver.node_id, size_bytes)], is_batch=True)

    def send_next(message: WireMessage) -> None:
        check_delivery(message)
        if sizes:
            send(sizes.pop())

    receiver.on_message = send_next
    for size_bytes in (0, 0, 3 * bed.window_bytes):
        send(size_bytes)
    await trio.sleep(PROMPT_S)
    receiver.on_message = check_delivery


async def _storm(mesh: Mesh, *, fails_calls: bool) -> None:
    """Reset and cut connections at any stage, also in their handshakes."""
    bed = mesh.bed
    random = bed.random
    sender, receiver = mesh.pick("the connections of {0} keep failing")
    mesh.disturb(sender.host)

    with bed.call_sites.arming(sender.host, "socket.", random, limit=30 if fails_calls else 0):
        for _ in range(6 if mesh.has_tls else 24):
            mesh.burst(random.choice((sender, receiver)))
            cut = random.choice(([], [], [], [(sender.host, receiver.host)], [(receiver.host, sender.host)]))
            bed.network.cut(cut)
            await trio.sleep(random.choice((0.0, 0.0005, 0.002, 0.05)))

            if connections := bed.network.connections_of(sender.host):
                random.choice(connections).reset()
            mesh.burst(sender)
            bed.network.heal(cut)
            await trio.sleep(random.choice((0.001, 0.02, 0.03, 0.1, 0.7)))


async def _cut(mesh: Mesh, *, is_long: bool) -> None:
    sender, receiver = mesh.pick("the route from {0} to {1} is cut")
    route = [(sender.host, receiver.host)]
    mesh.bed.network.cut(route)
    if is_long:
        stream = mesh.break_stream(sender, receiver)
        await _traffic(mesh, sender, VANISHED_S + PROMPT_S)
        _require_ended(mesh, stream, f"{VANISHED_S} s after its route was cut")
    else:
        await _traffic(mesh, sender, mesh.bed.around(tcp.SEND_TIMEOUT_S, is_longer=False))
    mesh.bed.network.heal(route)


async def _corrupt(mesh: Mesh, *, bits: range) -> None:
    sender, receiver = mesh.pick("a bit flips between {0} and {1}")
    stream = mesh.break_stream(sender, receiver)
    stream.flips_bit = mesh.bed.random.choice(bits)

    # TLS notices a wrong length only when that much has arrived, which is at most 17 KiB.
    deadline_s = trio.current_time() + tcp.FRAME_TIMEOUT_S + 1
    while stream.closed_s == math.inf and trio.current_time() < deadline_s:
        mesh.send(sender, [mesh.message(sender, receiver.node_id, 2000 if mesh.has_tls else 100)])
        await trio.sleep(1)
    _require_ended(mesh, stream, "long after its data was corrupted")
    receiver.take_lines()
    mesh.bed.cover(CORRUPTION_DETECTED)


# --- the peer --------------------------------------------------------------------------------------------------------


async def _stall(mesh: Mesh, *, is_long: bool) -> None:
    sender, receiver = mesh.pick("{1} stops taking the messages of {0}")
    receiver.stalls_until_s = trio.current_time() + mesh.bed.around(tcp.SEND_TIMEOUT_S, is_longer=is_long)
    stream = mesh.break_stream(sender, receiver) if is_long else None
    for size_bytes in (0, 3 * mesh.bed.window_bytes, mesh.queue_bytes):
        mesh.send(sender, [mesh.message(sender, receiver.node_id, size_bytes)])
        await trio.sleep(0.01)

    await _traffic(mesh, sender, receiver.stalls_until_s - trio.current_time() - 0.01, bursts=7)
    if stream is not None:
        _require_ended(mesh, stream, f"although nothing was read for {tcp.SEND_TIMEOUT_S} s")


async def _restart(mesh: Mesh) -> None:
    sender, receiver = mesh.pick("{1} is killed")
    mesh.disturb(receiver.host)
    stream = sender.stream_to(receiver.node_id)
    before = sender.transport.statistics().links[receiver.node_id]
    receiver.kill()
    await trio.sleep(PROMPT_S)
    _require_ended(mesh, stream, "after its peer has closed it")

    await _traffic(mesh, sender, mesh.bed.random.uniform(1.5, 3))
    _check_backoff(mesh, sender.dials_to(receiver.node_id, stream.opened_s))

    receiver = mesh.start(receiver.node_id)
    await trio.sleep(PROMPT_S)
    await mesh.probe([(sender, receiver), (receiver, sender)])  # a peer that dials in is dialed at once
    after = sender.transport.statistics().links[receiver.node_id]
    mesh.bed.expect("peer-statistics", "the count of connections", after.connections, before.connections + 1)


async def _power_off(mesh: Mesh, *, is_long: bool) -> None:
    """Leave the peers of a transport with half-open connections."""
    bed = mesh.bed
    sender, receiver = mesh.pick("the host of {1} loses power")
    mesh.disturb(receiver.host)
    sockets = [sock for sock in bed.network.connections_of(sender.host) if receiver.host in sock.route]
    started_s = trio.current_time()
    bed.network.power_off(receiver.host)
    receiver.kill()

    if is_long:
        await trio.sleep(VANISHED_S + PROMPT_S)
        for sock in sockets:
            _require_ended(mesh, sock, f"{VANISHED_S} s after its peer has vanished")
        timeout_s = tcp.SECURE_CONNECT_TIMEOUT_S if mesh.has_tls else tcp.CONNECT_TIMEOUT_S
        await trio.sleep(timeout_s)
        waits_s = [round(sock.closed_s - sock.opened_s, 3) for sock in sender.dials_to(receiver.node_id, started_s)]
        bed.expect("peer-timeout", "the seconds of an unanswered attempt to connect", waits_s[:1], [timeout_s])
    await _traffic(mesh, sender, 0.1)
    await _traffic(mesh, mesh.start(receiver.node_id), 0.05)


async def _refuse(mesh: Mesh) -> None:
    sender, receiver = mesh.pick("{1} refuses {0}")
    receiver.unwelcome.add(sender.node_id)
    hellos = len(sender.hellos)
    stream = mesh.break_stream(sender, receiver)
    stream.reset()

    await _traffic(mesh, sender, 1.5, bursts=8)
    mesh.bed.require(sender.hellos[hellos:], "peer-refusal", f"{sender.name} is not told who has refused it")
    _check_backoff(mesh, sender.dials_to(receiver.node_id, stream.opened_s))
    receiver.unwelcome.clear()


# --- addresses and membership ----------------------------------------------------------------------------------------


def _remove_peer(mesh: Mesh, sender: Endpoint, receiver: Endpoint) -> None:
    peers = mesh.peers_of(sender.node_id)
    del peers[receiver.node_id]
    sender.set_peers(peers)


async def _move(mesh: Mesh, *, is_removed_first: bool) -> None:
    sender, receiver = mesh.pick("{1} moves to another address")
    mesh.disturb(receiver.host)
    node_id = receiver.node_id
    started_s = trio.current_time()
    host = host_of(node_id + 10) if receiver.host == host_of(node_id) else host_of(node_id)
    mesh.addresses[node_id] = (host, mesh.addresses[node_id][1])
    receiver = mesh.start(node_id)

    await trio.sleep(1)
    attempts = len(sender.dials_to(node_id, started_s))
    mesh.bed.require(attempts <= 12, "peer-backoff", f"{sender.name} dials a dead address {attempts} times in a second")

    if is_removed_first:
        _remove_peer(mesh, sender, receiver)
    for endpoint in mesh.endpoints.values():
        endpoint.set_peers(mesh.peers_of(endpoint.node_id))
    await trio.sleep(PROMPT_S)
    await mesh.probe([(sender, receiver)])


async def _remove(mesh: Mesh, *, is_long: bool, redials: bool = False) -> None:
    """Remove a peer for a while. It is told so, and is answered for as long as it sends."""
    bed = mesh.bed
    sender, receiver = mesh.pick("{0} removes {1} from its peers")
    hellos = len(receiver.hellos)
    stream = mesh.break_stream(sender, receiver) if is_long else None
    _remove_peer(mesh, sender, receiver)

    await trio.sleep(ADMIT_S / 2)
    if redials:  # while it verifies the notice
        mesh.break_stream(receiver, sender).reset()
        mesh.send(receiver, [mesh.message(receiver, sender.node_id)])
    await trio.sleep(ADMIT_S)
    bed.require(receiver.hellos[hellos:], "peer-removal", f"{receiver.name} is not told of its removal")

    await trio.sleep(bed.around(LINGER_S, is_longer=is_long))
    if stream is not None and not redials:
        _require_ended(mesh, stream, f"{LINGER_S} s after its peer was removed")
        await mesh.probe([(receiver, sender)])
    await mesh.probe([(sender, receiver), (receiver, sender)])
    sender.set_peers(mesh.peers_of(sender.node_id))


async def _use_name(mesh: Mesh) -> None:
    """Dial a name that now and then does not resolve, and whose first address is dead."""
    bed = mesh.bed
    sender, receiver = mesh.pick("{0} dials {1} by name")
    mesh.break_stream(sender, receiver)
    mesh.send(sender, [mesh.message(sender, receiver.node_id, 3 * bed.window_bytes)])  # lost with the old link
    name = "peer.invalid"
    sender.set_peers(mesh.peers_of(sender.node_id) | {receiver.node_id: (name, mesh.addresses[receiver.node_id][1])})

    for has_outage in (True, False, True):
        if has_outage:
            sender.dns.clear()
            await trio.sleep(0.5)
        sender.dns[name] = [host_of(99), receiver.host]
        sender.lookup_s = bed.random.choice((0.0, 0.0, tcp.SECURE_CONNECT_TIMEOUT_S + 0.1))
        await trio.sleep(sender.lookup_s + LONGEST_PAUSE_S)
        sender.lookup_s = 0.0
        await mesh.probe([(sender, receiver)])

        events = [line["event"] for line in sender.take_lines() if line.get("host") == name]
        expected = ["peer name cannot be resolved", "peer name resolves again"] if has_outage else []
        bed.expect("peer-log", f"what {sender.name} logs about the name", events, expected)
        await trio.sleep(tcp.RECONNECT_MAX_S)
        sender.stream_to(receiver.node_id).reset()
    sender.set_peers(mesh.peers_of(sender.node_id))


# --- errors of the node ----------------------------------------------------------------------------------------------


async def _raise_in(mesh: Mesh, *, callback: str, error: Callable[[], Exception], is_fatal: bool) -> None:
    """An error of storage, of an assertion or of delivery ends the transport. Any other ends only its stream."""
    sender, receiver = mesh.pick(f"{callback} raises on {{1}}")
    raised = receiver.failures[callback] = error()
    failed = receiver.transport.statistics().failed_streams
    mesh.break_stream(sender, receiver).reset()
    mesh.break_stream(receiver, sender).reset()
    await trio.sleep(PROMPT_S)
    mesh.send(sender, [mesh.message(sender, receiver.node_id)])
    await trio.sleep(PROMPT_S)

    expected = [raised] if is_fatal else []
    mesh.bed.expect("peer-error", f"the errors that end {receiver.name}", receiver.take_errors(), expected)
    if is_fatal:
        mesh.disturb(receiver.host)
        mesh.start(receiver.node_id)
    else:
        counted = receiver.transport.statistics().failed_streams - failed
        mesh.bed.expect("peer-statistics", "the count of failed streams", counted, 1)


async def _fail_to_listen(mesh: Mesh) -> None:
    bed = mesh.bed
    _, endpoint = mesh.pick("{1} restarts and cannot listen")
    mesh.disturb(endpoint.host)
    for code in ERRORS["listener.bind"]:
        with bed.failing("listener.bind", code):
            endpoint = mesh.start(endpoint.node_id)
            await trio.sleep(0.001)
        errors = endpoint.take_errors()
        bed.expect("peer-error", f"the errors for {code}", list(map(type, errors)), [tcp.AddressUnusable])
        is_blamed = "in use by" in str(errors)
        bed.expect("peer-error", f"whether {code} is blamed on another socket", is_blamed, code == "EADDRINUSE")
    mesh.start(endpoint.node_id)


def _disk_error() -> Exception:
    return StorageFailed("write", Path("pins"), OSError(errno.EIO, "injected"))


_COMMON_STEPS: tuple[Callable[[Mesh], Awaitable[None]], ...] = (
    _flood,
    _pipeline,
    _restart,
    _refuse,
    *(partial(_storm, fails_calls=fails_calls) for fails_calls in (False, True, True)),
    *(partial(step, is_long=is_long) for step in (_cut, _stall, _power_off, _remove) for is_long in (False, True)),
    partial(_remove, is_long=True, redials=True),
    partial(_corrupt, bits=range(64)),
    partial(_corrupt, bits=range(300, 800)),
)

_PLAIN_STEPS: tuple[Callable[[Mesh], Awaitable[None]], ...] = (
    *_COMMON_STEPS,
    _use_name,
    _fail_to_listen,
    partial(_corrupt, bits=range(8, 15)),  # a length that is possible, but never arrives
    *(partial(_move, is_removed_first=is_removed_first) for is_removed_first in (False, True)),
    *(partial(_raise_in, callback=name, error=InjectedFailure, is_fatal=False) for name in ("admit", "introduce")),
    *(partial(_raise_in, callback="admit", error=error, is_fatal=True) for error in (_disk_error, AssertionError)),
    partial(_raise_in, callback="deliver", error=InjectedFailure, is_fatal=True),
)

SUITES = (
    Suite(partial(connect_mesh, has_tls=False), _PLAIN_STEPS, Mesh.check_recovery, 6, (128, 700, 4096)),
    Suite(partial(connect_mesh, has_tls=True), _COMMON_STEPS, Mesh.check_recovery, 6, (700, 4096, 20_000)),
)
