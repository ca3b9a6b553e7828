"""Issues X.509 certificates for simulated hosts, with the same bytes in every run.

Keys are derived from their names and protect nothing. They are Ed25519 keys, whose signatures have a fixed size, so
that the lengths of TLS records repeat. OpenSSL reads the real clock, so all are valid from 2000 to 2200.
"""

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from hashlib import sha256
from ipaddress import ip_address

# Only simulations with TLS pay for these.
lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
lazy from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

VALID_FROM = datetime(2000, 1, 1, tzinfo=UTC)
VALID_UNTIL = datetime(2200, 1, 1, tzinfo=UTC)

KEY_ID_BYTES = 20


@dataclass(frozen=True)
class Certificate:
    """A certificate and its key. One without names and addresses is that of a CA."""

    subject: str
    issuer: Certificate | None = None
    """None if it is self-signed."""
    names: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()

    @cached_property
    def pem(self) -> str:
        issuer = self.issuer or self
        builder = x509.CertificateBuilder(
            issuer_name=issuer._name,
            subject_name=self._name,
            public_key=self._key.public_key(),
            serial_number=int.from_bytes(b"\1" + sha256(repr(self).encode()).digest()[:8]),
            not_valid_before=VALID_FROM,
            not_valid_after=VALID_UNTIL,
        )

        hosts: list[x509.GeneralName] = [x509.DNSName(name) for name in self.names]
        hosts += [x509.IPAddress(ip_address(address)) for address in self.addresses]
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        else:
            builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        builder = builder.add_extension(x509.SubjectKeyIdentifier(self._key_id), critical=False)
        builder = builder.add_extension(x509.AuthorityKeyIdentifier(issuer._key_id, None, None), critical=False)
        return builder.sign(issuer._key, None).public_bytes(Encoding.PEM).decode()

    @property
    def key_pem(self) -> str:
        return self._key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

    @property
    def _name(self) -> x509.Name:
        return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, self.subject)])

    @property
    def _key(self) -> Ed25519PrivateKey:
        return Ed25519PrivateKey.from_private_bytes(sha256(self.subject.encode()).digest())

    @property
    def _key_id(self) -> bytes:
        return self._key.public_key().public_bytes_raw()[:KEY_ID_BYTES]
