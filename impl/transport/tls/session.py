"""The TLS state of one connection, on either side. Has no I/O.

Each call of OpenSSL releases the GIL, and one that finds no complete record raises an exception. So a write takes one
call, and a read one for each record that has arrived.
"""

import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress

from telegraft.impl.transport.tls.certificates import names_in

RECORD_BYTES = 16 * 1024
"""The maximum payload of a TLS record."""

MAX_OWN_OUTPUT_BYTES = RECORD_BYTES
"""The most output of TLS itself that may wait for ``encrypt``. Each request to renegotiate adds an alert."""


class Session:
    """Turns received bytes into plaintext, and plaintext into bytes to send."""

    def __init__(self, context: ssl.SSLContext, on_error: Callable[[ssl.SSLError], None], dialed: str = "") -> None:
        """``dialed`` is the name required in the server's certificate, or empty on the accepting side. If received
        bytes make the session fail, ``on_error`` is called, and ``encrypt`` has the alert for the other side."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, not dialed, dialed or None)
        # CPython's ``read`` and ``write`` only forward to this object, and add a fifth to the cost of a small record.
        self._records: ssl.SSLObject = getattr(self._tls, "_sslobj", self._tls)
        self._on_error = on_error
        self.is_established = False
        self.names: set[str] = set()
        """The DNS names in the other side's certificate, once the session is established."""
        self.has_ended = False
        """Whether no more plaintext will arrive, because of a closure alert or an error."""
        self.error: ssl.SSLError | None = None

    def handshake(self, data: bytes) -> bool:
        """Continue the handshake with received bytes, and return whether the other side waits for the output. Records
        that follow the handshake are left for ``decrypt``."""
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return True
        except ssl.SSLError as error:
            self._fail(error)
            return True

        self.is_established = True
        self.names = names_in(self._tls.getpeercert())
        has_only_tickets = self._tls.server_side and self._tls.version() != "TLSv1.2"
        return not has_only_tickets

    def decrypt(self, data: bytes) -> bytes:
        """Return the plaintext of all records that ``data`` completes. None stays buffered, where no poll would see
        it."""
        self._incoming.write(data)
        plaintext = b""
        try:
            while self._incoming.pending:
                piece = self._records.read(RECORD_BYTES)
                if not piece:
                    self.has_ended = True
                    break
                plaintext += piece  # copies nothing for the first record, which is usually the only one
        except ssl.SSLWantReadError:
            pass  # the last record is incomplete, or has a key update or a ticket
        except ssl.SSLError as error:
            self._fail(error)
            return b""

        if self._outgoing.pending > MAX_OWN_OUTPUT_BYTES:
            overflow = ssl.SSLError()
            overflow.reason = "TOO_MANY_UNREAD_ALERTS"
            self._fail(overflow)
            return b""
        return plaintext

    def encrypt(self, data: bytes) -> bytes:
        """Return the session's own pending output, followed by the records of ``data``, which may be empty. Raises
        ``ssl.SSLError`` for data before the handshake, after an error or after ``close``."""
        if len(data) > RECORD_BYTES:  # OpenSSL's buffer never shrinks, so it gets one record at a time
            return b"".join(map(self.encrypt, _payloads(data)))
        if data:
            self._records.write(data)
        return self._outgoing.read()

    def close(self) -> None:
        """Add the closure alert to the pending output, once."""
        if self.is_established and self.error is None:
            with suppress(ssl.SSLError):  # the other side's alert has not arrived
                self._tls.unwrap()

    def _fail(self, error: ssl.SSLError) -> None:
        self.has_ended = True
        self.error = error.with_traceback(None)  # whose frames refer to this session and its buffers
        self._on_error(error)


def _payloads(data: bytes) -> Iterator[bytes]:
    for start in range(0, len(data), RECORD_BYTES):
        yield data[start : start + RECORD_BYTES]
