"""Simulates the process of an out-of-process state machine: the production server behind in-memory sockets.

The server runs while the node waits for a response, inside the node's blocking call, so it needs no thread.
"""

import socket
from collections.abc import Callable
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any, Self, cast

from telegraft.impl.chat.out_of_process.proxy import Process
from telegraft.impl.chat.out_of_process.server import StateMachineServer
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.environment import Environment

SOCKET_BUFFER_BYTES = 128 * 1024
"""The unread requests after which a further one would block the node, which then reads no responses."""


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
        self._process.before_send()
        super().sendall(data)

    def _wait(self) -> None:
        self._process.respond(self)

    def serve_request(self) -> None:
        next(self._steps, None)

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
    """A state-machine process that dies after a change if ``must_die()``, and is restarted at once."""

    def __init__(self, database: Path, environment: Environment, must_die: Callable[[], bool] = lambda: False) -> None:
        super().__init__(database, is_child=False)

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
        self._ends: list[_NodeEnd] = []

    def connect_if_running(self) -> socket.socket:
        self._ends = [_NodeEnd(self), *(end for end in self._ends if not end.is_closed)]
        return cast("socket.socket", self._ends[0])

    def before_send(self) -> None:
        """Called before each request of the node. By default, do nothing."""

    def respond(self, end: _NodeEnd) -> None:
        """Handle one request. The process may die with its response unsent."""
        machine = self.server.machine
        uncommitted_before = machine and machine.uncommitted
        end.serve_request()
        has_changed = machine and machine.uncommitted != uncommitted_before
        if has_changed and self.must_die():
            end.received.clear()
            self.kill()

    def pause(self) -> None:
        """Do nothing, because a restart takes no time."""

    def set_timeout(self, delay_s: float, on_timeout: Callable[[], None]) -> Callable[[], None]:
        return lambda: None  # the process never hangs

    def kill(self) -> None:
        for end in self._ends:
            end.peer.received.clear()
            end.close()
