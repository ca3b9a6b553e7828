"""Runs beside a store. Node 2 keeps an idle connection to node 1, and prints what became of it once node 1 is back."""

import os
import socket
import sys
import time
from contextlib import suppress
from select import select

ADDRESS = "node1", 7000


def serve():
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, sys.argv[1] == "reuse")
    listener.bind(ADDRESS)
    listener.listen()
    connections = []
    while True:
        connections.append(listener.accept()[0])
        connections[-1].send(b"%d" % os.getpid())


def connect():
    """Return a connection to node 1, and the PID of the process that has accepted it."""
    while True:
        time.sleep(0.05)
        with suppress(OSError):
            connection = socket.create_connection(ADDRESS, timeout=0.2)
            if pid := connection.recv(20):
                return connection, pid


def watch():
    idle, first_pid = connect()
    while connect()[1] == first_pid:
        pass
    if select([idle], [], [], 0.7)[0]:
        return "ended"

    idle.settimeout(None)
    idle.send(b"x")
    try:
        return idle.recv(1)
    except ConnectionResetError:
        return "silent, then reset"


if __name__ == "__main__":
    print(serve() if socket.gethostname() == "node1" else watch(), flush=True)
