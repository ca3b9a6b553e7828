"""Simulates the process of an out-of-process state machine: the production server behind in-memory sockets.

The server runs while the node waits for a response, inside the node's blocking call, so it needs no thread.
"""

from __future__ import annotations

import signal
import socket
import subprocess
from collections.abc import Callable
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any, Self, cast

from harness.simulation.call_sites import CallSites
from impl.chat.out_of_process.proxy import Process
from impl.chat.out_of_process.server import StateMachineServer
from impl.chat.search_index import SearchIndex
from impl.chat.state_machine import ChatStateMachine
from impl.node.environment import Environment

SOCKET_BUFFER_BYTES = 128 * 1024
"""The unread requests after which a further one would block the node, which then reads no responses."""

MAX_REFUSALS = 20
"""The refused connections in a row after which a node is taken to wait forever."""


class _SocketEnd:
    """One end of a connection. As the server's end, it never has to wait."""

    peer: _SocketEnd

    def __init__(self) -> None:
        self.received = bytearray()
        self.is_closed = False

    def sendall(self, data: bytes) -> None:
        if self.is_closed or self.peer.is_closed:
            raise BrokenPipeError
        self.peer.received += data

    def recv(self, size: int) -> bytes:
        while not (self.received or self.is_closed or self.peer.is_closed):
            self._wait()
        data = bytes(self.received[:size])
        del self.received[:size]
        return data

    def _wait(self) -> None:
        raise SystemError("a node and its state machine process wait for each other")

    def shutdown(self, how: int) -> None:
        self.close()

    def close(self) -> None:
        self.is_closed = True


class _NodeEnd(_SocketEnd):
    """The node's end of a connection. The server runs whenever the node waits on it."""

    def __init__(self, process: SimulatedProcess) -> None:
        super().__init__()
        self._process = process
        self.peer = _SocketEnd()
        self.peer.peer = self
        self._steps = process.server.serve_in_steps(cast("socket.socket", self.peer))

    def sendall(self, data: bytes) -> None:
        if len(self.peer.received) > SOCKET_BUFFER_BYTES:
            raise SystemError("a node sends more to its state machine process than their socket can hold")
        if self._process.sites.draw("machine.send", ("death",)):
            self._process.kill()
        super().sendall(data)

    def _wait(self) -> None:
        """Let the server handle one request. It may die before that, or with its response unsent or incomplete."""
        process = self._process
        if process.is_hung:
            process.wait_for_timeout()
            return
        fate = process.sites.draw("machine.receive", ("death", "lost response", "torn response"))
        if fate == "death":
            process.kill()
            raise ConnectionResetError

        machine = process.server.machine
        uncommitted_before = machine and machine.uncommitted
        next(self._steps, None)
        has_changed = machine and machine.uncommitted != uncommitted_before
        if fate or (has_changed and process.must_die()):
            kept_bytes = len(self.received) // 2 if fate == "torn response" else 0
            del self.received[kept_bytes:]
            process.kill()

    def close(self) -> None:
        self.is_closed = True
        for _ in self._steps:  # until the server has noticed
            pass


class _InlineExecutor(Executor):
    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        future = Future[Any]()
        try:
            future.set_result(function(*arguments, **options))
        except Exception as error:
            future.set_exception(error)
        return future


class SimulatedProcess(Process):
    """A state-machine process. It dies at the calls that ``sites`` chooses, and after a change if ``must_die()``.

    A start takes as long as ``start_pauses`` pauses of the node. Only the node starts a child.
    """

    def __init__(
        self,
        database: Path,
        environment: Environment,
        must_die: Callable[[], bool] = lambda: False,
        *,
        sites: CallSites | None = None,
        is_child: bool = False,
        start_pauses: int = 0,
    ) -> None:
        super().__init__(database, is_child=is_child)

        class Machine(ChatStateMachine):
            """The chat's state machine, with the simulated database connection and limits."""

            @classmethod
            def open(cls, *arguments: Any, **_: Any) -> Self:
                machine = super().open(*arguments, connect=environment.connect_database)  # type: ignore[misc]
                machine.set_limits(environment.limits)
                machine.free_bytes = environment.free_bytes
                machine.checks_invariants = True
                return machine

        index = SearchIndex(
            database, environment.limits, environment.connect_database, environment.timer_s, environment.free_bytes
        )
        self.server = StateMachineServer(database, Machine, index, _InlineExecutor())
        self.must_die = must_die
        self.sites = sites or CallSites()
        self.is_hung = False
        self.fails_to_start = False
        self.timeouts: list[Callable[[], None]] = []
        self._ends: list[_NodeEnd] = []
        self._status = -signal.SIGKILL if is_child else None  # None while it runs
        self._start_pauses = start_pauses
        self._remaining_pauses = start_pauses
        self._refusals = 0

    def connect_if_running(self) -> socket.socket:
        if self.sites.draw("machine.connect", ("death",)):
            self.kill()
        if self._status is not None or self._remaining_pauses:
            self._refusals += 1
            if self._refusals > MAX_REFUSALS:
                raise SystemError("a node neither starts its state machine process nor waits for it")
            raise ConnectionRefusedError

        self._refusals = 0
        self._ends = [_NodeEnd(self), *(end for end in self._ends if not end.is_closed)]
        return cast("socket.socket", self._ends[0])

    def pause(self) -> None:
        self._remaining_pauses = max(self._remaining_pauses - 1, 0)

    def set_timeout(self, delay_s: float, on_timeout: Callable[[], None]) -> Callable[[], None]:
        self.timeouts.append(on_timeout)
        return self.timeouts.clear

    def wait_for_timeout(self) -> None:
        if not self.timeouts:
            raise SystemError("a node waits forever for its hung state machine process")
        self.timeouts.pop()()

    # --- the methods of a child process ------------------------------------------------------------------------------

    def _spawn(self) -> subprocess.Popen[bytes]:
        if self._status is None:
            raise SystemError("a node starts a second state machine process")
        self._status = 1 if self.fails_to_start else None
        return cast("subprocess.Popen[bytes]", self)

    def poll(self) -> int | None:
        return self._status

    wait = poll

    def kill(self) -> None:
        for end in self._ends:
            end.peer.received.clear()
            end.close()
        self._remaining_pauses = self._start_pauses
        if self._is_child:
            self._status = -signal.SIGKILL
