"""A stream is heard up to its first defect and no further, and no other node disturbs the stream of a member."""

import struct

import pytest
import structlog.testing
import trio
from msgspec import msgpack, structs

from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.formats import PEER_PROTOCOL
from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.impl.transport.framing import Forward, Ping, PingHello, encode
from telegraft.impl.transport.links import MAX_STRANGERS
from telegraft.impl.transport.stream import LINGER_TIMEOUT_S
from telegraft.impl.transport.tcp import FRAME_STEP_BYTES, FRAME_TIMEOUT_S, HELLO_TIMEOUT_S
from telegraft.impl.transport.tests.simulated_hosts import PROMPT_S, Wire, host_of, simulated_hosts
from telegraft.impl.transport.tests.simulated_peers import (
    RUN_ID,
    Peer,
    address_of,
    frame,
    hello_frame,
    is_hello_to,
    message_frame,
)

MEMBER = 2
STRANGER = 3
CONFIGURED_STRANGER = 4
HOST = host_of(STRANGER)

LARGEST_FRAME_BYTES = 2**23

BAD_FRAMES = {
    "too large": struct.pack(">II", LARGEST_FRAME_BYTES + 1, 0),
    "HTTP": b"GET / HTTP/1.1\r\n\r\n",
    "checksum": message_frame(STRANGER)[:-1] + b"\1",
    "empty": frame(b""),
    "unknown tag": frame(msgpack.encode([99, 1, 2])),
    "not UTF-8": frame(message_frame(STRANGER)[8:].replace(RUN_ID.encode(), b"\xff" * len(RUN_ID))),
}
BAD_HELLOS = {
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01",
    "no Hello": message_frame(MEMBER),
    "version": hello_frame(MEMBER, version=PEER_PROTOCOL + 1),
    "cluster": hello_frame(MEMBER, cluster="another"),
    "target": hello_frame(MEMBER, target=7),
    **{f"source {source}": hello_frame(STRANGER, source=source) for source in (-1, 0, 1, MAX_NODE_ID + 1)},
}
BAD_PORTS = ("", "0", "65536", "000080", "http", "+80", "\N{ARABIC-INDIC DIGIT THREE}", "9" * 5000)
BAD_ADDRESSES = {
    f"address {text[:20]}": hello_frame(STRANGER, reply_to=text)
    for text in ("", ":80", HOST, *(f"{HOST}:{port}" for port in BAD_PORTS))
}


def each_of(cases):
    return pytest.mark.parametrize("data", list(cases.values()), ids=list(cases))


@pytest.fixture
async def hosts():
    async with simulated_hosts() as hosts:
        yield hosts


@pytest.fixture
async def node(hosts):
    """Node 1 with a stream from and to a member. Only those must be left when the test's strangers are gone."""
    for node_id in (MEMBER, STRANGER):
        await hosts.listen(address_of(node_id))
    node = Peer(hosts, 1, {MEMBER: address_of(MEMBER)}, known={CONFIGURED_STRANGER: address_of(40)})
    member = await hosts.dial(host_of(MEMBER), address_of(1))
    await member.send(hello_frame(MEMBER))
    yield node

    node.transport.check_invariants()
    for sock in hosts.network.connections_of(HOST):
        sock.close()
    assert await is_heard(node, member, MEMBER)
    assert list(node.links) == [MEMBER]
    assert len(node.sockets) == 2
    assert node.transport.statistics().received_bytes[MEMBER] == member.socket.written_bytes
    assert hosts.take_log() == []


async def visit(hosts, data):
    wire = await hosts.dial(HOST, address_of(1))
    await wire.send(data, pieces=(3, 7))
    return wire


async def is_heard(node, wire, source):
    await wire.send(message_frame(source, 1) + message_frame(source, 2), pieces=(5, 20))
    numbers = [message.request for message in node.heard]
    node.heard.clear()
    assert numbers in ([], [1, 2])
    return bool(numbers)


