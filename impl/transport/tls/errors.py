"""Defines and describes the errors of TLS. Clients use this module too, so it imports nothing of a node."""

import ssl


class CertificateUnusable(Exception):
    """A certificate, its key or a CA cannot be used; the message names the file and says why."""


def describe_ssl_error(error: ssl.SSLError) -> str:
    """Return a readable reason for a TLS error, without OpenSSL's identifiers."""
    reason = (error.reason or str(error)).rpartition("ALERT_")[2]  # strips the protocol version
    return str(getattr(error, "verify_message", "") or reason.replace("_", " ").lower()).rstrip(".")
