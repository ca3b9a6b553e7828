"""Makes bursts of requests inside the nodes' processes, at a fraction of the cost of HTTP.

``telegraft.harness.simulation.checks.node`` judges them. Their deadlines are mixed, and some callers give up early.
"""

import math
from collections.abc import Awaitable, Mapping
from functools import partial
from random import Random
from typing import cast

import trio

from telegraft.harness.simulation.chat.checks.node_probes import MARKER, Probes
from telegraft.harness.simulation.chat.machines import ChatProcess
from telegraft.harness.simulation.chat.workloads.workload import Workload, WorkloadKinds
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.chat.commands import FindSession, ListMembers, UseSession
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown

INTERVAL_S = 0.04
"""The mean time between two steps."""

TIMEOUTS_S = (0.0, 0.004, 0.02, 0.06, 0.15, 0.15, 0.3, 0.3, 0.3, 0.6, 2.0)
PATIENCE_S = (0.0, 0.002, 0.002, 0.01, 0.1)
BURSTS = (1, 1, 1, 2, 2, 3, 6)
QUERIES = (FindSession(NEVER_AN_ID), FindSession(NEVER_AN_ID), ListMembers(1, 1))
"""The last is a long one."""

OTHER_WRITES = (MARKER, UseSession(NEVER_AN_ID))
"""The last needs an entry of its own."""

FLOOD = 18
FLOOD_PERIOD = 70
"""The steps between two bursts of ``FLOOD`` requests, which exceed a small limit on open requests."""


async def _outcome_of(call: Awaitable[object]) -> object:
    try:
        return await call
    except (NotDone, OutcomeUnknown) as error:
        return error


class _Callers:
    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self._probes = Probes(workload.log, workload.journal)
        self._check_outcome = workload.journal.guarded(self._probes.check_outcome)
        self._is_running = True
        self._open = 0

    async def run(self, weights: Mapping[str, float], *, has_floods: bool) -> None:
        cluster = self._workload.cluster
        random = self._workload.random
        self._workload.journal.observe(cluster.on_start, self._watch_alarms)
        for process in cluster.processes():
            self._watch_alarms(process)

        for step in range(1, self._workload.steps + 1):
            await trio.sleep(random.expovariate(1 / INTERVAL_S))
            processes = [*cluster.processes()]
            # A deposed leader is the most likely to answer wrongly.
            processes += [process for process in processes if process.node.raft.driver.core.role == "leader"]
            if not processes:
                continue

            if has_floods and step % FLOOD_PERIOD == 0:
                self._start(random.choice(processes), "write", FLOOD)
            else:
                (kind,) = random.choices([*weights], [*weights.values()])
                self._start(random.choice(processes), kind, 1 if kind == "transfer" else random.choice(BURSTS))

        self._is_running = False
        await wait_out(lambda: self._open, max(TIMEOUTS_S))

    def _watch_alarms(self, process: ChatProcess) -> None:
        """Ask a node for everything whenever it leaves or enters service."""

        def ask() -> None:
            if self._is_running:
                for kind in ("write", "batch", "lease", "stale"):
                    process.clock.call_later(0.0, self._start, process, kind, 1)

        self._workload.journal.observe(process.node.raft.alarms.on_change, ask)

    def _start(self, process: ChatProcess, kind: str, count: int) -> None:
        for _ in range(count):
            process.start_task(partial(self._call, process, kind, Random(self._workload.random.getrandbits(32))))

    async def _call(self, process: ChatProcess, kind: str, random: Random) -> None:
        patience_s = random.choice(PATIENCE_S) if random.random() < 0.2 else math.inf
        self._open += 1
        try:
            with trio.move_on_after(patience_s):
                await self._request(process, kind, random)
        finally:
            self._open -= 1

    async def _request(self, process: ChatProcess, kind: str, random: Random) -> None:
        raft = process.node.raft
        now_s = trio.current_time()
        deadline = now_s + random.choice(TIMEOUTS_S)
        match kind:
            case "batch" if random.random() < 0.5:  # the other requests of its burst are single writes
                batch = [self._probes.draw(random) for _ in range(random.randint(1, 3))]
                outcomes = await ChatNode.execute_many(process.node, batch, timeout_s=deadline - now_s)
                for send, outcome in zip(batch, outcomes, strict=True):
                    self._check_outcome(process, send, outcome)
            case "write" | "batch" if random.random() < 0.3:
                await _outcome_of(raft.execute(random.choice(OTHER_WRITES), deadline))
            case "write" | "batch":
                send = self._probes.draw(random)
                self._check_outcome(process, send, await _outcome_of(raft.execute(send, deadline)))
            case "transfer":
                target = random.choice((0, *raft.driver.core.configuration.voters))
                await _outcome_of(raft.transfer(target, timeout_s=0.5))
            case _:
                await _outcome_of(raft.query(random.choice(QUERIES), cast("Consistency", kind), deadline))


async def _make_requests(weights: Mapping[str, float], workload: Workload, *, has_floods: bool = False) -> None:
    await _Callers(workload).run(weights, has_floods=has_floods)


KINDS: WorkloadKinds = {
    "direct-writes": partial(_make_requests, {"write": 5, "linearizable": 3, "transfer": 2}),
    "direct-reads": partial(_make_requests, {"linearizable": 6, "lease": 9, "stale": 1, "write": 3, "transfer": 0.7}),
    "direct-forwarding": partial(
        _make_requests, {"write": 6, "batch": 4.5, "linearizable": 2, "transfer": 0.25}, has_floods=True
    ),
}
