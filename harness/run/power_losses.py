"""Tells a node's traced disk what the power losses of a run discard."""

from dataclasses import replace

from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.families.kill import certain_losses
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.params.base import Params


def set_up_power_losses(disk: TracedDisk, node: int, params: Params, schedule: Schedule) -> None:
    disk.seed = params.seed
    if params.unsynced_loss == "random":
        disk.partial_loss_seed = f"{params.seed} {node}"

    follows_ext4 = params.file_system == "ext4"
    keeps_startup_names = disk.settings.keeps_startup_names or params.first_start == "kept"
    if params.first_start == "last-loss":
        keeps_startup_names |= follows_ext4  # it writes everything back soon after an installation
        disk.coming_losses = certain_losses(node, schedule.faults, params.families, by_kills=params.lose_unsynced)
    disk.settings = replace(disk.settings, follows_ext4=follows_ext4, keeps_startup_names=keeps_startup_names)
