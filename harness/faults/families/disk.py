"""Injects full disks, and slow, hung and failing syncs.

At most a minority of disks hang, because a cluster with a hung majority simply makes no progress.
"""

from abc import abstractmethod
from dataclasses import replace

import trio

from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.cluster.tracer.messages import SyncFault
from telegraft.harness.faults.family import (
    Draw,
    FaultMissed,
    FaultPlan,
    NodeFamily,
    Target,
    Track,
    describe_kill,
    format_nodes,
)

SLOW_MS = (40, 150, 400)
"""Sync delays: a busy disk, a bad disk, and more than the minimum election timeout. The plan selects one."""

RETRY_S = 0.5
"""The least time for which syncs work again between the failures of one file and the kill."""

FALLBACK_S = 0.5
"""How long all syncs fail if the selected file has had none."""


class DiskFamily(NodeFamily):
    """Base class of disk faults, which make the disks of some nodes misbehave until the fault heals."""

    by_default = True
    # All three families get a turn in 30 s. A leader steps down after a hang of 1.5 s, so some faults are shorter.
    track: Track | None = Track("disks", window_s=8.0, fault_s=(1.0, 3.0))

    @abstractmethod
    def state(self, plan: FaultPlan) -> DiskState:
        """Return the condition in which the planned fault puts the affected disks."""

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.hold(self.holder(plan), self.state(plan))

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in hit:
            target.cluster.nodes[node].disk.release(self.holder(plan))


class DiskFull(DiskFamily):
    """Makes writes fail for lack of space, while reads still work."""

    name = "disk-full"
    requires = "disk"
    kinds = ("one", "minority", "some", "all")
    leader_share = 0.6

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(full=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"disk full on {format_nodes(hit, target)}"


class SyncFamily(DiskFamily):
    """Base class of faults that affect syncs. Such a fault is missed if none of its nodes syncs while it lasts."""

    effect: SyncFault

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await self._take_affected(hit, target)  # an earlier fault goes on affecting syncs while it heals
        await super().start(plan, hit, target)

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        if await self._take_affected(hit, target) == 0:
            raise FaultMissed("there was no sync while it lasted")

    async def _take_affected(self, hit: tuple[int, ...], target: Target) -> int | None:
        """Return the number of syncs affected since the last call, or None if the nodes simulate the fault."""
        affected = 0
        for node in hit:
            disk = target.cluster.nodes[node].traced_disk
            if disk is None or not disk.applies(self.effect):
                return None
            affected += await trio.to_thread.run_sync(disk.take_affected, self.effect)
        return affected


class DiskSlow(SyncFamily):
    """A fault that delays every disk sync, which many systems handle worse than an outright failure."""

    name = "disk-slow"
    effect = "slow"
    requires = "delayed-syncs"
    kinds = ("one", "majority", "all")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(slow_ms=plan.select(SLOW_MS))

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"syncs of {format_nodes(hit, target)} take {self.state(plan).slow_ms} ms longer"


class DiskHung(SyncFamily):
    """A fault that makes disk syncs hang. An affected leader must step down and not acknowledge unsynced writes."""

    name = "disk-hung"
    effect = "hung"
    requires = "delayed-syncs"
    kinds = ("one", "minority")
    leader_share = 0.7

    def state(self, plan: FaultPlan) -> DiskState:
        return DiskState(hung=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"the disk of {format_nodes(hit, target)} hangs"


class DiskFailing(SyncFamily):
    """Makes syncs fail with EIO, and then restarts the nodes, because a program may exit or stop writing for good.

    With ``--lose-unsynced`` the restart is a power loss, which exposes writes that were acknowledged despite the error.
    If the fault is ``lasting``, all syncs fail until the kill, so that no later sync makes up for an ignored error.
    If it is ``transient``, only those of one file fail, since a failing log would stop most servers before they sync
    anything else, and retries succeed. A drawn plan has the size of its group as its kind; the two then take turns.
    """

    name = "disk-failing"
    effect = "failed"
    requires = "failed-syncs"
    by_default = False
    track = None
    kills = True
    kinds = ("one", "minority", "majority", "all")
    variants = ("lasting", "transient")

    def has_kind(self, kind: str) -> bool:
        return kind in (*self.variants, *self.kinds, "some")

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        draw = super().aimed(kind, target, nodes)
        return draw if kind in self.variants else replace(draw, kind=target if target in self.kinds else "one")

    def state(self, plan: FaultPlan) -> DiskState:
        if _is_transient(plan):
            return DiskState(failing_file=plan.rng().getrandbits(32), allows_retry=True)
        return DiskState(failing=True)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        if _is_transient(plan):
            return f"some syncs of {format_nodes(hit, target)} fail and work again, then {describe_kill(target)}"
        return f"syncs of {format_nodes(hit, target)} fail, then {describe_kill(target)}"

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        if _is_transient(plan):
            if await self._take_affected(hit, target) != 0:
                return
            for node in hit:
                target.cluster.nodes[node].disk.hold(self.holder(plan), DiskState(failing=True, allows_retry=True))
            await trio.sleep(FALLBACK_S)
        await super().confirm(plan, hit, target)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        nodes = target.cluster.nodes
        if _is_transient(plan):
            for node in hit:
                nodes[node].disk.hold(self.holder(plan), DiskState(allows_retry=True))
            if any(nodes[node].state == "up" for node in hit):
                await trio.sleep(max(RETRY_S, plan.duration_ms / 1000))  # enough for a sync as rare as the failed one

        # A node that another fault has killed stays down.
        restarting = [node for node in hit if nodes[node].state != "down" or nodes[node].has_failed_sync()]
        async with trio.open_nursery() as nursery:
            for node in restarting:
                nursery.start_soon(nodes[node].kill)

        await super().heal(plan, hit, target)
        await target.cluster.start(restarting)


def _is_transient(plan: FaultPlan) -> bool:
    """Unless its kind says so, a plan without a seed is not transient."""
    if plan.kind in DiskFailing.variants:
        return plan.kind == "transient"
    return plan.seed is not None and bool(plan.select((False, True)))
