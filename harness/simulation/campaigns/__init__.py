"""Campaigns: seeded random simulations of a Raft cluster. The module ``faults`` explains how one works."""

from harness.simulation.campaigns.faults import Campaign, PartialConnectivity
from harness.simulation.campaigns.leases import Leases
from harness.simulation.campaigns.membership import Membership

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign for campaign in (Campaign, PartialConnectivity, Membership, Leases)
}

__all__ = ["CAMPAIGNS", "Campaign", "Leases", "Membership", "PartialConnectivity"]
