"""Finds what a run with tiers has not tested: tiers that nothing uses, and kills and links that it has left out."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from harness.cluster.network.links import Links
from harness.cluster.topology import ALL_TIERS, FRONT, Topology
from harness.faults.client_link import ClientLink
from harness.faults.family import FaultPlan
from harness.faults.kill import Kill
from harness.faults.tier_links import TierLink, link_of
from harness.run.params import Params


def unused_tiers(links: Links, topology: Topology) -> list[str]:
    """Return the tiers that have exchanged no data with the front or a client, either directly or through others."""
    pairs = [
        {topology.tier_of(source), topology.tier_of(target)}  # the clients count as the front
        for (source, target, _), link in links.routes.items()
        if link.counts.forward_bytes or link.counts.backward_bytes
    ]
    used = {FRONT}
    for _ in topology.tiers:
        used = used.union(*(pair for pair in pairs if pair & used))
    return [tier for tier in topology.tiers if tier not in used]


def left_out(params: Params, used: Collection[TierLink], tested: Collection[FaultPlan]) -> Iterator[str]:
    """Name each kill of a tier and each loss of replies that a drawn schedule promises, but that was not tested."""
    topology = params.topology
    tiers = [tier for tier in params.targets or topology.members if tier in topology.members]
    for family in params.faults:
        if isinstance(params.families[family], Kill):
            hit = {plan.tier for plan in tested if plan.family == family}
            yield from (f"{family} of {_label(tier)}" for tier in tiers if hit.isdisjoint((tier, ALL_TIERS)))

    if ClientLink.name in params.faults:
        dropped = {link_of(plan, topology) for plan in tested if plan.reset}
        for link in used:
            if link not in dropped and not set(link).isdisjoint(tiers):
                yield f"lost replies from {_label(link.callee)} to {_label(link.caller)}"


def _label(tier: str) -> str:
    return "the top-level nodes" if tier == FRONT else tier
