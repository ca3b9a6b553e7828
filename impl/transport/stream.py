"""A connection to a peer or an HTTP client, with or without TLS, that uses its socket directly.

*Sending.* Data is encrypted and written at once, which nearly always succeeds and needs no deadline or task switch.
What the kernel does not take waits in ``unsent`` for ``flush``, and later data queues behind it.

*Receiving.* A read first waits in the inner event loop, since data has rarely arrived before it is asked for.

*TLS.* The handshake of an accepted connection is part of its first read, so one deadline covers both. The first byte
tells TLS from plaintext, which is then served or refused. A failure sends its alert, so that both sides can log the
reason. Closing sends ``close_notify`` without waiting for the other side's. An end without it is no error, because
messages contain their own lengths.

In-memory streams have no socket, and use trio's stream methods instead.
"""

import socket
import ssl
import sys
from collections.abc import Callable
from contextlib import suppress

import trio

from telegraft.impl.runtime.event_loop import give_way
from telegraft.impl.runtime.sockets.direct_socket import direct_socket
from telegraft.impl.runtime.sockets.socket_progress import PathStatistics, path_statistics
from telegraft.impl.transport.tls.errors import describe_ssl_error
from telegraft.impl.transport.tls.session import Session

LINUX_TCP_NOTSENT_LOWAT = 25

KERNEL_UNSENT_BYTES = 16 * 1024
"""How much unsent data the kernel takes, instead of megabytes, behind which a heartbeat would wait. trio sets the same
limit, but only if Python was built with the option's name."""

READ_BYTES = 64 * 1024
"""The read size, which usually covers an entire request or append."""

SEND_PIECE_BYTES = 64 * 1024
"""The step in which large data is sent."""

LINGER_TIMEOUT_S = 1.0
"""How long to wait for the other side to read the last data and close. Closing while it still sends would reset the
connection and could lose that data."""

LINGER_SILENCE_S = 5.0
"""The pause in the input that ends a longer wait of that kind."""

LINGER_MAX_BYTES = 256 * 1024 * 1024
"""The most input that such a wait discards."""

HANDSHAKE_RECORD = b"\x16"
"""The first byte of a TLS stream. No HTTP request or valid peer frame starts with it."""

CLOSED_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)
"""Exceptions that mean that either side has closed the connection."""

PlaintextRefusal = Callable[[bytes], bytes]
"""Takes the first data of a connection that lacks TLS, and returns the explanation to send, which may be empty."""


