"""Forks tracers from a process that has imported them, since those imports take longer than most tests."""

import atexit
import gc
import os
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import cache
from multiprocessing.connection import Connection, Pipe

import psutil

from telegraft.harness.cluster.tracer import tracer_main
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk


class ForkedDisk(TracedDisk):
    def _start_tracer(self):
        if self.settings.peers:  # they need descriptors with the same numbers
            super()._start_tracer()
            return

        self._connection, theirs = Pipe()
        with theirs:
            socket.send_fds(_server(), [b"."], [theirs.fileno()])
        self.process = ForkedTracer(self._connection.recv())
        self._connection.send(self.settings)


class ForkedTracer(psutil.Process):
    def kill(self):
        with suppress(psutil.NoSuchProcess):  # like ``Popen``
            super().kill()


@cache
def _server():
    ours, theirs = socket.socketpair()
    with theirs:
        command = [sys.executable, "-P", "-m", __name__]
        server = subprocess.Popen(command, stdin=theirs, stdout=subprocess.DEVNULL, process_group=0)
    atexit.register(server.wait)
    atexit.register(ours.close)
    atexit.register(ours.shutdown, socket.SHUT_WR)
    return ours


def _serve(requests):
    """Return the descriptor of a connection in each child, and exit once the tests have ended."""
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps them at once
    while descriptors := socket.recv_fds(requests, 1, 1)[1]:
        if not os.fork():
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            return descriptors[0]
        os.close(descriptors[0])
    sys.exit()


if __name__ == "__main__":
    with socket.socket(fileno=os.dup(0)) as requests:
        descriptor = _serve(requests)
    with Connection(os.dup(descriptor)) as connection:
        connection.send(os.getpid())
    tracer_main.main(descriptor)
