"""Derives from a run how its node, or its whole cluster, is started on a crash image without the harness."""

import os
from collections.abc import Iterator, Sequence

from telegraft.harness.cluster.node import HOST, SupervisedNode
from telegraft.harness.crash_images.reproduction.cluster_script import ClusterLaunch, Member, Route
from telegraft.harness.crash_images.reproduction.node_script import SCRIPT, Launch
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import Site, System

__all__ = ["SCRIPT", "Launch", "launch_of", "launch_of_cluster"]


def launch_of(system: System, cluster: SystemCluster) -> Launch | ClusterLaunch:
    """Return how the only node is restarted. It keeps a network of its own, since it may listen at 0.0.0.0."""
    if cluster.nodes[1].machine:
        return launch_of_cluster(system, cluster)
    return _as_in_run(system, cluster.all_sites[1], cluster.nodes[1])


def launch_of_cluster(system: System, cluster: SystemCluster) -> ClusterLaunch:
    """Return how all members are restarted. They keep the addresses of the run, since their files may name them."""
    members = []
    for number, site in sorted(cluster.all_sites.items()):
        launch = _as_in_run(system, site, cluster.nodes[number])
        launch.file_prefix = f"node{number}-file"
        if not launch.user and os.geteuid():  # the script's namespace makes its user root, which some servers refuse
            launch.user = os.geteuid(), os.getegid()
        members.append(Member(number, launch, site.advertise_host, site.advertise[system.ports[0]], site.host_name))

    routes = () if system.own_network else dict.fromkeys(_routes(system, cluster))
    return ClusterLaunch(members, list(routes))


def _as_in_run(system: System, site: Site, node: SupervisedNode) -> Launch:
    """An adapter's first start may have other commands, which create its files."""
    commands = list(map(_without_parent, node.commands()))
    launch = Launch(site.directory, commands, sorted(set(site.bind.values())))
    if not (machine := node.machine):
        return launch

    launch.variables = {"HOSTNAME": machine.host_name, **machine.variables}
    launch.volumes = machine.root.volumes
    launch.user = machine.root.user_ids
    if isinstance(system, DescribedService):
        program = system.program_of(site)
        launch.container_image = program.image
        launch.plain_paths = system.plain_paths
        for name, content in program.keys.files.items():
            path = machine.root.working_directory / program.expand_path(name, site)
            if not any(map(path.is_relative_to, (site.directory, *launch.volumes))):
                launch.files[path] = program.expand(content, site)
    return launch


def _without_parent(command: Sequence[str]) -> Sequence[str]:
    """A node of the chat exits at once if the process that ``--parent-id`` names is not its parent."""
    option = ["--parent-id", str(os.getpid())]
    for at in range(len(command)):
        if list(command[at : at + 2]) == option:
            return [*command[:at], *command[at + 2 :]]
    return command


def _routes(system: System, cluster: SystemCluster) -> Iterator[Route]:
    """Yield a route for each address at which the run had a proxy."""
    sites = cluster.all_sites
    for number, site in sites.items():
        for name, port in site.advertise.items():
            public = site.advertise_host, port
            real = site.bind_host, site.bind[name]
            yield Route("tcp", public, real)
            if name in system.udp_ports:
                yield Route("udp", public, real)

        for peer, port in site.peer_proxies.items():
            yield Route("tcp", (HOST, port), (HOST, sites[peer].bind[system.ports[1]]))

        if not site.peer_proxies and not system.own_addresses:
            hosts = [other.host_of(number) for other in sites.values() if other is not site]
            yield from (Route("tcp", (host, port), (HOST, port)) for host in hosts for port in site.bind.values())
