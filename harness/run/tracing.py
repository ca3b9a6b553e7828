"""Sets up the tracers of a run's nodes, which aim its kills and track what a power loss discards."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.faults.families.kill import certain_losses
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.params.base import Params
from telegraft.harness.saved_runs.run_folder import RunFolder


def instruments(params: Params, schedule: Schedule, folder: RunFolder) -> dict[str, Any]:
    """Return the arguments for ``prepare`` in ``system_cluster`` that enable a run's faults and traces."""
    required = {params.families[name].requires for name in params.faults}
    return {
        "lose_unsynced": params.lose_unsynced,
        "lose_power": not required.isdisjoint(("power", "images")),
        "aim_kills": any(plan.is_aimed for plan in schedule.faults),
        "delay_syncs": "delayed-syncs" in required,
        "fail_syncs": "failed-syncs" in required,
        "step_clocks": "clock" in required,
        "traces": folder.traces if params.trace else None,
    }


def set_up_power_losses(cluster: SupervisedCluster[Any], params: Params, schedule: Schedule) -> None:
    for node, disk in cluster.traced_disks.items():
        disk.seed = params.seed
        if params.unsynced_loss == "random":
            disk.partial_loss_seed = f"{params.seed} {node}"

        follows_ext4 = params.file_system == "ext4"
        keeps_startup_names = disk.settings.keeps_startup_names or params.first_start == "kept"
        if params.first_start == "last-loss":
            keeps_startup_names |= follows_ext4  # it writes everything back soon after an installation
            disk.coming_losses = certain_losses(node, schedule.faults, params.families, by_kills=params.lose_unsynced)
        disk.settings = replace(disk.settings, follows_ext4=follows_ext4, keeps_startup_names=keeps_startup_names)


def obstacle(cluster: SupervisedCluster[Any]) -> str:
    """Return why a tracer that only aims kills has ended its node before the workload began, or ""."""
    for number, disk in cluster.traced_disks.items():
        if not disk.has_workload_begun and disk.has_killed_node():
            return f"{cluster.nodes[number].label}: {disk.status.problem}"
    return ""


async def begin_workload(cluster: SupervisedCluster[Any], note: Callable[[str], None]) -> None:
    """From now on, a power loss no longer takes writes for those of the first start. Raises ``NodeFailed``."""
    if problem := obstacle(cluster):
        raise NodeFailed(problem)
    for number, disk in cluster.traced_disks.items():
        await trio.to_thread.run_sync(disk.begin_workload)
        if disk.has_withdrawn():
            note(f"{cluster.nodes[number].label} cannot be traced, so any kills are not aimed: {disk.status.problem}")
