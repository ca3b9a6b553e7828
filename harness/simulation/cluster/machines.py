"""Runs production nodes on simulated machines, in virtual time.

A ``Machine`` has an address, a disk and a clock, and outlives the processes that run on it. Its subclass chooses the
program, which gets a simulated ``Environment``: ``ChatMachine`` runs a chat node, and ``ServiceMachine`` a service.

A process can be killed at any instant, even inside a disk operation. Its sockets close and its disk passes to the next
process in one step; its tasks then unwind without effect. SQLite writes real files, so each process gets a copy of its
predecessor's, in a folder of its own.
"""

import os
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, MutableMapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Protocol, final

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.cluster.environment import SimulatedSignals, SimulatedThreads, SimulatedWorker
from telegraft.harness.simulation.cluster.fault_model import FaultModel
from telegraft.harness.simulation.cluster.tls import client_context, tls_options
from telegraft.harness.simulation.disk import SECTOR_TEAR_BYTES, TEAR_BYTES, SimulatedDisk
from telegraft.harness.simulation.failing_disk import FailingDisk
from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.simulation.runtime.network import LinkConditions, Network, Route
from telegraft.harness.simulation.runtime.scheduler import Process, VirtualClock
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.node import Node
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.identity import FIRST_INCARNATION, Identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.repair.log_replacement import segment_names
from telegraft.impl.transport.tcp import TcpNetwork

CLUSTER_NAME = "simulated"
DATA_DIR = Path("/data")
HTTP_PORT = 8101
PEER_PORT = 9101
MAX_MACHINES = 7

START_MS = 1_800_000_000_000
"""The Unix time at which every simulation starts."""

MAX_CLOCK_ERROR_MS = 4000
"""Below the smallest clock error that must be corrected, and above what the nodes tolerate."""

SIMULATED_LIMITS = Limits(segment_bytes=16 * 1024, startup_check_bytes=0)
"""The limits of production, except for small log segments: simulated disks copy their files at a power loss. Nodes
restart so often that only some plans check the database at each start."""

PLENTY_BYTES = 2**40
"""The free space that simulated nodes see, so that no run depends on the real disk."""

OPEN_FILES = 2**20
CHEAPEST_PASSWORD_COST = (1, 8)
PASSWORD_HASH_S = (0.002, 0.05)
"""The range of the virtual time that a password hash takes."""


def node_host(node_id: int) -> str:
    return f"127.0.1.{node_id}"


def client_host(number: int) -> str:
    return f"127.0.2.{number + 1}"


class RunningNode(Protocol):
    """What a chat node and an embedded node have in common."""

    @property
    def raft(self) -> Node[Any]: ...


class NodeProcess(Process):
    """One run of a node, from its start until it exits or is killed."""

    node: RunningNode
    """Set once ``has_recovered``."""
    network: TcpNetwork
    """The node's transport to its peers. Set once ``has_recovered``."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine.cluster.clock, machine.host)
        self.machine = machine
        self.node_id = machine.node_id
        self.disk: FailingDisk
        """Its view of the machine's disk."""
        self.has_recovered = False
        """Whether the node has recovered its data directory."""
        self.database_seed = 0
        """Seeds the errors of its databases."""
        self.warned_s = -1.0
        """When it last logged a warning or an error."""
        self.signals = SimulatedSignals()
        self.ended = trio.Event()

    def announce(self, node: RunningNode, network: TcpNetwork) -> None:
        """Record that the node has recovered its data directory, and tell the cluster's observers."""
        self.node = node
        self.network = network
        self.has_recovered = True
        for observe in self.machine.cluster.on_start:
            observe(self)

    def start_task(self, function: Callable[[], Awaitable[None]]) -> None:
        """Run a task among the node's own, so that it pauses and ends with them. Do nothing unless they run."""

        async def run() -> None:
            await trio.lowlevel.checkpoint_if_cancelled()
            await function()

        if self.is_running:
            with self.entered():
                self.node.raft.start_task(run)

    @property
    def is_running(self) -> bool:
        """Whether the node's background tasks have started and are not ending. They may be paused."""
        return not self.has_ended and self.has_recovered and self.node.raft.driver.is_running


