"""Supervises the nodes of a cluster under test: starts, pauses, kills and stops their processes.

A node is ``down``, ``up`` or ``paused``. If it exits by itself, or fails to shut down cleanly after SIGTERM, that is a
*failure*, and the verdict cannot be ``valid``. The crash watcher, a fault or the end of the run may notice it first,
so the node keeps each failure until ``take_failures`` collects it. A node with a ``RestartPolicy`` may exit, and the
crash watcher starts it again.

A node may have several commands. All are killed together, but only the first, the server, is paused. Either reaches
every process that the command has started. Output goes to one log file, so a busy harness never blocks the writer.
"""

import contextlib
import copy
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Literal, Self, TypeAlias

import trio

from telegraft.harness.cluster.disk_control import DiskControl
from telegraft.harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from telegraft.harness.cluster.ld_preload import SteppedClock, merge_environments
from telegraft.harness.cluster.log_errors import LINES_READ, buried_error
from telegraft.harness.cluster.log_reading import LineSearch, last_lines, written_bytes
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.network.ports import is_free
from telegraft.harness.cluster.process_tree import ProcessTree
from telegraft.harness.cluster.restart_policy import RestartPolicy
from telegraft.harness.cluster.step_log import StepLog
from telegraft.harness.cluster.stop_signal import StopSignal
from telegraft.harness.cluster.tracer.system_calls.refused_calls import ADVICE, describe_refusal
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.message import Message, Text, as_message, joined, with_log
from telegraft.impl.runtime.processes.supervisor import (
    POLL_S,
    REAP_TIMEOUT_S,
    Process,
    TimeLimit,
    describe_exit,
    send_signal,
    spawn,
    terminate,
    wait_for_exit,
)
lazy from telegraft.harness.cluster.machines.machine import Machine

HOST = "127.0.0.1"

STOP_TIMEOUT_S = 15.0
"""Time between SIGTERM and SIGKILL; exceeding it prevents a valid verdict. An idle node exits within a second, but may
wait long for a CPU on a busy machine."""

READY_TIMEOUT_S = 60.0
"""From exec to the ready line: a second on an idle machine, half a minute on two busy cores."""


CRASH_POLL_S = 0.1

HOLD_SYNCS_S = 0.3
"""How long syncs are held before a power loss: time to begin one, and for any premature reply to reach its client."""

LOG_TAIL_LINES = 12
"""The number of lines of a log that an error message quotes."""

NodeState: TypeAlias = Literal["down", "up", "paused"]


@dataclass(frozen=True)
class Failure:
    """A crash or an unclean shutdown."""

    node: int
    message: Message


@dataclass
class Stops:
    """Tells whether a node has run without a break. Its copies share it, since they take its place."""

    count: int = 0
    is_down: bool = False  # from the signal of a stop, which the server may outlive for a while

    def watch(self) -> Callable[[], bool]:
        """Return a function that says whether the node has been down at any time since this call."""
        was_down = self.is_down
        before = self.count
        return lambda: was_down or self.count != before


