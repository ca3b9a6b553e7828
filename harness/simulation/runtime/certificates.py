"""Issues X.509 certificates for simulated hosts, with the same bytes in every run and without an optional library.

Keys are derived from their names and protect nothing. They are Ed25519 keys (RFC 8032), whose signatures have a fixed
size, so that the lengths of TLS records repeat. OpenSSL reads the real clock, so all are valid from 2000 to 2200.
"""

from __future__ import annotations

from base64 import encodebytes
from dataclasses import dataclass
from functools import cache, cached_property
from hashlib import sha256, sha512
from ipaddress import ip_address
from typing import TypeAlias

# --- Ed25519 ---------------------------------------------------------------------------------------------------------

_PRIME = 2**255 - 19
_ORDER = 2**252 + 27742317777372353535851937790883648493
_CURVE_D = -121665 * pow(121666, -1, _PRIME) % _PRIME
_BASE_X = 15112221349535400772501151409588531511454012693041857206046113283949847762202
_BASE_Y = 4 * pow(5, -1, _PRIME) % _PRIME

_Point: TypeAlias = tuple[int, int, int, int]  # in extended coordinates


def _add(left: _Point, right: _Point) -> _Point:
    x1, y1, z1, t1 = left
    x2, y2, z2, t2 = right
    twist = _CURVE_D * t1 * t2
    x = (x1 * y2 + y1 * x2) % _PRIME
    y = (y1 * y2 + x1 * x2) % _PRIME
    x_divisor = (z1 * z2 + twist) % _PRIME
    y_divisor = (z1 * z2 - twist) % _PRIME
    return x * y_divisor % _PRIME, y * x_divisor % _PRIME, x_divisor * y_divisor % _PRIME, x * y % _PRIME


@cache
def _doublings_of_base() -> list[_Point]:
    points = [(_BASE_X, _BASE_Y, 1, _BASE_X * _BASE_Y % _PRIME)]
    for _ in range(254):
        points.append(_add(points[-1], points[-1]))
    return points


@cache
def _multiple_of_base(factor: int) -> bytes:
    total = (0, 1, 1, 0)
    for bit, point in enumerate(_doublings_of_base()):
        if factor >> bit & 1:
            total = _add(total, point)

    inverse = pow(total[2], -1, _PRIME)
    x = total[0] * inverse % _PRIME
    y = total[1] * inverse % _PRIME
    return (y | (x & 1) << 255).to_bytes(32, "little")


def _hash(data: bytes) -> int:
    return int.from_bytes(sha512(data).digest(), "little")


def _scalar(secret: bytes) -> int:
    return _hash(secret) & (2**254 - 8) | 2**254


def _sign(secret: bytes, message: bytes) -> bytes:
    nonce = _hash(sha512(secret).digest()[32:] + message) % _ORDER
    commitment = _multiple_of_base(nonce)
    challenge = _hash(commitment + _multiple_of_base(_scalar(secret)) + message)
    return commitment + ((nonce + challenge * _scalar(secret)) % _ORDER).to_bytes(32, "little")


# --- DER (RFC 5280) --------------------------------------------------------------------------------------------------

_BOOLEAN = 0x01
_INTEGER = 0x02
_BITS = 0x03
_OCTETS = 0x04
_OBJECT_ID = 0x06
_TEXT = 0x0C
_SHORT_TIME = 0x17
_LONG_TIME = 0x18
_SEQUENCE = 0x30
_SET = 0x31
_KEY_ID = 0x80
_DNS_NAME = 0x82
_IP_ADDRESS = 0x87
_VERSION = 0xA0
_EXTENSIONS = 0xA3

_OBJECT_IDS = {
    "Ed25519": "2b6570",
    "commonName": "550403",
    "subjectKeyIdentifier": "551d0e",
    "subjectAltName": "551d11",
    "basicConstraints": "551d13",
    "authorityKeyIdentifier": "551d23",
}


def _der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes(4).lstrip(b"\0")
    return bytes([tag, 0x80 + len(length)]) + length + content


def _named(name: str, *parts: bytes) -> bytes:
    return _der(_SEQUENCE, _der(_OBJECT_ID, bytes.fromhex(_OBJECT_IDS[name])), *parts)


def _subject(name: str) -> bytes:
    return _der(_SEQUENCE, _der(_SET, _named("commonName", _der(_TEXT, name.encode()))))


def _pem(label: str, der: bytes) -> str:
    return f"-----BEGIN {label}-----\n{encodebytes(der).decode()}-----END {label}-----\n"


@dataclass(frozen=True)
class Certificate:
    """A certificate and its key. One without names and addresses is that of a CA."""

    subject: str
    issuer: Certificate | None = None
    """None if it is self-signed."""
    names: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()

    @property
    def _secret(self) -> bytes:
        return sha256(self.subject.encode()).digest()

    @property
    def _public_key(self) -> bytes:
        return _multiple_of_base(_scalar(self._secret))

    @cached_property
    def der(self) -> bytes:
        issuer = self.issuer or self
        content = _der(
            _SEQUENCE,
            _der(_VERSION, _der(_INTEGER, b"\2")),
            _der(_INTEGER, b"\1", sha256(repr(self).encode()).digest()[:8]),
            _named("Ed25519"),
            _subject(issuer.subject),
            _der(_SEQUENCE, _der(_SHORT_TIME, b"000101000000Z"), _der(_LONG_TIME, b"22000101000000Z")),
            _subject(self.subject),
            _der(_SEQUENCE, _named("Ed25519"), _der(_BITS, b"\0", self._public_key)),
            _der(_EXTENSIONS, _der(_SEQUENCE, *self._extensions(issuer))),
        )
        return _der(_SEQUENCE, content, _named("Ed25519"), _der(_BITS, b"\0", _sign(issuer._secret, content)))

    def _extensions(self, issuer: Certificate) -> list[bytes]:
        true = _der(_BOOLEAN, b"\xff")
        hosts = [_der(_DNS_NAME, name.encode()) for name in self.names]
        hosts += [_der(_IP_ADDRESS, ip_address(address).packed) for address in self.addresses]
        if hosts:
            extensions = [_named("subjectAltName", _der(_OCTETS, _der(_SEQUENCE, *hosts)))]
        else:
            extensions = [_named("basicConstraints", true, _der(_OCTETS, _der(_SEQUENCE, true)))]

        own_id = _der(_OCTETS, self._public_key[:20])
        issuer_id = _der(_SEQUENCE, _der(_KEY_ID, issuer._public_key[:20]))
        extensions.append(_named("subjectKeyIdentifier", _der(_OCTETS, own_id)))
        extensions.append(_named("authorityKeyIdentifier", _der(_OCTETS, issuer_id)))
        return extensions

    @property
    def pem(self) -> str:
        return _pem("CERTIFICATE", self.der)

    @property
    def key_pem(self) -> str:
        key = _der(_OCTETS, _der(_OCTETS, self._secret))
        return _pem("PRIVATE KEY", _der(_SEQUENCE, _der(_INTEGER, b"\0"), _named("Ed25519"), key))
