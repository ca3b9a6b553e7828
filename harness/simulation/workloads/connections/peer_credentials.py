"""The workload ``peer-credentials``: a transport with TLS meets peers with every kind of wrong certificate.

In both directions, only a peer with a current certificate of the CA for exactly its name exchanges messages, and one
without TLS only while plain text is allowed. Every other is closed and gets its alert. The log names the peer and the
cause as the manual lists it, once a minute.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import trio

from harness.simulation.cluster.tls import AUTHORITY, certified_name
from harness.simulation.runtime.certificates import Certificate, new_year
from harness.simulation.runtime.network import Socket
from harness.simulation.workloads.connections.endpoint import CLUSTER, Endpoint, address_of, certificate_of, security_of
from harness.simulation.workloads.connections.peer_streams import hello_frame, is_hello_to, message_frame
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed, Suite, host_of
from harness.simulation.workloads.connections.wire import Wire, dial, listen
from impl.runtime import log_events
from impl.transport.links import LINGER_S
from impl.transport.peer_tls import PLAINTEXT_FALLBACK_S
from impl.transport.tcp import SECURE_CONNECT_TIMEOUT_S
from impl.transport.tls.error_log import REPEAT_INTERVAL_S

OTHER_AUTHORITY = Certificate("another CA")

REFUSED = "peer refused for its certificate"

COVERAGE = (REFUSED,)


@dataclass(frozen=True)
class Credentials:
    """How a peer differs from a correct one, and how the log begins to explain that when it dials or is dialed."""

    description: str
    dialing_cause: str = ""
    dialed_cause: str = ""
    changes: dict[str, Any] | None = None
    """To the fields of its certificate."""
    trusts: Certificate = AUTHORITY
    newest_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
    has_certificate: bool = True


_REJECTED = "its certificate was rejected: "
_ISSUED_FOR = "its certificate is for "
_UNKNOWN_ISSUER = _REJECTED + "unable to get local issuer"
_EXPIRED = _REJECTED + "certificate has expired"
_MISMATCH = _REJECTED + "Hostname mismatch"
_DISTRUSTED = "it rejected this node's certificate: unknown ca"
_WILDCARD = f"*.{CLUSTER}.telegraft"
_OTHER_NODE = certified_name(CLUSTER, 99)

VALID = Credentials("a valid certificate")
EXPIRED = Credentials("an expired certificate", _EXPIRED, _EXPIRED, {"end": new_year(2010)})

_BOTH_WAYS = (
    VALID,
    EXPIRED,
    Credentials("a certificate of another CA", _UNKNOWN_ISSUER, _UNKNOWN_ISSUER, {"issuer": OTHER_AUTHORITY}),
    Credentials("another node's certificate", _ISSUED_FOR + _OTHER_NODE, _MISMATCH, {"names": (_OTHER_NODE,)}),
    Credentials("a wildcard", _ISSUED_FOR + _WILDCARD, _ISSUED_FOR + _WILDCARD, {"names": (_WILDCARD,)}),
    Credentials("a nameless certificate", _ISSUED_FOR + "no name", _MISMATCH, {"names": (), "addresses": ("::1",)}),
    Credentials("trust in another CA", _DISTRUSTED, _DISTRUSTED, trusts=OTHER_AUTHORITY),
)

_DIALING_ONLY = (
    Credentials("TLS 1.2", "unsupported protocol", newest_version=ssl.TLSVersion.TLSv1_2),
    Credentials("no certificate", "peer did not return a certificate", has_certificate=False),
)


class Secured:
    """Node 1. Each step brings a new peer, because the transport remembers what it has logged about each."""

    def __init__(self, bed: Bed, *, allows_plain: bool) -> None:
        self.bed = bed
        self.allows_plain = allows_plain
        self.endpoint = Endpoint(bed, 1, address_of(1), {}, security=security_of(bed, 1, allow_plain=allows_plain))
        self.heard: list[object] = []
        self.endpoint.on_message = self.heard.append
        self.peer = 2

    def context(self, credentials: Credentials, protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.verify_mode = ssl.CERT_REQUIRED
        context.maximum_version = credentials.newest_version
        context.options |= ssl.OP_NO_TICKET
        context.load_verify_locations(cadata=credentials.trusts.pem)
        if credentials.has_certificate:
            certificate = replace(certificate_of(self.peer), **credentials.changes or {})
            file = self.bed.folder / "peer.pem"
            file.write_text(certificate.pem + certificate.key_pem, encoding="ascii")
            context.load_cert_chain(file)
        return context

    async def visit(self, context: ssl.SSLContext | None, *, is_heard: bool) -> Wire:
        """Dial the transport as the current peer, and send it a message."""
        wire = await dial(self.bed, host_of(self.peer), address_of(1), context, certified_name(CLUSTER, 1))
        wire.send(hello_frame(self.peer) + message_frame(self.peer, 1))
        await trio.sleep(PROMPT_S)
        self.bed.expect("peer-refusal", "whether the peer is heard", bool(self.heard), is_heard)
        self.bed.expect("peer-refusal", "whether its stream stays open", not wire.is_dropped, is_heard)
        self.heard.clear()
        return wire

    async def answer(self, listener: Socket, context: ssl.SSLContext | None) -> Wire:
        """Take the transport's next stream. Without a context, close it if it begins with TLS."""
        with trio.fail_after(1.0):
            sock, _ = await listener.accept()
            is_tls = await sock.recv(1, socket.MSG_PEEK) == b"\x16"
        self.bed.require(is_tls or self.allows_plain, "peer-encryption", "the transport dials without TLS")

        wire = Wire(self.bed, sock, context if is_tls else None)
        await trio.sleep(PROMPT_S)
        if is_tls and context is None:
            self.bed.random.choice((sock.close, sock.reset))()
        return wire

    def expect_logged(self, who: str, cause: str) -> None:
        """Check that the log has one new line, about ``who`` and with this cause, or none if there is no cause."""
        lines = self.endpoint.take_lines()
        reasons = [line["error"] for line in lines if line["event"] == log_events.PEER_STREAM_REFUSED]
        reasons += [line["reason"] for line in lines if line.get("who") == who]
        is_explained = len(lines) == len(reasons) == bool(cause) and all(text.startswith(cause) for text in reasons)
        self.bed.require(is_explained, "peer-log", f"the log must say {cause or 'nothing'!r} of {who}, but has {lines}")

    async def dismiss_peer(self) -> None:
        self.endpoint.set_peers({})
        self.bed.network.cut([(self.endpoint.host, host_of(self.peer))])  # further attempts would only cost time
        for sock in self.bed.network.connections_of(host_of(self.peer)):
            sock.close()
        await trio.sleep(LINGER_S + PROMPT_S)
        self.bed.expect(
            "leak", "the sockets without peers", len(self.bed.network.connections_of(self.endpoint.host)), 0
        )
        self.endpoint.take_lines()
        self.peer += 1


