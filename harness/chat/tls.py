"""TLS for a cluster under test: the certificates that ``telegraft certs`` makes, and clients that trust them.

A certificate names its node and the host, and no port. So the proxies on the links stay as they are: they carry, hold
and reset encrypted streams like any others. A node that starts again, also on other ports, keeps its certificate.
"""

from __future__ import annotations

import ssl
from pathlib import Path


class Encryption:
    """An authority for one cluster, and the certificates of its nodes. Needs the package ``cryptography``."""

    def __init__(self, folder: Path, cluster: str) -> None:
        """``folder`` is made if need be; ``cluster`` is the name in the configurations of the nodes."""
        from impl.cli.certificates import Authority

        self._authority = Authority(folder, cluster)

    def options_of(self, node_id: int) -> dict[str, str]:
        """The keys of a node's config file for TLS with its peers and its clients."""
        certificate = self._authority.file_of(node_id)
        if not certificate.exists():
            self._authority.certify(node_id, [])
        own, authority = str(certificate.resolve()), str(self._authority.file.resolve())
        return {"peer_certificate": own, "peer_ca": authority, "http_certificate": own}

    def of_clients(self) -> ssl.SSLContext:
        """The TLS context for clients of these nodes."""
        return ssl.create_default_context(cafile=self._authority.file)
