"""The certificates of a node, as files that may be replaced while it runs.

Theory of operation
-------------------
A ``Certificates`` holds the TLS contexts that were made from the newest usable files; every new connection uses them.
``watch`` checks the files in a worker thread, since their disk may hang. If new files cannot be used (a certificate
whose key has not arrived yet, say), the contexts stay as they are; the reason is logged once.

A certificate for peers is tested before it is used: the node makes a handshake with itself, in memory. So a certificate
that the peers would refuse (expired, of another CA, of another node) is reported by the node that has it.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Generic, NamedTuple, TypeVar

import structlog
import trio

from impl.transport.tls.expiry import Expiry

LOOK_S = 2.0
"""Time between two checks of the files: a renewal has hours, but an operator wants to see the result in seconds."""

log = structlog.get_logger()

Loaded = TypeVar("Loaded")


class CertificateUnusable(Exception):
    """A certificate, its key or a CA cannot be used; the message names the file and says why."""


class CertificateFiles(NamedTuple):
    """PEM files. ``certificate`` may hold a chain, the node's own first; and the key, if ``key`` is None."""

    certificate: Path
    key: Path | None = None
    ca: Path | None = None
    """The authority that must have signed the certificate of the peer; None: it needs no certificate."""

    @property
    def all(self) -> list[Path]:
        return [file for file in (self.certificate, self.key, self.ca) if file is not None]


class PeerContexts(NamedTuple):
    """The contexts of a node for accepting streams from its peers, and for dialling them."""

    accepting: ssl.SSLContext
    dialling: ssl.SSLContext


def for_clients(files: CertificateFiles) -> ssl.SSLContext:
    """The context for serving clients, who need no certificate: TLS 1.2 and 1.3. Raises ``CertificateUnusable``."""
    context = _context(files, ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    return context


def for_peers(files: CertificateFiles, name: str) -> PeerContexts:
    """The contexts for TLS 1.3 between nodes, each with a certificate of the same CA. ``name`` is that of this node.
    Raises ``CertificateUnusable``, also for a certificate that the peers would refuse."""
    contexts = PeerContexts(_context(files, ssl.PROTOCOL_TLS_SERVER), _context(files, ssl.PROTOCOL_TLS_CLIENT))
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
    contexts.accepting.num_tickets = 0  # the streams between nodes last: none is resumed
    try:
        names = shake_hands(contexts, name)
        fault = "" if name in names else f"it is for {', '.join(sorted(names))}"  # a wildcard is for every node
    except ssl.SSLError as error:
        fault = words_of(error)
    if fault:
        raise CertificateUnusable(
            f"{files.certificate} cannot be shown to peers: {fault}. It has to be valid now, signed by the CA in "
            f"{files.ca}, for servers and clients, and to name {name}"
        )
    return contexts


def _context(files: CertificateFiles, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    file = files.certificate
    try:
        context.load_cert_chain(files.certificate, files.key, password=_refuse_to_ask)
        if files.ca is not None:
            file = files.ca
            context.load_verify_locations(files.ca)
    except _Encrypted as error:
        key = files.key or files.certificate
        raise CertificateUnusable(f"the key in {key} is encrypted: a node needs one that is not") from error
    except ssl.SSLError as error:
        what = f"{file}{f' with the key {files.key}' if files.key and file == files.certificate else ''}"
        raise CertificateUnusable(f"{what} cannot be used as PEM files: {words_of(error)}") from error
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


def _refuse_to_ask() -> str:
    """Without this, OpenSSL would ask for the password on the terminal."""
    raise _Encrypted


def shake_hands(contexts: PeerContexts, name: str) -> set[str]:
    """Make a handshake between the two contexts, in memory. Returns the names in the certificate; raises
    ``ssl.SSLError`` if one side refuses the other."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = contexts.accepting.wrap_bio(to_server, to_client, server_side=True)
    client = contexts.dialling.wrap_bio(to_client, to_server, server_hostname=name)
    for side in (client, server, client, server):  # hello, hello and certificate, certificate, judgement
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return names_in(client.getpeercert())


def names_in(certificate: Mapping[str, Any] | None) -> set[str]:
    """The DNS names in a certificate, as ``ssl`` describes it."""
    names = (certificate or {}).get("subjectAltName", ())
    return {str(name).lower() for kind, name in names if kind == "DNS"}


def words_of(error: ssl.SSLError) -> str:
    """The reason why TLS fails, without OpenSSL's own names around it."""
    reason = (error.reason or str(error)).rpartition("ALERT_")[2]  # in front of it: the version of the protocol
    return str(getattr(error, "verify_message", "") or reason.replace("_", " ").lower()).rstrip(".")


class Certificates(Generic[Loaded]):
    """The result of ``load`` for the newest usable files."""

    def __init__(self, files: CertificateFiles, load: Callable[[CertificateFiles], Loaded]) -> None:
        """Raises ``CertificateUnusable``."""
        self._files = files
        self._load = load
        self._seen = _state_of(files)
        self.present = load(files)
        self.expiry = Expiry(files.certificate)

    async def watch(self) -> None:
        """Replace ``present`` whenever the files have changed, and warn before they expire, until cancelled."""
        while True:
            self.expiry.warn()
            await trio.sleep(LOOK_S)
            await trio.to_thread.run_sync(self.look, abandon_on_cancel=True)

    def look(self) -> None:
        """Read the files if they have changed."""
        seen = _state_of(self._files)
        if seen == self._seen:
            return
        self._seen = seen
        try:
            self.present = self._load(self._files)
        except CertificateUnusable as error:
            log.error("new certificate refused, the last one stays in use", reason=str(error))
        else:
            self.expiry = Expiry(self._files.certificate)
            log.info("new certificate in use", file=str(self._files.certificate))


def _state_of(files: CertificateFiles) -> list[tuple[int, int, int] | None]:
    """Properties that change when a file is replaced or written to; None for a missing file."""
    found: list[tuple[int, int, int] | None] = []
    for file in files.all:
        try:
            state = file.stat()
        except OSError:
            found.append(None)
        else:
            found.append((state.st_ino, state.st_size, state.st_mtime_ns))
    return found
