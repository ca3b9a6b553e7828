"""Runs chat nodes on the simulated machines. Each process is a whole ``NodeServer``, as in ``telegraft node``."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.database_files import DatabaseFiles
from telegraft.harness.simulation.chat.databases import NOT_IN_CLUSTERS, Databases
from telegraft.harness.simulation.chat.state_machine_process import SimulatedProcess
from telegraft.harness.simulation.cluster.machines import (
    DATA_DIR,
    HTTP_PORT,
    PEER_PORT,
    Machine,
    NodeProcess,
    SimulatedCluster,
    node_host,
)
from telegraft.harness.simulation.cluster.tls import use_fixed_size_tickets
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.impl.chat.node.data_directory import DATABASE
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.cli.node.node_process import NodeServer
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.config import NodeConfig, is_loopback
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


class ChatProcess(NodeProcess):
    """One run of a chat node."""

    machine: ChatMachine
    node: ChatNode

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.server: NodeServer | None = None
        """None until the data directory is recovered."""
        self.is_serving = False
        """Whether both of its ports have begun to listen."""
        self.companion: SimulatedProcess | None = None
        """The process of its state machine, if that is a separate one."""

    @property
    def state_machine(self) -> ChatStateMachine:
        """The state machine itself, even if the node has only a proxy for it."""
        machine = self.companion.server.machine if self.companion else self.node.raft.machine
        assert isinstance(machine, ChatStateMachine)
        return machine


class ChatMachine(Machine):
    """A host whose node serves the HTTP API, and keeps its state in SQLite's files."""

    process_class = ChatProcess
    cluster: ChatCluster
    process: ChatProcess | None

    def __init__(self, cluster: SimulatedCluster, node_id: int) -> None:
        super().__init__(cluster, node_id)
        self.checks_database = False
        """Whether its node checks the database at each start, whatever the cluster's limits say."""
        self.trace_bytes = 0
        """The size limit of the node's trace, which is a real file next to SQLite's; 0 for no trace."""

    def format(self, *, joins: bool) -> None:
        super().format(joins=joins)
        self._database_files = DatabaseFiles()

    def _lose_unsynced_writes(self) -> None:
        super()._lose_unsynced_writes()
        self._database_files.lose_power(self.database_dir, self._random)

    def remove_database(self) -> None:
        """Delete the stopped node's database, with the files that belong to it."""
        for file in sorted(self.database_dir.glob(f"{DATABASE}*")):
            file.unlink()

    def config(self) -> NodeConfig:
        members = () if self.joins else self.cluster.initial_members
        values = dict(
            cluster=self.cluster.name,
            node_id=self.node_id,
            data_dir=DATA_DIR,
            http=f"{self.host}:{HTTP_PORT}",
            peer=self.peer_address,
            peers={member: f"{node_host(member)}:{PEER_PORT}" for member in members},
            peer_urls={member: self.cluster.machines[member].url for member in members},
            **self.cluster.options,
        )
        values.setdefault("check_invariants", True)
        values.setdefault("trust_user_header", not values.get("proxies") and is_loopback(str(values["http"])))
        if self.trace_bytes:
            values |= {"trace_file": self.database_dir / "trace.jsonl", "trace_limit_bytes": self.trace_bytes}
        return NodeConfig.model_validate(values, context={})  # ignores the real environment variables

    def _environment(self, process: NodeProcess) -> Environment:
        """Add the databases and the state machine's process to the simulated environment."""
        assert isinstance(process, ChatProcess)
        common = super()._environment(process)

        def is_database_full() -> bool:
            return self.is_database_full and process.server is not None

        def start_state_machine_process(database: Path) -> SimulatedProcess:
            process.companion = SimulatedProcess(database, environment, lambda: self.cluster.kills_companion(process))
            return process.companion

        limits = self.cluster.limits
        if self.checks_database:
            limits = replace(limits, startup_check_bytes=DEFAULT_LIMITS.startup_check_bytes)

        databases = Databases(
            self.cluster.call_sites,
            substream(process.database_seed),
            is_database_full,
            NOT_IN_CLUSTERS,
            self._database_files,
        )
        environment = replace(
            common,
            process=start_state_machine_process,
            connect_database=databases.connect,
            wrap_service=lambda node: self.cluster.wrap_service(process, node),
            limits=limits,
        )
        return environment

    async def _serve(self, process: NodeProcess) -> None:
        assert isinstance(process, ChatProcess)
        server = NodeServer(self.config(), self._environment(process))
        process.server = server
        if server.https is not None:
            use_fixed_size_tickets(server.https)
        process.announce(server.node, server.network)

        async with trio.open_nursery() as nursery:
            await nursery.start(server.run)
            process.is_serving = True


class ChatCluster(SimulatedCluster):
    """A cluster of chat nodes. It narrows the types of what it inherits, for the chat's checks and clients."""

    machine_class = ChatMachine
    machines: dict[int, ChatMachine]  # type: ignore[assignment]
    on_start: list[Callable[[ChatProcess], None]]  # type: ignore[assignment]

    def __init__(self, clock: VirtualClock, folder: Path, voters: int, **settings: Any) -> None:
        super().__init__(clock, folder, voters, **settings)
        self.wrap_service: Callable[[ChatProcess, ChatNode], object] = lambda _, node: node
        """Returns the chat service that the HTTP API of a new process calls."""
        self.kills_companion: Callable[[ChatProcess], bool] = lambda _: False
        """Decides whether a separate state-machine process dies before it responds to a request that changes it."""

    def add_machine(self) -> ChatMachine:
        return cast("ChatMachine", super().add_machine())

    @property
    def nodes(self) -> dict[int, ChatNode]:
        return cast("dict[int, ChatNode]", super().nodes)

    def processes(self) -> Iterator[ChatProcess]:
        return cast("Iterator[ChatProcess]", super().processes())

    def leader(self) -> ChatNode | None:
        return self.nodes.get(self.leader_id())


def chat_target(injection: Injection) -> ChatMachine:
    """Return the target of a fault or an action that only the chat's plans have."""
    assert isinstance(injection.target, ChatMachine)
    return injection.target
