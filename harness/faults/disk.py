"""Injects full disks, slow syncs and hung syncs, while processes and links stay up.

At most a minority of disks hang, because a cluster with a hung majority simply makes no progress.
"""

from __future__ import annotations

from abc import abstractmethod

from harness.cluster.disk_control import DiskState
from harness.faults.family import FaultPlan, NodeFamily, Target, Track, format_nodes

SLOW_MS = (40, 150, 400)
"""Sync delays: a busy disk, a bad disk, and more than the minimum election timeout. The plan's index selects one."""


class DiskFamily(NodeFamily):
    """Base class of disk faults, which make the disks of some nodes full, slow or hung until the fault heals."""

    by_default = True
    requires = "disk"
    # All three families get a turn in 30 s. A leader steps down after a hang of 1.5 s, so some faults are shorter.
    track = Track("disks", window_s=8.0, fault_s=(1.0, 3.0))

    @abstractmethod
    def state(self, plan: FaultPlan) -> DiskState:
        """Return the condition (full, slow or hung) in which the planned fault puts the affected disks."""

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.hold(self.holder(plan), self.state(plan))

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.release(self.holder(plan))


class DiskFull(DiskFamily):
    """Makes writes fail for lack of space, while reads still work."""

    name = "disk-full"
    kinds = ("one", "minority", "some", "all")
    leader_share = 0.6

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(full=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"disk full on {format_nodes(hit, target)}"


class DiskSlow(DiskFamily):
    """A fault that delays every disk sync, which many systems handle worse than an outright failure."""

    name = "disk-slow"
    kinds = ("one", "majority", "all")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(slow_ms=plan.select(SLOW_MS))

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"syncs of {format_nodes(hit, target)} take {self.state(plan).slow_ms} ms longer"


class DiskHung(DiskFamily):
    """A fault that makes disk syncs hang. An affected leader must step down and not acknowledge unsynced writes."""

    name = "disk-hung"
    kinds = ("one", "minority")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(hung=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"the disk of {format_nodes(hit, target)} hangs"
