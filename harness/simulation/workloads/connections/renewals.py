"""The workload ``renewals``: an operator keeps replacing the certificate files of a running node.

New connections get the last usable certificate, within one poll. Unusable files are reported once, with the file and
the cause. The days left are those of the chain's first certificate to expire, and each warning comes once.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import trio

from harness.simulation.cluster.environment import SimulatedThreads
from harness.simulation.cluster.tls import certified_name
from harness.simulation.runtime.certificates import Certificate, new_year
from harness.simulation.workloads.connections.endpoint import CLUSTER
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed, Program, Suite, host_of
from impl.http.https import Https
from impl.runtime.config import ConfigError
from impl.transport.peer_tls import PeerSecurity
from impl.transport.tls.certificates import POLL_INTERVAL_S, CertificateFiles, Certificates, CertificateUnusable

DAY_S = 86_400

RENEWED = "certificate renewed"
REJECTED = "unusable certificate rejected"

COVERAGE = (RENEWED, REJECTED)


@dataclass
class Bundle:
    """The certificates in a node's two files."""

    presented: list[Certificate]  # the node's own comes first
    trusted: list[Certificate]
    first_to_expire: Certificate


def _draw_bundle(random: Random, *, length: int, weakest: int, bare: tuple[int, ...] = ()) -> Bundle:
    """Return a chain whose certificate number ``weakest``, from the root on, expires first.

    Those in ``bare`` have no key ids. Both files also have certificates that expire sooner, but are not in the chain.
    """
    early = new_year(2105)
    chain: list[Certificate] = []
    for position in range(length):
        end = new_year(2110 if position == weakest else 2150) + timedelta(seconds=random.randrange(10**9))
        certificate = Certificate(
            f"level {position}",
            chain[-1] if chain else None,
            (certified_name(CLUSTER, 1),) if position == length - 1 else (),
            start=new_year(random.choice((1950, 1999, 2000, 2019))),
            end=end,
            has_key_ids=position not in bare,
        )
        chain.append(certificate)

    root = chain[0]
    unrelated = Certificate("unrelated CA", end=early)
    others = [unrelated, replace(root, start=new_year(2019), end=early)]  # the second has been renewed with its key
    if not bare:
        others.append(replace(root, key_number=1, end=early))  # a predecessor of the same name
    return Bundle([*chain[:0:-1], unrelated], random.sample([root, *others], len(others) + 1), chain[weakest])


