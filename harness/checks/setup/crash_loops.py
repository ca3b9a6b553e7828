"""Checks that the nodes with ``restart`` stay up once no fault explains their exits.

A node stays up if one start lasts long, or keeps sending data for a while. So a worker may exit after every few hundred
jobs, but not before its first.
"""

import math

import trio

from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.node import CRASH_POLL_S, SupervisedNode
from telegraft.harness.cluster.restart_policy import STEADY_S, RestartPolicy
from telegraft.harness.faults.activity import WORKING_S
from telegraft.harness.faults.family import Target
from telegraft.harness.systems.system import System

LAST_RESTARTS = 3
"""How often a node may exit during the check. Its database may still be starting."""


class CrashLoops(SystemCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._working: set[int] = set()  # without clients, these nodes could not show that again

    async def after_faults(self, target: Target) -> None:
        await self._watch_all()

    async def _watch_all(self) -> None:
        """Wait until each node that has exited stays up, or counts as crashed. A node may exit only under load."""
        async with trio.open_nursery() as nursery:
            for number, node in self.cluster.nodes.items():
                if node.restart_policy is not None and number not in self._working:
                    nursery.start_soon(self._watch, node, node.restart_policy)

    at_early_end = after_final_reads = _watch_all

    async def _watch(self, node: SupervisedNode, policy: RestartPolicy) -> None:
        number = node.node_id
        first_sent_s: dict[int, float] = {}  # by start
        policy.max_exits = min(policy.max_exits, policy.exits + LAST_RESTARTS)
        with node.move_on_after((LAST_RESTARTS + 2) * STEADY_S):
            while not policy.is_steady and not node.crashed and number not in self._working:
                before = self.cluster.links.sent_bytes()[number]
                await trio.sleep(CRASH_POLL_S)
                now_s = trio.current_time()
                has_sent = self.cluster.links.sent_bytes()[number] > before
                if has_sent and now_s - first_sent_s.setdefault(node.starts, now_s) >= WORKING_S:
                    self._working.add(number)
        if not node.crashed:
            policy.max_exits = math.inf