class SupervisedNode:
    """The processes of one node, and the handles with which faults break its disk and its clock.

    ``commands`` returns the command lines, the server first; it is called at every start. With ``is_ready_line``, a
    start waits until the log has such a line. A ``graceful`` server manages its own children, exits with its parent,
    and must exit with code 0 after SIGTERM. Other commands run below a reaper, and are stopped by SIGKILL.
    """

    def __init__(
        self,
        node_id: int,
        log_path: Path,
        commands: Callable[[], Sequence[Sequence[str]]],
        *,
        directory: Path | None = None,
        is_ready_line: Callable[[bytes], bool] | None = None,
        graceful: bool = False,
        data_patterns: Sequence[str] = ("**/*",),
    ) -> None:
        self.node_id = node_id
        self.label = f"node {node_id}"  # in messages
        self.log_path = log_path
        self.trace_path: Path | None = None
        self.commands = commands
        self._state: NodeState = "down"
        self.on_state_change: Callable[[NodeState], None] = lambda state: None
        self.start_advice = ""  # ends the message about a command that cannot be started
        self.exit_advice = ""  # ends the message about an exit that nothing else explains
        self.starts = 0
        self.stops = Stops()
        self.stop_signal = StopSignal()
        self.shutdowns: list[set[str]] = []  # for each ``shut_down``, the servers that outlived their launcher
        self.first_commands: Sequence[Sequence[str]] = ()  # the command lines of the first start
        self.crashed: Text = ""  # why it exited by itself since the last start, or failed to start
        self.exit_code = 0  # of the last exit by itself
        self.refusal_before_exit = ""  # the ``refusal`` of the last start that had one, and then exited by itself
        self.awaits_restart = False  # by its policy, or since a tracer that only aimed kills has withdrawn with it
        self.is_losing_power = False  # true while a power loss takes it down
        self.restart_policy: RestartPolicy | None = None
        self.on_restart: Callable[[str], None] = lambda exit_summary: None  # called for an exit that the policy covers
        self.failures: list[Failure] = []
        self.may_exit = False  # set by a fault after which it is no failure if the node exits or refuses to start
        self.move_on_after: TimeLimit = trio.move_on_after
        self.disk = DiskControl(log_path.with_suffix(".disk"))
        self.clock: SteppedClock | None = None  # set if faults step the clock
        self.traced_disk: TracedDisk | None = None  # set if faults need to see the node's syncs
        self.machine: Machine | None = None  # set if the node has a network of its own
        self.step_log: StepLog | None = None  # set if the node logs its steps
        self.on_spawn: Callable[[], None] = lambda: None  # called just before the processes start
        self.on_kill: Callable[[], None] = lambda: None  # called just before SIGKILL, also after a crash
        self._directory = directory
        self._is_ready_line = is_ready_line
        self._graceful = graceful
        self._data_patterns = data_patterns
        self._files = trio.Lock()  # keeps a start from overlapping the rollback of unsynced writes
        self._trees: list[ProcessTree] = []  # one for each command of the last start
        self._log_offset = 0  # where the log of the last start begins
        self._ready_line: LineSearch | None = None  # that of the last start, if it waits for one

    def as_new(self, log_path: Path) -> Self:
        """Return a copy of this stopped node that has never started, and has no faults, proxies or observers."""
        new = copy.copy(self)
        new.log_path = log_path
        new.starts = 0
        new.failures = []
        new.shutdowns = []
        new.clock = None
        new.restart_policy = None
        new.machine = self.machine and replace(self.machine)  # which sets up its files again
        new.traced_disk = None
        new.step_log = None
        new.on_state_change = lambda state: None
        new.on_spawn = new.on_kill = lambda: None
        new._is_ready_line = None  # without its peers, it may never be ready
        return new

    def for_recoveries(self, log_path: Path) -> Self:
        """Like ``as_new``, but the copy keeps this node's machine, and clients reach it."""
        new = self.as_new(log_path)
        new.machine = self.machine
        new.on_spawn = self.on_spawn
        new.on_kill = self.on_kill
        return new

    @property
    def processes(self) -> list[Process]:
        """The process of each command of the last start."""
        return [tree.process for tree in self._trees]

    @property
    def pids(self) -> list[int]:
        """The PID of each command of the last start."""
        return [process.pid for process in self.processes]

    @property
    def root_pids(self) -> list[int]:
        """The PIDs from which all processes of the last start descend, even those that have daemonized."""
        return [tree.root_pid for tree in self._trees]

    def all_pids(self) -> list[int]:
        """Return the PIDs of the running commands and of all processes that they have started."""
        return [pid for tree in self._trees for pid in tree.members()]

    def server_pids(self) -> list[int]:
        """Return those of ``all_pids`` that a pause stops."""
        return [pid for tree in self._trees[:1] for pid in tree.members()]

    @property
    def state(self) -> NodeState:
        return self._state

    @state.setter
    def state(self, state: NodeState) -> None:
        self._state = state
        self.stops.is_down = state == "down"
        if self.stops.is_down:
            self.stops.count += 1
        if self.restart_policy is not None:
            self.restart_policy.note_state(is_up=state == "up")
        if self.step_log is not None:
            self.step_log.note_state(self)
        self.on_state_change(state)

    @property
    def loses_unsynced(self) -> bool:
        """Whether a kill is a power loss."""
        return self.traced_disk is not None and self.traced_disk.kills_cut_power

    def has_failed_sync(self) -> bool:
        """Return whether a fault has made a sync fail since the last start, after which the node may exit."""
        return self.traced_disk is not None and self.traced_disk.query().has_failed_sync

    def refusal(self) -> str:
        """Name the system calls that the harness has refused since the last start, or return ""."""
        calls = self.traced_disk and self.traced_disk.query().refused_calls
        return describe_refusal(calls) if calls else ""

    def harness_files(self) -> list[Path]:
        """Return the files that the node writes for the harness, and that a power loss does not affect."""
        steps = self.step_log.path if self.step_log else None
        return [path for path in (self.log_path, self.trace_path, steps) if path is not None]

    async def before_start(self) -> None:
        """Prepare the node's files; a hook for subclasses. Raises ``NodeFailed``."""

    def state_machines(self) -> list[int]:
        """Return the PIDs of the node's state machine subprocesses, which it restarts if a fault kills them."""
        return []

    def data_files(self) -> list[Path]:
        """Return the paths that the faults ``corrupt-file`` and ``rollback`` may change."""
        home = self._directory
        if home is None:
            return []
        home = home.resolve()
        paths = [path for pattern in self._data_patterns for path in home.glob(pattern)]
        unlinked = [path.parent.resolve() / path.name for path in paths]
        return [path for path in unlinked if path.is_relative_to(home)]  # a link may lead to the host's files

    def check_data_folders(self) -> None:
        """Raise ``OSError`` if a folder in which ``data_files`` looks cannot be listed, so that some may be missing."""
        if self._directory is None:
            return
        for pattern in map(Path, self._data_patterns):
            levels = [pattern, *pattern.parents] if pattern.name == "**" else pattern.parents
            for level in levels:
                for folder in self._directory.glob(f"{level}/") if level.parts else [self._directory]:
                    os.scandir(folder).close()

    async def start(self) -> None:
        """Start the processes if the node is down, and wait until it is ready. Raises ``NodeFailed``."""
        async with self._files:
            if self.state != "down":
                return
            await self._reap()
            self.awaits_restart = False
            if self.traced_disk is not None:  # the node may have exited by itself
                await trio.to_thread.run_sync(self.traced_disk.end)
            await self.before_start()
            await self._spawn()
        with self.move_on_after(READY_TIMEOUT_S):
            while self.state != "down" and not self._is_ready():  # down: killed during startup
                self.note_crash()
                await trio.sleep(POLL_S)
            if self.crashed:
                raise NodeFailed(self.crashed)
            return
        await self.kill()
        raise NodeFailed(self.with_log(f"{self.label} was not ready after {READY_TIMEOUT_S:g} s"))

    async def _spawn(self) -> None:
        self.log_path.touch()
        self._log_offset = written_bytes(self.log_path)
        self._ready_line = self._is_ready_line and LineSearch(self.log_path, self._is_ready_line, self._log_offset)
        self._trees = []
        self.crashed = ""

        if self._directory is not None:
            self._directory.mkdir(exist_ok=True)  # an action may have removed it
        commands = self.commands()
        self.first_commands = self.first_commands or commands
        environment = node_environment()
        if self.machine is not None:
            environment = await trio.to_thread.run_sync(self.machine.prepare, environment)
            self.stop_signal = self.machine.root.stop_signal
        if self.traced_disk is not None:
            try:
                await trio.to_thread.run_sync(self.traced_disk.begin, self.harness_files())
            except FaultUnsupported as error:
                raise NodeFailed(f"{self.label}: {error}") from error
        if self.clock is not None:
            environment = merge_environments(environment, self.clock.environment)
        if self.machine is not None:
            await self.machine.power_on()

        self.on_spawn()
        for command in commands:
            launch = partial(spawn, command, self.log_path, environment=environment, directory=self._directory)
            start = partial(ProcessTree.start, launch, with_reaper=sys.platform == "linux" and not self._graceful)
            if self.machine is not None:
                start = partial(start, enter_machine=self.machine.enter)
            try:
                tree = start() if self.traced_disk is None else self.traced_disk.spawn(start)
            except (OSError, FaultUnsupported) as error:
                self._signal(signal.SIGKILL)
                advice = self.start_advice if isinstance(error, OSError) else ""
                raise NodeFailed(f"{self.label}: {command[0]} cannot be started: {error}{advice}") from error
            self._trees.append(tree)

        self.starts += 1
        self.state = "up"

    def _is_ready(self) -> bool:
        return self._ready_line is None or self._ready_line.is_found()

    async def kill(self) -> None:
        """Send SIGKILL and wait for the processes to exit. With ``--lose-unsynced``, this is a power loss."""
        await self.crash(self.loses_unsynced)

    async def crash(self, cuts_power: bool) -> None:
        """Kill the node. A power loss also undoes its unsynced writes, and strikes during a sync unless it is aimed.

        If the node has a network of its own, a power loss silences it until its next start.
        """
        async with self._files:
            disk = self.traced_disk
            if disk is None:
                await self._kill()
                return

            with trio.CancelScope(shield=True):  # held syncs end only with the kill
                loses_data = cuts_power and not self.crashed  # the files of a failed node are evidence
                if self.state == "up" and cuts_power and not disk.is_aimed:
                    await trio.to_thread.run_sync(disk.hold_syncs)
                    with self.move_on_after(HOLD_SYNCS_S):
                        await trio.sleep_forever()
                if loses_data and self.machine is not None:
                    self.machine.network.cut_power()
                self.is_losing_power = loses_data
                await self._kill()
                self.is_losing_power = False
                await trio.to_thread.run_sync(disk.power_off if loses_data else disk.end)
                if loses_data and self.machine is not None:
                    self.machine.root.clear_memory()
                await trio.to_thread.run_sync(disk.aim, None)

    async def _kill(self) -> None:
        self.note_crash()
        self.awaits_restart = False
        if self.state == "down":
            return
        self.state = "down"  # before the signal, so that ``on_state_change`` can examine the processes
        self._signal(signal.SIGKILL)
        await self._reap()
        has_exited_before = self._returncode not in (None, -signal.SIGKILL)
        if has_exited_before and not self.has_failed_sync() and self.restart_policy is None:
            self._note("exited unexpectedly")

    async def shut_down(self, grace_s: float) -> bool:
        """Send ``stop_signal``, and SIGKILL after ``grace_s``. Return whether it has exited in time, with any code."""
        async with self._files:
            self.note_crash()
            if self.state != "up":
                return True

            self.state = "down"
            shutdowns = []
            try:
                for tree in self._trees:
                    shutdowns.append(tree.terminate(self.stop_signal.number))
                with self.move_on_after(grace_s) as grace:
                    while not all(shutdown.has_finished() for shutdown in shutdowns):  # noqa: ASYNC110
                        await trio.sleep(POLL_S)
                self.shutdowns.append({name for shutdown in shutdowns for name in shutdown.abandoned_servers()})
            finally:
                self._signal(signal.SIGKILL)
                for shutdown in shutdowns:
                    shutdown.close()
                with trio.CancelScope(shield=True):
                    await self._reap()
            return not grace.cancelled_caught

    async def stop(self) -> bool:
        """Stop the node at the end of a run. Return False if it crashed or did not shut down cleanly."""
        if not self._graceful:
            await self._kill()
            return not self.crashed
        if self.note_crash():
            return False
        if self.state == "down":
            return True
        self.resume()
        self.state = "down"
        if not await terminate(self.processes, STOP_TIMEOUT_S, self.move_on_after):
            self._note(f"did not exit within {STOP_TIMEOUT_S:g} s of SIGTERM")
            return False
        if self._returncode != 0:
            self._note("did not exit cleanly after SIGTERM")
        return self._returncode == 0

    def kill_now(self) -> None:
        """Send SIGKILL and block for up to a second per process. Use only as a last resort."""
        self.note_crash()
        self._signal(signal.SIGKILL)
        for process in self.processes:
            if process.poll() is None:
                self.state = "down"
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(1)

    def pause(self) -> None:
        """Send SIGSTOP to the server. Its sockets stay open."""
        if self.state == "up":
            self._signal(signal.SIGSTOP, self._trees[:1])
            self.state = "paused"

    def resume(self) -> None:
        """Send SIGCONT to a paused server."""
        if self.state == "paused":
            self._signal(signal.SIGCONT, self._trees[:1])
            self.state = "up"

    def note_crash(self) -> bool:
        """Return whether a process has newly exited by itself. If so, record it and kill the node's other processes."""
        if self.state == "down" or (returncode := self._returncode) is None:
            return False
        self.exit_code = returncode
        self.refusal_before_exit = self.refusal() or self.refusal_before_exit
        disk = self.traced_disk
        was_killed_by_tracer = disk is not None and disk.has_killed_node()
        if was_killed_by_tracer and disk is not None and disk.has_workload_begun:
            self.awaits_restart = True
        elif self.has_failed_sync():
            pass  # exiting is a correct response to that, and the fault restarts the node
        elif self.restart_policy is None or self.may_exit or was_killed_by_tracer:
            self.crashed = self._note("exited unexpectedly")
        elif self.restart_policy.is_exhausted:
            self.crashed = self._note(f"does not stay up: it exited again after {self.restart_policy.exits} restarts")
        else:
            self.restart_policy.note_exit()
            self.awaits_restart = True
            self.on_restart(f"{self.label} exited ({describe_exit(returncode)})")
        self.state = "down"
        self._signal(signal.SIGKILL)
        return True

    @property
    def is_restart_due(self) -> bool:
        is_being_killed = self._files.locked()  # a start would wait for the kill, and then undo it
        has_waited = self.restart_policy is None or self.restart_policy.is_due
        return self.awaits_restart and has_waited and not is_being_killed

    @property
    def has_exited(self) -> bool:
        """Whether a process of the last start has ended."""
        return self._returncode is not None

    @property
    def _returncode(self) -> int | None:
        """The exit code of the first process that has exited, or None."""
        return next((code for process in self.processes if (code := process.poll()) is not None), None)

    def _note(self, failure: str) -> Message:
        how = "" if self._returncode is None else f" ({describe_exit(self._returncode)})"
        refusal = self.refusal()
        summary = f"{self.label} {failure}{how}" + (f" after {refusal}" if refusal else "")
        suspicion = f"The refusal may be the cause. {ADVICE}." if refusal else ""
        message = joined(self.with_log(summary), suspicion, self._advice_after_exit(), separator="\n")
        if not self.may_exit:
            self.failures.append(Failure(self.node_id, message))
        return message

    def _advice_after_exit(self) -> str:
        if self.machine is not None and (advice := self.machine.advice(self.log_tail())):
            return advice
        if self.machine is not None and self._returncode == 0:
            return "The command must stay in the foreground."
        return self.exit_advice

    def with_log(self, text: str) -> Message:
        """Add the end of the log to a text about this node."""
        return with_log(text, "its log ends", self.last_words())

    def log_tail(self, max_lines: int = LOG_TAIL_LINES) -> str:
        """Return the last lines that were logged since the last start, for an error message."""
        lines = last_lines(self.log_path, max_lines, self._log_offset)
        return "\n".join(f"  {line}" for line in lines) or "  (empty)"

    def last_words(self) -> str:
        """Return the end of the log. If that is only the rest of a stack trace, its error comes first."""
        tail = self.log_tail()
        error = buried_error(self.log_tail(LINES_READ))
        return tail if error in ("", buried_error(tail)) or error in tail else f"  {error}\n  ...\n{tail}"

    def _signal(self, number: signal.Signals, trees: Iterable[ProcessTree] | None = None) -> None:
        if number == signal.SIGKILL:
            self.on_kill()

        # With power loss, no child may go on writing while the unsynced writes are rolled back.
        descendants = not self._graceful or self.loses_unsynced
        for tree in self._trees if trees is None else trees:
            if descendants:
                tree.send_signal(number)
            else:
                send_signal([tree.process], number)
        if number == signal.SIGKILL and self.step_log is not None:
            self.step_log.note_killed(self)

    async def _reap(self) -> None:
        with self.move_on_after(REAP_TIMEOUT_S):
            await wait_for_exit(self.processes)


