"""Warn before a certificate expires, which would cut its node off.

Python's ``ssl`` reports only the remote certificate's expiry, so the validity period (RFC 5280, 4.1.2.5: a sequence of
start and end time) is read directly from the DER bytes.
"""

from __future__ import annotations

import re
import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import structlog

WARNING_DAYS: Final = (30, 7, 0)
"""Days before the expiry at which a warning is logged."""

HOW_TO_RENEW: Final = "replace the certificate file; no restart is needed, see docs/encryption.md"

_PEM_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_TIME: Final = rb"(?:\x17\x0d|\x18\x0f)[0-9]{12,14}Z"  # two-digit years through 2049, then four digits
_VALIDITY: Final = re.compile(rb"\x30[\x1e-\x22]%b(%b)" % (_TIME, _TIME))

log = structlog.get_logger()


def expiry_time(certificate: Path) -> datetime | None:
    """Return the expiry time of the first certificate in a PEM file, or None if it is unreadable."""
    try:
        found = _PEM_CERTIFICATE.search(certificate.read_text(encoding="ascii", errors="replace"))
        validity = None if found is None else _VALIDITY.search(ssl.PEM_cert_to_DER_cert(found[0]))
    except (OSError, ValueError):
        return None
    if validity is None:
        return None
    digits = validity[1][2:-1].decode("ascii")
    century = "" if len(digits) == 14 else "19" if digits >= "5" else "20"
    return datetime.strptime(f"{century}{digits}Z", "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


class Expiry:
    """Tracks when a node's current certificate expires, and logs warnings as that time approaches."""

    def __init__(self, certificate: Path) -> None:
        self._certificate = certificate
        self._end = expiry_time(certificate)
        self._warned: int | None = None

    def days(self, now_s: float) -> int | None:
        """Return the whole days left at this Unix time (negative after expiry), or None if unknown."""
        return None if self._end is None else (self._end - datetime.fromtimestamp(now_s, UTC)).days

    def warn(self, now_s: float) -> None:
        """Log a warning, once per threshold, when the days until expiry fall below a value in ``WARNING_DAYS``."""
        days = self.days(now_s)
        reached = min((limit for limit in WARNING_DAYS if days is not None and days < limit), default=None)
        if reached is None or reached == self._warned:
            return
        self._warned = reached
        event = "a certificate has expired" if reached == 0 else "a certificate expires soon"
        log.warning(event, file=str(self._certificate), days=days, do=HOW_TO_RENEW)
