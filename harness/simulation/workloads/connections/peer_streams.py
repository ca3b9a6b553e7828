"""The workload ``peer-streams``: a transport is dialed by nodes of all releases, well and badly configured.

The streams are encoded here, from the description of the wire format. A stream is heard up to its first defect and no
further. It is then closed, counted and explained in the log, and the stream of a real member is never disturbed.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count
from typing import Any

import msgspec
import trio

from harness.simulation.workloads.connections.endpoint import CLUSTER, RUN_ID, Endpoint, address_of
from harness.simulation.workloads.connections.testbed import PROMPT_S, Bed, Suite, host_of
from harness.simulation.workloads.connections.wire import Wire, dial, listen
from impl.runtime import log_events
from impl.runtime.checksum import crc32c
from impl.runtime.formats import PEER_PROTOCOL
from impl.runtime.node_ids import MAX_NODE_ID
from impl.transport import tcp
from impl.transport.framing import BadFrame, Forward
from impl.transport.links import MAX_STRANGERS, Address
from impl.transport.stream import LINGER_TIMEOUT_S

MEMBER = 2
STRANGER = 3
CONFIGURED_STRANGER = 4

LARGEST_FRAME_BYTES = 2**23

UNANNOUNCED = {
    "reply_to": "",
    "incarnation": 0,
    "directory_id": "",
    "pins": (),
    "configuration_index": 0,
    "expects": 0,
    "schema": 1,
    "has_program": False,
    "has_accounts": False,
    "format": 0,
    "versions": (),
    "lineage": None,
    "history": b"",
}
"""The fields that the ``Hello`` of an earlier release may lack. Such a node must not seem to claim anything."""

REFUSED = "malformed or misaddressed peer stream refused"

COVERAGE = (REFUSED,)


def _frame(body: bytes) -> bytes:
    return struct.pack(">II", len(body), crc32c(body)) + body


def hello_frame(sender: int, /, **changes: Any) -> bytes:
    """Return the shortest ``Hello`` to node 1 that has a reply address."""
    host, port = address_of(sender)
    fields = {"version": PEER_PROTOCOL, "cluster": CLUSTER, "source": sender, "target": 1, "run_id": RUN_ID}
    fields |= {"reply_to": f"{host}:{port}"} | changes
    return _frame(msgspec.msgpack.encode([10, *fields.values()]))


def message_frame(source: int, number: int) -> bytes:
    return _frame(msgspec.msgpack.encode([11, 0, source, 1, RUN_ID, number, 0, b"", 0]))


def is_hello_to(target: int, data: bytes) -> bool:
    """Return whether the data is the ``Hello`` of node 1, and nothing else."""
    if len(data) <= 8 or _frame(data[8:]) != data:
        return False
    host, port = address_of(1)
    fields: list[object] = msgspec.msgpack.decode(data[8:])
    return fields[:7] == [10, PEER_PROTOCOL, CLUSTER, 1, target, RUN_ID, f"{host}:{port}"]


class Visited:
    """Node 1, with a stream from and to one member."""

    from_member: Wire

    def __init__(self, bed: Bed) -> None:
        self.bed = bed
        known = {CONFIGURED_STRANGER: address_of(40)}
        self.endpoint = Endpoint(bed, 1, address_of(1), {MEMBER: address_of(MEMBER)}, known=known)
        self.endpoint.on_message = lambda message: self.heard.append(getattr(message, "request", 0))
        self.heard: list[int] = []
        self.refusals = 0
        self.visitors: list[Wire] = []
        self._numbers = count(1)

    async def visit(self, data: bytes) -> Wire:
        wire = await dial(self.bed, host_of(STRANGER), address_of(1))
        self.visitors.append(wire)
        await wire.send_in_pieces(data)
        return wire

    async def expect_heard(self, wire: Wire, source: int, *, is_heard: bool = True) -> None:
        numbers = [next(self._numbers) for _ in range(self.bed.random.randint(1, 3))]
        await wire.send_in_pieces(b"".join(message_frame(source, number) for number in numbers))
        await trio.sleep(PROMPT_S)
        self.bed.expect(
            "peer-delivery", f"the messages heard of node {source}", self.heard, numbers if is_heard else []
        )
        self.heard.clear()

    async def expect_refused(self, wire: Wire, source: int | None, cause: str) -> None:
        await trio.sleep(PROMPT_S)
        self.refusals += 1
        self.bed.cover(REFUSED)
        self.bed.require(wire.is_dropped, "peer-refusal", f"a stream stays open that must be refused for: {cause}")

        lines = self.endpoint.take_lines()
        logged = [(line["event"], line.get("source"), cause in str(line.get("error"))) for line in lines]
        is_explained = logged == [(log_events.PEER_STREAM_REFUSED, source, True)]
        self.bed.require(is_explained, "peer-log", f"a refusal for {cause!r} is logged as {lines}")

    async def check_undisturbed(self) -> None:
        bed = self.bed
        while self.visitors:
            self.visitors.pop().socket.close()
        await self.expect_heard(self.from_member, MEMBER)

        reported = self.endpoint.transport.statistics()
        bed.expect("peer-statistics", "the count of refused streams", reported.refused_streams, self.refusals)
        bed.expect("leak", "the links after all strangers have left", list(reported.links), [MEMBER])
        bed.expect("leak", "the sockets of the transport", len(bed.network.connections_of(self.endpoint.host)), 2)
        bed.expect("peer-log", "the lines without a cause", self.endpoint.take_lines(), [])


async def _set_up(bed: Bed) -> Visited:
    await listen(bed, address_of(MEMBER))
    node = Visited(bed)
    node.from_member = await dial(bed, host_of(MEMBER), address_of(1))
    node.from_member.send(hello_frame(MEMBER))
    await node.expect_heard(node.from_member, MEMBER)

    announced = {name: getattr(node.endpoint.hellos[0], name) for name in UNANNOUNCED} | {"reply_to": ""}
    bed.expect("peer-delivery", "what the Hello of the first release announces", announced, UNANNOUNCED)
    counted = node.endpoint.transport.statistics().received_bytes[MEMBER]
    bed.require(counted <= node.from_member.socket.written_bytes, "peer-statistics", "more is received than was sent")
    return node


async def _begin_badly(node: Visited, *, data: bytes, cause: str) -> None:
    node.bed.note(f"a stream begins with {data[:80]!r}")
    wire = await node.visit(data + message_frame(MEMBER, 0))
    await node.expect_refused(wire, None, cause)


async def _continue_badly(node: Visited, *, data: bytes, cause: str) -> None:
    node.bed.note(f"a stream goes on with {data[:80]!r}")
    wire = await node.visit(hello_frame(STRANGER))
    await node.expect_heard(wire, STRANGER)
    await wire.send_in_pieces(data)
    await node.expect_refused(wire, STRANGER, cause)


async def _reply_badly(node: Visited, *, data: bytes) -> None:
    """Answer the transport's own stream with anything but a valid ``Hello``."""
    node.bed.note(f"the member replies with {data[:80]!r}")
    await trio.sleep(tcp.RECONNECT_MAX_S)  # so that it dials again at once
    accepted = node.endpoint.stream_to(MEMBER).peer
    assert accepted is not None
    hellos = len(node.endpoint.hellos)
    wire = Wire(node.bed, accepted)
    wire.send(data)

    await trio.sleep(PROMPT_S)
    node.bed.require(is_hello_to(MEMBER, wire.received), "peer-delivery", f"a stream begins with {wire.received!r}")
    is_refused = wire.is_dropped and len(node.endpoint.hellos) == hellos
    node.bed.require(is_refused, "peer-refusal", "an invalid reply is verified, or leaves its stream open")


