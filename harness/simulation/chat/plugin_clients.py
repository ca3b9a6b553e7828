"""Simulates a user's own state machine (``--state-machine``) with the workload of ``harness/chat/plugin_clients.py``.

The program runs in real child processes. A node talks to its child inside a simulated blocking call, during which
nothing else runs, so the run is repeatable if the program is deterministic.
"""

import os
import signal
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from pathlib import Path

import msgspec
import trio

from linearizability.history import Operation
from telegraft.harness.chat.plugin_clients import Digests, KeyValueCaller
from telegraft.harness.chat.workloads.client_calls import Service
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.clients import HEALTHY_TIMEOUTS_S, Clients
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.verdict.violations import NOT_DETERMINISTIC
from telegraft.harness.workloads.built_in_workloads import Mix
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.chat.rules.plugin import DIGESTS_KEPT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.cli.doctor.plugin_determinism import difference
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.plugin.process import PluginProcess, ProcessFailed
from telegraft.impl.plugin.rows import Rows
from telegraft.impl.raft.messages import Entry

BETWEEN_KILLS_S = (0.5, 5.0)

MIX = Mix({"get": 10, "put": 30, "cas": 60}, string_values=True, keys=2, mismatch_share=0.35, reads_back=True)
"""A simulated run has too few operations to rely on chance for a compare that fails, or for a read after a write."""

HEALTHY_ACTIONS = 20
"""The number of actions after the faults, which may have prevented every earlier one."""

KILLED = "state machine process killed"
COMPARE_SUCCEEDED = "compare-and-set succeeded"
COMPARE_FAILED = "compare-and-set found another value"
COVERAGE = (KILLED, COMPARE_SUCCEEDED, COMPARE_FAILED)

PROBES = (
    ("apply", {"put": "k", "value": "a"}),
    ("apply", {"compare": "k", "with": "a", "set": "b"}),
    ("query", {"get": "k"}),
)
"""One request of each kind that the workload sends."""

ADVICE = "Check the file. For a state machine of telegraft.embedded, use --service"


def program_problem(program: Path) -> str:
    """Start a state machine and send it one request of each kind. Return why it cannot be simulated, or ""."""
    with closing(ChatStateMachine.open(":memory:")) as machine, closing(PluginProcess(program)) as plugin:
        try:
            for kind, request in PROBES:
                line = msgspec.json.encode({kind: request, "index": 1, "time_ms": 0, "user": None})
                rows = Rows(machine.database.conn, may_change=kind == "apply")
                error = plugin.ask(line, rows).error
                if error:
                    refusal = f"the state machine {program} refuses {msgspec.json.encode(request).decode()}: {error}"
                    return f"{refusal}. It must accept put, compare and get; see `telegraft manual examples/kv.py`"
        except ProcessFailed as failure:
            return f"the state machine {program} cannot be simulated: its process {failure}. {ADVICE}"
    return ""


def _key_of(operation: Operation) -> object:
    _, request = operation.input
    return request["key"]


def _has_written(operation: Operation, time_ns: int) -> bool:
    """Return whether an operation is a successful write that had returned by ``time_ns``."""
    function, _ = operation.input
    has_returned = operation.ret is not None and operation.ret <= time_ns
    return has_returned and function != "get" and operation.output is True


class CountingCaller(KeyValueCaller):
    """Counts the results of compares as coverage events."""

    def __init__(self, journal: Journal, service: Service, lane: int) -> None:
        super().__init__(service, lane)
        self._journal = journal

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        done = await super().call(f, request, node=node, timeout_s=timeout_s)
        if f == "cas" and done.outcome == "ok":
            self._journal.coverage[COMPARE_SUCCEEDED if done.value["reply"] is True else COMPARE_FAILED] += 1
        return done


