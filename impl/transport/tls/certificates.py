"""Load TLS certificates, and reload them when their files change.

New connections use the contexts built from the last usable files. The files are polled in a worker thread, since their
disk may hang. If new files are unusable, the reason is logged once. They are tried again at every poll, because they
can become usable without a change of content: when their validity begins, or their permissions are corrected.

A peer certificate is tested with an in-memory handshake before use, so a node reports its own expired, misnamed or
wrongly signed certificate.
"""

import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

import structlog
import trio

from telegraft.impl.transport.tls.chain import read_chain
from telegraft.impl.transport.tls.errors import CertificateUnusable, describe_ssl_error
from telegraft.impl.transport.tls.expiry import Expiry

POLL_INTERVAL_S = 2.0
"""Polling interval. Renewal is not urgent, but an operator expects to see the result within seconds."""

log = structlog.get_logger()


class CertificateFiles(NamedTuple):
    """Paths of PEM files. ``certificate`` may hold a chain, leaf first, and also the key if ``key`` is None."""

    certificate: Path
    key: Path | None = None
    ca: Path | None = None
    """The CA that must have signed the peer's certificate; None if the peer needs no certificate."""

    @property
    def all(self) -> list[Path]:
        return [file for file in (self.certificate, self.key, self.ca) if file is not None]


class PeerContexts(NamedTuple):
    """The TLS contexts for inbound and outbound peer connections."""

    accepting: ssl.SSLContext
    dialing: ssl.SSLContext


def for_clients(files: CertificateFiles) -> ssl.SSLContext:
    """Return the server context for clients: TLS 1.2 or 1.3, no client certificate. Raises ``CertificateUnusable``."""
    context = _context(files, ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION  # as OpenSSL 3 does by default; a write cannot wait for a handshake
    context.set_alpn_protocols(["http/1.1"])
    return context


def for_peers(files: CertificateFiles, name: str) -> PeerContexts:
    """Return the mutual TLS 1.3 contexts for the node called ``name``.

    Raises ``CertificateUnusable``, including for a certificate that peers would reject.
    """
    contexts = PeerContexts(_context(files, ssl.PROTOCOL_TLS_SERVER), _context(files, ssl.PROTOCOL_TLS_CLIENT))
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
    contexts.accepting.num_tickets = 0  # peer connections are long-lived and never resumed
    try:
        names = handshake(contexts, name)
        failure = "" if name in names else f"it is for {', '.join(sorted(names))}"  # rejects wildcards
    except ssl.SSLError as error:
        failure = describe_ssl_error(error)
    if failure:
        raise CertificateUnusable(
            f"{files.certificate} cannot be used with peers: {failure}. It must be valid now, signed by the CA in "
            f"{files.ca}, usable by servers and clients, and issued for {name}"
        )
    return contexts


def _context(files: CertificateFiles, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    file = files.certificate
    try:
        context.load_cert_chain(files.certificate, files.key, password=_reject_encrypted_key)
        if files.ca is not None:
            file = files.ca
            context.load_verify_locations(files.ca)
    except _Encrypted as error:
        key = files.key or files.certificate
        raise CertificateUnusable(f"the key in {key} is encrypted: a node needs an unencrypted key") from error
    except ssl.SSLError as error:
        what = f"{file}{f' with the key {files.key}' if files.key and file == files.certificate else ''}"
        raise CertificateUnusable(f"{what} cannot be used as PEM files: {describe_ssl_error(error)}") from error
    except OSError as error:
        unread = [file for file in files.all if not _is_readable(file)]
        raise CertificateUnusable(f"{unread[0] if unread else file} cannot be read: {error.strerror}") from error
    return context


def _is_readable(file: Path) -> bool:
    try:
        file.open("rb").close()
    except OSError:
        return False
    return True


class _Encrypted(Exception):
    pass


def _reject_encrypted_key() -> str:
    """Password callback that keeps OpenSSL from prompting on the terminal."""
    raise _Encrypted


def handshake(contexts: PeerContexts, name: str) -> set[str]:
    """Test a node's certificate in an in-memory handshake, and return its DNS names. Raises ``ssl.SSLError``."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    server = contexts.accepting.wrap_bio(to_server, to_client, server_side=True)
    client = contexts.dialing.wrap_bio(to_client, to_server, server_hostname=name)
    for side in (client, server, client, server):  # hello, hello and certificate, certificate, verification
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return names_in(client.getpeercert())


def names_in(certificate: Mapping[str, Any] | None) -> set[str]:
    """Return the DNS names in a result of ``getpeercert``."""
    names = (certificate or {}).get("subjectAltName", ())
    return {str(name).lower() for kind, name in names if kind == "DNS"}


class Certificates[Loaded]:
    """Loads TLS certificate files and reloads them on change. ``current`` holds the last successful ``load`` result."""

    def __init__(self, files: CertificateFiles, load: Callable[[CertificateFiles], Loaded]) -> None:
        """Load the files. Raises ``CertificateUnusable``."""
        self._files = files
        self._load = load
        self._seen = _state_of(files)
        self.current = load(files)
        self.expiry = Expiry(files.certificate, files.ca)
        self._rejection = ""  # why the files as last seen are not in use

    async def watch(self, run_detached: Callable[..., Awaitable[object]], wall_clock_s: Callable[[], float]) -> None:
        """Replace ``current`` whenever the files have changed, and warn before they expire, until canceled."""
        while True:
            self.expiry.warn(wall_clock_s())
            await trio.sleep(POLL_INTERVAL_S)
            await run_detached(self.reload)

    def reload(self) -> None:
        """Reload the files unless they are already in use."""
        seen = _state_of(self._files)
        has_changed = seen != self._seen
        if not has_changed and not self._rejection:
            return
        self._seen = seen

        try:
            _check_period(self._files.certificate)
            self.current = self._load(self._files)
        except CertificateUnusable as error:
            if has_changed or str(error) != self._rejection:
                log.error("new certificate rejected, keeping the previous one", reason=str(error))
            self._rejection = str(error)
        else:
            self._rejection = ""
            self.expiry = Expiry(self._files.certificate, self._files.ca)
            log.info("new certificate in use", file=str(self._files.certificate))


def _check_period(file: Path) -> None:
    """Raise ``CertificateUnusable`` unless a certificate is valid now. OpenSSL would serve it to clients regardless."""
    now = datetime.now(UTC)
    for leaf in read_chain(file)[:1]:
        if now < leaf.start:
            raise CertificateUnusable(f"{file} is not valid before {leaf.start}, and will be loaded then")
        if now > leaf.end:
            raise CertificateUnusable(f"{file} expired at {leaf.end}")


def _state_of(files: CertificateFiles) -> list[tuple[int, int, int] | None]:
    """Return each file's inode, size and modification time, or None if it is missing."""
    found: list[tuple[int, int, int] | None] = []
    for file in files.all:
        try:
            state = file.stat()
        except OSError:
            found.append(None)
        else:
            found.append((state.st_ino, state.st_size, state.st_mtime_ns))
    return found
