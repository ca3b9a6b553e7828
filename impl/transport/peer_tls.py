"""Mutual TLS between nodes.

Each certificate has the subject alternative name ``node-ID.CLUSTER.telegraft``. The dialing node expects its target's
name, and the accepting node compares the name with the ``Hello``, so a certificate is valid for one node only.

``allow_plain`` supports a rolling migration to TLS: the node accepts both, and dials with TLS first, falling back to
plaintext and logging why. In TLS 1.3 the peer checks this node's certificate after the handshake has completed here; if
it rejects the certificate, the stream breaks and the next one is plaintext.
"""

import math
import re
import ssl
from functools import partial

import trio

from telegraft.impl.raft.messages import NodeId
from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.transport.framing import BadFrame
from telegraft.impl.transport.stream import DirectStream
from telegraft.impl.transport.tls.certificates import CertificateFiles, Certificates, for_peers
from telegraft.impl.transport.tls.error_log import ErrorLog
from telegraft.impl.transport.tls.errors import describe_ssl_error
from telegraft.impl.transport.tls.session import Session

PLAINTEXT_FALLBACK_S = 60.0
"""How long a peer is dialed in plaintext after a TLS error, with ``allow_plain``."""

MAX_LABEL_CHARACTERS = 63
"""The longest part of a DNS name (RFC 1035, section 2.3.4)."""

_LABEL = re.compile(rf"[A-Za-z0-9_-]{{1,{MAX_LABEL_CHARACTERS}}}")


def node_name(cluster: str, node_id: NodeId) -> str:
    """Return the DNS name that a node's certificate must contain."""
    return f"node-{node_id}.{cluster}.telegraft".lower()


def check_cluster_name(cluster: str) -> None:
    """Raise ``ConfigError`` unless the name can be part of a certificate's DNS name.

    Call this only for a new cluster or one with TLS: an existing plaintext cluster may have any name.
    """
    if not all(map(_LABEL.fullmatch, cluster.split("."))):
        raise ConfigError(
            f"the cluster name {cluster!r} cannot be part of a TLS certificate: each part between dots needs 1 to "
            f"{MAX_LABEL_CHARACTERS} letters, digits, '_' or '-'. Choose another name; to rename an existing cluster, "
            "restore its backup under the new name. Only a node that joins an existing cluster without TLS (--join) "
            "may keep this name"
        )


class PeerSecurity:
    """TLS for all streams of one node to and from its peers."""

    def __init__(self, files: CertificateFiles, cluster: str, node_id: NodeId, *, allow_plain: bool) -> None:
        """Load the certificate. Raises ``CertificateUnusable``, or ``ConfigError`` for the cluster's name."""
        check_cluster_name(cluster)
        self._cluster = cluster
        self._allow_plain = allow_plain
        self.certificates = Certificates(files, partial(for_peers, name=node_name(cluster, node_id)))
        self._plaintext_until: dict[NodeId, float] = {}
        self._error_log = ErrorLog("TLS with a peer failed")

    def accepted(self, stream: trio.SocketStream) -> DirectStream:
        """Wrap an accepted stream. The handshake happens in the first read."""
        try:
            address = str(stream.socket.getpeername()[0])
        except OSError:
            address = "an unknown address"
        who = f"a node at {address}"
        tls = Session(self.certificates.current.accepting, partial(self._on_error, who))
        refusal = None if self._allow_plain else partial(self._refuse_plaintext, who)
        return DirectStream(stream, tls, refuse_plaintext=refusal, is_urgent=True)

    async def dial(self, peer: NodeId, host: str, port: int) -> DirectStream:
        """Connect to a peer. Raises ``OSError`` or ``trio.BrokenResourceError``."""
        if not self._allow_plain:
            return await self._dial_securely(peer, host, port)
        if trio.current_time() >= self._plaintext_until.get(peer, -math.inf):
            try:
                return await self._dial_securely(peer, host, port)
            except trio.BrokenResourceError:  # ``suppress`` would put a cancelled dial's group into a cycle
                pass
        return await dial(peer, host, port, security=None)

    async def _dial_securely(self, peer: NodeId, host: str, port: int) -> DirectStream:
        name = node_name(self._cluster, peer)
        tls = Session(self.certificates.current.dialing, partial(self._on_dial_error, peer), dialed=name)
        stream = DirectStream(await trio.open_tcp_stream(host, port), tls, is_urgent=True)
        try:
            await stream.handshake()
            self.check(stream, peer)
        except BaseException as error:
            await trio.aclose_forcefully(stream)
            if isinstance(error, BadFrame):
                self._error_log.warn(f"node {peer}", str(error))
                raise trio.BrokenResourceError(str(error)) from error
            if isinstance(error, trio.BrokenResourceError) and tls.error is None:
                reason = "it closed the connection during the handshake: it may not support TLS"
                self._error_log.warn(f"node {peer}", reason)
            raise
        return stream

    def check(self, stream: DirectStream, claimed: NodeId) -> None:
        """Raise ``BadFrame`` if the stream is encrypted and its certificate is not for node ``claimed``."""
        if stream.tls is not None:
            expected = node_name(self._cluster, claimed)
            names = stream.tls.names
            if expected not in names:
                shown = ", ".join(sorted(names)) or "no name"
                raise BadFrame(f"its certificate is for {shown}, but it claims to be {expected}")

    def _refuse_plaintext(self, who: str, _data: bytes) -> bytes:
        self._error_log.warn(who, "it does not use TLS: give it a certificate, or temporarily set peer_allow_plain")
        return b""

    def _on_dial_error(self, peer: NodeId, failure: ssl.SSLError) -> None:
        self._plaintext_until[peer] = trio.current_time() + PLAINTEXT_FALLBACK_S
        self._on_error(f"node {peer}", failure)

    def _on_error(self, who: str, failure: ssl.SSLError) -> None:
        if isinstance(failure, ssl.SSLCertVerificationError):
            self._error_log.warn(who, f"its certificate was rejected: {describe_ssl_error(failure)}")
        elif "ALERT" in (failure.reason or ""):
            self._error_log.warn(who, f"it rejected this node's certificate: {describe_ssl_error(failure)}")
        else:
            self._error_log.warn(who, describe_ssl_error(failure))


async def dial(peer: NodeId, host: str, port: int, security: PeerSecurity | None) -> DirectStream:
    """Connect to a peer, with TLS if it is configured. Raises ``OSError`` or ``trio.BrokenResourceError``."""
    if security is not None:
        return await security.dial(peer, host, port)
    return DirectStream(await trio.open_tcp_stream(host, port), is_urgent=True)


def peer_security(config: NodeConfig) -> PeerSecurity | None:
    """Return the configured TLS for peer connections, or None for plaintext. Raises as ``PeerSecurity`` does."""
    if config.peer_certificate is None:
        return None
    files = CertificateFiles(config.peer_certificate, config.peer_key, config.peer_ca)
    return PeerSecurity(files, config.cluster, config.node_id, allow_plain=config.peer_allow_plain)