class PluginClients(Clients):
    """Key-value clients of a user's state machine. Also compares the effects of each command, and kills the program."""

    model = "kv"
    workload: KeyedWorkload

    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal) -> None:
        super().__init__(plan, cluster, journal)
        self.service = self._new_service()
        self.workload = KeyedWorkload(self._params, self.recorder, partial(CountingCaller, journal, self.service), MIX)
        self._digests = Digests(())
        cluster.options = cluster.options | {"state_machine": Path(plan.state_machine)}
        self._plugins: dict[ChatProcess, PluginProcess] = {}
        journal.observe(cluster.on_start, self._watch)

    def _watch(self, process: ChatProcess) -> None:
        """Remember a new node's state-machine process, and compare the effects of every batch that the node applies."""
        machine = process.node.raft.machine
        assert isinstance(machine, ChatStateMachine)
        assert machine.plugin is not None
        self._plugins[process] = machine.plugin

        def compare(entries: Iterable[Entry], _replies: object) -> None:
            self._compare(process, machine, entries)

        # This observer runs first, so that no other check blames the nodes for a nondeterministic program.
        process.node.raft.on_applied.insert(0, self._journal.guarded(compare))

    def _compare(self, process: ChatProcess, machine: ChatStateMachine, entries: Iterable[Entry]) -> None:
        """Compare the effects of a node's applied entries with those on the other nodes."""
        if process.has_ended:
            return

        select = "SELECT digest, command FROM custom_digests WHERE place = ? AND log_index = ?"
        # A cursor bypasses the full-disk errors that are injected into the connection's own methods.
        cursor = machine.database.conn.cursor()
        for entry in entries:
            slot = entry.index % DIGESTS_KEPT  # the table is a ring buffer
            for row in cursor.execute(select, (slot, entry.index)).fetchall():
                self._digests.add(process.node_id, {entry.index: row})
        self._report(self._digests)

    def _report(self, digests: Digests) -> None:
        if digests.first.entry:
            self._journal.fail(NOT_DETERMINISTIC, difference(digests.first))

    def _with_context(self, core: list[Operation], operations: list[Operation]) -> tuple[str, list[Operation]]:
        """Return a remark for the verdict, and the operations to show as evidence.

        ``core`` holds the operations that cannot be linearized. A single operation does not show what value its key
        had, so the last completed write of that key is added.
        """
        if len(core) != 1:
            return "", core

        (culprit,) = core
        same_key = [other for other in operations if other is not culprit and _key_of(other) == _key_of(culprit)]
        writes = [other for other in same_key if _has_written(other, culprit.call)]
        if not writes:
            return f"No write of the key had completed before operation {culprit.index}", core
        last_write = max(writes, key=lambda write: write.ret or 0)
        return f"The key's last completed write before that is operation {last_write.index}", [last_write, *core]

    async def set_up(self) -> None:
        await self._wait_for_leader()
        self._follow_nodes()

    async def run(self) -> None:
        """Make requests until ``stop`` is called."""
        self._use_planned_timeouts()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._kill_programs)
            await self.workload.run()
            nursery.cancel_scope.cancel()

    async def _kill_programs(self) -> None:
        """Kill the state-machine process of a random node at random intervals, until canceled."""
        random = substream(self._plan.seed, "programs")
        while True:
            await trio.sleep(random.uniform(*BETWEEN_KILLS_S))
            running = [(process.node_id, plugin.pid) for process, plugin in self._plugins.items() if plugin.pid]
            if not running:
                continue

            node_id, pid = random.choice(running)
            os.kill(pid, signal.SIGKILL)
            self._journal.coverage[KILLED] += 1
            self._journal.note("fault", f"the state machine's process on node {node_id} is killed", node_id)

    async def check_recovery(self) -> None:
        """After all faults have healed, check that every member serves every key and lists the same digests."""
        self._connect(self._members(), HEALTHY_TIMEOUTS_S)
        await self.workload.run_one_client(HEALTHY_ACTIONS)
        # A request that the operator gave up on may have removed a member meanwhile.
        self._connect(self._members(), HEALTHY_TIMEOUTS_S)

        liveness_problem = await self.workload.wait_for_progress()
        if not liveness_problem:
            liveness_problem = await self.workload.read_everything()
        if liveness_problem:
            self._journal.fail("liveness", liveness_problem)
            return

        digests = Digests(self.service.urls)
        for node_id, url in self.service.urls.items():
            await digests.read(node_id, NodeApi(url, self.service.http))
        self._report(digests)
