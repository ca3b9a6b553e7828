"""Warn before a certificate or one of its issuers expires, which would cut its node off."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import structlog

from telegraft.impl.transport.tls.chain import read_chain

WARNING_DAYS: Final = (30, 7, 0)
"""Days before the expiry at which a warning is logged."""

HOW_TO_RENEW: Final = "replace the certificate file; no restart is needed, see `telegraft manual operations/encryption`"

log = structlog.get_logger()


class Expiry:
    """Tracks when the first certificate of a node's chain expires, and logs warnings as that time approaches."""

    def __init__(self, certificate: Path, ca: Path | None = None) -> None:
        first = min(read_chain(certificate, ca), key=lambda link: link.end, default=None)
        self.file = first.file if first else certificate
        """The file with the certificate that expires first."""
        self._end = first.end if first else None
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
        log.warning(event, file=str(self.file), days=days, do=HOW_TO_RENEW)
