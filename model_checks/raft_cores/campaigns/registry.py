"""The table of the kinds of campaign, by the name that ``--kind`` takes."""

from telegraft.model_checks.raft_cores.campaigns.episodes import Leadership, Snapshots
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign, PartialConnectivity
from telegraft.model_checks.raft_cores.campaigns.forgetting import Forgetting
from telegraft.model_checks.raft_cores.campaigns.leases import Leases
from telegraft.model_checks.raft_cores.campaigns.membership import Membership

CAMPAIGNS: dict[str, type[Campaign]] = {
    campaign.kind: campaign
    for campaign in (Campaign, PartialConnectivity, Membership, Leases, Forgetting, Leadership, Snapshots)
}
