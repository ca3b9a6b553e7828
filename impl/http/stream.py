"""The server's stream to one client, with write timeouts and immediate abort.

What the kernel does not take at once is sent in pieces with a deadline each, which enforces a minimum read rate.
The kernel takes more only when much of its buffer is free, so a slow link misses that deadline too. Unlike a client
that does not read, it has packets in flight, and is then judged by the bytes that it has delivered.
"""

import math
import socket
import struct
from contextlib import suppress
from functools import cached_property

import structlog
import trio

from telegraft.impl.http.limits import extended_deadline
from telegraft.impl.runtime.sockets.socket_progress import carried
from telegraft.impl.transport.stream import DirectStream, PlaintextRefusal
from telegraft.impl.transport.tls.session import Session

log = structlog.get_logger("telegraft.http")

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER: on, for 0 s

Address = tuple[str, int]


class ClientStream(DirectStream):
    """A stream whose writes end within a deadline, and that can be aborted at any moment."""

    def __init__(
        self,
        inner: trio.abc.Stream,
        tls: Session | None = None,
        *,
        send_timeout_s: float,
        refuse_plaintext: PlaintextRefusal | None = None,
    ) -> None:
        super().__init__(inner, tls, refuse_plaintext=refuse_plaintext)
        self._send_timeout_s = send_timeout_s
        self._woken: trio.Event | None = None
        self._delivered_bytes = 0  # when a deadline was last missed
        self._link_deadline = -math.inf
        self.has_stalled = False
        """Whether it was aborted because the client stopped reading."""

    async def pause(self) -> bool:
        """Wait until ``wake`` is called or the client sends data or disconnects; return False on a disconnect. A stream
        without a file descriptor waits only for ``wake``, and a disconnect makes its next ``send`` fail."""
        if self._direct is None:
            self._woken = trio.Event()
            await self._woken.wait()
            return True
        if not self._is_at_end and not await self._direct.wait():
            return True
        return self.receive_now() != b""

    def wake(self) -> None:
        """Wake the task that is waiting in ``pause``."""
        if self._woken is not None:
            self._woken.set()
        elif self._direct is not None and not self._is_closed:
            self._direct.end_wait()

    def has_ended(self) -> bool:
        """Return whether the client is known to have closed the connection or its sending half. Reads nothing."""
        return self._is_closed or (self._direct is not None and self._direct.has_ended())

    async def flush(self) -> None:
        """Send ``unsent``. Raises ``trio.BrokenResourceError`` if the client disconnects or reads too slowly."""
        self._check_open()
        while self.unsent:
            with trio.move_on_after(self._send_timeout_s) as scope:
                await self._send_piece()
            if scope.cancelled_caught and not self._is_link_delivering():
                self.has_stalled = True
                log.warning("client stopped reading, connection dropped", after_s=self._send_timeout_s)
                await self.abort()
                raise trio.BrokenResourceError("the client stopped reading")

    def _is_link_delivering(self) -> bool:
        counters = carried(self._inner.socket) if isinstance(self._inner, trio.SocketStream) else None
        if self._direct is None or counters is None or not counters.packets_in_flight:
            return False

        now = trio.current_time()
        deadline = max(self._link_deadline, now - self._send_timeout_s)
        self._link_deadline = extended_deadline(deadline, now, counters.acknowledged_bytes - self._delivered_bytes)
        self._delivered_bytes = counters.acknowledged_bytes
        return now < self._link_deadline

    async def abort(self) -> None:
        """Close at once, even while a task reads or writes. Data that the kernel has not yet sent is discarded, and TLS
        sends no closure alert, so that the client can tell that a response is incomplete."""
        with trio.CancelScope(shield=True):
            self.set_option(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self._stop()
            await trio.aclose_forcefully(self)

    @property
    def scheme(self) -> str:
        return "http" if self.tls is None else "https"

    @cached_property
    def addresses(self) -> tuple[Address | None, Address | None]:
        """The (host, port) of client and server; ``None`` for an in-memory or disconnected stream."""
        if isinstance(self._inner, trio.SocketStream):
            with suppress(OSError):
                return self._inner.socket.getpeername()[:2], self._inner.socket.getsockname()[:2]
        return None, None
