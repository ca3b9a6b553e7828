"""Defines the faults of the network."""

from collections.abc import Iterable
from functools import partial
from itertools import product

from telegraft.harness.simulation.cluster.machines import Machine
from telegraft.harness.simulation.faults.injection import (
    FaultKinds,
    Injection,
    ids_of,
)
from telegraft.harness.simulation.runtime.network import Route


def _hosts(machines: Iterable[Machine]) -> list[str]:
    return [machine.host for machine in machines]


async def _cut(
    injection: Injection, near: list[str], far: list[str], text: str, *, outbound: bool, inbound: bool
) -> None:
    """Cut the network between two sets of hosts for the fault's duration, and record ``text`` in the journal.

    ``outbound`` blocks the traffic from ``near`` to ``far``, and ``inbound`` the traffic from ``far`` to ``near``.
    """
    routes: list[Route] = []
    if outbound:
        routes += product(near, far)
    if inbound:
        routes += product(far, near)
    if not routes:
        return

    injection.cluster.network.cut(routes)
    try:
        await injection.sustain(text, f"the cut at {injection.target_name} heals")
    finally:
        injection.cluster.network.heal(routes)


async def _isolate(injection: Injection) -> None:
    text = f"{injection.target_name} is cut off from the other nodes"
    await _cut(injection, [injection.target.host], _hosts(injection.others()), text, outbound=True, inbound=True)


async def _sever(injection: Injection) -> None:
    """Isolate a node and reset its connections to the others, so that what they send meanwhile never arrives."""
    for sock in injection.cluster.network.connections_of(injection.target.host):
        _, remote_host = sock.route
        if remote_host in _hosts(injection.cluster.machines.values()):
            sock.reset()
    await _isolate(injection)


async def _split(injection: Injection, *, bridges: int) -> None:
    """Partition the cluster into two halves. ``bridges`` is the number of nodes that can still reach both."""
    others = injection.others()
    machines = [injection.target, *others[bridges:]]
    near = machines[: len(machines) // 2]
    far = machines[len(machines) // 2 :]

    text = f"the network splits between nodes {ids_of(near)} and {ids_of(far)}"
    if bridges:
        text += f", and only node {ids_of(others[:bridges])} reaches both"
    await _cut(injection, _hosts(near), _hosts(far), text, outbound=True, inbound=True)


async def _cut_one_way(injection: Injection, *, peers: int | None, outward_share: float = 0.5) -> None:
    """Block one direction of the traffic between the target and ``peers`` other nodes (all of them if None)."""
    far = injection.others()[:peers]
    outbound = injection.random.random() < outward_share
    text = f"{injection.target_name} cannot {'send to' if outbound else 'hear'} node {ids_of(far)}"
    await _cut(injection, [injection.target.host], _hosts(far), text, outbound=outbound, inbound=not outbound)


async def _cut_clients(injection: Injection) -> None:
    """Block one direction of the traffic between the target and the clients that are connected to it."""
    connected = {sock.route[1] for sock in injection.cluster.network.connections_of(injection.target.host)}
    client_hosts = sorted(connected - {*_hosts(injection.cluster.machines.values())})
    outbound = injection.random.random() < 0.6
    text = f"{injection.target_name} cannot {'send to' if outbound else 'hear'} its clients"
    await _cut(injection, [injection.target.host], client_hosts, text, outbound=outbound, inbound=not outbound)


async def _reset(injection: Injection) -> None:
    """Reset some or all of the target's TCP connections."""
    share = injection.random.choice((0.4, 1.0))
    connections = injection.cluster.network.connections_of(injection.target.host)
    chosen = [sock for sock in connections if injection.random.random() < share]
    if not chosen:
        return

    for sock in chosen:
        sock.reset()
    await injection.sustain(f"{len(chosen)} connections of {injection.target_name} are reset")


async def _slow_link(injection: Injection) -> None:
    """Add latency to all of the target's connections, unless another fault already does."""
    latencies_s = injection.cluster.network.extra_latency_s
    host = injection.target.host
    if host in latencies_s:
        return

    extra_s = injection.random.choice((0.02, 0.1, 0.25))
    latencies_s[host] = extra_s
    try:
        links = f"the links of {injection.target_name}"
        await injection.sustain(f"{links} take {extra_s:g} s longer", f"{links} are fast again")
    finally:
        del latencies_s[host]
        injection.supervisor.allow_delay(injection.target, 2 * extra_s)  # slow segments are still in transit


async def drop_large_writes(injection: Injection) -> None:
    """Put a black hole between the target and the other nodes, in one direction or both."""
    outbound = list(product([injection.target.host], _hosts(injection.others())))
    inbound = [(receiver, sender) for sender, receiver in outbound]
    routes = injection.random.choice((outbound, inbound, outbound + inbound))
    if not routes:
        return

    links = f"the links of {injection.target_name}"
    with injection.cluster.network.black_hole(routes):
        await injection.sustain(f"{links} drop large writes", f"{links} pass large writes again")


KINDS: FaultKinds = {
    "isolate": _isolate,
    "sever": _sever,
    "halves": partial(_split, bridges=0),
    "bridge": partial(_split, bridges=1),
    "one-way": partial(_cut_one_way, peers=None),
    "one-way-link": partial(_cut_one_way, peers=1),
    "deaf": partial(_cut_one_way, peers=None, outward_share=0.0),
    "client-cut": _cut_clients,
    "reset": _reset,
    "slow-link": _slow_link,
}
