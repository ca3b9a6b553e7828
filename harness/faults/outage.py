"""Defines the outages that end a schedule for tiers: long kills of the tiers that others call.

Some workers never take another job after their broker was down. That takes a longer outage than their timeouts, and
any later restart cures it. Some hang only under load, and others only while they wait for a job. So with an eventual
model, a second outage follows once the workers have caught up.

A file does not say which tier calls which. So a drawn plan has ``callers="all"``, and its victims are only candidates.
The completed plan lists the victims and their callers, so it replays as it is.
"""

from collections.abc import Iterable

import trio
from msgspec.structs import replace

from telegraft.harness.cluster.topology import FRONT
from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.family import FaultPlan, Jobs, Target, format_nodes
from telegraft.harness.faults.tier_links import used_links
from telegraft.harness.message import Text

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
"""The workers have stopped once no job has been finished for this long."""

IDLE_S = 1.0
"""Lets a worker that has finished its last job begin to wait for the next."""

LATER_ADDS = 20
"""The clients go on for this many adds after the last outage, so that a hang differs from a few lost jobs."""


def is_outage(plan: FaultPlan) -> bool:
    return plan.kind in (UNDER_LOAD, WHEN_IDLE) and bool(plan.callers)


def usual_time_s(plans: Iterable[FaultPlan], time_scale: float) -> float:
    return sum(plan.duration_ms / 1000 * time_scale + AROUND_S for plan in plans if is_outage(plan))


def with_victims(plan: FaultPlan, target: Target, *, one_tier: bool = False) -> FaultPlan | None:
    """Return the completed plan, or None if no tier has called any of its candidates.

    A tier that calls another is spared if there is a choice, since it may be the one that hangs. But a broker may have
    a database. So the first of two outages also hits the callers that a tier behind the front calls.
    """
    if not isinstance(plan.callers, str):
        return plan
    topology = target.topology
    links = used_links(target.cluster.links, topology)
    called = {link.callee for link in links} & set(map(topology.tier_of, plan.order[: plan.count]))
    spared = {link.caller for link in links}
    if plan.kind == UNDER_LOAD and target.jobs:
        spared -= {link.callee for link in links if FRONT not in link}
    tiers = called - spared or called - {FRONT} or called
    if not tiers:
        return None
    if one_tier:
        tiers = {plan.rng().choice(sorted(tiers))}

    victims = sorted(node for node in plan.order if topology.tier_of(node) in tiers)
    others = [node for node in plan.order if node not in victims]
    callers = {node for link in links if link.callee in tiers for node in topology.members[link.caller]}
    return replace(plan, order=(*victims, *others), count=len(victims), callers=tuple(sorted(callers)))


class Outages:
    """Prepares the outages of one run. It appends to ``notes`` what they could not test."""

    def __init__(self, target: Target, notes: list[Text]) -> None:
        self._target = target
        self._notes = notes
        self._starts: dict[int, int] = {}  # of the callers, before an outage of several tiers
        self.have_workers_stopped = False
        self.undrained: set[int] = set()
        """The indices of the outages that were meant for idle workers, but met a backlog."""

    async def prepare(self, drawn: FaultPlan) -> FaultPlan | None:
        """Return the plan with its victims, once the workers are busy or idle as it wants. Return None to skip it."""
        target = self._target
        exited = tuple(node for node, starts in self._starts.items() if target.cluster.nodes[node].starts != starts)
        plan = with_victims(drawn, target, one_tier=bool(exited))
        if plan is None or target.jobs is None:
            return plan

        await self._wait_for_workers(plan, target.jobs)
        if self.have_workers_stopped:  # an outage might make them exit, and thus cure them
            self._notes.append("the remaining outages were left out, because no jobs were being finished")
            return None

        # A worker may exit without its database, and hang without its broker. If both are down, the exit hides that.
        if exited:
            cause = f"{format_nodes(exited, target)} exited in an outage of several tiers, which cures a hang"
            self._notes.append(f"{cause}; use --targets to test each tier alone")
        victims = plan.order[: plan.count]
        if len(set(map(target.topology.tier_of, victims))) > 1 and isinstance(plan.callers, tuple):
            self._starts = {node: target.cluster.nodes[node].starts for node in plan.callers if node not in victims}
        return plan

    async def _wait_for_workers(self, plan: FaultPlan, jobs: Jobs) -> None:
        began_s = busy_s = trio.current_time()

        def has_stopped() -> bool:
            return bool(jobs.waiting) and trio.current_time() - max(began_s, jobs.worked_s) > STOPPED_S

        def is_idle() -> bool:
            nonlocal busy_s
            if jobs.waiting:
                busy_s = trio.current_time()
            return trio.current_time() - busy_s >= IDLE_S

        if plan.kind == UNDER_LOAD:  # the workers may still be reconnecting after the previous fault
            with jobs.watching():
                await wait_until(lambda: jobs.worked_s > began_s or has_stopped(), self._target, DRAIN_S)
        else:
            with jobs.draining():
                await wait_until(lambda: is_idle() or has_stopped(), self._target, DRAIN_S)

        self.have_workers_stopped = has_stopped()
        if plan.kind == WHEN_IDLE and jobs.waiting and not self.have_workers_stopped:
            self.undrained.add(plan.index)
            self._notes.append("the workers did not catch up before the last outage; use a lower --rate")
