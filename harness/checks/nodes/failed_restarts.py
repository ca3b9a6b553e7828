"""Finds the nodes that cannot restart because of a kill or a power loss.

A crash alone is only a doubt. It becomes a violation on this evidence:

1. The node was killed, with or without a power loss, and no other fault has damaged its files or failed its syncs.
   An action counts as damage only if it has removed files or broken off, and the node has not caught up since.
   Failed syncs are no excuse if the node went on syncing the file without writing the dropped pages again.
2. The node exited before it had served a client again, and its ports are free.
3. It exits again when it is started once more. If the harness has refused one of its system calls, it must also exit
   without the tracer.
4. In a control, it starts in an empty directory, is killed without any loss, and restarts. The same error there shows
   that the cause is the adapter or the machine, such as a command that works only once.

If nothing was discarded, there is less evidence against the files. The control must then have no error at all, and the
run no clock steps, after which a node may rightly refuse files from the future.

``telegraft.harness.crash_images.recovery.start_nodes`` asks for the same evidence against a node that starts but does
not serve, and ``telegraft.harness.crash_images.recovery.rejoining`` against a member of a cluster that never rejoins.

This is a violation because data that a node cannot open is as good as lost, and campaigns stop and shrink only on an
invalid run.
"""

import shutil
import signal
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from telegraft.harness.checks.check import Check, Found
from telegraft.harness.checks.nodes.disks import describe_files, lost_files
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.log_errors import LINES_READ, LINES_SEARCHED, error_line, is_same_error
from telegraft.harness.cluster.node import CRASH_POLL_S, SupervisedNode
from telegraft.harness.cluster.topology import short_name
from telegraft.harness.cluster.tracer.files.lost_files import DATA_DROPPED
from telegraft.harness.cluster.tracer.messages import LostFile
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.families.adapter_fault import AdapterFamily
from telegraft.harness.faults.families.rolling_restart import GRACEFUL
from telegraft.harness.faults.tier_links import calling_nodes
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import FaultNote
from telegraft.harness.verdict.violations import FailedRestart
from telegraft.impl.runtime.processes.supervisor import describe_exit

type Step[E] = Callable[[], Awaitable[E | None]]
"""Starts a node, and returns its error, if it has one."""

SLACK = 3.0
"""A start has worked if the node runs this many times as long as when it last exited, plus ``SLACK_S``."""

SLACK_S = 0.5
STARTUP_SLACK = 1.5
MAX_WATCH_S = 60.0

SHELL_SIGNALS = 128
"""A shell whose child dies of a signal exits with its number plus this."""


def exit_error(node: SupervisedNode) -> str:
    """Return why a node has exited: the signal, if there was one, and the best line of its log."""
    log = node.log_tail(LINES_READ)
    code = node.exit_code
    if code - SHELL_SIGNALS in signal.valid_signals():
        code = SHELL_SIGNALS - code
    if log.strip() == "(empty)":
        return f"{describe_exit(code)}, without any output"
    return f"{describe_exit(code)}, after: {error_line(log)}" if code < 0 else error_line(log)


def describe_failure(node: SupervisedNode, verb: str, error: str, answer: str = "") -> FailedRestart:
    """Say what a node cannot do, such as ``restart``, and what its last crash has discarded."""
    lost = describe_files(_lost(node), f"{error} {node.log_tail(LINES_SEARCHED)}")
    return FailedRestart(node=node.node_id, name=node.label, cannot=verb, lost=lost, error=error, answer=answer)


def with_stop(failure: FailedRestart, run: RunView) -> FailedRestart:
    """Name the last fault that took the node down, unless that has killed it."""
    stop = ""
    for plan, entry in run.nemesis.started.items() if run.nemesis else ():
        if failure.node not in entry.kills:
            continue
        stop = "a graceful restart" if plan.kind == GRACEFUL else ""
        if run.params.families[plan.family].is_action:
            stop = f"the action {plan.family}"
    return failure.model_copy(update={"stop": stop})


def _lost(node: SupervisedNode) -> list[LostFile]:
    return [] if node.traced_disk is None else lost_files(node.traced_disk)


