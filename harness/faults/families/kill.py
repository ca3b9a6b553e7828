"""Kills nodes with SIGKILL and restarts them on healing. A power loss also discards what they have not synced.

The first of a plan's ``crashes`` aims the kill at a sync or a rename. For each further one, the nodes restart at the
end of the fault and are killed again.

After the last restart, an out-of-process state machine is killed once more, which the running node must recover from.
"""

import os
import random
import signal
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress

import trio
from msgspec.structs import replace

from linearizability.shared_output.formatting import visible
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.episodes import LONG
from telegraft.harness.faults.family import (
    PLAIN_KILL,
    POWER_LOSS,
    Family,
    FaultPlan,
    NodeFamily,
    Target,
    describe_kill,
    format_nodes,
)
from telegraft.harness.faults.outage import WHEN_IDLE, is_outage

POLL_S = 0.01

GRACE_S = 0.2
"""How long to wait for the other victims once one has reached its point, and then for a call of any kind."""

HOLDS_MS = (0, 50, 300, 300)

SWEEP_LENGTHS = (0, 2, 10, 14)
"""How often a fault kills its nodes again while they recover."""

MAX_STEP = 4
"""The most calls by which a recovery gets further than the one before."""

REPEAT_S = 6.0
"""After this time, a fault skips its remaining crashes, so that slow starts do not multiply the length of a run."""

REPEAT_DURATIONS = 4
"""The same limit in units of the fault's duration, since a run has room for many short faults."""

REPEATS_SHOWN = 2

MIXED_SHARE = 1 / 3
"""The share of power losses that are followed by a plain kill and a second power loss, each after a little work."""


