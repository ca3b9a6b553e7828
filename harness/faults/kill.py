"""Kills nodes with SIGKILL and restarts them on healing. Memory is lost; data written to files survives.

After the restart, an out-of-process state machine is killed once more, which the running node must recover from.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress

import trio

from harness.faults.family import FaultPlan, NodeFamily, Target, describe_kill, format_nodes


class Kill(NodeFamily):
    name = "kill"
    kills = True
    by_default = True
    kinds = ("one", "minority", "majority", "some", "all")
    leader_share = 0.5  # without it two of three kills hit a follower

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"{describe_kill(target)} of {format_nodes(hit, target)}"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        async with trio.open_nursery() as nursery:
            for node in hit:
                nursery.start_soon(target.cluster.nodes[node].kill)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await target.cluster.start(hit)
        for node in hit:
            for process in target.cluster.nodes[node].state_machines():
                with suppress(ProcessLookupError):
                    os.kill(process, signal.SIGKILL)
