"""Defines the faults of single sockets: calls that fail, and bytes that are corrupted in transit."""

from collections.abc import Mapping
from typing import Any
from weakref import WeakSet

from telegraft.harness.simulation.call_sites import InjectedError
from telegraft.harness.simulation.cluster.machines import PEER_PORT, NodeProcess
from telegraft.harness.simulation.faults.injection import FaultKinds, Injection
from telegraft.harness.simulation.runtime.scheduler import Process
from telegraft.impl.runtime import log_events

MAX_ERRORS = 6

_got_corrupt_bytes: WeakSet[Process] = WeakSet()


def explains(process: NodeProcess, message: str, _fields: Mapping[str, Any]) -> bool:
    """Return whether a log line is the expected complaint about a corrupted frame."""
    return message == log_events.PEER_STREAM_REFUSED and process in _got_corrupt_bytes


async def _fail_calls(injection: Injection) -> None:
    """Make some calls fail on the target's sockets, both to peers and to clients."""
    target = injection.target
    name = injection.target_name

    def note(injected: InjectedError) -> None:
        injection.journal.note("fault", f"{injected.call} fails on {name} with {injected.error}", target.node_id)

    with injection.cluster.call_sites.arming(target.host, "socket.", injection.random, note, limit=MAX_ERRORS) as armed:
        await injection.sustain(f"the sockets of {name} are unreliable", has_effect=lambda: armed.errors)


async def _corrupt(injection: Injection) -> None:
    """Flip a bit in what the target next sends to each peer."""
    connections = injection.cluster.network.connections_of(injection.target.host)
    # The first message of TLS is random and not yet protected, so the effect on it would differ between runs.
    streams = [sock for sock in connections if sock.dialed[1] >= PEER_PORT and sock.written_bytes]
    if not streams:
        return

    for sock in streams:
        assert sock.peer is not None
        sock.flips_bit = injection.random.getrandbits(20)
        _got_corrupt_bytes.add(sock.peer.process)
    try:
        text = f"what {injection.target_name} sends to its peers is corrupted"
        await injection.sustain(text, has_effect=lambda: any(sock.flips_bit is None for sock in streams))
    finally:
        # A corrupt length stalls its stream for longer than a healed cluster has to recover.
        for sock in streams:
            sock.reset()


KINDS: FaultKinds = {
    "socket-errors": _fail_calls,
    "corrupt-bytes": _corrupt,
}