class Kill(NodeFamily):
    name = "kill"
    kills = True
    by_default = True
    kinds = ("one", "minority", "majority", "some", "all")
    leader_share = 0.5  # without it two of three kills hit a follower

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        length = f" for {plan.duration_ms / 1000:g} s" if is_outage(plan) else ""
        load = " after a pause in the adds" if length and plan.kind == WHEN_IDLE else ""
        if plan.kind == LONG:
            length = " for a long outage"
        return f"{self._describe_crash(_first_point(plan), target)} of {format_nodes(hit, target)}{length}{load}"

    def _describe_crash(self, point: CrashPoint, target: Target) -> str:
        if point.keeps_power:
            return PLAIN_KILL
        return POWER_LOSS if self.requires == "power" else describe_kill(target)

    async def wait_for_moment(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        running = tuple(number for number in hit if target.cluster.nodes[number].state == "up")
        async with _aiming(plan.crashes[0], running, target) as disks:
            if not disks:
                return ""
            point = plan.crashes[0]
            if point.group is not None and not any(disk.status.has_groups for disk in disks.values()):
                point = replace(point, wait_ms=0)
            return await _reach(point, disks, target)

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        for node in target.cluster.nodes.values():
            if node.traced_disk and node.traced_disk.coming_losses:
                node.traced_disk.coming_losses.discard(plan.index)
        await self._kill(_first_point(plan), hit, target)

    async def _kill(self, point: CrashPoint, hit: tuple[int, ...], target: Target) -> None:
        cuts_power = self._describe_crash(point, target) == POWER_LOSS
        with trio.CancelScope(shield=True):  # held calls end only with the kill
            async with trio.open_nursery() as nursery:
                for number in hit:
                    nursery.start_soon(target.cluster.nodes[number].crash, cuts_power)

    async def repeat(self, plan: FaultPlan, hit: tuple[int, ...], target: Target, time_scale: float) -> str:
        crashes = []
        limit_s = min(REPEAT_S, REPEAT_DURATIONS * plan.duration_ms / 1000)
        deadline_s = trio.current_time() + limit_s * time_scale
        for point in plan.crashes[1:]:
            async with _aiming(point, hit, target) as disks, trio.open_nursery() as nursery:
                nursery.start_soon(restart, hit, target)
                moment = await _reach(point, disks, target)
                await self._kill(point, hit, target)
            if any(target.cluster.nodes[number].crashed for number in hit):
                break
            crashes.append(f"{self._describe_crash(point, target)} {moment}".rstrip())
            if trio.current_time() > deadline_s and not point.keeps_power:
                break
        return _describe_repeats(crashes)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await target.cluster.start(hit)
        for node in hit:
            for process in target.cluster.nodes[node].state_machines():
                with suppress(ProcessLookupError):
                    os.kill(process, signal.SIGKILL)


class PowerCut(Kill):
    name = "power-loss"
    by_default = False
    requires = "power"


def draw_crashes(rng: random.Random, *, cuts_power: bool) -> tuple[CrashPoint, ...]:
    """Return the points of one fault: its kill, and those after the restarts that follow."""
    first = _draw_point(rng)
    if cuts_power and rng.random() < MIXED_SHARE:
        # The plain kill leaves a write in the page cache, on which the restarted node may then rely.
        plain = CrashPoint(call="sync", skip=rng.randint(4, 24), keeps_power=True)
        return first, plain, replace(_draw_point(rng), group=None, skip=rng.randint(8, 24))
    return first, *_draw_sweep(rng)


def certain_losses(
    node: int, plans: Iterable[FaultPlan], families: Mapping[str, Family], *, by_kills: bool
) -> set[int]:
    """Return the indices of the faults that cut this node's power with any leader. ``by_kills``: each kill does so."""
    indices = set()
    for plan in plans:
        family = families[plan.family]
        cuts_power = isinstance(family, Kill) and (by_kills or family.requires == "power")
        is_fixed = plan.aim == "anyone" or plan.count == len(plan.order)
        if cuts_power and is_fixed and node in plan.order[: plan.count] and not is_outage(plan):  # it may be skipped
            indices.add(plan.index)
    return indices


def abridged(plan: FaultPlan) -> FaultPlan:
    """Return the plan with only its first crash, which does not wait for a rare call."""
    return replace(plan, crashes=tuple(replace(point, wait_ms=0, keeps_power=False) for point in plan.crashes[:1]))


def longest_aiming_s(plan: FaultPlan) -> float:
    """Return how long the schedule may stop for the plan's crash points."""
    return sum((point.wait_ms + point.hold_ms) / 1000 + 2 * GRACE_S for point in plan.crashes)


def _draw_point(rng: random.Random) -> CrashPoint:
    return CrashPoint(
        moment=rng.choice(("before", "after")),
        group=rng.randrange(2**16),
        skip=rng.randrange(4),
        hold_ms=rng.choice(HOLDS_MS),
    )


def _draw_sweep(rng: random.Random) -> Iterator[CrashPoint]:
    """Yield points that let each recovery get a few calls further, since one that finishes leaves nothing to replay."""
    length = rng.choice(SWEEP_LENGTHS)
    skip = rng.randrange(MAX_STEP)
    for _ in range(length - 1):
        yield replace(_draw_point(rng), group=None, skip=skip, hold_ms=0, wait_ms=rng.randint(1000, 3000))
        skip += rng.randint(1, MAX_STEP)
    if length:
        yield replace(_draw_point(rng), wait_ms=rng.randint(500, 3000))  # a rare call may come late in the recovery


def _first_point(plan: FaultPlan) -> CrashPoint:
    return plan.crashes[0] if plan.crashes else CrashPoint()


def _describe_repeats(crashes: list[str]) -> str:
    if len(crashes) <= REPEATS_SHOWN:
        return "; ".join(f"then restart and {crash}" for crash in crashes)
    return f"then {len(crashes)} more crashes during recovery; the last: {crashes[-1]}"


async def restart(hit: tuple[int, ...], target: Target) -> None:
    with suppress(NodeFailed):  # healing starts the nodes again, and reports that
        await target.cluster.start(hit)


@asynccontextmanager
async def _aiming(point: CrashPoint, hit: tuple[int, ...], target: Target) -> AsyncIterator[dict[int, TracedDisk]]:
    """Set a crash point on the nodes that are traced, and yield their disks. It stays set unless the block raises."""
    nodes = target.cluster.nodes
    disks = {number: disk for number in hit if (disk := nodes[number].traced_disk) and not disk.status.problem}
    try:
        for disk in disks.values():
            await trio.to_thread.run_sync(disk.aim, point)
        yield disks
    except BaseException:
        for disk in disks.values():
            disk.aim(None)
        raise


async def _reach(point: CrashPoint, disks: Mapping[int, TracedDisk], target: Target) -> str:
    """Wait until it is time to kill the nodes, and describe that moment. Return "" if they made no call."""
    if not disks:
        await trio.sleep(point.wait_ms / 1000)
        return ""

    move_on_after = next(iter(target.cluster.nodes.values())).move_on_after

    async def wait(timeout_s: float, nodes: int) -> None:
        with move_on_after(timeout_s):
            while len(await trio.to_thread.run_sync(_reached_calls, disks)) < nodes:  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    await wait(point.wait_ms / 1000, nodes=1)
    await wait(GRACE_S, nodes=len(disks))
    for disk in disks.values():
        await trio.to_thread.run_sync(
            disk.aim, CrashPoint(point.moment, hold_ms=point.hold_ms, after_timer=point.after_timer)
        )
    await wait(GRACE_S, nodes=len(disks))

    calls = await trio.to_thread.run_sync(_reached_calls, disks)
    if not calls:
        return ""
    with move_on_after(point.hold_ms / 1000):
        await trio.sleep_forever()

    hold = f", with syncs held for {point.hold_ms} ms" if point.hold_ms else ""
    is_at_copy = any(disk.status.reached and disk.status.has_reached_copy for disk in disks.values())
    moment = "before" if is_at_copy else point.moment
    return f"just {moment} {' or '.join(dict.fromkeys(calls))}{hold}"


def _reached_calls(disks: Mapping[int, TracedDisk]) -> list[str]:
    calls = filter(None, (disk.query().reached for disk in disks.values()))
    return [visible(os.fsencode(str(call)).decode(errors="backslashreplace")) for call in calls]
