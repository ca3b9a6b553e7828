"""Generates secrets and the digests under which the replicated state stores them."""

import hashlib
from base64 import urlsafe_b64encode
from random import Random
from typing import Final

CLAIM_FILE: Final = "first-administrator"
"""The file in a data directory that holds the node's claim secret (``telegraft.impl.chat.node.claims``)."""

CLAIM_REQUEST_FILE: Final = "claim-request"
"""An empty file in a data directory, with which an operator asks the node for a new claim secret."""


def new_secret(entropy: Random) -> str:
    """Return 256 random bits as 43 URL-safe characters."""
    return urlsafe_b64encode(entropy.randbytes(32)).rstrip(b"=").decode("ascii")


def digest_of(secret: str) -> str:
    """Return the SHA-256 digest of a secret, in hex. An unguessable secret needs no salt or slow hash."""
    return hashlib.sha256(secret.encode()).hexdigest()
