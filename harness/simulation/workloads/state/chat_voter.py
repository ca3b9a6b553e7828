"""Defines a chat node without HTTP and TCP, whose responses are checked against its committed log."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import trio

from harness.chat.replay.specified_log import execute
from harness.simulation.call_sites import CallSites
from harness.simulation.cluster.databases import Databases
from harness.simulation.cluster.state_machine_process import SimulatedProcess
from harness.simulation.workloads.state.bare_nodes import BareNode
from harness.simulation.workloads.state.history import History
from harness.simulation.workloads.state.verdict import Steps, require, require_equal
from harness.simulation.workloads.workload import Workload
from impl.chat import commands, service
from impl.chat.node.data_directory import DATABASE
from impl.chat.node.node import ChatNode
from impl.node.environment import Environment
from impl.node.service import NotDone
from impl.raft import Core
from impl.raft.events import Effects
from impl.runtime.config import NodeConfig
from impl.runtime.limits import Limits
from model_checks.conformance.chat_lockstep import expect, to_impl, to_spec
from spec.chat import account_types as account

TIMEOUT_S = 2.0


class ChatVoter(BareNode):
    limits = Limits(segment_bytes=16 * 1024, retry_pause_s=0.01, startup_check_bytes=0)

    node: ChatNode

    def __init__(
        self, workload: Workload, steps: Steps, nursery: trio.Nursery, node_id: int, voters: Sequence[int]
    ) -> None:
        super().__init__(workload, steps, nursery, node_id, voters)
        self.options = {"tick_ms": 100, "heartbeat_ticks": 1, "election_ticks": 5}
        self.path = workload.cluster.folder / f"voter-{node_id}" / DATABASE
        self.history = History()
        self.databases = Databases(CallSites(), self.random)
        self.path.parent.mkdir()

    def open(self, config: NodeConfig, environment: Environment) -> Callable[[], Awaitable[None]]:
        def start_process(database: Path) -> SimulatedProcess:
            self.companion = SimulatedProcess(database, environment)
            return self.companion

        connect = self.databases.connect
        environment = replace(
            environment, database_dir=self.path.parent, connect_database=connect, process=start_process
        )
        self.node = ChatNode(config, environment)
        self.raft = self.node.raft
        if config.state_machine is None:  # the specification of the chat lacks the commands of a plug-in
            self.raft.driver.on_step.append(self._record)
        return partial(self.node.run, self)

    def _record(self, _core: Core, _event: object, effects: Effects) -> None:
        for entry in effects.apply:
            if entry.index > self.history.last_index:
                self.history.append(entry)

    async def stop(self) -> None:
        await super().stop()
        roles = [connection.role for connection in self.databases.connections]
        require_equal("leak", "the connections of a node that has exited", roles, [])

    async def execute(self, command: account.Command) -> Any:
        return to_spec(await self.request(partial(self.node.execute, to_impl(command), timeout_s=TIMEOUT_S)))

    async def do(self, command: account.Command) -> Any:
        """Execute a command on the leader, and check its response."""
        reply = await self.execute(command)
        if commands.is_write(to_impl(command)):
            require(
                any(reply in replies for replies in self.history.replies), "write-response", f"no entry has {reply}"
            )
        else:
            expect(f"the response to {command}", execute(self.history.states[-1], 0, command)[1], reply)
        return reply

    async def write_many(self, writes: list[Any]) -> list[Any]:
        requests: list[Any] = [*map(to_impl, writes)]
        outcomes = await self.request(partial(service.execute_many, self.node, requests, timeout_s=TIMEOUT_S))
        return [outcome.reason if isinstance(outcome, NotDone) else to_spec(outcome) for outcome in outcomes]