class Machine(ABC):
    """A host with a data directory, on which at most one node process runs at a time."""

    process_class = NodeProcess

    def __init__(self, cluster: SimulatedCluster, node_id: int) -> None:
        self.cluster = cluster
        self.node_id = node_id
        self.host = node_host(node_id)
        self.url = f"{'https' if cluster.tls else 'http'}://{self.host}:{HTTP_PORT}"
        self.moves = 0
        """How often its peer address has changed."""
        self.process: NodeProcess | None = None
        """The running process, which may be paused."""
        self.extra_disk_latency_s = 0.0
        self.disk_hangs_until_s = 0.0
        self.is_database_full = False
        """Whether SQLite's writes fail for lack of space, except during startup. This is independent of ``disk``."""
        self.clock_offset_ms = 0
        """The error of the wall clock; see ``set_clock``."""
        self.had_wrong_clock = False
        self._random = substream(cluster.seed, "machine", node_id)
        self._timing = substream(cluster.seed, "disk latency", node_id, cluster.timing_seed)
        self._folders = 0
        self.format(joins=node_id not in cluster.initial_members)

    def format(self, *, joins: bool) -> None:
        """Give the stopped machine a new disk with an empty data directory, as ``telegraft init [--join]`` does."""
        self.joins = joins
        self.may_have_forgotten = False
        """Whether a fault has damaged the log or a snapshot on this disk, or has rolled it back."""
        self.may_be_fenced = False
        """Whether a fault has damaged or finely torn the log on this disk, or has rolled it back."""
        self.awaits_repair = False
        """Whether its node has not been in service since the last of all those faults."""
        self.damaged_snapshot: Path | None = None
        """The last snapshot on this disk that a fault has damaged or removed."""
        self.rollbacks = 0
        self.may_diverge = False
        """Whether the other nodes have lost entries that this one has committed."""

        if joins:
            self.incarnation = FIRST_INCARNATION + 1 + self._random.getrandbits(62)
            base = Base()
        else:
            self.incarnation = FIRST_INCARNATION
            base = Base(configuration=initial_configuration(self.cluster.initial_members))

        self.disk = SimulatedDisk(self._random.getrandbits(32))
        self.database_dir = self._new_folder()
        format_directory(
            self.disk,
            DATA_DIR,
            Identity(self.cluster.name, self.node_id, incarnation=self.incarnation),
            base,
            segment_bytes=self.cluster.limits.segment_bytes,
            directory_id=f"{self._random.getrandbits(128):032x}",
        )

    @property
    def peer_port(self) -> int:
        return PEER_PORT + self.moves

    @property
    def peer_address(self) -> str:
        return f"{self.host}:{self.peer_port}"

    def note_damage(self, *, may_fence: bool) -> None:
        """Record that a fault has damaged the stopped node's log or snapshot, or has rolled it back."""
        self.may_have_forgotten = True
        self.may_be_fenced |= may_fence
        self.awaits_repair = True

    def set_clock(self, error_ms: int) -> None:
        """Make the wall clock wrong by this much, also for a running process."""
        self.clock_offset_ms = error_ms
        if error_ms:
            self.had_wrong_clock = True

    def _new_folder(self) -> Path:
        self._folders += 1
        folder = self.cluster.folder / f"node-{self.node_id}-{self._folders}"
        folder.mkdir(parents=True)
        return folder

    @abstractmethod
    def config(self) -> NodeConfig:
        """Return the configuration with which this machine's node starts."""

    def _environment(self, process: NodeProcess) -> Environment:
        """Return the simulated disk, clocks, threads, randomness and signals for a new node process."""
        clock = self.cluster.clock
        call_sites = self.cluster.call_sites
        threads = SimulatedThreads(process, self._disk_latency_s, call_sites)
        process.disk = FailingDisk(self.disk, call_sites, self._random)
        process.database_seed = self._random.getrandbits(64)

        return Environment(
            disk=process.disk,
            database_dir=self.database_dir,
            free_bytes=lambda _: PLENTY_BYTES,
            wall_clock_s=lambda: (START_MS + self.clock_offset_ms) / 1000 + clock.now,
            timer_s=clock.current_time,
            clock_ms=lambda: START_MS + self.clock_offset_ms + int(clock.now * 1000),
            monotonic_ms=lambda: int(clock.now * 1000),
            entropy=substream(self._random.getrandbits(64)),
            worker=lambda *_: SimulatedWorker(threads),
            thread_pool=lambda _: threads,
            low_priority_thread=SimulatedThreads(process, lambda: self._timing.uniform(*PASSWORD_HASH_S), call_sites),
            detached_thread=SimulatedThreads(process, lambda: 0.0, call_sites),
            open_files=OPEN_FILES,
            proc_dir=os.devnull,
            password_cost=CHEAPEST_PASSWORD_COST,
            signals=process.signals.receiver,
            limits=self.cluster.limits,
        )

    def _disk_latency_s(self) -> float:
        hang_s = max(self.disk_hangs_until_s - self.cluster.clock.now, 0.0)
        return hang_s + self._timing.uniform(0.1, 1.0) * (self.cluster.disk_latency_s + self.extra_disk_latency_s)

    def start(self) -> None:
        """Power the machine on and start a node process, unless one is running."""
        if self.process is None:
            self.process = self.process_class(self)
            self.cluster.network.power_on(self.host)
            self.cluster.nursery.start_soon(self._run, self.process, name=f"node {self.node_id}")

    async def _run(self, process: NodeProcess) -> None:
        """Run a node until its process ends. If the node exits by itself, report that to ``cluster.on_exit``."""
        failure: Exception | None = None
        try:
            with process.entered(), process.cancel_scope:
                await trio.lowlevel.checkpoint()
                await self._serve(process)
        except* Exception as error:  # ``except*`` lets a ``Cancelled`` in the same group propagate
            failure = error

        if not process.has_ended and not self.cluster.is_stopping:
            self.kill()  # releases the sockets and the disk of the exited process
            self.cluster.on_exit(process, failure)

    @abstractmethod
    async def _serve(self, process: NodeProcess) -> None:
        """Recover the data directory, call ``process.announce``, and run the node until it shuts down."""

    def terminate(self) -> None:
        """Send SIGTERM, on which a node shuts down gracefully. A process that has no handler for it dies."""
        if self.process is None:
            return
        is_handled = self.process.signals.send(signal.SIGTERM)
        if not is_handled:
            self.kill()

    def kill(self) -> None:
        """End the node's process at once, as SIGKILL does. All of its writes survive, even the unsynced ones."""
        process = self.process
        if process is None:
            return
        self.process = None
        self.cluster.network.close_all(process)
        self.disk = self.disk.hand_over()

        # The dead process still has SQLite's files open and closes them as it unwinds, so its successor gets copies.
        old_folder = self.database_dir
        self.database_dir = self._new_folder()
        shutil.copytree(old_folder, self.database_dir, copy_function=shutil.copyfile, dirs_exist_ok=True)

        process.end()
        process.ended.set()

    @final  # faults call it as ``Machine.power_off``, which would bypass an override
    def power_off(self) -> None:
        """Cut the power. The disk keeps what was synced and a random part of the rest."""
        self.cluster.network.power_off(self.host)
        self.kill()
        self._lose_unsynced_writes()

    def _lose_unsynced_writes(self) -> None:
        tear_bytes = TEAR_BYTES
        if not all(self.disk.is_durable(DATA_DIR / name) for name in segment_names(self.disk, DATA_DIR)):
            if self.cluster.permits_fine_tear(self):
                self.may_be_fenced = True
                self.awaits_repair = True
            else:
                tear_bytes = SECTOR_TEAR_BYTES
        self.disk = self.disk.crash(self._random, tear_bytes)


