"""TLS on the direct stream: handshakes and their failures, records, partial writes and closure alerts."""

import shutil
import socket
import ssl
import subprocess
from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random
from unittest.mock import Mock

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from telegraft.impl.transport.stream import SEND_PIECE_BYTES, DirectStream
from telegraft.impl.transport.tls.certificates import for_clients, for_peers
from telegraft.impl.transport.tls.errors import describe_ssl_error
from telegraft.impl.transport.tls.session import RECORD_BYTES, Session
from telegraft.impl.transport.tls.tests.authority import CLUSTER, YESTERDAY, files, files_of_node

PATIENCE_S = 30

MORE_THAN_FITS = Random(1).randbytes(600_000)


def name(node_id):
    return f"node-{node_id}.{CLUSTER}.telegraft"


def socket_pair():
    ends = [trio.SocketStream(end) for end in trio.socket.socketpair()]
    for end in ends:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * 1024)
    return ends


def pair(server, client, carriers=memory_stream_pair):
    """Both ends of a stream that is dialed to node 1, and what each finds wrong."""
    near, far = carriers()
    faults = {"server": [], "client": []}
    return (
        DirectStream(near, Session(server, lambda fault: faults["server"].append(describe_ssl_error(fault)))),
        DirectStream(far, Session(client, lambda fault: faults["client"].append(describe_ssl_error(fault)), name(1))),
        faults,
    )


@pytest.fixture(scope="module")
def contexts(tmp_path_factory):
    """Those with which node 1 accepts and node 2 dials."""
    folder = tmp_path_factory.mktemp("certificates")
    return for_peers(files_of_node(folder, 1), name(1)).accepting, for_peers(files_of_node(folder, 2), name(2)).dialing


@asynccontextmanager
async def connected(contexts):
    """A ``pair`` on sockets. The server reads the first data together with the end of the handshake."""
    server, client, faults = pair(*contexts, socket_pair)

    async def greet():
        await client.handshake()
        await client.send(b"hello")

    with trio.fail_after(PATIENCE_S):
        async with server, client:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(greet)
                assert await server.receive() == b"hello"
            yield server, client, faults


async def read_to_end(stream):
    received = b""
    while data := await stream.receive():
        received += data
    return received


async def talk(server, client):
    """Have the client send a word, and return what the server reads: None if either refuses the other."""

    async def say():
        async with client:
            with suppress(trio.BrokenResourceError):
                await client.handshake()
                await client.send(b"tea")
                await client.receive()

    with trio.fail_after(PATIENCE_S):
        async with trio.open_nursery() as nursery, server:
            nursery.start_soon(say)
            return await server.receive() or None


async def test_each_side_knows_the_names_of_the_other(contexts):
    async with connected(contexts) as (server, client, _):
        assert (server.tls.names, client.tls.names) == ({name(2)}, {name(1)})


async def test_records_that_arrive_together_take_one_read_and_one_call_of_openssl_each(contexts):
    pieces = [b"a", bytes(RECORD_BYTES), b"c"]
    async with connected(contexts) as (server, client, _):
        for end in (server, client):
            end.tls._tls = end.tls._records = Mock(wraps=end.tls._tls)
        assert all(map(client.send_now, pieces))
        assert await server.receive() == b"".join(pieces)
        assert [call[0] for call in client.tls._tls.mock_calls] == ["write"] * 3
        assert [call[0] for call in server.tls._tls.mock_calls] == ["read"] * 3


async def test_records_that_are_cut_anywhere_leave_no_plaintext_buffered(contexts):
    text = bytes(range(50))
    async with connected(contexts) as (server, client, _):
        for cut in range(1, 2 * len(text) + 44):
            first = client.tls.encrypt(text)
            records = first + client.tls.encrypt(text)
            client._direct.write(records[:cut])
            assert server.receive_now() == (text if cut >= len(first) else None)
            client._direct.write(records[cut:])
            assert server.receive_now() == (text if cut >= len(first) else 2 * text)


async def test_data_keeps_its_order_across_partial_writes_and_a_canceled_flush(contexts):
    async with connected(contexts) as (server, client, _), trio.open_nursery() as nursery:
        assert not client.send_now(MORE_THAN_FITS)
        received = await server.receive()
        assert not client.send_now(b"although there is room now")
        async with trio.open_nursery() as flushing:
            flushing.start_soon(client.flush)
            received += await server.receive()
            await wait_all_tasks_blocked()
            flushing.cancel_scope.cancel()

        async def finish():
            await client.send(b".")
            await client.aclose()

        nursery.start_soon(finish)
        assert received + await read_to_end(server) == MORE_THAN_FITS + b"although there is room now."


async def test_large_data_for_a_slow_reader_is_encrypted_piece_by_piece(contexts):
    async with connected(contexts) as (_, client, _), trio.open_nursery() as nursery:
        nursery.start_soon(client.send, MORE_THAN_FITS)
        await wait_all_tasks_blocked()
        assert 0 < len(client.unsent) < 2 * SEND_PIECE_BYTES
        nursery.cancel_scope.cancel()


async def test_waking_the_reader_does_not_break_a_blocked_write(contexts):
    async with connected(contexts) as (_, client, _), trio.open_nursery() as nursery:
        nursery.start_soon(client.send, MORE_THAN_FITS)
        await wait_all_tasks_blocked()
        client._direct.end_wait()
        await wait_all_tasks_blocked()
        assert len(nursery.child_tasks) == 1
        nursery.cancel_scope.cancel()


