"""Defines the outages that end a schedule for tiers: long kills of the tiers that others call.

Some workers never take another job after their broker was down. That takes a longer outage than their timeouts, and
any later restart cures it. Some hang only under load, and others only while they wait for a job. So with an eventual
model, a second outage follows once the workers have caught up.

A file does not say which tier calls which. So a drawn plan has ``callers="all"``, and its victims are only candidates.
The completed plan lists the victims and their callers, so it replays as it is.
"""

from __future__ import annotations

import trio
from msgspec.structs import replace

from harness.cluster.topology import FRONT
from harness.faults.activity import wait_until
from harness.faults.family import FaultMissed, FaultPlan, Jobs, Target
from harness.faults.tier_links import used_links

UNDER_LOAD = "outage"
WHEN_IDLE = "idle-outage"
"""The values of ``FaultPlan.kind``."""

OUTAGE_S = 10.0
"""Longer than the blocking reads of common queues."""

AROUND_S = 8.0
"""The usual time for the waits before and after an outage, which a campaign sets aside."""

DRAIN_S = 30.0
"""The longest wait for the workers to catch up."""

STOPPED_S = 20.0
"""That wait ends once no job has been finished for this long."""

IDLE_S = 1.0
"""Lets a worker that has finished its last job begin to wait for the next."""

LATER_ADDS = 20
"""The clients go on for this many adds after the last outage, so that a hang differs from a few lost jobs."""


def is_outage(plan: FaultPlan) -> bool:
    return plan.kind in (UNDER_LOAD, WHEN_IDLE) and bool(plan.callers)


def with_victims(plan: FaultPlan, target: Target, *, is_last: bool) -> FaultPlan | None:
    """Return the completed plan, or None if no tier has called any of its candidates.

    A tier may be both called and a caller, like a broker with a database. The last outage spares it, since it may be
    the one that hangs. The front is always spared, unless it is the only choice.
    """
    if not isinstance(plan.callers, str):
        return plan
    topology = target.topology
    links = used_links(target.cluster.links, topology)
    called = {link.callee for link in links} & set(map(topology.tier_of, plan.order[: plan.count]))
    spared = {link.caller for link in links if is_last or link.caller == FRONT}
    tiers = called - spared or called - {FRONT} or called
    if not tiers:
        return None

    victims = sorted(node for node in plan.order if topology.tier_of(node) in tiers)
    others = [node for node in plan.order if node not in victims]
    callers = {node for link in links if link.callee in tiers for node in topology.members[link.caller]}
    return replace(plan, order=(*victims, *others), count=len(victims), callers=tuple(sorted(callers)))


async def wait_for_work(jobs: Jobs, target: Target) -> None:
    """Wait for a job to be finished, since the workers may still be reconnecting after the previous fault."""
    began_s = trio.current_time()
    with jobs.watching():
        await wait_until(lambda: jobs.worked_s > began_s, target)


async def wait_until_idle(jobs: Jobs, target: Target) -> bool:
    """Hold the adds until the workers have caught up, and return whether they have.

    Raises ``FaultMissed`` if they have stopped, which another outage might cure.
    """
    began_s = busy_s = trio.current_time()

    def has_stopped() -> bool:
        return bool(jobs.waiting) and trio.current_time() - max(began_s, jobs.worked_s) > STOPPED_S

    def is_idle() -> bool:
        nonlocal busy_s
        if jobs.waiting:
            busy_s = trio.current_time()
        return trio.current_time() - busy_s >= IDLE_S

    with jobs.draining():
        await wait_until(lambda: is_idle() or has_stopped(), target, DRAIN_S)
    if has_stopped():
        raise FaultMissed("no jobs were being finished")
    return not jobs.waiting
