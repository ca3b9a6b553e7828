"""Only a peer with a current certificate of the CA for exactly its name exchanges messages, in both directions."""

import socket
import ssl

import pytest
import trio

from telegraft.impl.transport.peer_tls import PLAINTEXT_FALLBACK_S, PeerSecurity, node_name
from telegraft.impl.transport.tcp import HELLO_TIMEOUT_S, SECURE_CONNECT_TIMEOUT_S
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, Wire, host_of, simulated_hosts
from telegraft.impl.transport.tests.simulated_peers import Peer, address_of, hello_frame, is_hello_to, message_frame
from telegraft.impl.transport.tls.error_log import REPEAT_INTERVAL_S
from telegraft.impl.transport.tls.tests.authority import CLUSTER, YESTERDAY, files, files_of_node

pytestmark = pytest.mark.long

NAME = node_name(CLUSTER, 2)
OTHER_NAME = node_name(CLUSTER, 99)
WILDCARD = f"*.{CLUSTER}.telegraft"

# How a peer differs from a correct one, the name or OpenSSL's reason that is logged, and whether it gets an alert.
WRONG_BOTH_WAYS = [
    ({"expires": YESTERDAY}, "certificate has expired", True),
    ({"ca": "theirs", "trusts": "ours"}, "unable to get local issuer", True),
    ({"trusts": "theirs"}, "unknown ca", False),
    ({"name": WILDCARD}, WILDCARD, False),
]
WRONG_CLIENTS = [
    ({"name": OTHER_NAME}, OTHER_NAME, False),
    ({"name": "::1"}, NAME, False),
    ({"version": ssl.TLSVersion.TLSv1_2}, "unsupported protocol", True),
    ({"has_certificate": False}, "peer did not return a certificate", True),
]
WRONG_SERVERS = [({"name": name}, "Hostname mismatch", True) for name in (OTHER_NAME, "::1")]


@pytest.fixture(params=[False, True], ids=["TLS only", "plain allowed"])
def allows_plain(request):
    return request.param


@pytest.fixture
async def node(allows_plain, tmp_path):
    async with simulated_hosts() as hosts:
        node = SecuredNode(hosts, tmp_path, allows_plain)
        yield node
        assert node.transport.statistics().failed_streams == 0


class SecuredNode(Peer):
    """Node 1. The test plays node 2."""

    def __init__(self, hosts, folder, allows_plain):
        security = PeerSecurity(files_of_node(folder, 1), CLUSTER, 1, allow_plain=allows_plain)
        super().__init__(hosts, 1, {}, security=security)
        self.hosts = hosts
        self._folder = folder
        self._listener = None

    def _context(self, protocol, *, name=NAME, version=ssl.TLSVersion.TLSv1_3, has_certificate=True, **changes):
        issued = files(self._folder, name, **changes)
        context = ssl.SSLContext(protocol)
        context.verify_mode = ssl.CERT_REQUIRED
        context.maximum_version = version
        context.load_verify_locations(issued.ca)
        if has_certificate:
            context.load_cert_chain(issued.certificate, issued.key)
        return context

    async def visit(self, *, has_tls=True, **changes):
        """Dial the node and send it a message."""
        context = self._context(ssl.PROTOCOL_TLS_CLIENT, **changes) if has_tls else None
        wire = await self.hosts.dial(host_of(2), address_of(1), context, node_name(CLUSTER, 1))
        await wire.send(hello_frame(2) + message_frame(2))
        assert len(self.heard) == (0 if wire.is_dropped else 1)
        self.heard.clear()
        return wire

    async def next_dial(self):
        self._listener = self._listener or await self.hosts.listen(address_of(2))
        self.set_peers({2: address_of(2)})
        with trio.fail_after(1.0):
            sock, _ = await self._listener.accept()
        await trio.sleep(PROMPT_S)
        assert sock.is_readable()
        return sock

    async def answer(self, **changes):
        """Take the node's next stream, with TLS if it begins so."""
        sock = await self.next_dial()
        is_tls = await sock.recv(1, socket.MSG_PEEK) == b"\x16"
        wire = Wire(self.hosts, sock, self._context(ssl.PROTOCOL_TLS_SERVER, **changes) if is_tls else None)
        await trio.sleep(PROMPT_S)
        return wire


