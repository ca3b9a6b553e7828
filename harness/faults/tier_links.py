"""Chooses the link between two tiers that a fault hits.

A file does not say which tier calls which. So a drawn plan has only ``callers="one"`` or ``"all"``, and perhaps a tier
that must be at either end. When it is due, it gets the link that has had the fewest such faults, among those that the
tiers have used. The completed plan has the called tier as its victims and lists the callers, so it replays as it is.

A list of links in the file would let a forgotten one go untested. The cost is that the seed alone does not determine
the schedule.
"""

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.topology import ALL_TIERS, Topology
from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.family import FaultPlan, Target

TRAFFIC_S = 2.0
"""How long a fault waits for replies on its link. The callers may still be reconnecting after the last fault."""


class TierLink(NamedTuple):
    caller: str
    callee: str


def used_links(links: Links, topology: Topology) -> dict[TierLink, list[tuple[int, int]]]:
    """Return the links on which one tier has answered another during the workload, each with its pairs of nodes."""
    used: dict[TierLink, list[tuple[int, int]]] = {}
    for pair in sorted(links.reply_bytes() - links.replies_before_workload):
        link = TierLink(*map(topology.tier_of, pair))
        if link.caller != link.callee:
            used.setdefault(link, []).append(pair)
    return used


def calling_nodes(links: Links, topology: Topology) -> set[int]:
    """Return the nodes of the tiers that have called another."""
    tier_of = topology.tier_of
    tiers = {tier_of(caller) for caller, callee in links.reply_bytes() if tier_of(caller) != tier_of(callee)}
    return {node for tier in tiers for node in topology.members[tier]}


def worker_nodes(links: Links, topology: Topology) -> set[int]:
    """Return the nodes behind the front, except those of the tiers that are called and call no other."""
    tier_of = topology.tier_of
    called = {tier_of(callee) for caller, callee in links.reply_bytes() if tier_of(caller) != tier_of(callee)}
    callers = calling_nodes(links, topology)
    return {node for node in topology.names if node in callers or tier_of(node) not in called}


def link_of(plan: FaultPlan, topology: Topology) -> TierLink | None:
    """Return the link that was chosen for a plan, if any."""
    if isinstance(plan.callers, str) or not plan.callers:
        return None
    return TierLink(topology.tier_of(plan.callers[0]), plan.tier)


async def with_link(plan: FaultPlan, earlier: Collection[FaultPlan], target: Target) -> FaultPlan:
    """Return the plan with its link, once that carries replies. If the tiers have used none, it stays as it is."""
    if not isinstance(plan.callers, str):
        await _active_pairs([(caller, callee) for caller in plan.callers for callee in plan.order], target)
        return plan

    topology = target.topology
    used = used_links(target.cluster.links, topology)
    candidates = [link for link in used if plan.tier in (ALL_TIERS, *link)]
    if not candidates:
        return plan

    rng = plan.rng()
    rng.shuffle(candidates)
    similar = [other for other in earlier if other.reset == plan.reset]
    turns = Counter(link_of(other, topology) for other in similar)
    turns_of_kind = Counter(link_of(other, topology) for other in similar if other.kind == plan.kind)
    link = min(candidates, key=lambda link: (turns_of_kind[link], turns[link]))

    caller, _ = rng.choice(await _active_pairs(used[link], target) or used[link])
    callers = (caller,) if plan.callers == "one" else topology.members[link.caller]
    callees = topology.members[link.callee]
    return replace(plan, tier=link.callee, order=callees, count=len(callees), callers=callers)


async def _active_pairs(pairs: list[tuple[int, int]], target: Target) -> list[tuple[int, int]]:
    """Wait for a reply between any of these callers and callees, and return those that have had one."""
    links = target.cluster.links
    before = links.reply_bytes()

    def active() -> list[tuple[int, int]]:
        new = links.reply_bytes() - before
        return [pair for pair in pairs if new[pair]]

    await wait_until(active, target, TRAFFIC_S)
    return active()
