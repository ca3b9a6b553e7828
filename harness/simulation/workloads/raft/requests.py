"""Makes bursts of requests inside the nodes' processes, at a fraction of the cost of HTTP.

``harness.simulation.checks.node`` judges them. Their deadlines are mixed, and some callers give up early.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from itertools import product
from random import Random
from typing import cast

import trio

from harness.simulation.checks.node.probes import PROBES, SENDS
from harness.simulation.checks.node.watch import outcome_of
from harness.simulation.checks.node.writes import SHARING_COVERAGE
from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.runtime.scheduler import wait_out
from harness.simulation.workloads.raft.scripted import ScriptedRequests
from harness.simulation.workloads.workload import Workload, WorkloadKinds
from impl.chat.commands import FindSession, ListMembers, UseSession, Write
from impl.chat.node.node import ChatNode
from impl.chat.store.logical_state import NEVER_AN_ID
from impl.node import reasons
from impl.node.service import Consistency, NotDone, OutcomeUnknown

INTERVAL_S = 0.04
"""The mean time between two steps."""

TIMEOUTS_S = (0.0, 0.004, 0.02, 0.06, 0.15, 0.15, 0.3, 0.3, 0.3, 0.6, 2.0)
PATIENCE_S = (0.0, 0.002, 0.002, 0.01, 0.1)
BURSTS = (1, 1, 1, 2, 2, 3, 6)
QUERIES = (FindSession(NEVER_AN_ID), FindSession(NEVER_AN_ID), ListMembers(1, 1))
"""The last is a long one."""

WRITES = (*PROBES, *SENDS, UseSession(NEVER_AN_ID))
"""The last needs an entry of its own."""

FLOOD = 18
FLOOD_PERIOD = 70
"""The steps between two bursts of ``FLOOD`` requests, which exceed a small limit on open requests."""

SHARING_STEP_S = 0.1
BEFORE_COMMIT_S = 0.0001
"""A timeout that is shorter than any round trip to a follower."""


class _Callers:
    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._scripted = ScriptedRequests(workload.journal)
        self._is_running = True
        self._open = 0

    async def run(self, weights: Mapping[str, float]) -> None:
        cluster = self._workload.cluster
        random = self._workload.random
        observers = [self._watch_alarms, self._greet] if "scripted" in weights else [self._watch_alarms]
        cluster.on_start += observers
        for observe, process in product(observers, cluster.processes()):
            observe(process)

        for step in range(1, self._workload.steps + 1):
            await trio.sleep(random.expovariate(1 / INTERVAL_S))
            processes = [*cluster.processes()]
            # A deposed leader is the most likely to answer wrongly.
            processes += [process for process in processes if process.node.raft.driver.core.role == "leader"]
            if not processes:
                continue

            if "scripted" in weights and step % FLOOD_PERIOD == 0:
                self._start(random.choice(processes), "scripted", FLOOD)
            else:
                (kind,) = random.choices([*weights], [*weights.values()])
                self._start(random.choice(processes), kind, 1 if kind == "transfer" else random.choice(BURSTS))

        self._is_running = False
        await wait_out(lambda: self._open, max(TIMEOUTS_S))

    def _watch_alarms(self, process: NodeProcess) -> None:
        """Ask a node for everything whenever it leaves or enters service."""

        def ask() -> None:
            if self._is_running:
                for kind in ("write", "batch", "lease", "stale"):
                    process.clock.call_later(0.0, self._start, process, kind, 1)

        process.node.raft.alarms.on_change.append(ask)

    def _greet(self, process: NodeProcess) -> None:
        """Begin each process with slow requests, so that a late reply finds another request with its number."""
        self._scripted.register(process)
        if self._is_running:
            process.clock.call_later(0.001, self._start, process, "slow", 3)

    def _start(self, process: NodeProcess, kind: str, count: int) -> None:
        for _ in range(count):
            process.start_task(partial(self._call, process, kind, Random(self._workload.random.getrandbits(32))))

    async def _call(self, process: NodeProcess, kind: str, random: Random) -> None:
        patience_s = random.choice(PATIENCE_S) if random.random() < 0.2 else math.inf
        self._open += 1
        try:
            with trio.move_on_after(patience_s):
                await self._request(process, kind, random)
        finally:
            self._open -= 1

    async def _request(self, process: NodeProcess, kind: str, random: Random) -> None:
        raft = process.node.raft
        now_s = trio.current_time()
        deadline = now_s + random.choice(TIMEOUTS_S)
        match kind:
            case "batch" if random.random() < 0.5:  # the other requests of its burst are single writes
                batch = random.choices(SENDS, k=random.randint(1, 3))
                await ChatNode.execute_many(process.node, batch, timeout_s=deadline - now_s)  # not an HTTP request
            case "write" | "batch":
                await self._write(process, random.choice(WRITES), deadline)
            case "transfer":
                target = random.choice((0, *raft.driver.core.configuration.voters))
                await outcome_of(raft.transfer(target, timeout_s=0.5))
            case "scripted":
                await self._scripted.send(process, self._scripted.draw(random, random.choice((0.0, 0.03))), deadline)
            case "slow":
                await self._scripted.send(process, self._scripted.draw(random, random.uniform(0.3, 0.6)), now_s + 0.9)
            case _:
                outcome = await outcome_of(raft.query(random.choice(QUERIES), cast("Consistency", kind), deadline))
                if isinstance(outcome, OutcomeUnknown):
                    self._fail(process, "calls the outcome of a read unknown")

    async def _write(self, process: NodeProcess, write: Write, deadline: float) -> None:
        """Write, and check that the node predicts an immediate refusal for overload, as the HTTP layer needs."""
        raft = process.node.raft
        now_s = trio.current_time()
        is_full = raft.requests.open >= raft.limits.max_open_requests
        is_slow = raft.driver.write_queue.wait_s(now_s) > raft.limits.long_wait_s
        if (raft.overload(1) is not None) != (is_full or is_slow):
            self._fail(process, "is wrong about whether it has room for a write")

        outcome = await outcome_of(raft.execute(write, deadline))
        if isinstance(outcome, NotDone) and outcome.reason == reasons.BAD_REQUEST:
            self._fail(process, f"refuses a valid write: {outcome.detail}")

    def _fail(self, process: NodeProcess, detail: str) -> None:
        self._workload.journal.fail("wrong-outcome", f"node {process.node_id} {detail}")


async def _make_requests(weights: Mapping[str, float], workload: Workload) -> None:
    await _Callers(workload).run(weights)


async def _share_entries(workload: Workload) -> None:
    """After the faults, repeat simultaneous writes at all nodes until each case of a shared entry has occurred.

    Random bursts miss one of these cases in some runs.
    """

    async def write(node: ChatNode, timeout_s: float) -> None:
        await outcome_of(node.raft.execute(SENDS[0], trio.current_time() + timeout_s))

    async def write_batch(node: ChatNode) -> None:
        await ChatNode.execute_many(node, SENDS[1:], timeout_s=SHARING_STEP_S / 2)

    await trio.sleep(workload.plan.duration_s)
    for _ in range(workload.steps):
        for process in workload.cluster.processes():
            process.start_task(partial(write, process.node, BEFORE_COMMIT_S))
            process.start_task(partial(write, process.node, SHARING_STEP_S / 2))
            process.start_task(partial(write_batch, process.node))
        await trio.sleep(SHARING_STEP_S)
        if all(workload.journal.coverage[event] for event in SHARING_COVERAGE):
            return


KINDS: WorkloadKinds = {
    "shared-entries": _share_entries,
    "direct-writes": partial(_make_requests, {"write": 5, "linearizable": 3, "transfer": 2}),
    "direct-reads": partial(_make_requests, {"linearizable": 6, "lease": 9, "stale": 1, "write": 3, "transfer": 0.7}),
    "direct-forwards": partial(
        _make_requests, {"write": 6, "batch": 4.5, "scripted": 9, "linearizable": 1, "transfer": 0.4}
    ),
}