@dataclass
class _Failure:
    node: SupervisedNode
    lost: list[LostFile]  # empty after plain kills
    error: str


class Restarts(Check):
    def __init__(self, run: RunView) -> None:
        super().__init__(run)
        self._found: list[FailedRestart] = []
        self._notes: list[str] = []
        self._startup_s = 0.0  # a control that is killed earlier may have done nothing yet
        self._replies = run.recorder.replies_by_node
        self._started: dict[int, tuple[float, int]] = {}  # the time and the replies so far, while a node runs
        self._watch_s: dict[int, float] = {}
        self._crashed_in_service: set[int] = set()
        self._killed: set[int] = set()
        self._failures: list[_Failure] = []
        self._has_started_again = False

    async def during_workload(self) -> None:
        self._startup_s = self.run.recorder.now_ns() / 1e9
        for node in self.cluster.nodes.values():
            self.node_changed(node)

    def node_changed(self, node: SupervisedNode) -> None:
        number = node.node_id
        if node.state != "down":
            self._started.setdefault(number, (trio.current_time(), self._replies[number]))
        elif number in self._started:
            started_s, replies = self._started.pop(number)
            self._watch_s[number] = min(SLACK * (trio.current_time() - started_s), MAX_WATCH_S)
            if not node.has_exited:
                self._killed.add(number)
            if self._replies[number] > replies:
                self._crashed_in_service.discard(number)
                if node.has_exited:
                    self._crashed_in_service.add(number)

    def has_only_crashed(self, node: SupervisedNode) -> bool:
        """Return whether a kill or a power loss has hit a node, and nothing else can have damaged its files."""
        was_only_killed = node.node_id in self._killed and node.clock is None
        has_failed_disk = node.traced_disk is not None and _has_failed(node.traced_disk)
        return bool(_lost(node) or was_only_killed) and not (node.may_exit or has_failed_disk)

    @property
    def excused(self) -> set[int]:
        """The nodes that need not restart."""
        # An adapter's own fault may have changed the files or the membership of a node that it restarts.
        own = {name for name, family in self.params.families.items() if isinstance(family, AdapterFamily)}
        excused = {node for entry in self.run.recorder.ledger.entries if entry.family in own for node in entry.kills}
        excused |= self.run.actions.unsettled
        if self.params.topology.tiers:  # what keeps a node from starting may be in a tier that it calls
            excused |= calling_nodes(self.cluster.links, self.params.topology)
        return excused

    async def start_again(self) -> list[SupervisedNode]:
        """Start each suspect once more, while its peers still run, and return those that stay up while no client calls
        them. Only the first call does anything."""
        if self._has_started_again:
            return []
        self._has_started_again = True
        cluster = self.cluster
        excused = self.excused
        idle = []
        for number, node in cluster.nodes.items():
            is_excused = number in excused or number in self._crashed_in_service
            if not node.crashed or is_excused or not self.has_only_crashed(node):
                continue

            disk = node.traced_disk
            lost = _lost(node)
            self.run.progress.enter(
                f"checking whether a {'power loss' if lost else 'kill'} keeps {node.label} from starting"
            )
            error = await _start(node, self._watch_s.get(number, 0.0))
            if error is not None and (refusal := node.refusal()):
                error = await _start_untraced(node, self._watch_s.get(number, 0.0))
                without = "starts" if error is None else "also exits"
                self._notes.append(f"{node.label} exited after {refusal}, and {without} if nothing is refused")
            has_failed_tracer = disk is not None and disk.status.problem and not disk.settings.only_aims
            if error is None and not has_failed_tracer:
                idle.append(node)
            if error is None or has_failed_tracer:
                continue
            if not cluster.has_taken_port(number):
                self._failures.append(_Failure(node, lost, error))
            else:
                self._notes.append(f"{node.label} cannot restart while another program has one of its ports")
        return idle

    async def before_stop(self) -> None:
        await self.start_again()
        for failure in self._failures:
            if self.params.subject.has_adapter and (excuse := await self._excuse(failure)):
                self._notes.append(f"{failure.node.label} {excuse}, so the cause may be its command or the set-up")
            else:
                self._found.append(describe_failure(failure.node, "restart", failure.error))

    def judge(self, history: HistoryCheck) -> Found:
        yield from (with_stop(failure, self.run) for failure in self._found)
        yield from map(FaultNote, self._notes)

    async def _excuse(self, failure: _Failure) -> str:
        """Run the control, and return why the failure is no violation, or ""."""
        await self.cluster.stop()  # so that the control cannot affect it
        directory = self.run.folder.path / "nodes" / short_name(failure.node.node_id, self.params.topology.names)
        if not await trio.Path(directory).is_dir():
            return "has no directory"
        node = failure.node.as_new(directory.with_suffix(".control.txt"))
        restart_s = self._watch_s[node.node_id]
        first_s = STARTUP_SLACK * self._startup_s + restart_s
        # Without its peers the node may never serve, so it only has to keep running.
        error = await run_control({directory: node}, partial(_start, node, first_s), partial(_start, node, restart_s))
        if not node.starts:
            error = "its program cannot be started"
        if error is None:
            return ""
        if not failure.lost:
            return f"also fails to start or restart in an empty directory ({error})"
        return "fails in the same way without a power loss" if is_same_error(error, failure.error) else ""


