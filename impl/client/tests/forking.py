"""Runs a function in a forked process, and lists the connections that a process has open."""

import multiprocessing

from telegraft.impl.client.http import blocking_sockets
from telegraft.impl.client.tests.threaded import PATIENCE_S

FORK_WARNING = "ignore:.*use of fork.*may lead to deadlocks:DeprecationWarning"


def in_child(function):
    """Return the result of a function in a forked process."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=lambda: sender.send(function()))
    with receiver:
        with sender:
            child.start()
        try:
            assert receiver.poll(PATIENCE_S)
            return receiver.recv()
        finally:
            child.kill()
            child.join()


def open_streams():
    return [stream for stream in list(blocking_sockets._streams) if stream._socket.fileno() >= 0]
