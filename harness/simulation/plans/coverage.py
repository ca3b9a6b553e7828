"""Lists the events that must happen in some seed of a campaign. A campaign that misses one has not tested enough.

A module counts an event in ``Journal.coverage`` under a short phrase, and names it in its ``COVERAGE`` to require it.
"""

from telegraft.harness.simulation.chat import clients, dense_actions, nemesis, plugin_clients
from telegraft.harness.simulation.chat.checks import (
    attempts,
    audits,
    bounds,
    client_conclusions,
    http_layer,
    lost_history,
    subscriptions,
    timestamps,
    traces,
    verification,
)
from telegraft.harness.simulation.chat.client_mix import route_events
from telegraft.harness.simulation.chat.faults.kinds import ADDED_KINDS, FAULT_KINDS, PLUGIN_KINDS
from telegraft.harness.simulation.chat.workloads.api import catalog
from telegraft.harness.simulation.chat.workloads.snapshots import contents
from telegraft.harness.simulation.checks import membership, node, node_logs, raft, recovery, repairs, snapshots, storage


def required_events(*, has_state_machine: bool = False) -> tuple[str, ...]:
    """Return the names of the events that must each occur in at least one seed of a campaign.

    ``has_state_machine`` means that the nodes run a user's state machine in place of the built-in chat service.
    """
    fault_kinds = PLUGIN_KINDS if has_state_machine else [kind for kind in FAULT_KINDS if kind not in ADDED_KINDS]
    common = (
        *(f"fault: {kind}" for kind in fault_kinds),
        *nemesis.COVERAGE,
        *route_events(has_state_machine=has_state_machine),
        *raft.COVERAGE,
        *lost_history.COVERAGE,
        *recovery.COVERAGE,
        *node_logs.COVERAGE,
    )
    if has_state_machine:
        return (*common, *plugin_clients.COVERAGE)
    return (
        *common,
        *attempts.COVERAGE,
        *audits.COVERAGE,
        *client_conclusions.COVERAGE,
        *subscriptions.COVERAGE,
        *http_layer.COVERAGE,
        *catalog.COVERAGE,
        *bounds.COVERAGE,
        *snapshots.COVERAGE,
        *contents.COVERAGE,
        *node.COVERAGE,
        *timestamps.COVERAGE,
        *storage.COVERAGE,
        *traces.COVERAGE,
        *membership.COVERAGE,
        *repairs.COVERAGE,
        *dense_actions.COVERAGE,
        clients.FILES_READ,
        verification.VERIFIED,
        plugin_clients.KILLED,
    )
