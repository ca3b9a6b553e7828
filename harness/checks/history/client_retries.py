"""Warns if the user's client has acknowledged a violating update although a fault had broken its connection.

Many libraries then reconnect and send the request again, so a correct server applies it twice. This is no doubt,
because a test of idempotency keys does the same on purpose.
"""

import math
import time
from collections.abc import Collection
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import operations_at
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.network.proxy import Link
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.systems.service.adapter import has_own_client
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.warnings import SentAgainSuspected
from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.harness.workloads.workload import FINAL_READ, Request

NEVER_REPEATS = ("lost-write", "undercount")
"""The anomalies that a repeated update does not cause."""


class ClientRetries(SystemCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self.suspects: dict[int, Any] = {}
        """The key of each update that outlived its connection, by index."""
        self._down_s: dict[int, float] = {}

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        return _Watched(self, caller, reads) if self.params.user_file and has_own_client(self.system) else caller

    def node_changed(self, node: SupervisedNode) -> None:
        if node.state == "down":
            self._down_s[node.node_id] = time.monotonic()

    @cached_property
    def _links(self) -> list[Link]:
        return [link for _, link in self.cluster.links.from_clients()]

    @property
    def last_break_s(self) -> float:
        """A reply may arrive just after its node was killed, so a kill counts only once the node has restarted."""
        cluster = self.cluster
        times_s = [link.reset_s for link in self._links]
        times_s += [at_s for n, at_s in self._down_s.items() if n in cluster.sites and cluster.nodes[n].state != "down"]
        return max(times_s, default=-math.inf)

    def judge(self, history: HistoryCheck) -> Found:
        if not self.suspects or not history.core or next(iter(history.violations), "") in NEVER_REPEATS:
            return

        found = self.suspects.keys() & {*history.core, *history.sources}
        if not found and len(history.core) == 1:  # a read that is wrong by itself, such as a sum that is too large
            keys = [
                Request.from_record(*read.input).key for read in operations_at(self.run.folder.history, history.core)
            ]
            found = {index for index, key in self.suspects.items() if key in keys and index < history.core[0]}
        if found:
            yield SentAgainSuspected(operation=min(found))


@dataclass
class _Watched:
    check: ClientRetries
    caller: Caller
    reads: Collection[str]

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        index = self.check.run.recorder.records - 1  # its invocation has just been recorded
        done = await self.caller.call(f, request, node=node, timeout_s=timeout_s)
        if done.outcome == "ok" and f not in (*self.reads, FINAL_READ) and done.sent_s < self.check.last_break_s:
            self.check.suspects[index] = Request.from_record(f, request).key
        return done
