"""The format of the streams between nodes: frames of one message each.

Theory of operation
-------------------
A stream carries messages in one direction, from the node that dialled. It begins with a ``Hello``: source and target,
cluster, version of this format, the data directory of the source, and the directories of other nodes that it knows (see
``impl.storage.peer_pins``). A node that is not the target closes the stream. Each frame is
``length u32 | crc32c u32 | msgpack body``, integers big-endian. The length is checked before anything is allocated, the
checksum before anything is decoded: TCP's own checksum is weak, and a vote must not be forged by a broken network card.

Besides the messages of Raft, nodes pass clients' requests to the leader (``Forward``) and the outcome back
(``ForwardReply``). A forwarded request keeps the three outcomes apart: done, certainly not done, unknown.
"""

from __future__ import annotations

import struct
from typing import TypeAlias

import msgspec

from impl.raft.messages import Message, NodeId
from impl.runtime.checksum import crc32c
from impl.storage.peer_pins import Pin

WIRE_VERSION = 3

_HEADER = struct.Struct(">II")
HEADER_BYTES = _HEADER.size

MAX_FRAME_BYTES = 8 * 1024 * 1024
"""An append holds at most 512 KiB of payload beyond its first entry, a piece of a snapshot less than that, and a
command at most 64 KiB: a larger frame is damage."""


TLS = b"\x16\x03"
"""The first bytes of a TLS stream. Read as a frame, it is far too large."""


class Hello(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The first frame of every stream."""

    version: int
    cluster: str
    source: NodeId
    target: NodeId
    run_id: str  # of the sender's process: another at every start
    reply_to: str = ""  # host:port where the sender receives; for nodes that do not know it by their configuration
    incarnation: int = 0
    directory_id: str = ""
    pins: tuple[Pin, ...] = ()
    configuration_index: int = 0  # of the newest configuration that the sender knows to be committed; 0: as founded
    expects: int = 0  # the incarnation of the target in that configuration; 0: no member
    schema: int = 1  # the newest schema of commands that the sender knows
    has_program: bool = False  # whether the sender has a custom state machine
    has_accounts: bool = False  # as in the sender's identity file: see ``impl.storage.identity``


class Forward(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """A client's request on its way to the leader. ``request`` is unique within the run of the sender's process, and
    ``body`` means what ``kind`` says (``impl.node``)."""

    group: int
    source: NodeId
    target: NodeId
    run_id: str
    request: int
    kind: int
    body: bytes
    timeout_ms: int


class ForwardReply(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """``outcome`` is ``ok`` (then ``reply``), ``not-done`` (then ``reason``), ``unknown``, or ``overtaken``: the leader
    stepped down with the command in its log, and the next leader has to be asked."""

    group: int
    source: NodeId
    target: NodeId
    run_id: str  # of the process that asked
    request: int
    outcome: str
    reply: bytes = b""
    reason: str = ""
    detail: str = ""


WireMessage: TypeAlias = Message | Forward | ForwardReply


class BadFrame(ValueError):
    """The stream does not carry what this format allows; it has to be closed."""


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message | Hello | Forward | ForwardReply] = msgspec.msgpack.Decoder(
    Message | Hello | Forward | ForwardReply
)


def encode(message: WireMessage | Hello) -> bytes:
    """One frame. Raises ``BadFrame`` for a message that is too large to be sent."""
    body = _encoder.encode(message)
    if len(body) > MAX_FRAME_BYTES:
        raise BadFrame(f"{type(message).__name__} of {len(body)} bytes is over the limit of {MAX_FRAME_BYTES}")
    return _HEADER.pack(len(body), crc32c(body)) + body


class FrameReader:
    """Turns the bytes of one stream, in pieces of any size, into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> list[WireMessage | Hello]:
        """The messages that these bytes complete. Raises ``BadFrame``; the stream is then beyond repair."""
        if self._buffer:  # else, as nearly always, the data begins with a frame and is not copied
            self._buffer += data
            data = self._buffer
        messages: list[WireMessage | Hello] = []
        start, size = 0, len(data)
        while size - start >= HEADER_BYTES:
            length, checksum = _HEADER.unpack_from(data, start)
            if length > MAX_FRAME_BYTES:
                if data.startswith(TLS):
                    raise BadFrame("the peer speaks TLS, for which this node has no certificate: see peer_certificate")
                raise BadFrame(f"frame of {length} bytes is over the limit of {MAX_FRAME_BYTES}")
            end = start + HEADER_BYTES + length
            if size < end:
                break
            body = bytes(data[start + HEADER_BYTES : end])
            if crc32c(body) != checksum:
                raise BadFrame("frame fails its checksum")
            try:
                messages.append(_decoder.decode(body))
            except (msgspec.DecodeError, RecursionError) as error:  # the latter: nested too deeply
                raise BadFrame(f"frame is not a message of this version: {error}") from error
            start = end
        if data is self._buffer:
            del self._buffer[:start]
        elif start < size:
            self._buffer += data[start:]
        return messages