def assert_refused(hosts, node, wire, source):
    assert wire.is_dropped
    assert node.transport.statistics().refused_streams == 1
    (line,) = hosts.take_log()
    assert (line["event"], line["source"]) == (log_events.PEER_STREAM_REFUSED, source)
    assert line["error"]


async def test_hello_of_the_first_release_claims_nothing(node, virtual_clock):
    assert {name: value for name, value in list(structs.asdict(node.hellos[0]).items())[6:] if value} == {"schema": 1}


@each_of(BAD_FRAMES | BAD_HELLOS | BAD_ADDRESSES)
async def test_stream_that_begins_badly_is_refused(hosts, node, data, virtual_clock):
    wire = await visit(hosts, data + message_frame(MEMBER))
    assert_refused(hosts, node, wire, source=STRANGER if data in BAD_ADDRESSES.values() else None)


@each_of(BAD_FRAMES | {"second Hello": hello_frame(STRANGER), "other source": message_frame(MEMBER)})
async def test_stream_that_goes_on_badly_is_heard_until_then(hosts, node, data, virtual_clock):
    wire = await visit(hosts, hello_frame(STRANGER))
    assert await is_heard(node, wire, STRANGER)
    await wire.send(data + message_frame(STRANGER))
    assert_refused(hosts, node, wire, STRANGER)


@each_of(BAD_HELLOS)
async def test_invalid_reply_ends_the_dialed_stream_unverified(hosts, node, data, virtual_clock):
    wire = Wire(hosts, node.stream_to(MEMBER).peer)
    await wire.send(data)
    assert is_hello_to(MEMBER, wire.received)
    assert wire.is_dropped
    assert len(node.hellos) == 1


async def test_frame_of_the_largest_size_is_awaited(hosts, node, virtual_clock):
    wire = await visit(hosts, hello_frame(STRANGER) + struct.pack(">II", LARGEST_FRAME_BYTES, 0))
    assert not wire.is_dropped


@pytest.mark.parametrize(
    ("source", "reply_to", "dialed"),
    [
        (STRANGER, f"{HOST}:1", (HOST, 1)),
        (MAX_NODE_ID, "[::1]:65535", ("::1", 65535)),
        (CONFIGURED_STRANGER, f"{HOST}:80", address_of(40)),
    ],
)
async def test_stranger_is_answered_at_its_configured_or_else_announced_address(
    hosts, node, source, reply_to, dialed, virtual_clock
):
    wire = await visit(hosts, hello_frame(STRANGER, source=source, reply_to=reply_to))
    assert await is_heard(node, wire, source)
    assert {sock.dialed for sock in node.dials} == {address_of(MEMBER), dialed}


@pytest.mark.parametrize("stall_s", [0, 100], ids=["idle", "waiting to deliver"])
async def test_new_stream_of_a_node_replaces_its_old_one_and_keeps_a_link(hosts, node, stall_s, virtual_clock):
    node.stalls_until_s = stall_s
    for number in range(3):
        await visit(hosts, hello_frame(STRANGER) + message_frame(STRANGER, number))
        assert node.heard.pop().request == number
        assert node.links[STRANGER].connected
        assert len(node.sockets) == 4
    await trio.sleep(stall_s)


async def test_strangers_beyond_the_limit_push_out_the_earliest(hosts, node, virtual_clock):
    strangers = range(10, 12 + MAX_STRANGERS)
    for source in strangers:
        await visit(hosts, hello_frame(STRANGER, source=source))
    assert list(node.links) == [MEMBER, *strangers[2:]]


async def test_node_that_is_not_admitted_gets_a_hello_and_time_to_read_it(hosts, node, virtual_clock):
    node.unwelcome.add(MEMBER)
    wire = await visit(hosts, hello_frame(MEMBER))
    assert not await is_heard(node, wire, MEMBER)
    assert is_hello_to(MEMBER, wire.received)
    assert wire.has_ended
    assert not wire.is_dropped

    await trio.sleep(LINGER_TIMEOUT_S)
    assert wire.is_dropped
    assert node.transport.statistics().refused_streams == 1
    node.unwelcome.clear()


