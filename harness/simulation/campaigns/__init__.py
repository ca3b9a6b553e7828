"""Random runs of a whole cluster of cores, by kind. ``faults`` has the theory of operation."""

from harness.simulation.campaigns.faults import Campaign
from harness.simulation.campaigns.leases import Leases
from harness.simulation.campaigns.membership import Membership
from harness.simulation.campaigns.partial import PartialConnectivity

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign for campaign in (Campaign, PartialConnectivity, Membership, Leases)
}

__all__ = ["CAMPAIGNS", "Campaign", "Leases", "Membership", "PartialConnectivity"]
