"""TLS streams that handshake on first use and report why a handshake failed.

Accepting does not wait for the handshake, so one deadline covers both it and the first read. Peeking at the first byte
distinguishes TLS from plaintext, which can then be served or rejected with an explanation. trio's TLS stream does not
send the alert for a failed handshake; this module does, so that both sides can log the reason.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, TypeVar, TypeVarTuple, Unpack, cast

import trio

from impl.transport.tls.certificates import names_in

HANDSHAKE_RECORD = b"\x16"
"""The first byte of a TLS stream. No HTTP request or valid peer frame starts with it."""

ALERT_TIMEOUT_S = 1.0
"""Timeout for sending an alert."""

CANNOT_SEND = (trio.BrokenResourceError, trio.ClosedResourceError, trio.BusyResourceError)
"""Errors ignored by a best-effort send: the peer has disconnected, or another send is in progress."""

Arguments = TypeVarTuple("Arguments")
Result = TypeVar("Result")


class _OutgoingCapture:
    """Wraps an ``SSLContext`` to capture the outgoing buffer of the stream created from it."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self.outgoing = ssl.MemoryBIO()

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        self.outgoing = outgoing
        return self._context.wrap_bio(incoming, outgoing, **options)


PlaintextCallback = Callable[[trio.SocketStream], Awaitable[None]]
"""Callback for a plaintext stream. To reject the stream, it responds and raises ``trio.BrokenResourceError``."""


class SecureStream(trio.abc.Stream):
    """TLS over ``transport``, or plain text if the other side begins with it and ``on_plaintext`` allows that.

    A close without close_notify is a normal end of the stream: the messages on it contain their own lengths."""

    def __init__(
        self,
        transport: trio.abc.Stream,
        context: ssl.SSLContext,
        on_error: Callable[[ssl.SSLError], None],
        *,
        dialed: str = "",
        on_plaintext: PlaintextCallback | None = None,
    ) -> None:
        """Wrap a stream. ``dialed`` is the name required in the server's certificate, or empty on the accepting side.
        ``on_error`` is called with any TLS error before ``trio.BrokenResourceError`` is raised."""
        self.transport = transport
        self._capture = _OutgoingCapture(context)
        self._on_error = on_error
        self._on_plaintext = on_plaintext
        self._tls = trio.SSLStream(
            transport,
            cast("ssl.SSLContext", self._capture),
            server_side=not dialed,
            server_hostname=dialed.encode("ascii") or None,
            https_compatible=True,
        )
        self._active: trio.abc.Stream | None = self._tls if dialed else None  # None: not known yet

    @property
    def is_encrypted(self) -> bool:
        return self._active is self._tls

    def names(self) -> set[str]:
        """Return the names in the remote certificate; empty before the handshake or once the stream is broken."""
        with suppress(ValueError, trio.NeedHandshakeError):
            return names_in(self._tls.getpeercert())
        return set()

    async def handshake(self) -> None:
        await self._report_errors(self._tls.do_handshake)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._report_errors((await self._detect_protocol()).send_all, data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._report_errors((await self._detect_protocol()).receive_some, max_bytes)

    async def wait_send_all_might_not_block(self) -> None:
        await (await self._detect_protocol()).wait_send_all_might_not_block()

    def setsockopt(self, level: int, option: int, value: int | bytes) -> None:
        """Set an option on the underlying socket, if there is one."""
        if isinstance(self.transport, trio.SocketStream):
            self.transport.setsockopt(level, option, value)

    async def aclose(self) -> None:
        await self._tls.aclose()

    async def _detect_protocol(self) -> trio.abc.Stream:
        if self._active is None:
            if isinstance(self.transport, trio.SocketStream) and await _is_plaintext(self.transport):
                if self._on_plaintext is not None:
                    await self._on_plaintext(self.transport)
                self._active = self.transport
            else:
                self._active = self._tls
        return self._active

    async def _report_errors(
        self, operation: Callable[[Unpack[Arguments]], Awaitable[Result]], *arguments: *Arguments
    ) -> Result:
        """Run a TLS operation and report any error to both sides."""
        try:
            return await operation(*arguments)
        except trio.BrokenResourceError as error:
            failure = ssl_error_of(error)
            if failure is not None:
                self._on_error(failure)
                with suppress(*CANNOT_SEND), trio.move_on_after(ALERT_TIMEOUT_S):
                    await self.transport.send_all(self._capture.outgoing.read())
            raise


def ssl_error_of(error: trio.BrokenResourceError) -> ssl.SSLError | None:
    """Return the TLS error that broke a stream, or None if it ended for another reason."""
    cause = error.__cause__
    if not isinstance(cause, ssl.SSLError) or isinstance(cause, ssl.SSLEOFError):
        return None
    return None if "UNEXPECTED_EOF" in str(cause) else cause  # as early releases of Python 3.11 report the end


async def _is_plaintext(stream: trio.SocketStream) -> bool:
    """Peek at the first byte and return whether the stream is plaintext."""
    try:
        first = await stream.socket.recv(1, socket.MSG_PEEK)
    except OSError as error:
        raise trio.BrokenResourceError(str(error)) from error
    return first not in (b"", HANDSHAKE_RECORD)
