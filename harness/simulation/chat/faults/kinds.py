"""Lists the kinds of faults that a plan of the chat can name."""

from telegraft.harness.simulation.chat.faults import database_errors, state_damage
from telegraft.harness.simulation.chat.faults.second_bootstrap import bootstrap_again
from telegraft.harness.simulation.faults import call_errors, disks, network, processes, snapshots, sockets
from telegraft.harness.simulation.faults.injection import FaultKinds


def _extended(kinds: FaultKinds, successors: dict[str, FaultKinds]) -> FaultKinds:
    """Return a table with each group of ``successors`` after the kind that is its key. Seeds draw kinds by position."""
    extended = {}
    for kind, fault in kinds.items():
        extended[kind] = fault
        extended.update(successors.get(kind, {}))
    return extended


PROCESS_KINDS = _extended(processes.KINDS, {"out-of-memory": {"second-bootstrap": bootstrap_again}})

DISK_KINDS = _extended(
    disks.KINDS,
    {
        "failed-sync": {"lost-database": state_damage.lose_database},
        "rollback": {
            "flipped-database": state_damage.damage_stopped_state,
            "wrong-row": state_damage.damage_running_state,
        },
    },
)

GENERAL_KINDS: FaultKinds = network.KINDS | PROCESS_KINDS | DISK_KINDS
"""The faults that general plans and storms combine freely."""

PLUGIN_KINDS = tuple(kind for kind in GENERAL_KINDS if kind != "flipped-database")
"""Those of them that can hit a node with a plug-in, which does not check its database against its log."""

ADDED_KINDS: FaultKinds = {"black-hole": network.drop_large_writes}
"""Only seeds beyond those of the gate draw these, so a campaign does not require them."""

FAULT_KINDS: FaultKinds = {
    **ADDED_KINDS,
    **GENERAL_KINDS,
    **call_errors.KINDS,
    **database_errors.KINDS,
    **snapshots.KINDS,
    **sockets.KINDS,
    "lost-state": state_damage.lose_state,
}
"""All faults. Those that are not general need the conditions that a narrow theme sets up."""