async def test_closure_alert_behind_data_ends_the_stream_while_its_socket_stays_open(contexts):
    async with connected(contexts) as (server, client, faults):
        client.send_now(b"bye")
        client._send_closure_alert()
        assert await read_to_end(server) == b"bye"
    assert faults == {"server": [], "client": []}


@pytest.mark.parametrize("is_complete", [True, False])
async def test_closing_sends_the_alert_only_after_all_data(contexts, is_complete):
    async with connected(contexts) as (server, client, faults):
        client.send_now(b"bye" if is_complete else MORE_THAN_FITS)
        await server.receive()
        await client.aclose()
        await read_to_end(server)
        assert server.tls.has_ended == is_complete
    assert faults == {"server": [], "client": []}


async def test_corrupt_record_ends_the_stream_and_both_sides_learn_why(contexts):
    async with connected(contexts) as (server, client, faults):
        record = bytearray(client.tls.encrypt(b"tea"))
        record[-1] ^= 1
        client._direct.write(record)
        for end in (server, client):
            assert await end.receive() == b""
        with pytest.raises(trio.BrokenResourceError):
            await server.send(b"more")
    assert faults["server"] in (["decryption failed or bad record mac"], ["record layer failure"])  # by OpenSSL release
    assert faults["client"] == ["bad record mac"]


async def test_corrupt_record_ends_the_stream_although_the_alert_cannot_be_sent(contexts):
    async with connected(contexts) as (server, client, faults), trio.open_nursery() as nursery:
        nursery.start_soon(server.send, MORE_THAN_FITS)
        await wait_all_tasks_blocked()
        client._direct.write(b"no TLS at all")
        assert await server.receive() == b""
        assert len(faults["server"]) == 1
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("openssl"), reason="only the openssl command can request a key update")
async def test_data_flows_both_ways_after_a_key_update(tmp_path):
    faults = []
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    command = ["openssl", "s_client", "-brief", "-tls1_3", "-connect", f"127.0.0.1:{listener.socket.getsockname()[1]}"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}

    async def expect_printed(text):
        printed = b""
        while text not in printed:
            printed += await client.stdout.receive_some()

    tls = Session(for_clients(files(tmp_path, "localhost")), faults.append)
    with trio.fail_after(PATIENCE_S):
        async with listener, trio.open_nursery() as nursery:
            client = await nursery.start(partial(trio.run_process, command, check=False, **pipes))
            async with DirectStream(await listener.accept(), tls) as server, client.stdio:
                await client.stdin.send_all(b"before")
                assert await server.receive() == b"before"
                await client.stdin.send_all(b"K\n")
                await expect_printed(b"KEYUPDATE")
                await client.stdin.send_all(b"after")
                assert await server.receive() == b"after"
                await server.send(b"under the new key")
                await expect_printed(b"under the new key")
    assert faults == []


def loose(files, protocol):
    """A context without the check that would keep its owner from showing such a certificate."""
    context = ssl.SSLContext(protocol)
    context.load_cert_chain(files.certificate, files.key)
    context.load_verify_locations(files.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    return context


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


async def test_plaintext_is_served_unless_it_is_refused(contexts):
    near, dialed = socket_pair()
    async with DirectStream(near, Session(contexts[0], print)) as accepted, dialed:
        await dialed.send_all(b"GET")
        assert await accepted.receive() == b"GET"
        await accepted.send(b"200")
        assert await dialed.receive_some() == b"200"
        assert accepted.tls is None


async def test_refused_plaintext_gets_the_explanation_and_nothing_else(contexts):
    near, dialed = socket_pair()
    accepted = DirectStream(near, Session(contexts[0], print), refuse_plaintext=lambda data: data + b" needs TLS")
    async with accepted, dialed:
        await dialed.send_all(b"GET")
        await dialed.send_eof()
        assert await accepted.receive() == b""
        assert not accepted.send_now(b"secret")
        assert await dialed.receive_some() == b"GET needs TLS"


async def test_nothing_is_sent_before_the_handshake(contexts):
    near, dialed = socket_pair()
    async with dialed:
        async with DirectStream(near, Session(contexts[0], print)) as accepted:
            with pytest.raises(trio.BrokenResourceError):
                await accepted.send(b"secret")
        assert await dialed.receive_some() == b""


async def test_a_socket_that_closes_before_its_first_byte_has_ended(contexts):
    server, client, faults = pair(*contexts, socket_pair)
    async with server:
        await client.aclose()
        assert await server.receive() == b""
    assert faults == {"server": [], "client": []}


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


@pytest.mark.parametrize("first_request", [b"", b"tea"])
async def test_tickets_are_sent_at_once_unless_a_response_will_carry_them(tmp_path, first_request):
    made = files_of_node(tmp_path, 1)
    server, client, _ = pair(for_clients(made), for_peers(made, name(1)).dialing, socket_pair)
    async with server, client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.receive)
            client.tls.handshake(b"")
            while not client.tls.is_established:
                await client.send(b"")
                client.tls.handshake(await client._receive_raw())
            await client.send(first_request)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()

        assert client.receive_now() is None
        assert client.tls._tls.version() == "TLSv1.3"
        assert client.tls._tls.session.has_ticket == (not first_request)
