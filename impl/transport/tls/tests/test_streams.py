"""TLS streams behave like other streams, and both sides learn why a handshake failed."""

import ssl
from functools import partial

import pytest
import trio
from trio.testing import check_two_way_stream, memory_stream_pair

from impl.transport.tls.certificates import describe_ssl_error, for_clients, for_peers
from impl.transport.tls.streams import ALERT_TIMEOUT_S, SecureStream
from impl.transport.tls.tests.authority import CLUSTER, YESTERDAY, files, files_of_node


def name(node_id):
    return f"node-{node_id}.{CLUSTER}.telegraft"


def pair(server, client):
    """Both ends of a stream in memory, dialed to node 1, and what each finds wrong."""
    near, far = memory_stream_pair()
    faults = {"server": [], "client": []}
    return (
        SecureStream(near, server, lambda fault: faults["server"].append(describe_ssl_error(fault))),
        SecureStream(far, client, lambda fault: faults["client"].append(describe_ssl_error(fault)), dialed=name(1)),
        faults,
    )


@pytest.mark.long
async def test_tls_stream_meets_the_stream_contract(tmp_path):
    """By trio's own list of what a stream has to do."""
    contexts = for_peers(files_of_node(tmp_path, 1), name(1))

    async def make():
        server, client, _ = pair(*contexts)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.handshake)
            nursery.start_soon(server.handshake)
        return server, client

    await check_two_way_stream(make, None)


async def talk(server, client):
    """Have the client send a word, and say what the server reads: None if either refuses the other."""
    heard = []

    async def say():
        try:
            await client.send_all(b"tea")
            await client.receive_some()
        except trio.BrokenResourceError:
            await client.aclose()

    async def hear():
        try:
            heard.append(bytes(await server.receive_some()))
        except trio.BrokenResourceError:
            heard.append(None)
        await server.aclose()

    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(say)
            nursery.start_soon(hear)
    return heard[0]


async def test_each_side_knows_the_names_of_the_other(tmp_path):
    one = for_peers(files_of_node(tmp_path, 1), name(1))
    two = for_peers(files_of_node(tmp_path, 2), name(2))
    server, client, _ = pair(one.accepting, two.dialing)
    assert (server.names(), client.names()) == (set(), set())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.send_all, b"tea")
        assert await server.receive_some() == b"tea"
    assert (server.names(), client.names()) == ({name(2)}, {name(1)})
    await client.aclose()
    assert await server.receive_some() == b""
    assert server.names() == set()