class DirectStream(trio.abc.AsyncResource):
    """One task at a time may receive and one may wait to send. Any task may close the stream, or call ``send_now``
    while ``unsent`` is empty."""

    def __init__(
        self,
        inner: trio.abc.Stream,
        tls: Session | None = None,
        *,
        refuse_plaintext: PlaintextRefusal | None = None,
        is_urgent: bool = False,
    ) -> None:
        """Wrap a connection. A dialed one with ``tls`` needs ``handshake`` next. An accepted one drops its ``tls`` if
        the other side begins without, and ends then if there is ``refuse_plaintext``. An urgent stream is read ahead
        of the others when the node is busy."""
        self._inner = inner
        self._direct = direct_socket(inner.socket) if isinstance(inner, trio.SocketStream) else None
        if self._direct is not None:
            self._direct.is_urgent = is_urgent
        if sys.platform == "linux" and not hasattr(socket, "TCP_NOTSENT_LOWAT"):
            self.set_option(socket.IPPROTO_TCP, LINUX_TCP_NOTSENT_LOWAT, KERNEL_UNSENT_BYTES)
        self.tls = tls
        self.unsent = bytearray()
        """The bytes that wait for ``flush``, already encrypted. Callers bound it, by not sending while it has any."""
        self.received_bytes = 0
        """Counted before decryption, so it also grows while a record of TLS is incomplete."""
        self._refuse_plaintext = refuse_plaintext
        self._has_begun_handshake = False
        self._is_negotiating = tls is not None  # until ``receive`` has taken what came with the handshake
        self._is_at_end = False  # no more data will be received
        self._is_closed = False  # then another file may have the socket's descriptor

    # --- receiving ---------------------------------------------------------------------------------------------------

    async def receive(self) -> bytes:
        """Wait for data and return it, or ``b""`` once the connection has ended for any reason."""
        data = await self._negotiate() if self._is_negotiating else None
        while data is None:
            if self._is_at_end:
                return b""
            if self._direct is not None:
                await self._direct.wait()
                data = self.receive_now()
            else:
                data = await self._receive_raw()
                self.received_bytes += len(data)
                if data and self.tls is not None:
                    data = self._decrypt(self.tls, data)
        return data

    def receive_now(self) -> bytes | None:
        """Like ``receive``, but return None if no data is ready or there is no socket. Not for the first read."""
        if self._is_at_end:
            return b""
        if self._direct is None:
            return None
        try:
            data = self._direct.read(READ_BYTES)
        except BlockingIOError:
            return None
        except OSError:
            return b""
        self.received_bytes += len(data)
        return data if self.tls is None or not data else self._decrypt(self.tls, data)

    def _decrypt(self, tls: Session, data: bytes) -> bytes | None:
        """Return the plaintext, ``b""`` if the session has ended, or None if more data is needed."""
        plaintext = tls.decrypt(data)
        if tls.has_ended:
            self._is_at_end = True
        if plaintext:
            return plaintext

        # TLS itself may have output: an alert, or the tickets after a handshake. Those carry the ACK for which a client
        # without TCP_NODELAY holds back its first request, and which would otherwise be delayed by 40 ms.
        if not self.unsent:
            self.send_now(b"")
        return b"" if tls.has_ended else None

    async def _receive_raw(self) -> bytes:
        """Like ``receive``, but without decrypting."""
        with suppress(*CLOSED_ERRORS):
            if self._direct is None:
                return bytes(await self._inner.receive_some(READ_BYTES))
            while not self._is_closed:
                await self._direct.wait()
                with suppress(BlockingIOError):  # spurious wakeup
                    return b"" if self._is_closed else self._direct.read(READ_BYTES)
        return b""

    # --- the beginning of TLS ----------------------------------------------------------------------------------------

    async def handshake(self, received: bytes = b"") -> None:
        """Complete the TLS handshake, with no timeout. Raises ``trio.BrokenResourceError``."""
        tls = self.tls
        assert tls is not None
        self._has_begun_handshake = True
        while not tls.is_established:
            if tls.handshake(received):
                await self.send(b"")
            if tls.error is not None:
                raise trio.BrokenResourceError(describe_ssl_error(tls.error))
            if not tls.is_established and not (received := await self._receive_raw()):
                raise trio.BrokenResourceError("it closed the connection during the TLS handshake")

    async def _negotiate(self) -> bytes | None:
        """Detect the protocol and complete any handshake. Return the data that came with it, as ``receive_now``."""
        assert self.tls is not None
        first = b""
        if not self._has_begun_handshake:
            first = await self._receive_raw()
            if not first:
                return b""
            if not first.startswith(HANDSHAKE_RECORD):
                return await self._begin_plaintext(first)

        try:
            await self.handshake(first)
        except trio.BrokenResourceError:
            self._is_at_end = True
        self._is_negotiating = False
        return b"" if self._is_at_end else self._decrypt(self.tls, b"")

    async def _begin_plaintext(self, data: bytes) -> bytes:
        self.tls = None
        self._is_negotiating = False
        if self._refuse_plaintext is None:
            return data

        self._is_at_end = True
        if explanation := self._refuse_plaintext(data):
            await self.send_last(explanation)
        self._stop()
        return b""

    # --- sending -----------------------------------------------------------------------------------------------------

    def send_now(self, data: bytes) -> bool:
        """Send ``data`` without blocking, and return whether the kernel has taken everything. If not, call ``flush``,
        which sends the rest or raises the error."""
        if self._is_closed:
            return False
        if self.tls is not None:
            try:
                data = self.tls.encrypt(data)
            except ssl.SSLError:
                self._stop()
                return False

        if data and not self.unsent and self._direct is not None:
            try:
                sent = self._direct.write(data)
            except OSError:
                sent = 0
            if sent == len(data):
                return True
            self.unsent += memoryview(data)[sent:]
        else:
            self.unsent += data
        return not self.unsent

    async def send(self, data: bytes) -> None:
        """Send all of ``data``. No other task may send meanwhile. Raises as ``flush`` does."""
        if len(data) > SEND_PIECE_BYTES:  # so that a slow reader does not cost a copy of it all
            for start in range(0, len(data), SEND_PIECE_BYTES):
                await self.send(data[start : start + SEND_PIECE_BYTES])
        elif not self.send_now(data):
            await self.flush()

    async def flush(self) -> None:
        """Wait until the kernel has taken ``unsent``. Raises ``trio.BrokenResourceError`` if the connection ends."""
        self._check_open()
        while self.unsent:
            await self._send_piece()

    async def _send_piece(self) -> None:
        """Send ``SEND_PIECE_BYTES`` of ``unsent``, or all of it. On a socket, a cancellation loses nothing."""
        left = min(len(self.unsent), SEND_PIECE_BYTES)
        try:
            if self._direct is None:
                try:
                    await self._inner.send_all(bytes(self.unsent[:left]))
                finally:
                    del self.unsent[:left]
                return

            while left > 0:
                with suppress(trio.ClosedResourceError):  # without the inner loop, waking the reader raises it too
                    await self._inner.wait_send_all_might_not_block()
                self._check_open()
                with suppress(BlockingIOError):
                    sent = self._direct.write(self.unsent)
                    del self.unsent[:sent]
                    left -= sent
        except CLOSED_ERRORS as error:
            raise trio.BrokenResourceError("the connection has ended") from error

    def _check_open(self) -> None:
        if self._is_closed:
            raise trio.BrokenResourceError("the connection has ended")

    def set_option(self, level: int, option: int, value: int | bytes) -> None:
        """Set an option of the socket, if there is one. Errors are ignored: macOS has one once the other side has reset
        the connection, whose next use then fails."""
        if isinstance(self._inner, trio.SocketStream) and self._inner.socket.fileno() != -1:
            with suppress(OSError):
                self._inner.setsockopt(level, option, value)

    def path(self) -> PathStatistics | None:
        """Return the kernel's measurements of the socket, if there are any."""
        return path_statistics(self._inner.socket) if isinstance(self._inner, trio.SocketStream) else None

    # --- ending ------------------------------------------------------------------------------------------------------

    async def send_last(self, data: bytes = b"", *, max_s: float = LINGER_TIMEOUT_S) -> None:
        """Send any final ``data``, then discard input until the other side closes the connection. Takes
        ``LINGER_TIMEOUT_S`` at most, or ``max_s`` while input keeps arriving. Raises nothing if it has ended."""
        if self.tls is not None and not self.tls.is_established:
            return
        self.send_now(data)
        self._send_closure_alert()
        self._is_at_end = True

        latest = trio.current_time() + max_s
        with suppress(*CLOSED_ERRORS), trio.move_on_after(LINGER_TIMEOUT_S) as linger:
            self._check_open()
            while self.unsent:
                await self._send_piece()
            if isinstance(self._inner, trio.abc.HalfCloseableStream):
                await self._inner.send_eof()

            left_bytes = LINGER_MAX_BYTES
            while left_bytes > 0 and (size_bytes := len(await self._receive_raw())):
                left_bytes -= size_bytes
                linger.deadline = min(trio.current_time() + LINGER_SILENCE_S, latest)
                await give_way()

    async def aclose(self) -> None:
        """Close the connection. The kernel still sends what it has taken. If any data is unsent, so is the closure
        alert, and the other side can tell."""
        self._send_closure_alert()
        self._stop()
        with suppress(OSError):  # some systems report a reset here; the descriptor is closed all the same
            await self._inner.aclose()

    def _send_closure_alert(self) -> None:
        if self.tls is not None:
            self.tls.close()
            self.send_now(b"")

    def _stop(self) -> None:
        """Stop using the socket, and wake the task that waits to read from it."""
        if self._direct is not None and not self._is_closed:
            self._direct.end_wait()
        self._is_closed = True
        self._is_at_end = True
