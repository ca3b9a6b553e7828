"""The far end of a connection to the code under test, which sends any bytes and records what comes back."""

from __future__ import annotations

import math
import socket
import ssl
from contextlib import suppress

import trio

from harness.simulation.runtime.network import Socket
from harness.simulation.workloads.connections.testbed import Bed, Program

READ_BYTES = 2**20


class Wire:
    """A connection whose calls never block. With a context it uses TLS, as a client unless ``name`` is empty."""

    def __init__(self, bed: Bed, sock: Socket, tls: ssl.SSLContext | None = None, name: str = "") -> None:
        assert sock.peer is not None
        self.socket = sock
        self.other_end = sock.peer
        self.received = b""
        self.has_ended = False
        """Whether the other side has closed at least its sending half."""
        self.was_reset = False
        self.has_close_notify = False
        self.tls_error = ""
        self.reads_from_s = 0.0

        self._bed = bed
        self._plaintext = b""  # that waits for the handshake
        self._unsent = b""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.tls = tls.wrap_bio(self._incoming, self._outgoing, not name, name or None) if tls else None
        self._advance_tls()
        bed.nursery.start_soon(self._read)

    @property
    def is_dropped(self) -> bool:
        """Whether the other side has released its socket."""
        return self.other_end.closed_s < math.inf

    def send(self, data: bytes) -> None:
        if self.tls is None:
            self.send_raw(data)
        else:
            self._plaintext += data
            self._advance_tls()

    async def send_in_pieces(self, data: bytes) -> None:
        """Send data in up to four pieces, which arrive separately."""
        random = self._bed.random
        for _ in range(random.randrange(4)):
            length = random.randint(0, min(len(data), random.choice((12, len(data)))))
            self.send(data[:length])
            data = data[length:]
            await trio.sleep(0.003)
        self.send(data)

    def send_raw(self, data: bytes) -> None:
        """Send bytes as they are, even with TLS."""
        if data and not self._unsent:
            self._bed.nursery.start_soon(self._write)
        self._unsent += data

    async def finish(self) -> None:
        """Tell the other side that nothing more follows, and go on reading."""
        if self.tls is not None:
            with suppress(ssl.SSLError):
                self.tls.unwrap()
            self.send_raw(self._outgoing.read())
        else:
            await trio.sleep(0.001)  # until the data is written
            self.socket.shutdown(socket.SHUT_WR)

    async def _write(self) -> None:
        with suppress(OSError):
            while self._unsent:
                await self.socket.wait_writable()
                sent = self.socket.write(self._unsent)
                self._unsent = self._unsent[sent:]

    async def _read(self) -> None:
        try:
            while data := await self.socket.recv(READ_BYTES):
                if self.tls is None:
                    self.received += data
                else:
                    self._incoming.write(data)
                    self._advance_tls()
                if self.reads_from_s > self._bed.clock.now:
                    await trio.sleep_until(self.reads_from_s)
        except trio.ClosedResourceError:
            return
        except OSError:
            self.was_reset = True
        self.has_ended = True

    def _advance_tls(self) -> None:
        if self.tls is None or self.tls_error:
            return
        try:
            self.tls.do_handshake()
            if self._plaintext:
                self.tls.write(self._plaintext)
                self._plaintext = b""
            while piece := self.tls.read(16 * 1024):
                self.received += piece
            self.has_close_notify = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.has_close_notify = True
        except ssl.SSLError as error:
            self.tls_error = error.reason or "unknown"
        self.send_raw(self._outgoing.read())


async def dial(
    bed: Bed, host: str, address: tuple[str, int], tls: ssl.SSLContext | None = None, name: str = ""
) -> Wire:
    """Connect from ``host`` to an address on the testbed."""
    sock = Socket(bed.network, Program(bed, host))
    await sock.connect(address)
    return Wire(bed, sock, tls, name)


async def listen(bed: Bed, address: tuple[str, int]) -> Socket:
    sock = Socket(bed.network, Program(bed, address[0]))
    await sock.bind(address)
    sock.listen()
    return sock
