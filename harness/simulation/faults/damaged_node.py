"""Confines the faults that damage or roll back files to one node per run, as the fault model does."""

from weakref import WeakKeyDictionary

from telegraft.harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from telegraft.harness.simulation.faults.injection import Injection

ALARMS = ("state-diverged", "state-disputed", "state-rebuilding")

_damaged: WeakKeyDictionary[SimulatedCluster, int] = WeakKeyDictionary()


def aim_at_damaged_node(injection: Injection) -> None:
    """Redirect a fault to the only node whose files may be damaged in this run. The first call chooses that node."""
    node_id = _damaged.setdefault(injection.cluster, injection.target.node_id)
    injection.target = injection.cluster.machines[node_id]


def damaged_node(cluster: SimulatedCluster) -> int:
    """Return the id of the node whose files may be damaged in this run, or 0."""
    return _damaged.get(cluster, 0)


def explains_alarm(process: NodeProcess, alarm: str) -> bool:
    """Return whether a wrong row explains an alarm. Only the damaged node may conclude that it has diverged."""
    cluster = process.machine.cluster
    if alarm != "state-disputed" and process.node_id != damaged_node(cluster):
        return False
    return alarm in ALARMS and cluster.has_wrong_row
