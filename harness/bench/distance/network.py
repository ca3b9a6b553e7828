"""Runs the proxies between a cluster's nodes in a process of their own, so that the load generator cannot delay them.

That process reads one command per line from its standard input, and answers each with the bytes that it has carried.

The proxies differ from a real network. Each ends the TCP connection on both sides, so it hides slow start, congestion
control and headers. Their timers add up to a millisecond in each direction, which matters on a short link. They also
share the cores with the nodes. ``telegraft.harness.cluster.network.wire`` has their limits on bytes in flight and in
the queue.
"""

import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
import trio

from telegraft.harness.bench.framework import BenchmarkError, launch, output_tail, python
from telegraft.harness.cluster.machine_load import process_cpu_s
from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.wire import Distance
from telegraft.harness.cluster.node import NodeState, SupervisedNode
from telegraft.harness.systems.clusters.shared_proxies import SharedProxies
from telegraft.harness.systems.system import Site
from telegraft.impl.runtime import event_loop


class _Open(msgspec.Struct):
    ports: dict[int, tuple[int, int]]  # each node's peer port, and that of its proxy
    distance: Distance


class _Update(msgspec.Struct):
    pids: dict[int, list[int]] = {}  # of nodes that have started
    nearby: list[int] | None = None  # the nodes with no distance between them; None changes nothing


class Network:
    """Controls the proxies. Its methods raise ``BenchmarkError``."""

    def __init__(self, process: subprocess.Popen[str], sites: Mapping[int, Site], distance: Distance) -> None:
        self._process = process
        self.distance = distance
        self._call(_Open({n: (site.bind["peer"], site.advertise["peer"]) for n, site in sites.items()}, distance))

    def attach(self, node: SupervisedNode) -> None:
        """Let a node use the proxies from its next start on."""

        def announce(state: NodeState) -> None:
            if state == "up":
                self._call(_Update(pids={node.node_id: node.root_pids}))

        node.on_state_change = announce

    @contextmanager
    def nearby(self, *nodes: int) -> Iterator[None]:
        """Remove the distance between these nodes until the block ends, for work that is not measured."""
        self._call(_Update(nearby=[*nodes]))
        try:
            yield
        finally:
            self._call(_Update(nearby=[]))

    def bytes_to(self, node: int) -> int:
        """Return how many bytes the other nodes have sent to this one."""
        return self._call(_Update())[node]

    def cpu_s(self) -> float:
        return process_cpu_s(self._process.pid) or 0.0

    def _call(self, command: _Open | _Update) -> dict[int, int]:
        process = self._process
        assert process.stdout is not None
        assert process.stderr is not None
        with suppress(BrokenPipeError):  # reported below
            print(msgspec.json.encode(command).decode(), file=process.stdin, flush=True)
        if not (reply := process.stdout.readline()):
            raise BenchmarkError(f"the proxies have exited: {output_tail(process.stderr.read())}")
        return msgspec.json.decode(reply, type=dict[int, int])


@contextmanager
def running_network(sites: Mapping[int, Site], distance: Distance) -> Iterator[Network]:
    """Serve the advertised peer port of each site until the block ends."""
    with launch(python("-m", __name__), stdin=subprocess.PIPE) as process:
        yield Network(process, sites, distance)


class _PeerProxies(SharedProxies):
    """Proxies that only the nodes may use."""

    def _source(self, stream: trio.SocketStream) -> int | None:
        # A node that connects before it is announced would pass for a client, whose link has no delay.
        source = super()._source(stream)
        return None if source == CLIENTS else source

    async def _poll_bypasses(self) -> None:
        """Do nothing, because listing all sockets would delay packets. The measurements check the bytes instead."""


async def _serve(opened: _Open) -> None:
    event_loop.install()
    sites = {n: Site(n, Path(), {"peer": real}, {"peer": proxy}) for n, (real, proxy) in opened.ports.items()}
    pids: dict[int, list[int]] = {node: [] for node in sites}
    proxies = _PeerProxies(sites, pids.__getitem__)
    proxies.set_distance(opened.distance)
    for node in sites:
        proxies.listen(node)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(proxies.serve)
        while True:
            carried = {j: sum(proxies.wires[i, j].carried_bytes for i in sites if i != j) for j in sites}
            sys.stdout.write(msgspec.json.encode(carried).decode() + "\n")
            sys.stdout.flush()

            await trio.lowlevel.wait_readable(sys.stdin)
            update = msgspec.json.decode(sys.stdin.readline(), type=_Update)
            pids.update(update.pids)
            if update.nearby is not None:
                for pair, wire in proxies.wires.items():
                    wire.distance = Distance() if set(pair).issubset(update.nearby) else opened.distance


if __name__ == "__main__":
    trio.run(_serve, msgspec.json.decode(sys.stdin.readline(), type=_Open))
