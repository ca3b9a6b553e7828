"""The server's stream to one client, with write timeouts and immediate abort.

A response is first written directly to the socket, which nearly always succeeds and needs no deadline or task switch.
Any remainder is sent in pieces with a deadline each, which enforces a minimum read rate. Reads wait for readiness
first, since the next request rarely arrives before the response is sent. In-memory streams and Windows sockets use the
ordinary stream methods instead.
"""

from __future__ import annotations

import os
import socket
import struct
from contextlib import suppress
from functools import cached_property

import structlog
import trio

from impl.runtime.direct_socket import direct_socket

log = structlog.get_logger("telegraft.http")

SEND_PIECE_BYTES = 64 * 1024
"""The number of bytes that must be sent within one send timeout."""

READ_BYTES = 64 * 1024
"""The read size, which usually covers an entire request."""

LINGER_TIMEOUT_S = 1.0
"""How long to wait for the client to read the final response and close. Closing while it still sends would reset the
connection and could lose the response."""

CLOSED_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)
"""Exceptions that mean that either side has closed the connection."""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER: on, for 0 s

Address = tuple[str, int]


class ClientStream(trio.abc.AsyncResource):
    """A stream whose writes end within a deadline, and that can be aborted at any moment."""

    def __init__(self, inner: trio.abc.Stream, *, send_timeout_s: float) -> None:
        self._inner = inner
        self._send_timeout_s = send_timeout_s
        is_posix = os.name == "posix"
        self._direct = direct_socket(inner.socket) if isinstance(inner, trio.SocketStream) and is_posix else None
        self._is_closed = False  # then another file may have the socket's descriptor
        self._woken: trio.Event | None = None
        self.has_stalled = False
        """Whether it was aborted because the client stopped reading."""

    async def receive(self) -> bytes:
        """Wait for data and return it; empty when the connection has ended."""
        try:
            if self._direct is None:
                return bytes(await self._inner.receive_some(READ_BYTES))
            while not self._is_closed:
                await self._direct.wait()
                try:
                    return b"" if self._is_closed else self._direct.read(READ_BYTES)
                except BlockingIOError:
                    pass  # spurious wakeup
        except CLOSED_ERRORS:
            pass
        return b""

    async def pause(self) -> bool:
        """Wait until ``wake`` is called or the client sends data or disconnects; return False on a disconnect. A stream
        without a file descriptor waits only for ``wake``, and a disconnect makes its next ``send`` fail."""
        if self._direct is None:
            self._woken = trio.Event()
            await self._woken.wait()
            return True
        if not self._is_closed and not await self._direct.wait():
            return True
        return self.receive_now() != b""

    def wake(self) -> None:
        """Wake the task that is waiting in ``pause``."""
        if self._direct is not None:
            self._direct.end_wait()
        elif self._woken is not None:
            self._woken.set()

    def receive_now(self) -> bytes | None:
        """Like ``receive``, but return None if no data is ready or the stream has no file descriptor."""
        if self._direct is None or self._is_closed:
            return None if self._direct is None else b""
        try:
            return self._direct.read(READ_BYTES)
        except BlockingIOError:
            return None
        except OSError:
            return b""

    def has_ended(self) -> bool:
        """Return whether the client is known to have closed the connection or its sending half. Reads nothing."""
        return self._is_closed or (self._direct is not None and self._direct.has_ended())

    async def send(self, data: bytes) -> None:
        """Send ``data``. Raises ``trio.BrokenResourceError`` if the client disconnects or reads too slowly."""
        try:
            try:
                sent = 0 if self._direct is None or self._is_closed else self._direct.write(data)
            except BlockingIOError:
                sent = 0
            if sent < len(data):
                await self._send_pieces(memoryview(data)[sent:])
        except CLOSED_ERRORS as error:
            raise trio.BrokenResourceError("the client disconnected") from error

    async def _send_pieces(self, left: memoryview) -> None:
        while left:
            with trio.move_on_after(self._send_timeout_s) as scope:
                await self._inner.send_all(left[:SEND_PIECE_BYTES])
            if scope.cancelled_caught:
                self.has_stalled = True
                log.warning("client stopped reading, connection dropped", after_s=self._send_timeout_s)
                await self.abort()
                raise trio.BrokenResourceError("the client stopped reading")
            left = left[SEND_PIECE_BYTES:]

    async def send_last(self, data: bytes = b"") -> None:
        """Send any final ``data``, then discard input until the client closes the connection. Takes
        ``LINGER_TIMEOUT_S`` at most, and raises nothing if the client has disconnected."""
        with suppress(*CLOSED_ERRORS), trio.move_on_after(LINGER_TIMEOUT_S):
            await self._inner.send_all(data)
            if isinstance(self._inner, trio.abc.HalfCloseableStream):
                await self._inner.send_eof()
            while await self._inner.receive_some(READ_BYTES):
                pass

    def _send_now(self, data: bytes) -> None:
        """Send as much of ``data`` as the kernel takes without waiting, and drop the rest."""
        if data and self._direct is not None and not self._is_closed:
            with suppress(OSError):
                self._direct.write(data)

    async def aclose(self) -> None:
        """Close the connection gracefully: the kernel still sends the data that was written."""
        self._forget_file()
        with suppress(OSError):  # some systems report a reset here; the descriptor is closed all the same
            await self._inner.aclose()

    async def abort(self) -> None:
        """Close at once, even while a task reads or writes; data that the kernel has not yet sent is discarded."""
        with trio.CancelScope(shield=True):
            if isinstance(self._inner, trio.SocketStream) and self._inner.socket.fileno() != -1:
                with suppress(OSError):  # macOS returns EINVAL once the peer has reset the connection
                    self._inner.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self._forget_file()
            await trio.aclose_forcefully(self)

    def _forget_file(self) -> None:
        if self._direct is not None and not self._is_closed:
            self._is_closed = True
            self._direct.end_wait()

    @cached_property
    def scheme(self) -> str:
        return "http"

    @cached_property
    def addresses(self) -> tuple[Address | None, Address | None]:
        """The (host, port) of client and server; ``None`` for an in-memory or disconnected stream."""
        if isinstance(self._inner, trio.SocketStream):
            with suppress(OSError):
                return self._inner.socket.getpeername()[:2], self._inner.socket.getsockname()[:2]
        return None, None
