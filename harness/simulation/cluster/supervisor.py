"""Starts the simulated nodes as a service manager does, and checks that each exits when it must and only then."""

import math
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import trio

from telegraft.harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.runtime.processes.hand_over import hand_over_timeout_s
from telegraft.impl.storage.errors import DiskFull, StorageFailed, is_out_of_space
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE

RESTART_DELAY_S = 0.2

EXIT_S = 1.0
"""The time in which a node must exit after a failed write or sync, or after the grace periods of a shutdown."""


def _is_disk_full(error: BaseException) -> bool:
    return isinstance(error, DiskFull) or (isinstance(error.__cause__, OSError) and is_out_of_space(error.__cause__))


def _names_fatal_error(process: NodeProcess, error: BaseException) -> bool:
    """Return whether an exception names an error that the disk has returned, and that a node need not wait out."""
    if not isinstance(error, StorageFailed):
        return False
    calls = (failed for failed in process.disk.failed_calls if failed.error is error.error)
    return any(failed.is_fatal for failed in calls)


class Supervisor:
    """Keeps every machine running unless a fault holds it down. Faults must start nodes only through it."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self.on_disk_operation: list[Callable[[NodeProcess, str, Path], None]] = []
        """Observers of each change to a node's disk, also during recovery. They are called just before it."""
        self.exit_explanations: list[Callable[[NodeProcess, BaseException], bool]] = [_names_fatal_error]
        """Each returns whether an injected fault accounts for an error that has stopped a process."""
        self._holds: Counter[int] = Counter()
        self._delayed_until_s: dict[int, float] = {}
        self._terminated: list[NodeProcess] = []
        self._failed: list[NodeProcess] = []
        self._exiting: list[NodeProcess] = []
        self._reactions: list[Callable[[], bool]] = []  # each tells whether a node has reacted to a failed read
        cluster.on_exit = self._on_exit
        for machine in cluster.machines.values():
            machine.disk.observe = partial(self._observe_disk, machine)

    def _observe_disk(self, machine: Machine, _: int, operation: str, path: Path) -> None:
        if path.name == SYNC_MARKER_FILE:
            # Faults strike at the nth disk operation. Counting this file would shift them in older saved plans.
            return
        for observe in [*self.on_disk_operation]:
            if machine.process is not None:
                observe(machine.process, operation, path)

    def start(self, machine: Machine) -> None:
        """Start a machine's node unless it is running or held down."""
        if machine.process is None and not self._holds[machine.node_id] and not self._cluster.is_stopping:
            self._journal.note("heal", f"node {machine.node_id} starts", machine.node_id)
            machine.disk.observe = partial(self._observe_disk, machine)
            machine.start()

    @contextmanager
    def holding(self, machine: Machine) -> Iterator[None]:
        """Do not start a machine's node during the block, and start it afterwards."""
        self._holds[machine.node_id] += 1
        try:
            yield
        finally:
            self._holds[machine.node_id] -= 1
            self.start(machine)

    def allow_delay(self, machine: Machine, delay_s: float) -> None:
        """Record that a fault may delay a node's work for this long. Its time limits begin only afterwards."""
        until_s = self._cluster.clock.now + delay_s
        self._delayed_until_s[machine.node_id] = max(until_s, self._delayed_until_s.get(machine.node_id, 0.0))

    async def wait_until_undisturbed(self, node_ids: list[int]) -> None:
        """Wait until healed faults no longer delay these nodes, and none of them is about to exit."""
        await trio.sleep_until(max(self._delayed_until_s.get(node_id, 0.0) for node_id in node_ids))
        for process in self._exiting:
            if process.node_id in node_ids:
                await process.ended.wait()
        await wait_out(lambda: not all(has_reacted() for has_reacted in self._reactions), math.inf)

    def terminate(self, process: NodeProcess) -> None:
        """Send SIGTERM, and require that the process exits in time."""
        self._terminated.append(process)
        hand_over_s = hand_over_timeout_s(process.machine.config())
        limit_s = hand_over_s + self._cluster.limits.graceful_timeout_s + EXIT_S
        self.require_exit(process, limit_s, "slow-shutdown", "SIGTERM")
        process.machine.terminate()

    def expect_disk_error(self, process: NodeProcess, operation: str) -> None:
        """Require that a process exits because its current disk operation fails."""
        self._failed.append(process)
        self.require_exit(process, EXIT_S, "survived-disk-error", f"a failed {operation}")

    def require_exit(self, process: NodeProcess, limit_s: float, name: str, cause: str) -> None:
        """Report a violation of the property ``name`` unless the process exits within ``limit_s``.

        If a fault delays the node (see ``allow_delay``), the limit counts from the end of that delay. ``cause`` says
        why the process must exit.
        """
        self._exiting.append(process)
        self._require(process, lambda: process.has_ended, limit_s, name, cause)

    def expect_failed_read(self, process: NodeProcess, failed_s: float, cause: str) -> None:
        """Require that a process exits or warns. It goes on if it has read only to verify a snapshot."""

        def has_reacted() -> bool:
            return process.has_ended or process.warned_s >= failed_s

        self._reactions.append(has_reacted)
        self._require(process, has_reacted, EXIT_S, "survived-disk-error", f"{cause}, without a warning")

    def _require(self, process: NodeProcess, is_met: Callable[[], bool], limit_s: float, name: str, cause: str) -> None:
        clock = self._cluster.clock

        def check() -> None:
            if is_met():
                return
            due_s = self._delayed_until_s.get(process.node_id, 0.0) + limit_s
            if due_s > clock.now:
                clock.call_at(due_s, check)
            else:
                self._journal.fail(name, f"node {process.node_id} still runs {limit_s:g} s after {cause}")

        clock.call_later(limit_s, check)

    def _on_exit(self, process: NodeProcess, error: Exception | None) -> None:
        """Check that a process had a reason to exit, and schedule its restart."""
        self._journal.note("node", f"node {process.node_id} exits", process.node_id)
        if error is not None:
            for cause in leaf_exceptions(error):
                self._check_cause_of_exit(process, cause)
        elif process not in self._terminated:
            self._journal.fail("unexpected-exit", f"node {process.node_id} exits without an error or a signal")

        self._cluster.clock.call_later(RESTART_DELAY_S, self.start, process.machine)

    def _check_cause_of_exit(self, process: NodeProcess, cause: BaseException) -> None:
        """Fail the run unless an injected fault explains the exception that stopped a process."""
        has_no_room_to_start = not process.has_recovered and _is_disk_full(cause)
        is_injected_error = isinstance(cause, StorageFailed) and process in self._failed
        if has_no_room_to_start or is_injected_error:
            return
        if any(explains(process, cause) for explains in self.exit_explanations):
            return

        detail = f"node {process.node_id} stops with {type(cause).__name__}: {cause}"
        self._journal.fail_with(cause, "unexpected-exit", detail)
