"""Creates a database before its node first starts, because that takes many times longer while syncs are traced."""

import signal
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.process_tree import ProcessTree
from telegraft.harness.systems.system import Site, System
from telegraft.impl.runtime.processes.supervisor import REAP_TIMEOUT_S, describe_exit, spawn, wait_for_exit

TIMEOUT_S = 120


class InitializedNode(SupervisedNode):
    """A node that runs ``initializer`` in ``folder`` before its first start. The files that it leaves are durable."""

    def __init__(self, system: System, site: Site, initializer: Sequence[str], folder: Path) -> None:
        commands = partial(system.commands, site)
        super().__init__(site.node, site.log, commands, directory=site.directory, data_patterns=system.data_files)
        self._initializer = initializer
        self._folder = folder

    async def before_start(self) -> None:
        if not self.starts and (problem := await self._initialize()):
            raise NodeFailed(self.with_log(f"node {self.node_id} could not create its database ({problem})"))

    async def _initialize(self) -> str:
        """Run the initializer below a reaper, since it starts servers. Return what went wrong, or ""."""
        launch = partial(spawn, self._initializer, self.log_path, directory=self._folder)
        try:
            tree = ProcessTree.start(launch, with_reaper=True)
        except OSError as error:
            return str(error)

        try:
            with self.move_on_after(TIMEOUT_S):
                await wait_for_exit([tree.process])
                code = tree.process.returncode
                return describe_exit(code) if code else ""
            return f"not done after {TIMEOUT_S} s"
        finally:
            tree.send_signal(signal.SIGKILL)
            with trio.CancelScope(shield=True), self.move_on_after(REAP_TIMEOUT_S):
                await wait_for_exit([tree.process])