async def run_control[E](nodes: Mapping[Path, SupervisedNode], start: Step[E], restart: Step[E]) -> E | None:
    """Start stopped nodes as if for the first time, kill them, and restart them. Return the first error.

    ``nodes`` has each under its directory.
    """
    with ExitStack() as until_end:
        for directory, node in nodes.items():
            until_end.enter_context(_never_started(node))
            until_end.enter_context(_emptied(directory))
        for step in (start, restart):
            try:
                if (error := await step()) is not None:
                    return error
            finally:
                for node in nodes.values():
                    await stop_quietly(node)
    return None


@contextmanager
def _never_started(node: SupervisedNode) -> Iterator[None]:
    machine = node.machine
    starts = node.starts
    node.machine = machine and replace(machine)  # which sets up its files again
    node.starts = 0
    try:
        yield
    finally:
        node.machine = machine
        node.starts += starts


async def stop_quietly(node: SupervisedNode) -> None:
    """Kill a node, even if the run is being cancelled, and forget its exits."""
    with trio.CancelScope(shield=True):
        await node.kill()
    node.failures.clear()


def _has_failed(disk: TracedDisk) -> bool:
    has_trusted_retry = any(file.what == DATA_DROPPED for loss in disk.status.losses for file in loss.files)
    return bool(disk.status.affected_syncs["failed"]) and not has_trusted_retry


async def _start(node: SupervisedNode, watch_s: float) -> str | None:
    """Start a node, and return its error if it exits. Return None if it keeps running, or its program never ran."""
    starts = node.starts
    with suppress(NodeFailed):
        await node.start()
    with trio.move_on_after(watch_s):  # measured under the machine's load, so it is not stretched again
        await _wait_for_exit(node)
    with node.move_on_after(SLACK_S):
        await _wait_for_exit(node)

    node.failures.clear()  # the first exit has been reported
    return exit_error(node) if node.starts > starts and node.crashed else None


async def _start_untraced(node: SupervisedNode, watch_s: float) -> str | None:
    """Many programs only probe for a call, and work without it. So only this start shows whether a refusal matters."""
    disk = node.traced_disk
    assert disk is not None
    await trio.to_thread.run_sync(disk.end)
    node.traced_disk = None
    try:
        return await _start(node, watch_s)
    finally:
        node.traced_disk = disk


async def _wait_for_exit(node: SupervisedNode) -> None:
    while node.state != "down" and not node.note_crash():  # noqa: ASYNC110
        await trio.sleep(CRASH_POLL_S)


@contextmanager
def _emptied(directory: Path) -> Iterator[None]:
    """Put an empty directory in this one's place during the ``with`` block, since the commands name its path."""
    original = directory.rename(directory.with_suffix(".after-loss"))
    directory.mkdir()
    try:
        yield
    finally:
        shutil.rmtree(directory.with_suffix(".control"), ignore_errors=True)  # of an earlier control
        directory.rename(directory.with_suffix(".control"))
        original.rename(directory)