class Renewing:
    """The certificate of a node's peer port or of its client port, and what the operator has done to it."""

    def __init__(self, bed: Bed, *, is_for_peers: bool) -> None:
        self.bed = bed
        self.is_for_peers = is_for_peers
        self.files = CertificateFiles(bed.folder / "node.pem")
        if is_for_peers:
            self.files = CertificateFiles(bed.folder / "node.pem", bed.folder / "key.pem", bed.folder / "ca.pem")
        self.program = Program(bed, host_of(1))
        self.wall_clock_s = 0.0
        self._versions = count(1)

        self._client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._client.check_hostname = False
        self._client.verify_mode = ssl.CERT_NONE  # it only looks at the certificate

        self.in_use = _draw_bundle(bed.random, length=2, weakest=1)
        self.install(self.in_use)
        self.certificates = self.load()
        threads = SimulatedThreads(self.program, lambda: 0.0)
        self.program.start(partial(self.certificates.watch, threads, lambda: self.wall_clock_s))

    def load(self, cluster: str = CLUSTER) -> Certificates[Any]:
        """Load the files as a starting node does."""
        if self.is_for_peers:
            return PeerSecurity(self.files, cluster, 1, allow_plain=False).certificates
        return Https(self.files, allow_plain=False).certificates

    def write(self, file: Path, text: str) -> None:
        file.write_bytes(text.replace("\n", self.bed.random.choice(("\n", "\r\n"))).encode())
        version = next(self._versions)
        os.utime(file, (version, version))  # real time hardly passes between two writes

    def install(self, bundle: Bundle, key_pem: str = "") -> None:
        key_pem = key_pem or bundle.presented[0].key_pem
        presented = "".join(certificate.pem for certificate in bundle.presented)
        if self.files.key is None or self.files.ca is None:
            self.write(self.files.certificate, presented + key_pem)
        else:
            self.write(self.files.certificate, presented)
            self.write(self.files.key, key_pem)
            self.write(self.files.ca, "".join(certificate.pem for certificate in bundle.trusted))

    async def poll(self) -> list[dict[str, Any]]:
        """Let the node look at its files once, and return what it logs."""
        await trio.sleep(POLL_INTERVAL_S)
        return self.program.take_lines()

    def _served(self) -> bytes | None:
        current = self.certificates.current
        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        server = (current.accepting if self.is_for_peers else current).wrap_bio(to_server, to_client, server_side=True)
        client = self._client.wrap_bio(to_client, to_server)
        for side in (client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return client.getpeercert(binary_form=True)

    async def check_in_use(self) -> None:
        bed = self.bed
        is_served = self._served() == self.in_use.presented[0].der
        bed.require(is_served, "certificate", "a new connection does not get the last usable certificate")
        days = self.in_use.first_to_expire.end.timestamp() // DAY_S
        bed.expect("certificate", "the days from 1970 until the chain expires", self.certificates.expiry.days(0), days)
        bed.expect("certificate", "the lines logged while nothing changes", await self.poll(), [])


async def _set_up(bed: Bed, *, is_for_peers: bool) -> Renewing:
    node = Renewing(bed, is_for_peers=is_for_peers)
    await trio.sleep(PROMPT_S)
    await node.check_in_use()
    return node


async def _renew(node: Renewing, **shape: Any) -> None:
    """Install a usable chain, and let the node's clock run past its expiry."""
    bed = node.bed
    bed.note(f"a chain is installed: {shape}")
    node.in_use = _draw_bundle(bed.random, **shape)
    node.install(node.in_use)
    events = [line["event"] for line in await node.poll()]
    bed.expect("certificate", "the lines logged for a usable certificate", events, ["new certificate in use"])
    bed.cover(RENEWED)

    weakest = node.in_use.first_to_expire
    file = node.files.certificate if weakest in node.in_use.presented else node.files.ca
    warnings = {29: "a certificate expires soon", 6: "a certificate expires soon", -1: "a certificate has expired"}
    for days in (30, 29, 7, 6, 0, -1, -2):
        node.wall_clock_s = weakest.end.timestamp() - (days + bed.random.uniform(0.01, 0.99)) * DAY_S
        logged = [(line["event"], line.get("file"), line.get("days")) for line in await node.poll()]
        expected = [(warnings[days], str(file), days)] if days in warnings else []
        bed.expect("certificate", f"the warnings with {days} days left", logged, expected)
    node.wall_clock_s = 0.0


async def _expect_rejected(node: Renewing, file: Path, cause: str) -> None:
    node.bed.cover(REJECTED)
    reasons = [line.get("reason", "") for line in await node.poll()]
    is_explained = len(reasons) == 1 and str(file) in reasons[0] and cause in reasons[0]
    node.bed.require(is_explained, "certificate", f"the log must say {cause!r} of {file} once, but has {reasons}")


async def _install_wrong(node: Renewing, *, cause: str, **changes: Any) -> None:
    node.bed.note(f"a certificate with a wrong {', '.join(changes)} is installed, twice")
    own, *issuers = node.in_use.presented
    for _ in range(2):
        node.install(replace(node.in_use, presented=[replace(own, **changes), *issuers]))
        await _expect_rejected(node, node.files.certificate, cause)


async def _install_wrong_key(node: Renewing, *, is_encrypted: bool) -> None:
    node.bed.note(f"{'an encrypted' if is_encrypted else 'another'} key is installed")
    key_pem = Certificate("another").key_pem
    if is_encrypted:
        key_pem = key_pem.replace("\n", f"\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,{'0' * 32}\n\n", 1)
    node.install(node.in_use, key_pem)
    cause = "is encrypted" if is_encrypted else "key values mismatch"
    await _expect_rejected(node, node.files.key or node.files.certificate, cause)


async def _damage(node: Renewing, *, role: str, is_missing: bool) -> None:
    """Remove or truncate one file, and then restore only that one."""
    bed = node.bed
    file: Path = getattr(node.files, role)
    bed.note(f"{file} is {'removed' if is_missing else 'truncated'}")
    node.install(node.in_use)
    text = file.read_text(encoding="ascii")  # noqa: ASYNC240 - takes no virtual time
    if is_missing:
        file.unlink()  # noqa: ASYNC240
    else:
        node.write(file, text[: bed.random.randrange(80)])
    await _expect_rejected(node, file, "cannot be read" if is_missing else "cannot be used")
    with suppress(CertificateUnusable):
        node.load()
        bed.fail("certificate", f"a node starts although {file} is unusable")

    node.write(file, text)
    events = [line["event"] for line in await node.poll()]
    bed.expect("certificate", "the lines logged for a restored file", events, ["new certificate in use"])


async def _repair_in_place(node: Renewing) -> None:
    """Change why the files are unusable, and then repair them, without a new size or time. So does ``chmod``."""
    node.bed.note("the certificate file changes, but keeps its size and time")
    file = node.files.certificate
    own, *issuers = node.in_use.presented

    def install(**changes: datetime) -> None:
        node.install(replace(node.in_use, presented=[replace(own, **changes), *issuers]))  # type: ignore[arg-type]
        file.write_bytes(file.read_bytes().ljust(8192, b"\n"))
        os.utime(file, (0, 0))

    install(end=new_year(2010))
    await _expect_rejected(node, file, "expired")
    install(start=new_year(2101))
    await _expect_rejected(node, file, "not valid before")
    install()
    events = [line["event"] for line in await node.poll()]
    node.bed.expect("certificate", "the lines logged for a repaired file", events, ["new certificate in use"])


async def _start_with_wrong_name(node: Renewing) -> None:
    await trio.lowlevel.checkpoint()
    for name in ("two words", "empty..part", "x" * 64):
        with suppress(ConfigError):
            node.load(name)
            node.bed.fail("certificate", f"a node starts with TLS in a cluster called {name!r}")


_COMMON_STEPS: tuple[Callable[[Renewing], Awaitable[None]], ...] = (
    *(partial(_renew, length=3, weakest=weakest) for weakest in (1, 2)),
    partial(_install_wrong, cause="expired", end=new_year(2010)),
    partial(_install_wrong, cause="not valid before", start=new_year(2101)),
    *(partial(_install_wrong_key, is_encrypted=is_encrypted) for is_encrypted in (False, True)),
    *(partial(_damage, role="certificate", is_missing=is_missing) for is_missing in (False, True)),
)

_PEER_STEPS: tuple[Callable[[Renewing], Awaitable[None]], ...] = (
    *_COMMON_STEPS,
    *(partial(_renew, length=3, weakest=0, bare=bare) for bare in ((), (1,), (0, 1, 2))),
    partial(_install_wrong, cause="Hostname mismatch", names=(certified_name(CLUSTER, 2),)),
    partial(_install_wrong, cause="it is for *.", names=(f"*.{CLUSTER}.telegraft",)),
    partial(_install_wrong, cause="unable to get local issuer", issuer=Certificate("another CA")),
    *(partial(_damage, role=role, is_missing=is_missing) for role in ("key", "ca") for is_missing in (False, True)),
    _start_with_wrong_name,
)

SUITES = (
    Suite(partial(_set_up, is_for_peers=True), _PEER_STEPS, Renewing.check_in_use, 7),
    Suite(partial(_set_up, is_for_peers=False), (*_COMMON_STEPS, _repair_in_place), Renewing.check_in_use, 9),
)
