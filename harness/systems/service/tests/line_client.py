"""A client program for tests. It copies its input to its node, and the node's output back, until either ends."""

import _thread
import os
import socket


def copy(source, sink):
    try:
        while chunk := os.read(source, 65_536):
            while chunk:
                chunk = chunk[os.write(sink, chunk) :]
    finally:
        os._exit(0)


if __name__ == "__main__":
    node = socket.socket()
    if error := node.connect_ex((os.environ["HOST"], int(os.environ["PORT"]))):
        raise SystemExit(f"cannot connect: {os.strerror(error)}")  # a traceback takes longer than the rest of a start
    _thread.start_new_thread(copy, (0, node.fileno()))
    copy(node.fileno(), 1)