async def _set_up(bed: Bed, *, allows_plain: bool) -> Secured:
    node = Secured(bed, allows_plain=allows_plain)
    await trio.sleep(PROMPT_S)
    return node


def _check_alert(bed: Bed, wire: Wire, cause: str) -> None:
    if cause.startswith(_REJECTED):
        bed.cover(REFUSED)
        bed.require("ALERT" in wire.tls_error, "peer-refusal", "a peer is not told that its certificate was rejected")


async def _dial_in(node: Secured, *, credentials: Credentials) -> None:
    node.bed.note(f"node {node.peer} dials in with {credentials.description}")
    cause = credentials.dialing_cause
    wire = await node.visit(node.context(credentials, ssl.PROTOCOL_TLS_CLIENT), is_heard=not cause)
    _check_alert(node.bed, wire, cause)
    if wire.tls is not None and not cause:
        # A resumed session would skip the verification of certificates. A ticket would come with the first reply.
        node.endpoint.set_peers({node.peer: address_of(node.peer)})
        node.endpoint.set_peers({})
        await trio.sleep(PROMPT_S)
        has_ticket = wire.tls.session is not None and wire.tls.session.has_ticket
        node.bed.require(not has_ticket, "peer-encryption", "a peer is offered to resume its session")

    wire.socket.close()  # without close_notify, which is no error
    await trio.sleep(PROMPT_S)
    node.expect_logged(f"a node at {host_of(node.peer)}", cause)


async def _dial_in_plainly(node: Secured) -> None:
    started_s = trio.current_time()
    for share, is_logged in (0, True), (node.bed.random.uniform(0.1, 0.95), False), (1.01, True):
        await trio.sleep_until(started_s + share * REPEAT_INTERVAL_S)
        node.bed.note(f"node {node.peer} dials in without TLS")
        wire = await node.visit(None, is_heard=node.allows_plain)
        wire.socket.close()
        cause = "it does not use TLS" if is_logged and not node.allows_plain else ""
        node.expect_logged(f"a node at {host_of(node.peer)}", cause)