def _raise_failure(process: NodeProcess, failure: Exception | None) -> None:
    if failure is not None:
        raise failure


class SimulatedCluster:
    """The machines and the network of a cluster with ``voters`` initial members. Use it inside ``running``."""

    nursery: trio.Nursery
    name = CLUSTER_NAME
    machine_class: type[Machine]

    def __init__(
        self,
        clock: VirtualClock,
        folder: Path,
        voters: int,
        *,
        seed: int = 0,
        timing_seed: int = 0,
        options: dict[str, Any] | None = None,
        conditions: LinkConditions = LinkConditions(),  # noqa: B008 - immutable
        disk_latency_s: float = 0.001,
        limits: Limits = SIMULATED_LIMITS,
        tls: bool = False,
    ) -> None:
        """Create the network and the stopped machines of the initial members.

        SQLite's files are stored in ``folder``, and ``options`` go into the configuration of every node.
        """
        self.clock = clock
        self.folder = folder
        self.seed = seed
        self.timing_seed = timing_seed
        self.options: dict[str, Any] = (tls_options(folder, CLUSTER_NAME, node_host) if tls else {}) | (options or {})
        self.tls = client_context() if tls else None
        """The context for clients, if the nodes use TLS."""
        self.limits = limits
        self.disk_latency_s = disk_latency_s
        self.call_sites = CallSites()
        self.network = Network(clock, substream(seed, "network", timing_seed).getrandbits(64), conditions)
        self.network.draw_error = self.call_sites.draw

        self.on_start: list[Callable[[NodeProcess], None]] = []
        """Observers of each process that has recovered its data directory and is about to run."""
        self.on_exit: Callable[[NodeProcess, Exception | None], None] = _raise_failure
        """Called when a process ends without being killed, with the error that stopped it, if any."""
        self.explanations: list[Callable[[NodeProcess, str, MutableMapping[str, Any]], bool]] = []
        """Each returns whether an injected fault accounts for a logged error, given its message and fields."""

        self.is_stopping = False
        self.had_sole_voter = voters == 1
        """Whether any log has held a configuration in which one node commits alone."""
        self.has_wrong_row = False
        """Whether the state of a running node has been damaged."""
        self.fewest_voters = voters
        """A lower bound on the number of voters, given the operator actions that have begun."""

        self.initial_members = tuple(range(1, voters + 1))
        self.machines = {node_id: self.machine_class(self, node_id) for node_id in self.initial_members}
        self.fault_model = FaultModel(self.machines)

    def set_links(self, peers: Link | None, clients: Link | None = None, *, distant_node: int = 0) -> None:
        """Set the links between all nodes, or only those of ``distant_node``, and those between clients and nodes."""

        def link_of(route: Route) -> Link | None:
            if not {machine.host for machine in self.machines.values()}.issuperset(route):
                return clients
            if distant_node and node_host(distant_node) not in route:
                return None
            return peers

        self.network.set_links(link_of)

    def permits_fine_tear(self, machine: Machine) -> bool:
        """Return whether a write of a log may tear within a sector, which its node cannot always tell from damage."""
        if len(self.machines) == len(self.fault_model.configuration.voters) == 1:
            return True  # it continues alone
        return self.fault_model.can_spare(machine) and not self.had_sole_voter and not self.has_wrong_row

    def add_machine(self) -> Machine:
        """Add a stopped machine that is formatted to join the cluster."""
        node_id = len(self.machines) + 1
        self.machines[node_id] = self.machine_class(self, node_id)
        return self.machines[node_id]

    @property
    def nodes(self) -> Mapping[int, RunningNode]:
        """The nodes that are running, including paused ones."""
        return {process.node_id: process.node for process in self.processes()}

    def processes(self) -> Iterator[NodeProcess]:
        """Yield the running processes that have recovered their data directories."""
        for machine in self.machines.values():
            if machine.process is not None and machine.process.has_recovered:
                yield machine.process

    def leader_id(self) -> int:
        """Return the id of the running node that leads in the highest term, or 0."""
        cores = [process.node.raft.driver.core for process in self.processes()]
        leaders = [core for core in cores if core.role == "leader"]
        if not leaders:
            return 0
        return max(leaders, key=lambda core: core.term).node_id

    def leader(self) -> RunningNode | None:
        return self.nodes.get(self.leader_id())

    def member_ids(self) -> list[int]:
        """Return the members in the leader's configuration, or none if there is no leader."""
        leader = self.leader()
        if leader is None:
            return []
        return [member.node_id for member in leader.raft.driver.core.configuration.members]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run all machines for the duration of the block. Code in the block connects from the first client host."""
        self.network.install()
        async with trio.open_nursery() as self.nursery:
            try:
                for machine in self.machines.values():
                    machine.start()
                with Process(self.clock, client_host(0)).entered():
                    yield
            finally:
                self.is_stopping = True
                for machine in self.machines.values():
                    if machine.process is not None:
                        machine.process.end()
                self.nursery.cancel_scope.cancel()
