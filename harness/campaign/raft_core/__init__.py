"""Campaigns of bare Raft cores under seeded random faults. The module ``faults`` explains how one works."""

from harness.campaign.raft_core.faults import Campaign, PartialConnectivity
from harness.campaign.raft_core.leases import Leases
from harness.campaign.raft_core.membership import Membership

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign for campaign in (Campaign, PartialConnectivity, Membership, Leases)
}

__all__ = ["CAMPAIGNS", "Campaign", "Leases", "Membership", "PartialConnectivity"]
