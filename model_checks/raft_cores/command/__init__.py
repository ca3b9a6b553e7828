"""Runs the campaigns of ``model_checks/raft_cores/campaigns`` by name, alone or in lockstep with the specification."""

from telegraft.model_checks.raft_cores.campaigns.episodes import Leadership, Snapshots
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign, PartialConnectivity
from telegraft.model_checks.raft_cores.campaigns.forgetting import Forgetting
from telegraft.model_checks.raft_cores.campaigns.leases import Leases
from telegraft.model_checks.raft_cores.campaigns.membership import Membership

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign
    for campaign in (Campaign, PartialConnectivity, Membership, Leases, Forgetting, Leadership, Snapshots)
}

__all__ = ["CAMPAIGNS", "Campaign"]
