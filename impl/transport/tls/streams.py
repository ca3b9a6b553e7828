"""Streams that are encrypted from their first use on, and report why the other side is refused.

Theory of operation
-------------------
``SecureListener`` accepts without waiting: the handshake is a part of the stream's first use. So the server has one
deadline for both, and a connection without a handshake is closed like a silent one.

The first byte tells TLS (a handshake record) from plain text. It is left in the socket's buffer, so that a plain stream
can still be used, or answered with an explanation.

trio's own TLS stream carries the data. It does not send the alert that tells the other side why a handshake has failed.
So the alert is sent here, and the logs of both sides name the reason.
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
"""The first byte of TLS. No plain request begins with it, nor does any frame between nodes whose size is allowed."""

ALERT_TIMEOUT_S = 1.0
"""Time for the other side to take the few bytes of an alert."""

NO_ALERT = (trio.BrokenResourceError, trio.ClosedResourceError, trio.BusyResourceError)
"""Errors for which an alert is given up: the other side has left, or something else is being sent to it."""

Arguments = TypeVarTuple("Arguments")
Result = TypeVar("Result")
AnyStream = TypeVar("AnyStream", bound=trio.abc.Stream)


class _Recorder:
    """Takes the place of a context while a stream is made, to get hold of the buffer from which the stream sends."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self.outgoing = ssl.MemoryBIO()

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        self.outgoing = outgoing
        return self._context.wrap_bio(incoming, outgoing, **options)


InClear = Callable[[trio.SocketStream], Awaitable[None]]
"""Called for a stream that does not begin with TLS. To refuse it, answers and raises ``trio.BrokenResourceError``."""


class SecureStream(trio.abc.Stream):
    """TLS over ``transport``, or plain text if the other side begins with it and ``in_clear`` allows that.

    A close without close_notify is a normal end of the stream: the messages on it contain their own lengths."""

    def __init__(
        self,
        transport: trio.abc.Stream,
        context: ssl.SSLContext,
        on_fault: Callable[[ssl.SSLError], None],
        *,
        dialled: str = "",
        in_clear: InClear | None = None,
    ) -> None:
        """``dialled``: the name that the other side's certificate must have; empty on the side that has accepted.
        ``on_fault`` gets a TLS error before ``trio.BrokenResourceError`` is raised."""
        self.transport = transport
        self._recorder = _Recorder(context)
        self._on_fault = on_fault
        self._in_clear = in_clear
        self._tls = trio.SSLStream(
            transport,
            cast("ssl.SSLContext", self._recorder),
            server_side=not dialled,
            server_hostname=dialled.encode("ascii") or None,
            https_compatible=True,
        )
        self._carrier: trio.abc.Stream | None = self._tls if dialled else None  # None: not known yet

    @property
    def is_encrypted(self) -> bool:
        return self._carrier is self._tls

    def names(self) -> set[str]:
        """The names in the certificate that the other side has shown; none before the handshake, nor once the stream is
        broken."""
        with suppress(ValueError, trio.NeedHandshakeError):
            return names_in(self._tls.getpeercert())
        return set()

    async def shake_hands(self) -> None:
        await self._watched(self._tls.do_handshake)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._watched((await self._begun()).send_all, data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._watched((await self._begun()).receive_some, max_bytes)

    async def wait_send_all_might_not_block(self) -> None:
        await (await self._begun()).wait_send_all_might_not_block()

    def setsockopt(self, level: int, option: int, value: int | bytes) -> None:
        """An option of the socket that carries this stream, if one does."""
        if isinstance(self.transport, trio.SocketStream):
            self.transport.setsockopt(level, option, value)

    async def aclose(self) -> None:
        await self._tls.aclose()

    async def _begun(self) -> trio.abc.Stream:
        if self._carrier is None:
            if isinstance(self.transport, trio.SocketStream) and await _speaks_in_clear(self.transport):
                if self._in_clear is not None:
                    await self._in_clear(self.transport)
                self._carrier = self.transport
            else:
                self._carrier = self._tls
        return self._carrier

    async def _watched(
        self, operation: Callable[[Unpack[Arguments]], Awaitable[Result]], *arguments: *Arguments
    ) -> Result:
        """Carry out a TLS operation, and report its error to both sides."""
        try:
            return await operation(*arguments)
        except trio.BrokenResourceError as error:
            fault = fault_of(error)
            if fault is not None:
                self._on_fault(fault)
                with suppress(*NO_ALERT), trio.move_on_after(ALERT_TIMEOUT_S):
                    await self.transport.send_all(self._recorder.outgoing.read())
            raise


def fault_of(error: trio.BrokenResourceError) -> ssl.SSLError | None:
    """The TLS error that has broken a stream; None if the stream ended for another reason."""
    cause = error.__cause__
    return cause if isinstance(cause, ssl.SSLError) and not isinstance(cause, ssl.SSLEOFError) else None


async def _speaks_in_clear(stream: trio.SocketStream) -> bool:
    """Whether the other side begins with plain text, not TLS. Waits for its first byte, and leaves it there."""
    try:
        first = await stream.socket.recv(1, socket.MSG_PEEK)
    except OSError as error:
        raise trio.BrokenResourceError(str(error)) from error
    return first not in (b"", HANDSHAKE_RECORD)


class SecureListener(trio.abc.Listener[SecureStream]):
    """Makes each stream that ``listener`` accepts a secure one."""

    def __init__(self, listener: trio.abc.Listener[AnyStream], secure: Callable[[AnyStream], SecureStream]) -> None:
        self._listener = listener
        self._secure = secure

    async def accept(self) -> SecureStream:
        return self._secure(await self._listener.accept())

    async def aclose(self) -> None:
        await self._listener.aclose()
