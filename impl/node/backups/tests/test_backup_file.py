"""Only a complete and durable backup gets its name."""

import errno
from itertools import count
from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.node.backups.backup_file import backup_draft
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.storage.errors import SnapshotDamaged

FILE = Path("/chat.backup")


def after_power_loss(disk):
    crashed = [disk.crash(Random(seed)) for seed in range(5)]
    return {disk.files(FILE.parent).get(FILE.name) for disk in crashed}


@pytest.mark.long
async def test_error_or_power_loss_at_any_step_leaves_the_whole_backup_or_none(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        content = await chat.cluster.machines[1].backup()

    def observe(number, *_):
        assert after_power_loss(disk) <= {content, None}
        if number == failing:
            raise OSError(errno.EIO, "injected")

    for failing in count(1):
        disk = SimulatedDisk()
        disk.observe = observe
        try:
            with backup_draft(disk, FILE) as draft:
                draft.write(0, content)
        except OSError:
            assert disk.list_directory(FILE.parent) == []
        else:
            assert after_power_loss(disk) == {content}
        if disk.operations < failing:
            break

    disk = SimulatedDisk()
    with pytest.raises(SnapshotDamaged), backup_draft(disk, FILE) as draft:
        draft.write(0, content[:-1])
    assert disk.list_directory(FILE.parent) == []
