"""TLS for a node's peers and clients, as its configuration says, and warnings about connections in clear."""

from __future__ import annotations

import signal

import structlog
import trio

from impl.http.https import Https
from impl.runtime.config import NodeConfig, is_loopback
from impl.transport.peer_tls import PeerSecurity
from impl.transport.tls.certificates import CertificateFiles

log = structlog.get_logger()


def peer_security(config: NodeConfig) -> PeerSecurity | None:
    """TLS between nodes; None: in clear. Raises ``CertificateUnusable``."""
    if config.peer_certificate is None:
        return None
    files = CertificateFiles(config.peer_certificate, config.peer_key, config.peer_ca)
    return PeerSecurity(files, config.cluster, config.node_id, allow_plain=config.peer_allow_plain)


def https(config: NodeConfig) -> Https | None:
    """TLS for clients; None: plain HTTP. Raises ``CertificateUnusable``."""
    if config.http_certificate is None:
        return None
    return Https(CertificateFiles(config.http_certificate, config.http_key), allow_plain=config.http_allow_plain)


async def watch_certificates(
    *secured: PeerSecurity | Https | None, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Use new certificates as soon as they appear, until cancelled. SIGHUP, which programs that renew certificates
    send, makes the node check at once, and does not end it."""
    async with trio.open_nursery() as nursery:
        certificates = [one.certificates for one in secured if one is not None]
        for each in certificates:
            nursery.start_soon(each.watch)
        with trio.open_signal_receiver(signal.SIGHUP) as signals:
            task_status.started()
            async for _ in signals:
                for each in certificates:
                    await trio.to_thread.run_sync(each.look, abandon_on_cancel=True)


def days_of_certificates(*secured: PeerSecurity | Https | None) -> int | None:
    """The days until the first certificate expires; None if there is none."""
    days = [one.certificates.expiry.days() for one in secured if one is not None]
    return min((left for left in days if left is not None), default=None)


def say_what_is_in_clear(config: NodeConfig) -> None:
    """Log a warning for each port at which others than this machine can talk in clear."""
    for who, address, certificate, allow_plain in (
        ("peers", config.peer, config.peer_certificate, config.peer_allow_plain),
        ("clients", config.http, config.http_certificate, config.http_allow_plain),
    ):
        if (certificate is None or allow_plain) and not is_loopback(address):
            log.warning(
                f"{who} can talk in clear on an address that others can reach",
                address=address,
                do="keep the port in a network of the nodes' own, or use TLS: see docs/operating.md",
            )
