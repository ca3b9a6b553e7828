"""Configures TLS in a simulation.

OpenSSL's randomness cannot be seeded, so ciphertext differs between runs. Its lengths do not: Ed25519 signatures have a
fixed size, and so do session tickets that only name a session. All nodes share one self-signed certificate, which is a
file because creating it needs an optional library. Its key is public and protects nothing.
"""

from __future__ import annotations

import ssl
from pathlib import Path

from impl.http.https import Https

CERTIFICATE = Path(__file__).with_name("simulated_nodes.pem")
TLS_OPTIONS = dict.fromkeys(("peer_certificate", "peer_ca", "http_certificate"), CERTIFICATE)
"""The keys of ``NodeConfig`` that encrypt the traffic of peers and clients."""


def client_context() -> ssl.SSLContext:
    """Return a context that trusts the simulated nodes."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(CERTIFICATE)
    return context


def use_fixed_size_tickets(https: Https) -> None:
    """Make a server keep its sessions itself. A ticket that holds one has random numbers of varying length."""
    https.certificates.current.options |= ssl.OP_NO_TICKET
