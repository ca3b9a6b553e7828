"""Generates secrets and the digests under which the replicated state stores them."""

from __future__ import annotations

import hashlib
import secrets


def new_secret() -> str:
    """Return 256 random bits as 43 URL-safe characters."""
    return secrets.token_urlsafe(32)


def digest_of(secret: str) -> str:
    """Return the SHA-256 digest of a secret, in hex. An unguessable secret needs no salt or slow hash."""
    return hashlib.sha256(secret.encode()).hexdigest()
