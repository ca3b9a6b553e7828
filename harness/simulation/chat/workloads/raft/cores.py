"""Runs campaigns of bare Raft cores, whose steps cost a tenth of a whole node's and may come in any order."""

from dataclasses import replace
from itertools import cycle, islice

import trio

from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign, PartialConnectivity
from telegraft.model_checks.raft_cores.campaigns.leases import Leases
from telegraft.model_checks.raft_cores.campaigns.membership import Membership
from telegraft.model_checks.raft_cores.contract import ContractCore
from telegraft.model_checks.raft_cores.invariants import Violation

STEADY = {"progress": 40, "tick": 15, "advance_clock": 1, "propose": 14, "heal": 8, "restart": 8, "repeat": 12}
"""The weights with which a cluster commits enough for the rarer situations below."""

SNAPSHOTS = STEADY | {"compact": 12, "overtaking_snapshot": 5, "cut_node": 4, "unreachable": 4, "diverge": 3}
SLOW_SYNCS = STEADY | {"progress": 20, "flush": 2, "flush_one": 10, "pause": 3, "diverge": 10}
RIVALS = STEADY | {
    "progress": 25,
    "advance_clock": 6,
    "transfer": 14,
    "repeat": 50,
    "reorder": 20,
    "stale_responses": 10,
    "crash": 2,
}
CHANGES = STEADY | {"change": 14, "repair_membership": 8, "diverge": 5, "compact": 4}
PURGES = STEADY | {"purge": 30, "change": 0, "repair_membership": 8, "wipe": 0, "store": 40, "full": 0, "pause": 0}
LEASES = STEADY | {
    "tick": 6,
    "advance_clock": 16,
    "read": 25,
    "stale_responses": 10,
    "transfer": 5,
    "depose": 2,
    "late_confirmation": 2,
}

CAMPAIGNS: tuple[tuple[type[Campaign], int, int, dict[str, int]], ...] = (
    (Campaign, 3, 700, RIVALS),
    (Membership, 3, 700, CHANGES),
    (Campaign, 3, 700, SNAPSHOTS),
    (Campaign, 3, 700, SLOW_SYNCS),
    (Leases, 3, 400, LEASES),
    (Membership, 4, 600, SNAPSHOTS | CHANGES),
    (Campaign, 5, 500, RIVALS),
    (Membership, 2, 600, CHANGES),
    (Membership, 3, 300, PURGES),
    (Membership, 3, 300, PURGES),
    (Membership, 4, 300, PURGES),
    (Campaign, 4, 700, {}),
    (PartialConnectivity, 3, 150, {}),
)
"""The campaigns in turn: each with its numbers of nodes and actions, and the weights that replace those of its seed."""


async def run_campaigns(workload: Workload) -> None:
    """Run one campaign per step."""
    journal = workload.journal
    for kind, nodes, actions, weights in islice(cycle(CAMPAIGNS), workload.steps):
        await trio.lowlevel.checkpoint()
        campaign = kind(workload.random.getrandbits(32), nodes, ContractCore)
        campaign.weights = replace(campaign.weights, **weights)
        campaign.steps = actions
        try:
            world = campaign.run()
        except Violation as violation:
            detail = f"among bare cores ({kind.kind}, seed {campaign.seed}): {violation.detail}"
            trace = "".join(f"{action}\n" for action in campaign.world.journal[-30:])
            journal.fail(violation.invariant.replace("_", "-"), detail, traceback=trace + campaign.world.describe())
            return
        journal.digest.update(world.states[-1])
        journal.coverage["step of a bare core"] += world.clock
