"""A TCP stream for the proxies and the clients, which waits in the inner event loop (``impl/runtime/event_loop.py``).

Each call of a ``trio.SocketStream`` takes at least one turn of trio's scheduler, which costs more than the system call.
"""

import trio

from telegraft.impl.runtime.sockets.direct_socket import direct_socket

CHUNK_BYTES = 64 * 1024
"""The default size of a read."""


class DirectStream(trio.abc.HalfCloseableStream):
    """Wraps a socket stream. Unlike in trio, a send that fits into the socket's buffer is not a checkpoint."""

    def __init__(self, inner: trio.SocketStream) -> None:
        self.socket = inner.socket
        self._inner = inner
        self._direct = direct_socket(inner.socket)
        self._is_closed = False  # the descriptor may then belong to another file
        self._is_sending = False

    def has_ended(self) -> bool:
        """Return whether either side has closed the connection."""
        return self._is_closed or self._direct.has_ended()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        while not self._is_closed:
            await self._direct.wait()
            if self._is_closed:
                break
            try:
                return self._direct.read(max_bytes or CHUNK_BYTES)
            except BlockingIOError:
                continue
            except OSError as error:
                raise trio.BrokenResourceError(str(error)) from error
        raise trio.ClosedResourceError("the connection was closed")

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("the connection was closed")
        if self._is_sending:
            raise trio.BusyResourceError("another task is sending on this connection")

        try:
            sent = self._direct.write(bytes(data))
        except BlockingIOError:
            sent = 0
        except OSError as error:
            raise trio.BrokenResourceError(str(error)) from error

        if sent < len(data):
            self._is_sending = True
            try:
                await self._inner.send_all(memoryview(data)[sent:])
            finally:
                self._is_sending = False

    async def wait_send_all_might_not_block(self) -> None:
        await self._inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._inner.send_eof()

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._direct.end_wait()
            self.socket.close()

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()


async def connect(address: tuple[str, int], source_host: str | None = None) -> DirectStream:
    """Connect to an IPv4 address, optionally from ``source_host``. Raises ``OSError``."""
    connecting = trio.socket.socket()
    try:
        if source_host is not None:
            await connecting.bind((source_host, 0))
        await connecting.connect(address)
        return DirectStream(trio.SocketStream(connecting))
    except BaseException:
        connecting.close()
        raise
