"""Encrypts pushes (RFC 8291) and signs them with the cluster's VAPID key (RFC 8292). Needs the ``push`` extra."""

from base64 import b64decode, urlsafe_b64encode
from typing import Final

import http_ece
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from py_vapid import Vapid02

POINT_BYTES: Final = 65
AUTH_BYTES: Final = 16

SIGNATURE_LIFETIME_S: Final = 12 * 3600
"""Half of what RFC 8292 allows, so that the clock may be off in either direction."""

SIGNATURE_REUSE_S: Final = 2 * 3600
"""Reuse lets a push service cache its verification."""

MAX_SIGNATURES: Final = 256


def new_key() -> bytes:
    """Return a new VAPID key in PEM format."""
    key = ec.generate_private_key(ec.SECP256R1())
    pem: bytes = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return pem


class ServerKey:
    """The key that identifies the cluster to push services. Only one thread at a time may sign."""

    def __init__(self, pem: bytes, contact: str) -> None:
        """Raises ``ValueError`` unless ``pem`` holds an unencrypted P-256 private key."""
        try:
            key = serialization.load_pem_private_key(pem, password=None)
        except (TypeError, UnsupportedAlgorithm) as error:
            raise ValueError("the key is encrypted, or of an unknown type") from error
        if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
            raise ValueError("the key is not on the curve P-256")

        point = key.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint)
        self.public = urlsafe_b64encode(point).decode().rstrip("=")
        self._contact = contact
        self._vapid = Vapid02(key, conf={"no-strict": True})  # its own check refuses a contact URL with a path
        self._signatures: dict[str, tuple[str, int]] = {}  # origin -> the header, and when it was signed

    def authorization(self, origin: str, now_s: int) -> str:
        """Return the ``Authorization`` header for a push service."""
        header, signed_s = self._signatures.get(origin, ("", 0))
        if header and abs(now_s - signed_s) < SIGNATURE_REUSE_S:
            return header

        claims = {"aud": origin, "sub": self._contact, "exp": now_s + SIGNATURE_LIFETIME_S}
        header = str(self._vapid.sign(claims)["Authorization"])
        if len(self._signatures) >= MAX_SIGNATURES:
            self._signatures.clear()
        self._signatures[origin] = header, now_s
        return header

    @staticmethod
    def can_encrypt_for(p256dh: str, auth: str) -> bool:
        """Return whether a browser's public key and secret are well-formed."""
        try:
            point = _decoded(p256dh)
            ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), point)
            return len(point) == POINT_BYTES and len(_decoded(auth)) == AUTH_BYTES
        except ValueError:
            return False

    @staticmethod
    def encrypt(payload: bytes, p256dh: str, auth: str) -> bytes:
        """Return the body of a push, which only the browser with these keys can read."""
        one_time_key = ec.generate_private_key(ec.SECP256R1())
        return bytes(
            http_ece.encrypt(payload, private_key=one_time_key, dh=_decoded(p256dh), auth_secret=_decoded(auth))
        )


def _decoded(text: str) -> bytes:
    """Decode base64url with or without padding. Raises ``ValueError``."""
    return b64decode(text + "=" * (-len(text) % 4), altchars="-_", validate=True)
