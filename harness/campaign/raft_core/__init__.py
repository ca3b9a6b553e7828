"""Runs the campaigns of ``harness/simulation/core/campaigns`` by name, alone or in lockstep with the specification."""

from telegraft.harness.simulation.core.campaigns.episodes import Leadership, Snapshots
from telegraft.harness.simulation.core.campaigns.faults import Campaign, PartialConnectivity
from telegraft.harness.simulation.core.campaigns.forgetting import Forgetting
from telegraft.harness.simulation.core.campaigns.leases import Leases
from telegraft.harness.simulation.core.campaigns.membership import Membership

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign
    for campaign in (Campaign, PartialConnectivity, Membership, Leases, Forgetting, Leadership, Snapshots)
}

__all__ = ["CAMPAIGNS", "Campaign"]