class SupervisedCluster[N: SupervisedNode]:
    """All nodes of a run, and the links between them."""

    def __init__(self, nodes: dict[int, N], links: Links | None = None) -> None:
        self.nodes = nodes
        self.links = links or Links({})
        self.members = set(nodes)
        """The nodes that are meant to be up."""

    @property
    def all_exited(self) -> bool:
        """Whether every member has exited by itself or failed to start, as opposed to being killed by a fault."""
        return all(self.nodes[member].crashed for member in self.members)

    @property
    def serving(self) -> set[int]:
        """The members, except those that are down because they rejected a damaged file."""
        return {n for n in self.members if not (self.nodes[n].may_exit and self.nodes[n].state == "down")}

    @property
    def node_ids(self) -> tuple[int, ...]:
        return tuple(sorted(self.nodes))

    @property
    def traced_disks(self) -> dict[int, TracedDisk]:
        return {number: node.traced_disk for number, node in self.nodes.items() if node.traced_disk is not None}

    def processes(self) -> list[int]:
        """Return the PIDs of the tracers and the started nodes."""
        tracers = (disk.process.pid for disk in self.traced_disks.values() if disk.process is not None)
        return [*tracers, *(pid for node in self.nodes.values() for pid in node.pids)]

    def command_lines(self) -> dict[str, list[list[str]]]:
        """Return the commands of each node's first start. Bytes that JSON cannot hold are escaped."""
        return {
            str(number): [
                [os.fsencode(word).decode(errors="backslashreplace") for word in line] for line in node.first_commands
            ]
            for number, node in self.nodes.items()
        }

    def listen_addresses(self, node_id: int) -> set[tuple[str, int]]:
        """Return the addresses that a node binds."""
        return {link.target for (_, target, _), link in self.links.routes.items() if target == node_id}

    def has_taken_port(self, node_id: int) -> bool:
        """Return whether another program has a port of this node, which is down."""
        if self.nodes[node_id].machine is not None:
            return False
        return not all(is_free(port, host) for host, port in self.listen_addresses(node_id))

    async def start(self, node_ids: Iterable[int] | None = None) -> None:
        """Start those of these nodes (default: all) that are down, and wait for them. Raises ``NodeFailed``."""
        failures: list[Message] = []

        async def start_one(node: N) -> None:
            try:
                await node.start()
            except NodeFailed as failure:
                node.crashed = as_message(failure)
                if not node.may_exit:
                    failures.append(as_message(failure))

        async with trio.open_nursery() as nursery:
            for node_id in self.node_ids if node_ids is None else node_ids:
                nursery.start_soon(start_one, self.nodes[node_id])
        if failures:
            raise NodeFailed(joined(*sorted(failures, key=str), separator="\n"))

    async def stop(self) -> None:
        """Stop all nodes, gracefully where possible. Bounded in time and shielded from cancellation."""
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:
                for node in self.nodes.values():
                    nursery.start_soon(node.stop)
        for node in self.nodes.values():
            if node.traced_disk is not None:
                node.traced_disk.close()
            if node.step_log is not None:
                node.step_log.seal()
            if node.clock is not None:
                node.clock.remove()

    async def check_fault_support(self) -> None:
        """Raise ``FaultUnsupported`` if power loss, disk faults or clock steps cannot be applied to some node."""
        for node in self.nodes.values():
            disk = node.traced_disk
            if disk is not None and not disk.settings.only_aims and (await trio.to_thread.run_sync(disk.query)).problem:
                raise FaultUnsupported(f"{node.label}: {disk.describe_problem()}")
            if node.clock and (reason := await trio.to_thread.run_sync(_clock_problem, node, node.all_pids())):
                raise FaultUnsupported(f"--faults clock-step is not supported for this program: {node.label}: {reason}")

    def kill_now(self) -> None:
        """Send SIGKILL to all nodes. Use only as a last resort."""
        for node in self.nodes.values():
            node.kill_now()

    async def watch_for_crashes(self, note: Callable[[Failure], None]) -> None:
        """Call ``note`` with a description of each crash or unclean shutdown, until canceled."""
        while True:
            for node in self.nodes.values():
                node.note_crash()
                if node.is_restart_due:
                    await self.start([node.node_id])
            for failure in self.take_failures():
                note(failure)
            await trio.sleep(CRASH_POLL_S)

    def take_failures(self) -> list[Failure]:
        """Return and clear the descriptions of crashes and unclean shutdowns."""
        taken = [failure for node in self.nodes.values() for failure in node.failures]
        for node in self.nodes.values():
            node.failures.clear()
        return taken


def _clock_problem(node: SupervisedNode, processes: list[int]) -> str:
    """Return why clock steps do not reach all of a node's programs, or ""."""
    assert node.clock is not None
    reason = node.clock.bypass_reason(processes)
    if node.traced_disk is None:
        return reason
    status = node.traced_disk.query()
    if reason and status.problem:
        return f"{reason}; the node cannot be traced: {status.problem}"
    return status.clock_problem or reason


def node_environment() -> dict[str, str]:
    """Return this process's environment without the variables that would override a node's config file."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("TELEGRAFT_")}
    return {**kept, "PYTHONUNBUFFERED": "1"}
