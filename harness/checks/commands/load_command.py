"""Makes sure that a file's ``load`` works, reaches the nodes, and gets more than errors.

Its first call runs alone. A script that cannot work then ends the run at once, and one that creates an account or other
fixtures does not race with its copies.
"""

from collections.abc import Collection, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count

import trio

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.cluster.network.http_streams import ErrorResponses
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.network.proxy import Direction, tapped
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value

FIRST_SUCCESS_S = 15.0
"""How long the first call is repeated, unless ``patience_s`` is shorter. A worker may still be starting."""

RETRY_PAUSE_S = 0.5

NO_TRAFFIC = "status 0, but without sending anything to a node. It must use the variables HOST and PORT"


@dataclass(frozen=True)
class TrafficWatcher:
    """Denies success to a call during which no client has sent anything. That is exact for a call that runs alone."""

    caller: Caller
    links: Links
    nodes: Collection[int]  # a load that calls only a tier bypasses the application

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        before = self._sent_bytes()
        done = await self.caller.call(f, request, node=node, timeout_s=timeout_s)
        if done.outcome != "ok" or self._sent_bytes() > before:
            return done
        failure = {"request": request, "node": done.value["node"], "error": "not done", "detail": NO_TRAFFIC}
        return Completion("fail", failure)

    def _sent_bytes(self) -> int:
        return sum(link.statistics().forward_bytes for node, link in self.links.from_clients() if node in self.nodes)


@dataclass(frozen=True)
class Balancer:
    """Gives the running nodes a call in turn. Clients that only fail over would leave a restarted node without load."""

    caller: Caller
    cluster: SystemCluster
    turns: Iterator[int]

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        running = [number for number in self.cluster.sites if self.cluster.nodes[number].state == "up"]
        if node is None and running:
            node = running[next(self.turns) % len(running)]
        return await self.caller.call(f, request, node=node, timeout_s=timeout_s)


class LoadCommand(ServiceCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._turns = count()
        self._errors = ErrorResponses()

    async def during_workload(self) -> None:
        if self.params.has_load:  # the health check and ``check`` do not use these links
            with ExitStack() as taps:
                for _, link in self.cluster.links.from_clients():
                    taps.enter_context(tapped(link, Direction.BACKWARD, self._errors.add))
                await trio.sleep_forever()

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        if not self.params.has_load:
            return caller
        return Balancer(TrafficWatcher(caller, self.cluster.links, self.cluster.sites), self.cluster, self._turns)

    async def before_clients(self, clients: KeyedWorkload) -> bool | None:
        if not self.params.has_load:
            return None

        self.run.progress.enter("trying `load` alone")
        until_s = trio.current_time() + min(FIRST_SUCCESS_S, self.system.patience_s) * self.run.time_scale
        while trio.current_time() < until_s:
            await clients.run_one_client(1)
            if self.run.recorder.operations_succeeded:
                return True
            await trio.sleep(RETRY_PAUSE_S)
        return False

    def judge(self, history: HistoryCheck) -> Found:
        has_run = self.params.has_load and self.run.recorder.counted_successes
        if has_run and (unused := sorted(self.cluster.sites.keys() - self.cluster.links.nodes_with_clients())):
            # Replicas serve a load that calls only the primary. Instances of an application would be idle.
            are_replicas = self.cluster.links.peer_bytes(self.cluster.sites)
            yield warnings.NodesNotAsked(nodes=unused) if are_replicas else doubts.HostIgnored(nodes=unused)
        if has_run and self._errors.are_all:
            statuses = {str(status): times for status, times in self._errors.statuses.most_common()}
            yield doubts.OnlyErrorResponses(statuses=statuses)
