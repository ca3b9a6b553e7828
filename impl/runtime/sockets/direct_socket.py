"""Reads, writes and accepts on a socket directly, without the scheduler turn that each call of a trio socket takes.

The operating system's sockets are used through their file descriptors. A ``trio.abc.SocketFactory`` whose sockets have
none registers its own implementation with ``direct_socket.register``.
"""

import os
import select
import socket
from collections.abc import Awaitable
from functools import partial, singledispatch
from typing import Protocol

import trio

from telegraft.impl.runtime.event_loop import Readable


class DirectSocket(Protocol):
    """Non-blocking access to a trio socket. Do not use it once the socket is closed: its descriptor may be reused."""

    is_urgent: bool
    """Whether the socket is served ahead of clients when the node is busy. Set it before the first wait."""

    def read(self, max_bytes: int, /) -> bytes:
        """Return received bytes, or ``b""`` at the end of the stream. Raises ``BlockingIOError`` if there are none."""
        ...

    def write(self, data: bytes | bytearray, /) -> int:
        """Send as much as fits and return the number of bytes. Raises ``BlockingIOError`` if nothing fits."""
        ...

    def accept_now(self) -> trio.socket.SocketType:
        """Return a pending connection of a listening socket. Raises ``BlockingIOError`` if there is none."""
        ...

    def wait(self) -> Awaitable[bool]:
        """Wait until the socket is readable. The result is False if ``end_wait`` interrupted the wait."""
        ...

    def end_wait(self) -> None:
        """Wake the waiting task, if any. Call this before closing the socket."""
        ...

    def has_ended(self) -> bool:
        """Return whether the other side has closed the connection or its sending half, even if data is unread."""
        ...


class _Descriptor(Readable):
    """The ``DirectSocket`` of an operating system socket."""

    __slots__ = ("read", "write")

    def __init__(self, file: int) -> None:
        super().__init__(file)
        self.read = partial(os.read, file)  # unlike a method, this adds no Python call
        self.write = partial(os.write, file)

    def accept_now(self) -> trio.socket.SocketType:
        listener = socket.socket(fileno=self.file)
        try:
            return trio.socket.from_stdlib_socket(listener.accept()[0])
        finally:
            listener.detach()  # the trio socket still owns the descriptor

    def has_ended(self) -> bool:
        poll = select.poll()
        poll.register(self.file, getattr(select, "POLLRDHUP", select.POLLHUP))  # only Linux has the former
        return bool(poll.poll(0))


@singledispatch
def direct_socket(sock: trio.socket.SocketType) -> DirectSocket:
    """Return non-blocking access to a socket, for one reading task at a time."""
    return _Descriptor(sock.fileno())
