"""Lists the kinds of faults that a plan can name."""

from __future__ import annotations

from functools import partial

from telegraft.harness.simulation.chat.faults import database_errors
from telegraft.harness.simulation.faults import call_errors, disks, file_damage, network, processes, snapshots, sockets
from telegraft.harness.simulation.faults.injection import FaultKinds

GENERAL_KINDS: FaultKinds = network.KINDS | processes.KINDS | disks.KINDS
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
    "lost-state": partial(file_damage.damage_snapshot, loses_database=True),
}
"""All faults. Those that are not general need the conditions that a narrow theme sets up."""