def loose(files, protocol):
    """A context without the check that would keep its owner from showing such a certificate."""
    context = ssl.SSLContext(protocol)
    context.load_cert_chain(files.certificate, files.key)
    context.load_verify_locations(files.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    return context


@pytest.mark.parametrize(
    ("shown", "server", "client"),
    [
        ({"ca": "theirs", "trusts": "ours"}, "unable to get local issuer certificate", "unknown ca"),
        ({"expires": YESTERDAY}, "certificate has expired", "certificate expired"),
    ],
)
async def test_both_sides_learn_why_the_certificate_of_a_client_is_refused(tmp_path, shown, server, client):
    contexts = for_peers(files_of_node(tmp_path, 1), name(1))
    bad = loose(files_of_node(tmp_path, 2, **shown), ssl.PROTOCOL_TLS_CLIENT)
    *ends, faults = pair(contexts.accepting, bad)
    assert await talk(*ends) is None
    assert faults == {"server": [server], "client": [client]}


@pytest.mark.long
@pytest.mark.parametrize(
    ("node_id", "shown", "server", "client"),
    [
        (1, {"ca": "theirs", "trusts": "ours"}, "unknown ca", "unable to get local issuer certificate"),
        (1, {"expires": YESTERDAY}, "certificate expired", "certificate has expired"),
        (3, {}, "bad certificate", f"Hostname mismatch, certificate is not valid for '{name(1)}'"),
    ],
)
async def test_both_sides_learn_why_the_certificate_of_a_server_is_refused(tmp_path, node_id, shown, server, client):
    contexts = for_peers(files_of_node(tmp_path, 2), name(2))
    bad = loose(files_of_node(tmp_path, node_id, **shown), ssl.PROTOCOL_TLS_SERVER)
    *ends, faults = pair(bad, contexts.dialing)
    assert await talk(*ends) is None
    assert faults == {"server": [server], "client": [client]}


async def loopback(secure):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    async with listener:
        dialed = await trio.open_tcp_stream("127.0.0.1", port)
        return secure(await listener.accept()), dialed


async def test_plaintext_is_still_there_to_be_read(tmp_path):
    asked = []

    async def on_plaintext(stream):
        asked.append(stream)

    context = for_clients(files(tmp_path, "localhost"))
    accepted, dialed = await loopback(partial(SecureStream, context=context, on_error=print, on_plaintext=on_plaintext))
    async with accepted, dialed:
        await dialed.send_all(b"GET")
        assert await accepted.receive_some() == b"GET"
        await accepted.send_all(b"200")
        assert await dialed.receive_some() == b"200"
        assert (accepted.is_encrypted, asked) == (False, [accepted.transport])


async def test_plaintext_can_be_refused(tmp_path):
    async def on_plaintext(stream):
        await stream.send_all(b"speak TLS")
        raise trio.BrokenResourceError

    context = for_clients(files(tmp_path, "localhost"))
    accepted, dialed = await loopback(partial(SecureStream, context=context, on_error=print, on_plaintext=on_plaintext))
    async with accepted, dialed:
        await dialed.send_all(b"GET")
        with pytest.raises(trio.BrokenResourceError):
            await accepted.receive_some()
        assert await dialed.receive_some() == b"speak TLS"


async def test_a_socket_that_closes_before_its_first_byte_has_ended(tmp_path):
    context = for_clients(files(tmp_path, "localhost"))
    accepted, dialed = await loopback(partial(SecureStream, context=context, on_error=print))
    async with accepted:
        await dialed.aclose()
        assert await accepted.receive_some() == b""


async def test_a_fault_that_is_found_while_something_is_being_sent_breaks_the_stream(tmp_path, autojump_clock):
    contexts = for_peers(files_of_node(tmp_path, 1), name(1))
    server, client, faults = pair(*contexts)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.send_all, b"tea")
        assert await server.receive_some() == b"tea"

        async def never():
            await trio.sleep_forever()

        server.transport.send_stream.send_all_hook = never
        nursery.start_soon(server.send_all, b"an answer")
        await trio.testing.wait_all_tasks_blocked()
        await client.transport.send_all(b"no TLS at all")
        with pytest.raises(trio.BrokenResourceError):
            await server.receive_some()
        assert len(faults["server"]) == 1
        nursery.cancel_scope.cancel()


async def test_an_unread_alert_does_not_block(tmp_path, autojump_clock):
    """The other side sends what is no TLS, and reads nothing."""
    context = for_clients(files(tmp_path, "localhost"))
    near, far = memory_stream_pair()

    async def never():
        await trio.sleep_forever()

    faults = []
    near.send_stream.send_all_hook = never
    server = SecureStream(near, context, faults.append)
    await far.send_all(b"no TLS at all")
    with trio.fail_after(2 * ALERT_TIMEOUT_S), pytest.raises(trio.BrokenResourceError):
        await server.receive_some()
    assert len(faults) == 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion")
@pytest.mark.parametrize(
    ("version", "for_whom"),
    [
        (ssl.TLSVersion.TLSv1_1, ()),
        (ssl.TLSVersion.TLSv1_2, ("clients",)),
        (ssl.TLSVersion.TLSv1_3, ("clients", "peers")),
    ],
)
async def test_old_versions_of_tls_are_refused(version, for_whom, tmp_path):
    """The levels of OpenSSL would refuse 1.1 as well: so they are off at both ends."""
    servers = {
        "clients": for_clients(files(tmp_path, name(1))),
        "peers": for_peers(files_of_node(tmp_path, 1), name(1)).accepting,
    }
    for who, server in servers.items():
        client = loose(files_of_node(tmp_path, 2), ssl.PROTOCOL_TLS_CLIENT)
        client.minimum_version = ssl.TLSVersion.TLSv1
        client.maximum_version = version
        for context in (server, client):
            context.set_ciphers("ALL:@SECLEVEL=0")
        server, client, _ = pair(server, client)
        assert await talk(server, client) == (b"tea" if who in for_whom else None)
