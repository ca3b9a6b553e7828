"""Simulates the process of an out-of-process state machine: the production server behind in-memory sockets.

The server runs while the node waits for a response, inside the node's blocking call, so it needs no thread.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any, Self, cast

from impl.chat.out_of_process.proxy import Process
from impl.chat.out_of_process.server import StateMachineServer
from impl.chat.search_index import SearchIndex
from impl.chat.state_machine import ChatStateMachine
from impl.node.environment import Environment


class _SocketEnd:
    """One end of a connection. ``wait`` is called until there is something to receive."""

    peer: _SocketEnd

    def __init__(self, wait: Callable[[], None]) -> None:
        self._wait = wait
        self._received = bytearray()
        self.is_closed = False

    def sendall(self, data: bytes) -> None:
        if self.is_closed or self.peer.is_closed:
            raise BrokenPipeError
        self.peer._received += data

    def recv(self, size: int) -> bytes:
        while not (self._received or self.is_closed or self.peer.is_closed):
            self._wait()
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    def shutdown(self, how: int) -> None:
        self.close()

    def close(self) -> None:
        self.is_closed = True
        # If this is the node's end, run the server until it has noticed.
        while not self.peer.is_closed and self._wait is not _deadlock:
            self._wait()


def _deadlock() -> None:
    raise SystemError("a node and its state machine process wait for each other")


class _InlineExecutor(Executor):
    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        future = Future[Any]()
        future.set_result(function(*arguments, **options))
        return future


class SimulatedProcess(Process):
    """A state-machine process that restarts at once. It is killed before a response whenever ``must_die()``."""

    def __init__(self, database: Path, environment: Environment, must_die: Callable[[], bool]) -> None:
        super().__init__(database, is_child=False)

        class Machine(ChatStateMachine):
            """The chat's state machine, with the simulated database connection and limits."""

            @classmethod
            def open(cls, *arguments: Any, **_: Any) -> Self:
                machine = super().open(*arguments, connect=environment.connect_database)  # type: ignore[misc]
                machine.set_limits(environment.limits)
                return machine

        index = SearchIndex(database, environment.limits, environment.connect_database, environment.timer_s)
        self.server = StateMachineServer(database, Machine, index, _InlineExecutor())
        self._must_die = must_die
        self._ends: list[_SocketEnd] = []

    def connect_if_running(self) -> socket.socket:
        """Return the node's end of a new in-memory connection. The server runs whenever the node waits on that end."""

        def step() -> None:
            """Let the server handle one request. If that changed its state, it may die with the response unsent."""
            machine = self.server.machine
            uncommitted_before = machine and machine.uncommitted
            next(steps, None)

            has_changed = machine and machine.uncommitted != uncommitted_before
            if has_changed and self._must_die():
                node_end._received.clear()
                for end in self._ends:
                    end.close()

        node_end = _SocketEnd(step)
        server_end = _SocketEnd(_deadlock)
        node_end.peer = server_end
        server_end.peer = node_end
        steps = self.server.serve_in_steps(cast("socket.socket", server_end))
        self._ends = [node_end, *(end for end in self._ends if not end.is_closed)]
        return cast("socket.socket", node_end)

    def set_timeout(self, delay_s: float, on_timeout: Callable[[], None]) -> Callable[[], None]:
        return lambda: None  # this process never hangs
