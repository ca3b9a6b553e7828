"""Builds the cluster of any ``System``: ports, proxies, supervised nodes and what faults need."""

import os
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial, update_wrapper
from itertools import cycle
from pathlib import Path

import trio

from telegraft.harness.cluster.ld_preload import SteppedClock
from telegraft.harness.cluster.network.links import Links, dedicated_routes
from telegraft.harness.cluster.network.ports import free_ports, own_hosts
from telegraft.harness.cluster.node import HOST, SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.topology import Topology, node_label, short_name
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.systems.clusters.shared_proxies import SharedProxies
from telegraft.harness.systems.service.adapter import scratch_patterns, tier_sizes
from telegraft.harness.systems.system import Site, System
from telegraft.harness.workloads.adapter_error import call_method, describe_method, wrong_result
lazy from telegraft.harness.systems.clusters.own_network import OwnNetwork  # only Linux has what it imports


class SystemCluster(SupervisedCluster[SupervisedNode]):
    """The supervised nodes of a system under test, with the directory and the ports (``Site``) of each."""

    def __init__(
        self, nodes: dict[int, SupervisedNode], links: Links, sites: dict[int, Site], all_sites: dict[int, Site]
    ) -> None:
        super().__init__(nodes, links)
        self.sites = sites
        """Those of the nodes that clients reach."""
        self.all_sites = all_sites
        """Also those of the tiers."""


async def prepare(
    system: System,
    directory: Path,
    nodes: int,
    *,
    lose_unsynced: bool = False,
    lose_power: bool = False,
    aim_kills: bool = False,
    watch_files: bool = False,
    delay_syncs: bool = False,
    fail_syncs: bool = False,
    step_clocks: bool = False,
    avoid_tracer: bool = False,
    traces: Path | None = None,
    dedicated_proxies: bool = False,
    resources: ExitStack | None = None,
) -> SystemCluster:
    """Create a cluster in ``directory``/nodes and open its links, without starting it.

    With ``lose_unsynced`` every kill discards unsynced writes, and with ``lose_power`` those that cut the power do.
    ``aim_kills`` traces the nodes where that is possible, and so does ``watch_files``, to see which files they write.
    With ``delay_syncs`` faults can make syncs slow or hung, and with ``fail_syncs`` they can make them fail. With
    ``step_clocks`` faults can step the nodes' clocks, and a missing compiler raises ``FaultUnsupported``. That too
    traces the nodes, for the sake of Go programs, unless ``avoid_tracer`` limits tracing to the disk faults. ``traces``
    is the folder for the nodes' traces.

    ``dedicated_proxies`` gives each link its own address (``Site.peer_proxies``), which works on every platform. It
    suits systems that have one client port and one peer port, and take a separate peer list on each node.

    With ``System.own_network``, closing ``resources`` removes the network and the unpacked image.
    """
    home = (directory / "nodes").resolve()
    home.mkdir(parents=True, exist_ok=True)
    for_clocks = await trio.to_thread.run_sync(SteppedClock.compile_library, home) if step_clocks else None
    topology = Topology(nodes, tier_sizes(type(system)))
    sites = _create_sites(system, home, topology, traces)
    made: dict[int, SupervisedNode] = {}
    network = None
    links: Links
    if system.own_network:
        network = OwnNetwork(system, home, resources or ExitStack())
        links = await network.open(sites, topology)
    elif dedicated_proxies:
        links = await _open_dedicated_proxies(sites, *system.ports)
    else:
        links = SharedProxies(sites, lambda number: made[number].root_pids, system.udp_ports)
        await links.open()

    delays_syncs = not system.capabilities.disk_faults  # otherwise the nodes do so themselves
    tracks_writes = lose_unsynced or lose_power
    needs_tracer = tracks_writes or fail_syncs or (delay_syncs and delays_syncs)
    for number, site in sites.items():
        made[number] = node = _supervised_node(system, site)
        node.trace_path = site.trace
        node.label = node_label(number, topology.names)
        if isinstance(links, SharedProxies):
            node.on_spawn = partial(links.listen, number)
            node.on_kill = partial(links.stop_listening, number)
        clock_file = home / f"{number}.clock"
        if needs_tracer or ((aim_kills or watch_files or step_clocks) and not avoid_tracer):
            settings = TracerSettings(
                site.directory.resolve(),
                node.disk.path,
                tracks_writes,
                delays_syncs,
                scratch_patterns(system, site),
                only_aims=not needs_tracer,
                keeps_startup_names=system.keeps_startup_names,
                clock_file=clock_file if step_clocks else None,
                stops_at_syncs=needs_tracer or aim_kills,
                watches_files=watch_files,
            )
            node.traced_disk = TracedDisk(settings)
            node.traced_disk.kills_cut_power = lose_unsynced
        node.clock = None if for_clocks is None else SteppedClock(clock_file, for_clocks, node.all_pids)
        if network is not None:
            node.machine = network.machine(site, node.clock.files if node.clock else ())
    return SystemCluster(made, links, sites if network is None else network.direct_sites, sites)


