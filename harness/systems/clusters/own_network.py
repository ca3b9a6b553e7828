"""Builds the sites, the links and the machines of a system whose nodes each have a network of their own.

Each run unpacks its images into ``nodes/machines``, and deletes them at its end. After a SIGKILL, they stay there.
"""

import os
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.machines.image import Image, ImageError, unpack
from telegraft.harness.cluster.machines.machine import Machine
from telegraft.harness.cluster.machines.node_network import NodeNetwork
from telegraft.harness.cluster.machines.node_root import NodeRoot, remove_tree
from telegraft.harness.cluster.machines.private_network import (
    create_interface,
    publish_host_names,
    use_own_host_names,
    write_host_names,
)
from telegraft.harness.cluster.network.forwarder import Forwarder
from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.packets import MAX_PACKET_BYTES, NETMASK, address_of
from telegraft.harness.cluster.topology import FRONT, Topology
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.service.node_program import steps_file
from telegraft.harness.systems.system import Site, System

FIRST_PORT = 17_001
"""Of the ports that an adapter names. They stay below the ephemeral ones, and away from well-known defaults."""


class OwnNetwork:
    """``home`` is the folder of the nodes. Closing ``resources`` removes the network and the unpacked image."""

    def __init__(self, system: System, home: Path, resources: ExitStack) -> None:
        self._system = system
        self._home = home
        self._resources = resources
        self._scratch = home / "machines"
        self._networks: dict[int, NodeNetwork] = {}
        self._images: dict[Path, Image] = {}

        self.direct_sites: dict[int, Site] = {}
        """The front's sites as the harness sees them. As with proxies, ``bind_host`` leads past all link faults."""

        self._ports = dict(zip(system.ports, count(FIRST_PORT)))
        if isinstance(system, DescribedService):
            self._ports = dict.fromkeys(system.ports, system.description.port)
            resources.callback(system.stop_clients)

    async def open(self, sites: Mapping[int, Site], topology: Topology) -> Forwarder:
        """Give the sites their addresses, and connect them. Raises ``NodeFailed``."""
        for number, site in sites.items():
            site.host_name = topology.host_name(number)
            site.bind_host = site.advertise_host = address_of(number)
            site.bind = site.advertise = self._ports
        for number in topology.members[FRONT]:
            direct_host = address_of(number, direct=True)
            self.direct_sites[number] = replace(sites[number], bind_host=direct_host, sites=self.direct_sites)
        publish_host_names({site.host_name: site.advertise_host for site in sites.values()}, self._home / "hosts")

        if isinstance(self._system, DescribedService):  # before a node or a crash image depends on these links
            self._system.plain_paths.of(self._system.folder)
            self._system.plain_paths.of(self._home)

        self._scratch.mkdir()
        self._resources.callback(remove_tree, self._scratch)
        if isinstance(self._system, DescribedService) and self._system.has_direct_commands:
            file = self._scratch / "direct-hosts"
            write_host_names({site.host_name: address_of(site.node, direct=True) for site in sites.values()}, file)
            self._system.use_direct_addresses = partial(use_own_host_names, file)

        programs = self._system.programs.values() if isinstance(self._system, DescribedService) else ()
        for image in dict.fromkeys(program.image for program in programs if program.image):
            folder = self._scratch / f"image-{len(self._images) + 1}"
            try:
                self._images[image] = await trio.to_thread.run_sync(unpack, image, folder)
            except ImageError as error:
                raise NodeFailed(str(error)) from error

        devices = {CLIENTS: create_interface(address_of(CLIENTS), NETMASK, MAX_PACKET_BYTES)}
        self._resources.callback(os.close, devices[CLIENTS])
        for number in sites:
            network = self._networks[number] = NodeNetwork(number)
            self._resources.callback(network.close)
            devices[number] = network.device

        forwarder = Forwarder(devices, self._ports)
        for network in self._networks.values():
            network.forwarder = forwarder
        return forwarder

    def machine(self, site: Site, shared: Sequence[Path]) -> Machine:
        """Return a node's machine, which sees the files ``shared`` even if it runs an image."""
        system = self._system
        machine = Machine(site.host_name, self._networks[site.node], lambda: self._install(site, shared))
        if isinstance(system, DescribedService):
            program = system.program_of(site)
            variables = program.keys.environment
            machine.variables = {name: program.expand(value, site) for name, value in variables.items()}
            machine.explain = program.advice
        return machine

    def _install(self, site: Site, shared: Sequence[Path]) -> NodeRoot:
        system = self._system
        scratch = Path(tempfile.mkdtemp(prefix=f"{site.node}-", dir=self._scratch))
        if not isinstance(system, DescribedService):
            return NodeRoot(site.directory, scratch, image=None, volumes=(), user="", shared=shared)

        program = system.program_of(site)
        image = self._images[program.image] if program.image else None
        volumes = [program.expand_path(volume, site) for volume in program.keys.volumes]
        volumes += image.config.volumes if image else ()
        if program.logs_steps:
            shared = [*shared, steps_file(site)]
        if system.plain_paths.root:  # an image or a volume may hide it
            shared = [*shared, system.plain_paths.root]
        root = NodeRoot(site.directory, scratch, image=image, volumes=volumes, user=program.keys.user, shared=shared)
        for path, content in program.keys.files.items():
            root.write_file(program.expand_path(path, site), program.expand(content, site))
        return root
