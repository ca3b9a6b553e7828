"""The nodes of a system under test: processes that somebody else wrote, started and broken by the harness."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from harness.chat.cluster import node_environment
from harness.cluster.child_processes import family_of
from harness.cluster.node import REAP_TIMEOUT_S, AnyCluster, AnyNode, NodeFailed, NodeState
from harness.cluster.ports import free_ports
from harness.faults import stepped_clock, unsynced
from harness.faults.preload import NotPossible, joined
from harness.faults.stepped_clock import SteppedClock
from harness.faults.unsynced import Journal
from harness.run.machine_load import TimeLimit
from harness.systems.adapter_errors import words
from harness.systems.proxies import Doors
from harness.systems.system import Site, System
from impl.runtime.shutdown import ending_with_this_process


class SystemNode(AnyNode):
    """One node. It counts as up when its processes run: whether it serves is the system's to tell."""

    def __init__(
        self,
        system: System,
        site: Site,
        log_path: Path,
        journal: Journal | None = None,
        clock: SteppedClock | None = None,
    ) -> None:
        """``journal``: of the node's writes, if a kill has to lose those that are not synced. ``clock``: if faults
        step it."""
        self.node_id = site.node
        self.site = site
        self.log_path = log_path
        self.state: NodeState = "down"
        self.crashed = ""
        self.disorders: list[str] = []
        self.move_on_after: TimeLimit = trio.move_on_after
        self.journal = journal
        self.clock = clock
        self.writes_lost = 0
        """The number of unsynced writes that kills have taken back."""
        self._files = trio.Lock()  # held while unsynced writes are taken back: the node must not start meanwhile
        self._system = system
        self._log_offset = 0
        self._running: list[subprocess.Popen[bytes]] = []
        self._groups: list[int] = []  # the process groups of these, until they are killed

    @property
    def processes(self) -> Sequence[subprocess.Popen[bytes]]:
        return self._running

    async def start(self) -> None:
        async with self._files:
            await self._start()

    async def _start(self) -> None:
        if self.state != "down":
            return
        await self._reap(REAP_TIMEOUT_S)
        self.log_path.touch()
        self._log_offset = self.log_path.stat().st_size
        self._running = []
        self.crashed = ""
        try:
            commands = self._system.commands(self.site)
        except Exception as error:
            raise NodeFailed(f"node {self.node_id}: `commands` of the adapter failed: {words(error)}") from error
        environment = node_environment()
        if self.journal is not None:
            environment = joined(environment, await trio.to_thread.run_sync(self.journal.begin))
        if self.clock is not None:
            environment = joined(environment, self.clock.environment)
        with self.log_path.open("ab") as log:
            for command in commands:
                try:
                    # Not trio's open_process, as for Telegraft's nodes: it forks in a worker thread, which ends.
                    started = subprocess.Popen(  # noqa: ASYNC220
                        list(command),
                        cwd=self.site.directory,
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        process_group=0,
                        env=environment,
                        preexec_fn=ending_with_this_process(),
                    )
                except OSError as error:
                    self._signal(signal.SIGKILL)
                    raise NodeFailed(f"node {self.node_id}: {command[0]} cannot be started: {error}") from error
                self._running.append(started)
                self._groups.append(started.pid)
        self.state = "up"

    async def kill(self) -> None:
        async with self._files:
            was_up = self.state != "down"
            await super().kill()
            if was_up and self.journal is not None:
                try:
                    self.writes_lost += await trio.to_thread.run_sync(self.journal.undo)
                except NotPossible as error:
                    self.disorders.append(f"node {self.node_id} could not lose its unsynced writes: {error}")

    async def stop(self) -> bool:
        """SIGKILL: how other systems end is not judged, and their data is thrown away."""
        await super().kill()
        return not self.crashed

    def _signal(self, number: signal.Signals, processes: Iterable[subprocess.Popen[bytes]] | None = None) -> None:
        """Signal these processes with all that they have started: some systems have one for each connection."""
        running = [p.pid for p in (self.processes if processes is None else processes) if p.poll() is None]
        for pid in family_of(running):
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        while number == signal.SIGKILL and self._groups:  # also what a process has left behind at its own end
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._groups.pop(), number)


class SystemCluster(AnyCluster[SystemNode]):
    """All nodes of a system under test."""

    links: Doors
    libraries: Sequence[Path] = ()  # those that the nodes load for the sake of faults

    async def stop(self) -> None:
        """End every node, and remove what only faults have needed: a run that is repeated makes its own."""
        await super().stop()
        for node in self.nodes.values():
            if node.journal is not None:
                node.journal.remove()
            if node.clock is not None:
                node.clock.remove()
        for library in self.libraries:
            library.unlink(missing_ok=True)

    @property
    def sites(self) -> dict[int, Site]:
        return {number: node.site for number, node in self.nodes.items()}


async def prepare(
    system: System, directory: Path, nodes: int, *, lose_unsynced: bool = False, step_clocks: bool = False
) -> SystemCluster:
    """Choose ports, make the nodes' folders below ``directory``/nodes, and open the links. Nothing is started yet.

    ``lose_unsynced``: a kill also takes what was written and not synced. ``step_clocks``: the nodes get clocks that can
    be stepped. Raises ``NotPossible`` if this machine cannot do that."""
    home = (directory / "nodes").resolve()
    for_writes = await trio.to_thread.run_sync(unsynced.compiled, home) if lose_unsynced else None
    for_clocks = await trio.to_thread.run_sync(stepped_clock.compiled, home) if step_clocks else None
    names = system.ports
    ports = iter(free_ports(2 * nodes * len(names)))
    sites: dict[int, Site] = {}
    for number in range(1, nodes + 1):
        folder = home / str(number)
        folder.mkdir(parents=True)
        sites[number] = Site(
            number, folder, dict(zip(names, ports, strict=False)), dict(zip(names, ports, strict=False))
        )
    for site in sites.values():
        site.sites = sites
    made = {
        number: SystemNode(
            system,
            site,
            home / f"{number}.log",
            None if for_writes is None else Journal(site.directory, for_writes),
            None if for_clocks is None else SteppedClock(home / f"{number}.clock", for_clocks),
        )
        for number, site in sites.items()
    }
    doors = Doors(sites, lambda number: [process.pid for process in made[number].processes])
    await doors.open()
    cluster = SystemCluster(made, doors)
    cluster.libraries = [library for library in (for_writes, for_clocks) if library is not None]
    return cluster