async def _hang_up(node: Secured) -> None:
    """Leave before the handshake is over, as a health check does. That is no failure of TLS."""
    node.bed.note("connections end before their handshakes")
    for data in (b"", b"\x16\x03"):
        for end in (Socket.close, Socket.reset):
            wire = await dial(node.bed, host_of(node.peer), address_of(1))
            wire.send(data)
            await trio.sleep(PROMPT_S)
            end(wire.socket)
    with node.bed.failing("socket.getpeername", "ENOTCONN"):
        await node.visit(None, is_heard=False)
    node.expect_logged("anybody", "")


async def _be_dialed(node: Secured, *, credentials: Credentials | None) -> None:
    bed = node.bed
    bed.note(f"node {node.peer} is dialed, and has {credentials.description if credentials else 'no TLS'}")
    context = node.context(credentials, ssl.PROTOCOL_TLS_SERVER) if credentials else None
    cause = credentials.dialed_cause if credentials else "it closed the connection"
    with await listen(bed, address_of(node.peer)) as listener:
        node.endpoint.set_peers({node.peer: address_of(node.peer)})
        wire = await node.answer(listener, context)
        await trio.sleep(PROMPT_S)
        bed.expect("peer-refusal", "whether the peer gets a Hello", is_hello_to(node.peer, wire.received), not cause)
        bed.expect("peer-refusal", "whether the stream is closed", wire.is_dropped, bool(cause))
        bed.require(wire.tls or not credentials, "peer-encryption", "the transport does not try TLS first")
        _check_alert(bed, wire, cause)
        node.expect_logged(f"node {node.peer}", cause)

        if cause:
            wire = await node.answer(listener, None)
            is_plain = is_hello_to(node.peer, wire.received)
            bed.expect("peer-encryption", "whether the next stream is plain", is_plain, node.allows_plain)
        if node.allows_plain or not cause:
            await _check_replies(node, wire)


async def _check_replies(node: Secured, wire: Wire) -> None:
    """A dialed peer may reply with its ``Hello``, but with TLS not in the name of another node."""
    node.endpoint.hellos.clear()
    wire.send(hello_frame(node.peer) + (hello_frame(99) if wire.tls else b""))
    await trio.sleep(PROMPT_S)
    sources = [hello.source for hello in node.endpoint.hellos]
    node.bed.expect("peer-refusal", "the nodes whose replies are verified", sources, [node.peer])


async def _stay_silent(node: Secured) -> None:
    node.bed.note(f"node {node.peer} is dialed, and does not answer the handshake")
    with await listen(node.bed, address_of(node.peer)) as listener:
        node.endpoint.set_peers({node.peer: address_of(node.peer)})
        await trio.sleep(SECURE_CONNECT_TIMEOUT_S + PROMPT_S)
        node.bed.require(listener.accept_now().has_ended(), "peer-timeout", "an unanswered handshake is not given up")
        node.expect_logged(f"node {node.peer}", "")


async def _renew_peer(node: Secured) -> None:
    """After a failure of TLS, a peer is dialed in plain text for a while, and then with TLS again."""
    node.bed.note(f"node {node.peer} is dialed, and renews its expired certificate")
    renewed = node.context(VALID, ssl.PROTOCOL_TLS_SERVER)
    started_s = trio.current_time()
    with await listen(node.bed, address_of(node.peer)) as listener:
        node.endpoint.set_peers({node.peer: address_of(node.peer)})
        await node.answer(listener, node.context(EXPIRED, ssl.PROTOCOL_TLS_SERVER))
        wire = await node.answer(listener, renewed)
        for share in (node.bed.random.uniform(0.1, 0.95), 1.01):
            await trio.sleep_until(started_s + share * PLAINTEXT_FALLBACK_S)
            wire.socket.close()
            wire = await node.answer(listener, renewed)
            subject = f"whether TLS is used {share * PLAINTEXT_FALLBACK_S:.0f} s after it has failed"
            node.bed.expect("peer-encryption", subject, wire.tls is not None, share > 1)


_STEPS: tuple[Callable[[Secured], Awaitable[None]], ...] = (
    *(partial(_dial_in, credentials=credentials) for credentials in (*_BOTH_WAYS, *_DIALING_ONLY)),
    *(partial(_be_dialed, credentials=credentials) for credentials in (*_BOTH_WAYS, None)),
    _dial_in_plainly,
    _hang_up,
    _stay_silent,
)

SUITES = (
    Suite(partial(_set_up, allows_plain=False), _STEPS, Secured.dismiss_peer, 7),
    Suite(partial(_set_up, allows_plain=True), _STEPS, Secured.dismiss_peer, 7),
    Suite(partial(_set_up, allows_plain=True), (_renew_peer,), Secured.dismiss_peer, 1),
)
