"""Disks without room, with slow syncs, and with syncs that do not return.

Processes and links stay up; only work that waits for a disk suffers. Hung disks are a minority at most: a cluster in
which most disks hang makes no progress, and that is soon seen.
"""

from __future__ import annotations

from abc import abstractmethod

from harness.cluster.disk_control import DiskState
from harness.faults.family import FaultPlan, NodeFamily, Target, Track, words

SLOW_MS = (40, 150, 400)
"""Added to a sync: a busy disk, a bad one, and one that takes longer than the shortest election timeout. The plan's
place in the schedule decides which."""


class DiskFamily(NodeFamily):
    """Breaks the disks of some nodes until the fault heals, in the name of this one fault."""

    by_default = True
    requires = "disk"
    # All three families get a turn in 30 s. A leader steps down after a hang of 1.5 s, so some faults are shorter.
    track = Track("disks", window_s=8.0, fault_s=(1.0, 3.0))

    @abstractmethod
    def state(self, plan: FaultPlan) -> DiskState:
        """The faulty state of the disks that this plan hits."""

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.hold(self.holder(plan), self.state(plan))

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.release(self.holder(plan))


class DiskFull(DiskFamily):
    """Nothing new can be written, old data can be read, and room comes back."""

    name = "disk-full"
    kinds = ("one", "minority", "some", "all")
    leader_share = 0.6

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(full=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"no room on the disk of {words(hit, target)}"


class DiskSlow(DiskFamily):
    """Every sync takes tens or hundreds of milliseconds longer, which many systems stand worse than none at all."""

    name = "disk-slow"
    kinds = ("one", "majority", "all")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(slow_ms=SLOW_MS[plan.index % len(SLOW_MS)])

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"syncs of {words(hit, target)} take {self.state(plan).slow_ms} ms longer"


class DiskHung(DiskFamily):
    """Syncs do not return: a leader with such a disk must step down, and nothing may be acknowledged too early."""

    name = "disk-hung"
    kinds = ("one", "minority")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(hung=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"the disk of {words(hit, target)} hangs"
