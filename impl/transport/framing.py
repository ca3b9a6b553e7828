"""The wire format between nodes: one message per frame.

A frame is ``length u32 | crc32c u32 | msgpack body``, with big-endian integers. The length is checked before allocating
and the checksum before decoding, because TCP's checksum is too weak to keep faulty hardware from forging a vote.

A stream carries messages in one direction, from the node that dialed, and starts with a ``Hello``. A node that is not
its target closes the stream. Besides Raft messages, nodes forward client requests to the leader (``Forward``) and
return the outcome (``ForwardReply``): done, certainly not done, or unknown.

A node also dials a second stream, which starts with a ``PingHello`` and carries only pings. It dials a third if it
has padded pings, which a bad link could hold up.
"""

import struct
from typing import TypeAlias, final

import msgspec

from telegraft.impl.raft.messages import Message, NodeId
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.storage.peer_pins import PeerVersion, Pin

WIRE_VERSION = formats.PEER_PROTOCOL

_HEADER = struct.Struct(">II")
HEADER_BYTES = _HEADER.size

MAX_FRAME_BYTES = 8 * 1024 * 1024
"""Larger frames are corrupt: an append has at most 512 KiB of payload beyond its first entry, a snapshot chunk less,
and a command at most 64 KiB."""


TLS = b"\x16\x03"
"""The first bytes of a TLS stream. As a frame length, they exceed the limit."""


class Lineage(msgspec.Struct, frozen=True, array_like=True):
    """What tells a node's cluster from another of the same name, besides its pins; see
    ``telegraft.impl.node.membership.lineage``."""

    initial_members: tuple[tuple[NodeId, int], ...] = ()  # with incarnations; empty if the log does not show them
    voters: tuple[NodeId, ...] = ()  # of the committed configuration
    pinned_voters: int = 0  # how many of their directories the node knows
    is_established: bool = False
    last_index: int = 0


@final
class Hello(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The handshake that starts every stream between nodes; it identifies the sender, its cluster and the target."""

    version: int
    cluster: str
    source: NodeId
    target: NodeId
    run_id: str  # of the sender's process; changes at every start
    reply_to: str = ""  # the sender's host:port, for nodes that do not have it in their configuration
    incarnation: int = 0
    directory_id: str = ""
    pins: tuple[Pin, ...] = ()
    configuration_index: int = 0  # of the newest configuration that the sender knows is committed; 0: the initial one
    expects: int = 0  # the target's incarnation in that configuration; 0: not a member
    schema: int = 1  # the newest schema of commands that the sender knows
    has_program: bool = False  # whether the sender has a custom state machine
    has_accounts: bool = False  # unused; it keeps the later fields at their positions
    format: int = 0  # the newest format that the sender can read; 0: not announced
    versions: tuple[PeerVersion, ...] = ()  # of the other nodes, as far as the sender knows them
    lineage: Lineage | None = None  # None from a node that has no data directory yet
    history: bytes = b""  # see ``telegraft.impl.node.integrity.log_guard``


class Forward(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """A client request forwarded to the leader. ``request`` is unique within ``run_id``, and ``kind`` determines how
    ``telegraft.impl.node`` interprets ``body``."""

    group: int
    source: NodeId
    target: NodeId
    run_id: str
    request: int
    kind: int
    body: bytes
    timeout_ms: int


class ForwardReply(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """The leader's response to a ``Forward``. ``outcome`` is ``ok`` (with ``reply``), ``not-done`` (with ``reason``),
    ``unknown``, or ``overtaken``: the leader stepped down with the command in its log, and the next leader has to be
    asked."""

    group: int
    source: NodeId
    target: NodeId
    run_id: str  # of the requesting process
    request: int
    outcome: str
    reply: bytes = b""
    reason: str = ""
    detail: str = ""


@final
class PingHello(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Starts a stream of pings, from the process whose ``Hello`` had this ``run_id``."""

    source: NodeId
    run_id: str
    is_padded: bool = False  # whether its pings are


class Traffic(msgspec.Struct, frozen=True, array_like=True):
    """The counters of a node's main streams to and from one peer. Only their changes have a meaning."""

    sent_bytes: int
    received_bytes: int


@final
class Ping(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """A sign of life, with the sender's term and leader; see ``telegraft.impl.node.membership.pings``."""

    source: NodeId
    target: NodeId
    term: int
    leader_id: NodeId
    sent_s: float  # on the clock of the node that asks; a reply repeats it
    is_reply: bool
    is_for_heartbeat: bool = False  # a leader asks because the answer to a heartbeat is late; a reply repeats it
    is_mid_message: bool = False  # set by the transport at either end, if it has a part of a large frame from the other
    padding: bytes = b""  # to find out whether large messages pass; a reply repeats it
    traffic: Traffic = Traffic(0, 0)  # set by the transport that sends it
    loss_delay_s: float = 0.0  # by which lost packets hold up a main stream; the transport at either end raises it
    has_moved: bool = False  # set by the transport that receives it; see ``telegraft.impl.raft.events.Contact``


WireMessage: TypeAlias = Message | Forward | ForwardReply | Ping
Frame: TypeAlias = WireMessage | Hello | PingHello


class BadFrame(ValueError):
    """The stream violates the wire format and must be closed."""


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Frame] = msgspec.msgpack.Decoder(Frame)


def encode(message: Frame) -> bytes:
    """Encode a message as one frame. Raises ``BadFrame`` if it is too large."""
    body = _encoder.encode(message)
    if len(body) > MAX_FRAME_BYTES:
        raise BadFrame(f"{type(message).__name__} of {len(body)} bytes is over the limit of {MAX_FRAME_BYTES}")
    return _HEADER.pack(len(body), crc32c(body)) + body


class FrameReader:
    """Incrementally decodes one stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> list[Frame]:
        """Return the messages that ``data`` completes. Raises ``BadFrame``, after which the stream is unusable."""
        if self._buffer:  # usually empty: the data starts with a frame and need not be copied
            self._buffer += data
            data = self._buffer

        messages: list[Frame] = []
        start = 0
        size = len(data)
        while size - start >= HEADER_BYTES:
            length, checksum = _HEADER.unpack_from(data, start)
            if length > MAX_FRAME_BYTES:
                if data.startswith(TLS):
                    raise BadFrame("the peer uses TLS, but this node has no certificate: see peer_certificate")
                raise BadFrame(f"frame of {length} bytes is over the limit of {MAX_FRAME_BYTES}")
            end = start + HEADER_BYTES + length
            if size < end:
                break

            body = bytes(data[start + HEADER_BYTES : end])
            if crc32c(body) != checksum:
                raise BadFrame("frame has an invalid checksum")
            try:
                messages.append(_decoder.decode(body))
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:  # the last: nested too deeply
                raise BadFrame(f"frame is not a message of this version: {error}") from error
            start = end

        if data is self._buffer:
            del self._buffer[:start]
            assert len(self._buffer) < HEADER_BYTES + MAX_FRAME_BYTES, "less than one frame stays buffered"
        elif start < size:
            self._buffer += data[start:]
        return messages
