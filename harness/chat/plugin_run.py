"""A run with a user's own state machine: real nodes that run its program, the usual faults, and clients to match.

Everything but the clients is as in every run (``harness.run.runner``). A run that kills nodes also kills processes of
their programs, while the nodes run on. The nodes are compared, too, every few seconds and at the end: a program that is
not deterministic makes them differ, whether clients notice or not.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from typing import Any

import trio

from harness.chat.cluster import Cluster
from harness.chat.plugin_digests import Digests
from harness.chat.run import ChatRun
from harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, Service
from harness.chat.workloads.key_value import KeyValueWorkload
from harness.randomness import substream
from harness.run.checker_process import Judgement
from harness.run.node_status import Watch
from harness.run.params import CustomParams, RunParams
from harness.run.verdict import NOT_DETERMINISTIC, Findings
from impl.cli.doctor.cluster_comparison import ask, difference
from impl.client.connections import open_http
from impl.client.operator import REQUEST_TIMEOUT_S, NodeApi, OperatorError

BETWEEN_KILLS_S = 3.0
"""The average time between two kills of programs. A node ends when its program dies three times at one command."""

BETWEEN_COMPARISONS_S = 2.0
"""The time between two comparisons of the nodes: at 800 commands per second, less than half of the digests that a node
keeps are new by then."""

DIGESTS_TIMEOUT_S = 2.0
"""For one node to give its new digests: a healthy one takes some hundredths of a second."""


class CustomRun(ChatRun):
    """One run."""

    params: CustomParams
    activity = "working"
    programs_killed = 0
    digests = Digests(())

    @property
    def node_options(self) -> dict[str, Any]:
        return {**super().node_options, "state_machine": self.params.state_machine}

    async def inject_faults(self, cluster: Cluster, observer: Watch) -> None:
        self.digests = Digests(cluster.node_ids)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._compare_nodes, cluster)
            if "kill" in self.params.faults:
                nursery.start_soon(self._kill_programs, cluster)
            await super().inject_faults(cluster, observer)
            nursery.cancel_scope.cancel()

    async def _kill_programs(self, cluster: Cluster) -> None:
        """Kill the programs of one random node after another, until cancelled."""
        rng = substream(self.params.seed, "programs")
        while True:
            await trio.sleep(rng.uniform(0.5, 1.5) * BETWEEN_KILLS_S * self.time_scale)
            node_id = rng.choice(cluster.node_ids)
            for program in cluster.nodes[node_id].killable_children():
                with suppress(ProcessLookupError):
                    os.kill(program, signal.SIGKILL)
                    self.programs_killed += 1
                    self.told_faults.note_beside(f"kill -9 of the program of node {node_id}")

    async def _compare_nodes(self, cluster: Cluster) -> None:
        """Compare what the nodes do, until cancelled. One that does not answer has its turn again the next time."""
        async with open_http(DIGESTS_TIMEOUT_S * self.time_scale) as http:
            while True:
                await trio.sleep(BETWEEN_COMPARISONS_S * self.time_scale)
                for node_id, node in cluster.nodes.items():
                    if node.state == "up":
                        with self.machine.move_on_after(DIGESTS_TIMEOUT_S), suppress(OperatorError):
                            await self.digests.read(node_id, NodeApi(cluster.direct_url(node_id), http))

    def findings(self, judgement: Judgement) -> Findings:
        found = super().findings(judgement)
        found.workload_violations[NOT_DETERMINISTIC] = difference(self.digests.first)
        return found

    def verdict_extras(self) -> dict[str, Any]:
        return super().verdict_extras() | {"programs_killed": self.programs_killed}

    async def run_clients(self, cluster: Cluster, params: RunParams) -> None:
        urls, timeout_s = cluster.client_urls(), params.operation_timeout_s
        attempt_timeout_s = ATTEMPT_TIMEOUT_S * self.time_scale
        async with (
            self.showing_nodes(cluster),
            Service(urls, params.clients, attempt_timeout_s, timeout_s) as service,
        ):
            workload = KeyValueWorkload(params, self.recorder, service, self.machine.move_on_after)
            await self.work(workload, cluster)
            self.enter("healed; waiting for progress")
            self.liveness = await workload.wait_for_progress()
            self.enter("reading every key")
            if self.liveness:
                await workload.read_what_is_left()
            else:
                self.liveness = await workload.read_everything()
        self.enter("comparing the nodes")
        async with open_http(REQUEST_TIMEOUT_S) as http:
            try:
                self.digests.note(await ask(NodeApi(next(iter(urls.values())), http)))
            except OperatorError as error:
                self.problems.append(f"the nodes could not be compared: {error}")
