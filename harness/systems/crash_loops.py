"""Checks that the nodes with ``restart`` stay up once no fault explains their exits."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from harness.cluster.node import CRASH_POLL_S, SupervisedNode
from harness.cluster.restart_policy import LOOP_EXITS, MAX_STEADY_S
from harness.cluster.topology import Topology
from harness.report.doubts import CrashLoop


class CrashLoopCheck:
    def __init__(self, nodes: Mapping[int, SupervisedNode], topology: Topology) -> None:
        self._nodes = {topology.host_name(number): node for number, node in nodes.items()}
        self._policies = {name: node.restart_policy for name, node in self._nodes.items() if node.restart_policy}
        self._looping: set[str] = set()

    @property
    def restarts(self) -> dict[str, int]:
        return {name: policy.exits for name, policy in self._policies.items()}

    def note_loops(self) -> None:
        """Note the nodes that are in a crash loop now, when no fault explains one."""
        self._looping.update(name for name, policy in self._policies.items() if policy.is_looping)

    async def wait_until_steady(self) -> None:
        """Wait until each node has stayed up, or has exited a few more times."""
        limits = {name: policy.exits + LOOP_EXITS for name, policy in self._policies.items()}
        for name, policy in self._policies.items():
            node = self._nodes[name]
            with node.move_on_after((LOOP_EXITS + 1) * MAX_STEADY_S):
                while not policy.is_steady and not node.crashed and name not in self._looping:
                    if policy.exits >= limits[name]:
                        self._looping.add(name)
                    await trio.sleep(CRASH_POLL_S)

    def doubts(self) -> list[CrashLoop]:
        looping = ((name, policy) for name, policy in self._policies.items() if name in self._looping)
        return [CrashLoop(name=name, exits=policy.exits, detail=str(policy.last_exit)) for name, policy in looping]
