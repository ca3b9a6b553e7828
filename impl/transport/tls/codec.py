"""The accepting side of TLS without a stream: takes received bytes, and returns their plain text and the bytes to send.

With trio's own TLS stream, a client's request costs a node 0.2 ms of processor time more than without TLS. The HTTP
server reads and writes its sockets in a quicker way, and passes the bytes through this codec: that costs only 0.07 ms.
"""

from __future__ import annotations

import ssl

READ_BYTES = 16 * 1024
"""The most that TLS puts into one record."""


class Codec:
    """One connection. Its methods raise ``ssl.SSLError`` for a TLS error; ``to_send`` then returns an alert."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._arrived, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._arrived, self._to_send, server_side=True)
        self.is_ready = False
        """Whether the handshake is over."""
        self.has_ended = False
        """Whether the peer has closed the TLS session."""

    def decrypt(self, data: bytes) -> bytes:
        """The plain text of these bytes; empty if they are only a part of a record, or of the handshake."""
        self._arrived.write(data)
        said = []
        try:
            if not self.is_ready:
                self._tls.do_handshake()
                self.is_ready = True
            while self._arrived.pending or self._tls.pending():
                piece = self._tls.read(READ_BYTES)
                if not piece:
                    self.has_ended = True
                    break
                said.append(piece)
        except ssl.SSLWantReadError:
            pass
        return said[0] if len(said) == 1 else b"".join(said)

    def encrypt(self, data: bytes) -> bytes:
        """The bytes to send for this plain text, after any that TLS itself has to send."""
        self._tls.write(data)
        return self._to_send.read()

    def to_send(self) -> bytes:
        """The bytes that TLS itself has to send: a part of the handshake, or an alert."""
        return self._to_send.read()