def _create_sites(system: System, home: Path, topology: Topology, traces: Path | None) -> dict[int, Site]:
    """Choose the addresses and ports of each node."""
    reserved = free_ports(len(system.ports) * (1 if system.own_addresses else 2 * topology.size))
    ports = cycle(reserved)  # with own addresses, all nodes and proxies get the same ports
    sites: dict[int, Site] = {}
    by_tier: dict[str, dict[int, Site]] = {tier: {} for tier in topology.members}
    for number in range(1, topology.size + 1):
        bind, advertise = ({name: next(ports) for name in system.ports} for _ in range(2))
        trace = traces and (traces / f"node-{number}.jsonl").resolve()
        peers = by_tier[topology.tier_of(number)]
        site = Site(number, home / short_name(number, topology.names), bind, advertise, peers, trace=trace)
        sites[number] = peers[number] = site
        if system.own_addresses:
            site.bind_host, site.advertise_host = own_hosts(reserved[0], number)
    return sites


async def _open_dedicated_proxies(sites: dict[int, Site], client_port: str, peer_port: str) -> Links:
    """Open one proxy per link, and store the proxies' ports in each node's ``Site``."""
    peers, clients = ({n: (HOST, site.bind[name]) for n, site in sites.items()} for name in (peer_port, client_port))
    links = Links(dedicated_routes(peers, clients))
    await links.open()
    for number, site in sites.items():
        site.advertise = {client_port: links.client_address[number][1]}
        site.peer_proxies = {j: port for (i, j, _), (_, port) in links.addresses.items() if i == number}
    return links


def _supervised_node(system: System, site: Site) -> SupervisedNode:
    node = call_method(system.supervised_node, site)
    if not isinstance(node, SupervisedNode):
        raise wrong_result(system.supervised_node, node, "a SupervisedNode")

    # The node's function is a partial or a lambda; errors must name the method behind it.
    commands = update_wrapper(partial(node.commands), system.commands)
    node.commands = partial(_command_lines, commands)
    node.start_advice = f"; check {describe_method(system.commands)}"
    return node


def _command_lines(commands: Callable[[], object]) -> list[list[str]]:
    """Call the adapter's ``commands``, and convert numbers and paths to strings. Raises ``AdapterError``."""
    result = call_method(commands)
    try:
        return [[_argument(value) for value in _items(line)] for line in _items(result)]
    except ValueError as error:
        expected = f"a list of command lines, such as [['server', '--port', 80]], but {error}"
        raise wrong_result(commands, result, expected) from None


def _items(value: object) -> list[object]:
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise ValueError(f"{value!r} is not a list")
    if not (items := list(value)):
        raise ValueError("a list is empty")
    return items


def _argument(value: object) -> str:
    if isinstance(value, int | float) and not isinstance(value, bool):
        return str(value)
    if not isinstance(value, str | bytes | os.PathLike) or b"\0" in os.fsencode(value):
        raise ValueError(f"{value!r} cannot be an argument")
    return os.fsdecode(value)
