"""The answers of TLS itself take bounded memory, even if the other side never reads them."""

import hmac
import ssl
from itertools import count

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from trio.testing import memory_stream_pair

from telegraft.impl.transport.stream import DirectStream
from telegraft.impl.transport.tls.certificates import for_clients
from telegraft.impl.transport.tls.errors import describe_ssl_error
from telegraft.impl.transport.tls.session import RECORD_BYTES, Session
from telegraft.impl.transport.tls.tests.authority import files

HANDSHAKE = b"\x16\x03\x03"
APPLICATION_DATA = b"\x17\x03\x03"


class Tls12Client:
    """Completes a handshake, and then encrypts records of any type (RFC 5288), which ``ssl`` does not offer."""

    def __init__(self, server, key_log):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE+AESGCM+AES128")
        context.keylog_filename = key_log
        client = Session(context, print, "localhost")

        flights = [b""]
        for side in (client, server, client, server):
            side.handshake(flights[-1])
            flights.append(side.encrypt(b""))
        assert server.is_established
        self.hello = flights[1][5:]

        # RFC 5246, sections 5 and 6.3. The random bytes of a hello begin at offset 11.
        secret = bytes.fromhex(key_log.read_text().split()[-1])
        seed = b"key expansion" + flights[2][11:43] + flights[1][11:43]
        first = hmac.digest(secret, seed, "sha256")
        second = hmac.digest(secret, first, "sha256")
        self._cipher = AESGCM(hmac.digest(secret, first + seed, "sha256")[:16])
        self._salt = hmac.digest(secret, second + seed, "sha256")[:4]
        self._sequence = count(1)

    def record(self, kind, payload):
        number = next(self._sequence).to_bytes(8)
        sealed = number + self._cipher.encrypt(self._salt + number, payload, number + kind + len(payload).to_bytes(2))
        return kind + len(sealed).to_bytes(2) + sealed


@pytest.mark.parametrize("has_data", [False, True])
def test_unread_refusals_to_renegotiate_end_the_stream(tmp_path, has_data):
    faults = []
    tls = Session(for_clients(files(tmp_path, "localhost")), faults.append)
    client = Tls12Client(tls, tmp_path / "keys")
    stream = DirectStream(memory_stream_pair()[0], tls)  # sends nothing without a flush

    for _ in range(2000):
        records = client.record(HANDSHAKE, client.hello)
        if has_data:
            records += client.record(APPLICATION_DATA, b"x")
        if stream._decrypt(tls, records) == b"":
            break
    assert len(stream.unsent) + len(tls.encrypt(b"")) < 2 * RECORD_BYTES
    assert list(map(describe_ssl_error, faults)) == ["too many unread alerts"]
