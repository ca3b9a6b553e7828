"""The process of a state machine, as a thread of the test: everything but the process is real."""

import socket
import threading
from contextlib import suppress

from telegraft.impl.chat.out_of_process.proxy import Process, StateMachineProxy
from telegraft.impl.chat.out_of_process.server import StateMachineServer
from telegraft.impl.chat.state_machine import ChatStateMachine


class InThread(Process):
    """Stands for ``telegraft.impl.chat.out_of_process.proxy.Process``."""

    def __init__(self, database, *, is_child=True, machine_class=ChatStateMachine):
        self.server = StateMachineServer(database, machine_class)
        self._connections = []
        self._threads = []

    def connect_if_running(self):
        ours, theirs = socket.socketpair()
        self._connections.append(theirs)
        self._threads.append(threading.Thread(target=self.server.serve, args=[theirs], daemon=True))
        self._threads[-1].start()
        return ours

    def end(self):
        """As SIGKILL does it: what is not committed is lost, and a plug-in ends, too."""
        if self.server.machine is not None and self.server.machine.plugin is not None:
            self.server.machine.plugin.abort()
        for connection in self._connections:
            with suppress(OSError):  # its thread may be closing it
                connection.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        self._connections, self._threads = [], []


def served(machine):
    """The state machine that applies what this one is asked, wherever it is."""
    return machine if isinstance(machine, ChatStateMachine) else machine._process.server.machine


def opened(process, path, origin=None):
    """The node's side, ready for entries."""
    machine = StateMachineProxy(path, process)
    machine.acquire()
    machine.open(origin or machine.origin)
    return machine
