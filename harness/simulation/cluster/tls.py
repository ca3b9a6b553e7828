"""Configures TLS in a simulation.

OpenSSL's randomness cannot be seeded, so ciphertext differs between runs. Its lengths do not: Ed25519 signatures have a
fixed size, and so do session tickets that only name a session. All nodes of a cluster share one certificate.
"""

import ssl
from collections.abc import Callable
from pathlib import Path

from telegraft.harness.simulation.runtime.certificates import Certificate
from telegraft.impl.http.https import Https

AUTHORITY = Certificate("simulated CA")

CERTIFIED_NODES = range(1, 41)


def certified_name(cluster: str, node_id: int) -> str:
    """Return the name that the manual requires in a node's certificate."""
    return f"node-{node_id}.{cluster}.telegraft"


def write_files(folder: Path, certificate: Certificate) -> tuple[Path, Path, Path]:
    """Write a certificate, its key and ``AUTHORITY`` into a folder, and return the three files."""
    folder.mkdir(parents=True, exist_ok=True)
    files = (folder / "certificate.pem", folder / "key.pem", folder / "ca.pem")
    for file, text in zip(files, (certificate.pem, certificate.key_pem, AUTHORITY.pem), strict=True):
        file.write_text(text, encoding="ascii")
    return files


def tls_options(folder: Path, cluster: str, host_of: Callable[[int], str]) -> dict[str, Path]:
    """Write the nodes' certificate, and return the keys of ``NodeConfig`` that encrypt all traffic with it."""
    names = tuple(certified_name(cluster, node_id) for node_id in CERTIFIED_NODES)
    addresses = tuple(map(host_of, CERTIFIED_NODES))
    file, key, ca = write_files(folder, Certificate("nodes", AUTHORITY, names, addresses))
    return {"peer_certificate": file, "peer_key": key, "peer_ca": ca, "http_certificate": file, "http_key": key}


def client_context() -> ssl.SSLContext:
    """Return a context that trusts the simulated nodes."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=AUTHORITY.pem)
    return context


def use_fixed_size_tickets(https: Https) -> None:
    """Make a server keep its sessions itself. A ticket that holds one has random numbers of varying length."""
    https.certificates.current.options |= ssl.OP_NO_TICKET