async def _come_as_stranger(node: Visited, *, source: int, reply_to: str, dialed: Address) -> None:
    node.bed.note(f"node {source} dials in, with the reply address {reply_to!r}")
    dials = len(node.endpoint.dials)
    wire = await node.visit(hello_frame(STRANGER, source=source, reply_to=reply_to))
    await node.expect_heard(wire, source)
    addresses = sorted({sock.dialed for sock in node.endpoint.dials[dials:]})
    node.bed.expect("peer-address", "the addresses at which the stranger is answered", addresses, [dialed])


async def _come_again(node: Visited) -> None:
    """A node's new stream replaces its old one, and the end of that leaves the node's link alone."""
    with await listen(node.bed, address_of(STRANGER)):
        for _ in range(3):
            node.bed.note("a stranger opens another stream")
            wire = await node.visit(hello_frame(STRANGER))
            await node.expect_heard(wire, STRANGER)
            node.bed.require(node.endpoint.is_connected(STRANGER), "peer-reconnect", "a stranger cannot be answered")
            sockets = len(node.bed.network.connections_of(node.endpoint.host))
            node.bed.expect("leak", "the sockets for a member and a stranger", sockets, 4)


async def _crowd(node: Visited) -> None:
    strangers = list(range(10, 10 + MAX_STRANGERS + node.bed.random.randint(1, 2)))
    host, port = address_of(MEMBER)
    with await listen(node.bed, (host, port + 1)):
        for source in strangers:
            await node.visit(hello_frame(source, reply_to=f"{host}:{port + 1}"))
            await trio.sleep(PROMPT_S)
        links = list(node.endpoint.transport.statistics().links)
        node.bed.expect(
            "queue-bound", "the links in a crowd of strangers", links, [MEMBER, *strangers[-MAX_STRANGERS:]]
        )


async def _come_unwelcome(node: Visited) -> None:
    """Claim the member's id. The transport answers, and drains the stream for a limited time."""
    bed = node.bed
    bed.note("a node that is not admitted claims the id of the member")
    node.endpoint.unwelcome.add(MEMBER)
    wire = await node.visit(hello_frame(MEMBER))
    await node.expect_heard(wire, MEMBER, is_heard=False)
    await node.expect_heard(wire, MEMBER, is_heard=False)
    is_answered = is_hello_to(MEMBER, wire.received) and wire.has_ended and not wire.is_dropped
    bed.require(is_answered, "peer-refusal", "a refused node does not get a Hello, its end, and the time to read them")

    await trio.sleep(LINGER_TIMEOUT_S)
    bed.require(wire.is_dropped, "peer-timeout", "the stream of a refused node stays open")
    node.endpoint.unwelcome.clear()
    node.refusals += 1