@pytest.mark.parametrize("share", [0.9, 1.1])
@pytest.mark.parametrize(
    ("first", "slow", "timeout_s"),
    [(b"", hello_frame(STRANGER), HELLO_TIMEOUT_S), (hello_frame(STRANGER), message_frame(STRANGER), FRAME_TIMEOUT_S)],
    ids=["Hello", "message"],
)
async def test_trickling_frame_must_be_complete_within_its_timeout(
    hosts, node, first, slow, timeout_s, share, virtual_clock
):
    wire = await visit(hosts, first)
    for offset in range(0, 12, 3):
        await wire.send(slow[offset : offset + 3])
        await trio.sleep(share * timeout_s / 4 - PROMPT_S)
    assert wire.is_dropped == (share > 1)

    await wire.send(slow[12:])
    await trio.sleep(2 * timeout_s)  # silence between frames has no limit
    node.heard.clear()
    assert await is_heard(node, wire, STRANGER) == (share < 1)


async def test_large_frame_may_take_long_while_it_keeps_arriving(hosts, node, virtual_clock):
    wire = await visit(hosts, hello_frame(STRANGER))
    message = Forward(0, STRANGER, 1, RUN_ID, 1, 0, bytes(2 * FRAME_STEP_BYTES), 0)
    data = encode(message)
    step = FRAME_STEP_BYTES // 16
    for start in range(0, len(data), step):
        await trio.sleep_until(start / FRAME_STEP_BYTES * 0.9 * FRAME_TIMEOUT_S)
        await wire.send(data[start : start + step])
    assert node.heard.pop() == message


def ping_from(source):
    return Ping(source, 1, term=1, leader_id=0, sent_s=0.0, is_reply=False)


@pytest.mark.parametrize("hello", [PingHello(STRANGER, RUN_ID), PingHello(MEMBER, "another process")])
async def test_pings_of_a_process_that_was_not_admitted_are_not_heard(hosts, node, hello, virtual_clock):
    wire = await visit(hosts, encode(hello) + encode(ping_from(hello.source)))
    assert wire.is_dropped
    assert not node.heard


@pytest.mark.parametrize("ending", ["main stream ends", "replaced", "another message"])
async def test_stream_of_pings_is_heard_until_it_must_end(hosts, node, ending, virtual_clock):
    main = await visit(hosts, hello_frame(STRANGER))
    hello = encode(PingHello(STRANGER, node.hellos[-1].run_id))
    wire = await visit(hosts, hello + encode(ping_from(STRANGER)))
    assert node.heard.pop() == ping_from(STRANGER)
    assert await is_heard(node, main, STRANGER)

    if ending == "main stream ends":
        main.socket.close()
        await trio.sleep(PROMPT_S)
    elif ending == "replaced":
        await visit(hosts, hello)
    else:
        await wire.send(message_frame(STRANGER))
        assert_refused(hosts, node, wire, STRANGER)
    assert wire.is_dropped


@pytest.mark.parametrize("loopback_only", [False, True])
async def test_a_node_that_is_kept_to_loopback_dials_no_other_address(hosts, loopback_only, virtual_clock):
    node = Peer(hosts, 1, {}, loopback_only=loopback_only)
    node.dns["far"] = ["10.0.0.3"]
    node.dns["near"] = [host_of(4)]
    await trio.sleep(PROMPT_S)
    with structlog.testing.capture_logs() as lines:
        node.set_peers({2: ("10.0.0.2", 9002), 3: ("far", 9003), 4: ("near", 9004)})
        await trio.sleep(5)

    assert {sock.dialed[1] for sock in node.dials} == ({9004} if loopback_only else {9002, 9003, 9004})
    warned = sorted(line["who"] for line in lines if "peer_allow_plain" in line.get("reason", ""))
    assert warned == (["node 2", "node 3"] if loopback_only else [])
