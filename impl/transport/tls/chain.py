"""Read the validity periods of a certificate and of its issuers from PEM files.

Python's ``ssl`` describes only the remote side's certificate, and ``cryptography`` would slow a node's start, so the
few fields needed are read from the DER bytes (RFC 5280, section 4.1). Nothing here decides trust: no signature is
verified.
"""

import re
from base64 import b64decode
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

_PEM_CERTIFICATE: Final = re.compile(rb"-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]+)-----END")

_VERSION_TAG: Final = 0xA0
_EXTENSIONS_TAG: Final = 0xA3
_KEY_ID_TAG: Final = 0x80
_LONG_LENGTH: Final = 0x80  # the other bits then give the number of bytes that hold the length

_SUBJECT_KEY_ID: Final = bytes.fromhex("551d0e")  # 2.5.29.14
_AUTHORITY_KEY_ID: Final = bytes.fromhex("551d23")  # 2.5.29.35


class Certificate(NamedTuple):
    """The fields that link a certificate to its issuer, and its validity period. Key ids may be empty."""

    file: Path
    subject: bytes
    public_key: bytes
    key_id: bytes
    issuer: bytes
    issuer_key_id: bytes
    start: datetime
    end: datetime

    def is_issued_by(self, other: Certificate) -> bool:
        if self.issuer_key_id and other.key_id:  # a CA and its successor often have the same name
            return self.issuer_key_id == other.key_id
        return self.issuer == other.subject


def read_chain(file: Path, ca: Path | None = None) -> list[Certificate]:
    """Return the first certificate in ``file``, followed by its issuers in both files. Empty if it is unreadable."""
    presented = _read(file)
    trusted = _read(ca) if ca else []
    chain = presented[:1]
    while chain and not chain[-1].is_issued_by(chain[-1]):
        issuer = _issuer_among(trusted, chain) or _issuer_among(presented, chain)
        if issuer is None:
            break
        chain.append(issuer)
    return chain


def _issuer_among(candidates: list[Certificate], chain: list[Certificate]) -> Certificate | None:
    """Return the issuer of the chain's last certificate. A CA that was renewed with its key lasts as long as its
    latest certificate. If several keys fit, assume the one that expires first."""
    latest_by_key = {}
    for candidate in sorted(candidates, key=lambda certificate: certificate.end):
        if chain[-1].is_issued_by(candidate) and candidate not in chain:
            latest_by_key[candidate.public_key] = candidate
    return min(latest_by_key.values(), key=lambda certificate: certificate.end, default=None)


def _read(file: Path) -> list[Certificate]:
    """Return a file's certificates, up to the first malformed one."""
    certificates = []
    with suppress(OSError, ValueError, IndexError):
        for encoded in _PEM_CERTIFICATE.findall(file.read_bytes()):
            certificates.append(_decode(file, b64decode(encoded)))
    return certificates


def _decode(file: Path, der: bytes) -> Certificate:
    fields = _elements(_first(_first(der)))
    contents = [content for tag, content in fields if tag != _VERSION_TAG]
    _serial, _algorithm, issuer, validity, subject, public_key, *_ = contents
    start, end = (_time(content) for _, content in _elements(validity))

    extensions = {}
    for _, extension in _elements(_first(dict(fields).get(_EXTENSIONS_TAG, b""))):
        name, *_critical, value = (content for _, content in _elements(extension))
        extensions[name] = value
    authority = dict(_elements(_first(extensions.get(_AUTHORITY_KEY_ID, b""))))

    return Certificate(
        file=file,
        subject=subject,
        public_key=public_key,
        key_id=_first(extensions.get(_SUBJECT_KEY_ID, b"")),
        issuer=issuer,
        issuer_key_id=authority.get(_KEY_ID_TAG, b""),
        start=start,
        end=end,
    )


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Split consecutive DER elements into their tags and contents."""
    elements = []
    while der:
        begin = 2
        length = der[1]
        if length & _LONG_LENGTH:
            begin += length - _LONG_LENGTH
            length = int.from_bytes(der[2:begin])
        elements.append((der[0], der[begin : begin + length]))
        der = der[begin + length :]
    return elements


def _first(der: bytes) -> bytes:
    """Return the content of the first element, if there is one."""
    return _elements(der)[0][1] if der else b""


def _time(content: bytes) -> datetime:
    text = content.decode("ascii")
    if len(text) == len("YYMMDDHHMMSSZ"):  # the years 1950 to 2049
        text = ("19" if text >= "5" else "20") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)
