"""A node of a cluster under test, whatever system it belongs to: processes that the harness starts, breaks and ends.

Theory of operation
-------------------
A node is ``down``, ``up`` or ``paused``. If it ends by itself, or not in order after SIGTERM, that is a *disorder*: the
run's verdict will not be ``valid``, whatever the history says. Several places may notice it first: the watch, a fault
that hits the node, or the end of the run. Each disorder is therefore kept with its node until ``take_disorders``
collects it. An end by SIGKILL alone is none.

Some systems need several processes for a node. All of them are killed together. Only the first, the server itself, is
paused.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Generic, Literal, TypeAlias, TypeVar

import trio

from harness.cluster.links import Links
from harness.run.machine_load import TimeLimit

HOST = "127.0.0.1"

STOP_TIMEOUT_S = 15.0
"""For an orderly end after SIGTERM; then SIGKILL, and the run is not valid. A node that is idle ends within a second;
on a busy machine it may wait long for a processor."""

REAP_TIMEOUT_S = 5.0
"""For the kernel to take down a process after SIGKILL."""

POLL_S = 0.01

CRASH_POLL_S = 0.1

LOG_TAIL_LINES = 12
"""The number of lines of a log that an error message quotes."""

NodeState: TypeAlias = Literal["down", "up", "paused"]


class NodeFailed(RuntimeError):
    """A node did not start, or ended by itself. The message quotes the end of its log."""


class AnyNode(ABC):
    """One node. Subclasses say what is started, and when it is ready."""

    node_id: int
    log_path: Path
    state: NodeState
    crashed: str  # why it ended by itself since the last start, or did not start; or empty
    disorders: list[str]  # in words, of all its processes; see ``take_disorders``
    move_on_after: TimeLimit  # applies the time limits of this module
    _log_offset: int  # where the log of the last start begins

    @property
    @abstractmethod
    def processes(self) -> Sequence[subprocess.Popen[bytes]]:
        """The processes of the last start, the server first; empty before the first."""

    @abstractmethod
    async def start(self) -> None:
        """Start the processes, if the node is down, and wait until it is ready. Raises ``NodeFailed``."""

    def state_machines(self) -> list[int]:
        """The ids of the processes that the running node has for its state machine, and starts again when they end."""
        return []

    async def kill(self) -> None:
        """SIGKILL, and wait until the processes are gone. It also ends stopped ones."""
        self.note_crash()
        if self.state == "down":
            return
        self.state = "down"
        self._signal(signal.SIGKILL)
        await self._reap(REAP_TIMEOUT_S)
        if self._returncode not in (None, -signal.SIGKILL):  # it ended before the signal
            self._note("ended by itself")

    async def stop(self) -> bool:
        """SIGTERM, and SIGKILL if that does not end it in time; returns False if the node did not end in order."""
        if self.note_crash():
            return False
        if self.state == "down":
            return True
        self.resume()
        self.state = "down"
        self._signal(signal.SIGTERM)
        if not await self._reap(STOP_TIMEOUT_S):
            self._signal(signal.SIGKILL)
            await self._reap(REAP_TIMEOUT_S)
            self._note(f"did not end within {STOP_TIMEOUT_S:g} s of SIGTERM")
            return False
        if self._returncode != 0:
            self._note("did not end in order after SIGTERM")
            return False
        return True

    def kill_now(self) -> None:
        """SIGKILL at once, and wait only as long as the kernel needs: the last resort."""
        self.note_crash()
        self._signal(signal.SIGKILL)
        for process in self.processes:
            if process.poll() is None:
                self.state = "down"
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(1)

    def pause(self) -> None:
        """SIGSTOP: alive for the kernel, which keeps its sockets, and silent for everybody else."""
        if self.state == "up":
            self._signal(signal.SIGSTOP, self.processes[:1])
            self.state = "paused"

    def resume(self) -> None:
        """SIGCONT."""
        if self.state == "paused":
            self._signal(signal.SIGCONT, self.processes[:1])
            self.state = "up"

    def note_crash(self) -> bool:
        """Look whether a process ended by itself; returns whether that was found now. The others end with it."""
        if self.state == "down" or self._returncode is None:
            return False
        self.state = "down"
        self.crashed = self._note("ended by itself")
        self._signal(signal.SIGKILL)
        return True

    @property
    def _returncode(self) -> int | None:
        """Of the first process that has ended; None if all run, or none was started."""
        return next((code for process in self.processes if (code := process.poll()) is not None), None)

    def _note(self, disorder: str) -> str:
        how = "" if self._returncode is None else f" ({exit_words(self._returncode)})"
        words = f"node {self.node_id} {disorder}{how}; its log ends:\n{self.log_tail()}"
        self.disorders.append(words)
        return words

    def log_tail(self) -> str:
        """The last lines of the log since the last start, for an error message."""
        with self.log_path.open("rb") as log:
            log.seek(self._log_offset)
            text = log.read().decode(errors="replace")
        lines = text.splitlines()[-LOG_TAIL_LINES:]
        return "\n".join(f"  {line}" for line in lines) or "  (empty)"

    def _signal(self, number: signal.Signals, processes: Iterable[subprocess.Popen[bytes]] | None = None) -> None:
        # Only ever processes that this object started and has not reaped: an id cannot have passed to another one.
        for process in self.processes if processes is None else processes:
            if process.poll() is None:
                process.send_signal(number)

    async def _reap(self, timeout_s: float) -> bool:
        with self.move_on_after(timeout_s):
            while any(process.poll() is None for process in self.processes):  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        return all(process.returncode is not None for process in self.processes)


N = TypeVar("N", bound=AnyNode)


class AnyCluster(Generic[N]):
    """All nodes of a run, and the links between them."""

    def __init__(self, nodes: dict[int, N], links: Links) -> None:
        self.nodes = nodes
        self.links = links
        self.members = set(nodes)
        """The nodes that are meant to be up."""

    @property
    def all_exited(self) -> bool:
        """Whether every member has exited by itself or failed to start, as opposed to being killed by a fault."""
        return all(self.nodes[member].crashed for member in self.members)

    @property
    def node_ids(self) -> tuple[int, ...]:
        return tuple(sorted(self.nodes))

    async def start(self, node_ids: Iterable[int] | None = None) -> None:
        """Start those of these nodes (default: all) that are down, and wait for them. Raises ``NodeFailed``."""
        failures: list[str] = []

        async def start_one(node: N) -> None:
            try:
                await node.start()
            except NodeFailed as failure:
                node.crashed = str(failure)
                failures.append(str(failure))

        async with trio.open_nursery() as nursery:
            for node_id in self.node_ids if node_ids is None else node_ids:
                nursery.start_soon(start_one, self.nodes[node_id])
        if failures:
            raise NodeFailed("\n".join(sorted(failures)))

    async def stop(self) -> None:
        """End every node, in order where possible. Bounded in time; cancellation does not interrupt it."""
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:
                for node in self.nodes.values():
                    nursery.start_soon(node.stop)

    def kill_now(self) -> None:
        """SIGKILL to everything at once, without waiting: the last resort."""
        for node in self.nodes.values():
            node.kill_now()

    async def watch_for_crashes(self, note: Callable[[str], None]) -> None:
        """Call ``note`` with each disorder, in words, until cancelled."""
        while True:
            for node in self.nodes.values():
                node.note_crash()
            for disorder in self.take_disorders():
                note(disorder)
            await trio.sleep(CRASH_POLL_S)

    def take_disorders(self) -> list[str]:
        """The disorders since the last call, in words."""
        taken = [disorder for node in self.nodes.values() for disorder in node.disorders]
        for node in self.nodes.values():
            node.disorders.clear()
        return taken


def exit_words(returncode: int) -> str:
    """``exit code 1``, or the name of the signal."""
    if returncode >= 0:
        return f"exit code {returncode}"
    try:
        return f"signal {signal.Signals(-returncode).name}"
    except ValueError:
        return f"signal {-returncode}"