async def _trickle(node: Visited, *, is_hello: bool, is_late: bool) -> None:
    """Spread a frame over about the time that it may take."""
    bed = node.bed
    duration_s = bed.around(tcp.HELLO_TIMEOUT_S if is_hello else tcp.FRAME_TIMEOUT_S, is_longer=is_late)
    bed.note(f"a frame takes {duration_s:.1f} s")
    with await listen(bed, address_of(STRANGER)):
        wire = await node.visit(b"" if is_hello else hello_frame(STRANGER))
        await trio.sleep(PROMPT_S)
        frame = hello_frame(STRANGER) if is_hello else message_frame(STRANGER, 0)
        for offset in range(0, 12, 3):
            wire.send(frame[offset : offset + 3])
            await trio.sleep(duration_s / 4)
        bed.expect("peer-timeout", "whether the stream is closed", wire.is_dropped, is_late)

        wire.send(frame[12:])
        await trio.sleep(duration_s)
        node.heard.clear()
        await node.expect_heard(wire, STRANGER, is_heard=not is_late)


async def _reach_size_limit(node: Visited) -> None:
    """Both sides must agree on the limit: a sender raises rather than send what ends the stream."""
    wire = await node.visit(hello_frame(STRANGER) + struct.pack(">II", LARGEST_FRAME_BYTES, 0))
    await trio.sleep(PROMPT_S)
    node.bed.require(not wire.is_dropped, "peer-refusal", "a frame of the largest size is refused")
    try:
        node.endpoint.transport.send(Forward(0, 1, MEMBER, RUN_ID, 0, 0, bytes(LARGEST_FRAME_BYTES), 0))
    except BadFrame:
        return
    node.bed.fail("peer-drop", "a message is accepted that is too large to be received")


_BAD_FRAMES = (
    (struct.pack(">II", LARGEST_FRAME_BYTES + 1, 0), "over the limit"),
    (b"GET / HTTP/1.1\r\n\r\n", "over the limit"),
    (message_frame(STRANGER, 0)[:-1] + b"\1", "checksum"),
    (_frame(b""), "not a message"),
    (_frame(msgspec.msgpack.encode([99, 1, 2])), "not a message"),
    (_frame(message_frame(STRANGER, 0)[8:].replace(RUN_ID.encode(), b"\xff" * len(RUN_ID))), "not a message"),
)

_BAD_HELLOS = (
    (b"\x16\x03\x01\x02\x00\x01\x00\x01", "uses TLS"),
    (message_frame(MEMBER, 0), "must be a Hello"),
    (hello_frame(MEMBER, version=PEER_PROTOCOL + 1), f"version {PEER_PROTOCOL + 1}"),
    (hello_frame(MEMBER, cluster="another"), "another"),
    (hello_frame(MEMBER, target=7), "for node 7"),
    *((hello_frame(STRANGER, source=source), "invalid source") for source in (-1, 0, 1, MAX_NODE_ID + 1)),
)

_HOST = host_of(STRANGER)
_BAD_PORTS = ("", "0", "65536", "http", "+80", "\N{ARABIC-INDIC DIGIT THREE}", "9" * 5000)
_BAD_ADDRESSES = ("", ":80", _HOST, *(f"{_HOST}:{port}" for port in _BAD_PORTS))

_STEPS: tuple[Callable[[Visited], Awaitable[None]], ...] = (
    *(partial(_begin_badly, data=data, cause=cause) for data, cause in (*_BAD_FRAMES, *_BAD_HELLOS)),
    *(partial(_begin_badly, data=hello_frame(STRANGER, reply_to=text), cause="address") for text in _BAD_ADDRESSES),
    *(partial(_continue_badly, data=data, cause=cause) for data, cause in _BAD_FRAMES),
    partial(_continue_badly, data=hello_frame(STRANGER), cause="unexpected Hello"),
    partial(_continue_badly, data=message_frame(MEMBER, 0), cause="wrong source"),
    *(partial(_reply_badly, data=data) for data, _ in _BAD_HELLOS[:5]),
    partial(_come_as_stranger, source=STRANGER, reply_to=f"{_HOST}:1", dialed=(_HOST, 1)),
    partial(_come_as_stranger, source=MAX_NODE_ID, reply_to="[::1]:65535", dialed=("::1", 65535)),
    partial(_come_as_stranger, source=CONFIGURED_STRANGER, reply_to=f"{_HOST}:80", dialed=address_of(40)),
    *(partial(_trickle, is_hello=is_hello, is_late=is_late) for is_hello in (False, True) for is_late in (False, True)),
    _come_again,
    _crowd,
    _come_unwelcome,
    _reach_size_limit,
)

SUITES = (Suite(_set_up, _STEPS, Visited.check_undisturbed, 10),)
