"""Returns a node's files to an earlier state, as reverting a virtual machine to a snapshot does.

The node is killed, copied and restarted. After it has run for a while, it is killed again and gets the copy back. Its
files are then intact, but lack writes that it has acknowledged.
"""

import os
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import DamageableNode, NodeFailed
from telegraft.harness.faults.families.corrupt_file import DamageFamily, is_own_file
from telegraft.harness.faults.family import FaultMissed, FaultPlan, Target, describe_kill, format_nodes

RUN_TIMES_S = (2, 4)
"""How long the node runs after the copy: enough to rejoin and to acknowledge writes."""


class Rollback(DamageFamily):
    name = "rollback"

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return f"{describe_kill(target)} and rollback of the files of {format_nodes(hit, target) if hit else 'no node'}"

    async def damage(self, plan: FaultPlan, node: DamageableNode) -> str:
        run_s = plan.select(RUN_TIMES_S)
        with tempfile.TemporaryDirectory(prefix="telegraft-") as folder:
            node.check_data_folders()  # a rollback of only some files is a state that the node never had
            copies = await trio.to_thread.run_sync(save_files, node.data_files(), Path(folder))
            if not copies:
                return ""

            try:
                await node.start()
            except NodeFailed as failure:
                raise FaultMissed("the node did not start again after its files were copied") from failure
            await trio.sleep(run_s)

            await node.kill()
            node.check_data_folders()
            await trio.to_thread.run_sync(restore_files, node.data_files(), copies)
        return f"{len(copies)} files rolled back by {run_s} s"


def save_files(paths: Iterable[Path], folder: Path) -> dict[Path, Path]:
    """Copy a node's files into a folder, and return the copy of each."""
    copies = {path.resolve(): folder / str(number) for number, path in enumerate(filter(is_own_file, paths))}
    for path, copy in copies.items():
        _copy_with_owner(path, copy)
    return copies


def restore_files(current: Iterable[Path], copies: dict[Path, Path]) -> None:
    """Replace a node's current files with the saved ones."""
    for path in filter(is_own_file, dict.fromkeys(current)):
        path.unlink()
    for path, copy in copies.items():
        for step in (*reversed(path.parents), path):
            if step.is_symlink():  # it is newer than the copy, and may lead to the host's files
                step.unlink()
        path.unlink(missing_ok=True)  # so may a hard link
        path.parent.mkdir(parents=True, exist_ok=True)
        _copy_with_owner(copy, path)


def _copy_with_owner(source: Path, destination: Path) -> None:
    shutil.copy2(source, destination)
    if os.geteuid() == 0:  # some systems refuse to run as root, so their adapters use another account
        status = source.stat()
        os.chown(destination, status.st_uid, status.st_gid)