async def test_valid_peer_is_heard_and_cannot_resume_its_session(node, virtual_clock):
    """A resumed session would skip the verification of certificates."""
    wire = await node.visit()
    node.set_peers({2: address_of(2)})
    node.set_peers({})  # a ticket would come with this first reply
    await trio.sleep(PROMPT_S)
    assert is_hello_to(2, wire.received)
    assert not wire.tls.session.has_ticket

    wire.socket.close()  # without close_notify, which is no error
    await trio.sleep(PROMPT_S)
    assert node.hosts.take_log() == []


@pytest.mark.parametrize(("changes", "cause", "gets_alert"), WRONG_BOTH_WAYS + WRONG_CLIENTS)
async def test_peer_that_dials_with_wrong_credentials_is_refused_and_logged(
    node, changes, cause, gets_alert, virtual_clock
):
    wire = await node.visit(**changes)
    assert wire.is_dropped
    assert node.hellos == []
    assert ("ALERT" in wire.tls_error) == gets_alert

    (line,) = node.hosts.take_log()
    if "name" in changes:
        assert cause in line["error"]
    else:
        assert cause in line["reason"]
        assert host_of(2) in line["who"]
    if changes.keys() & {"version", "has_certificate"}:
        assert line["reason"] == cause  # neither side's certificate is blamed
    elif "name" not in changes:
        assert line["reason"] != cause  # it also says whose certificate is at fault


@pytest.mark.parametrize(("changes", "cause", "gets_alert"), WRONG_BOTH_WAYS + WRONG_SERVERS)
async def test_dialed_peer_with_wrong_credentials_gets_no_hello(
    node, allows_plain, changes, cause, gets_alert, virtual_clock
):
    wire = await node.answer(**changes)
    assert wire.is_dropped
    assert wire.received == b""
    assert ("ALERT" in wire.tls_error) == gets_alert
    (line,) = node.hosts.take_log()
    assert cause in line["reason"]
    assert "2" in line["who"]

    wire = await node.answer()
    assert is_hello_to(2, wire.received)
    assert (wire.tls is None) == allows_plain


@pytest.mark.parametrize("ending", ["close", "reset"])
async def test_dialed_peer_without_tls_gets_plain_text_only_if_allowed(node, allows_plain, ending, virtual_clock):
    getattr(await node.next_dial(), ending)()
    wire = await node.answer()
    assert (wire.tls is None) == allows_plain
    assert len(node.hosts.take_log()) == 1

    await wire.send(hello_frame(2))
    assert [hello.source for hello in node.hellos] == [2]


async def test_dialed_peer_cannot_reply_in_the_name_of_another(node, virtual_clock):
    wire = await node.answer()
    await wire.send(hello_frame(2) + hello_frame(99))
    assert [hello.source for hello in node.hellos] == [2]
    assert wire.is_dropped


async def test_tls_is_tried_again_after_the_fallback_time(node, allows_plain, virtual_clock):
    await node.answer(expires=YESTERDAY)
    wire = await node.answer()
    for share in (0.95, 1.01):
        await trio.sleep_until(share * PLAINTEXT_FALLBACK_S)
        wire.socket.close()
        wire = await node.answer()
        assert (wire.tls is None) == (allows_plain and share < 1)


async def test_plain_peer_is_heard_if_allowed_and_else_logged_once_in_an_interval(node, allows_plain, virtual_clock):
    for share, is_due in (0, True), (0.95, False), (1.01, True):
        await trio.sleep_until(share * REPEAT_INTERVAL_S)
        wire = await node.visit(has_tls=False)
        assert wire.is_dropped != allows_plain
        assert wire.received == b""
        assert len(node.hosts.take_log()) == int(is_due and not allows_plain)
        wire.socket.close()


async def test_connection_that_ends_before_its_handshake_is_not_logged(node, virtual_clock):
    """Health checks do that."""
    for data in (b"", b"\x16\x03"):
        for ending in ("close", "reset"):
            wire = await node.hosts.dial(host_of(2), address_of(1))
            await wire.send(data)
            getattr(wire.socket, ending)()
    node.hosts.errors["socket.getpeername"] = ["ENOTCONN"]
    await node.hosts.dial(host_of(2), address_of(1))
    await trio.sleep(PROMPT_S)
    assert node.sockets == []
    assert node.hosts.take_log() == []


async def test_unfinished_handshakes_are_given_up_silently(node, virtual_clock):
    dialed = await node.next_dial()
    await trio.sleep(SECURE_CONNECT_TIMEOUT_S)
    assert dialed.has_ended()

    wire = await node.hosts.dial(host_of(2), address_of(1))
    await wire.send(b"\x16\x03\x01")
    await trio.sleep(HELLO_TIMEOUT_S)
    assert wire.is_dropped
    assert node.hosts.take_log() == []
