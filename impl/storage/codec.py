"""Encode and decode the log's segment headers, frames and records. Does no I/O.

A segment is a header followed by frames, each zero-padded to a multiple of 8 bytes. Integers are little-endian.

    segment header   magic 8s | format u32 | length u32 | crc u32 | zero u32 | body (msgpack array) | padding
    frame            magic 3s | kind u8 | length u32 | sequence u64 | previous crc u32 | crc u32 | body | padding

``length`` is the size of the body without padding. ``sequence`` numbers the frames across all segments,
from 1. Every CRC is CRC-32C.

A frame's CRC covers all its other bytes, including padding, and is seeded with the log's identity. A frame can thus be
validated on its own, and found after a damaged one. Frames are also chained: each contains its predecessor's CRC, which
exposes stale copies, misdirected writes and lost writes. A segment's first frame chains to the header, and the header
to the last frame of the previous segment.

The header stores the log's state at the start of the segment (hard state, base, last index and term), so older segments
can be removed. It also stores the preallocated, zero-filled size, to distinguish truncation from a torn write.

Future formats must keep the header's first 24 bytes and the range its CRC covers, so that every release can distinguish
a newer file from a damaged one.
"""

import re
import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c
from telegraft.impl.storage.identity import Identity

FORMAT_VERSION = formats.LOG_SEGMENT

SEGMENT_MAGIC = b"TELEGRFT"
FRAME_MAGIC = b"\xf5Tg"  # never part of UTF-8 text, and escaped in files, so nothing in a chat looks like a frame

RECORD = 1  # the only kind of frame so far

#: Frames start at multiples of this, so that no field of a header lies across two sectors and tears in itself.
ALIGNMENT_BYTES = 8

#: Bounds one append, and with it the memory for recovery and the length of a torn tail. The core's batches are far
#: smaller.
MAX_BODY_BYTES = 16 * 1024 * 1024

_SEGMENT_PREAMBLE = struct.Struct("<8sII")
_SEGMENT_CHECKSUM = struct.Struct("<II")
_FRAME_PREFIX = struct.Struct("<3sBIQI")
_CRC = struct.Struct("<I")

SEGMENT_PREAMBLE_BYTES = _SEGMENT_PREAMBLE.size + _SEGMENT_CHECKSUM.size
FRAME_HEADER_BYTES = _FRAME_PREFIX.size + _CRC.size
MAX_FRAME_BYTES = FRAME_HEADER_BYTES + MAX_BODY_BYTES

#: Most of the body is the base with the addresses of the members: room for hundreds.
MAX_SEGMENT_BODY_BYTES = 256 * 1024

assert FRAME_HEADER_BYTES % ALIGNMENT_BYTES == 0
assert SEGMENT_PREAMBLE_BYTES % ALIGNMENT_BYTES == 0
assert MAX_BODY_BYTES % ALIGNMENT_BYTES == 0


class InvalidEncoding(ValueError):
    """The bytes are not a valid frame or header; the message gives the reason."""


class UnsupportedFormat(Exception):
    """The segment header is intact but has format ``version``, which this release cannot read."""

    def __init__(self, version: int) -> None:
        super().__init__(f"format {version}")
        self.version = version


class RecordTooLarge(ValueError):
    """A record would not fit into one frame: the caller must split it into several."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__(
            f"a record of {size_bytes} bytes is more than the {MAX_BODY_BYTES} that one frame holds; append in parts"
        )
        self.size_bytes = size_bytes


class Record(msgspec.Struct, frozen=True, array_like=True):
    """The content of one atomic log append, applied in this order: new log start (``base``), term and vote, entries.

    ``drops`` is true if the log had no entry with the base's index and term, so all its entries were dropped.
    """

    hard_state: HardState | None
    entries: tuple[Entry, ...]
    base: Base | None = None
    drops: bool = False


class SegmentHeader(msgspec.Struct, frozen=True, array_like=True):
    """The header of a log segment file: the owning node, the segment's position, and the log's state at its start."""

    cluster: str
    node_id: int
    group: int
    incarnation: int
    first_sequence: int  # of its first frame; also in the name of the file
    previous_crc: int  # of the last frame before; 0 in the first segment
    hard_state: HardState
    base: Base | None  # None: the log has not been given one yet
    last_index: int  # of the log so far
    last_term: int
    size_bytes: int = 0  # of the file when it was made, at least; 0: unknown, written by an earlier release

    @property
    def identity(self) -> Identity:
        return Identity(self.cluster, self.node_id, self.group, self.incarnation)


class Frame(NamedTuple):
    """A decoded frame, which spans ``offset`` to ``end`` of the input, including padding."""

    kind: int
    sequence: int
    previous_crc: int
    crc: int
    offset: int
    end: int
    body: memoryview  # without padding


_encoder = msgspec.msgpack.Encoder()
_record_decoder = msgspec.msgpack.Decoder(Record)
_segment_header_decoder = msgspec.msgpack.Decoder(SegmentHeader)

_SEGMENT_NAME = re.compile(r"log-(\d{20})\.segment", re.ASCII)


def segment_name(first_sequence: int) -> str:
    """Return the file name of a segment. Names sort in log order."""
    return f"log-{first_sequence:020d}.segment"


def first_sequence_of(name: str) -> int | None:
    """Return the sequence number of a log segment's first frame, from its file name; None for other file names."""
    match = _SEGMENT_NAME.fullmatch(name)
    return int(match[1]) if match else None


# Segment headers


def encode_segment_header(header: SegmentHeader, *, version: int = FORMAT_VERSION) -> tuple[bytes, int]:
    """Return the encoded segment header and its CRC, which the segment's first frame stores as its predecessor's."""
    body = _encoder.encode(header)
    preamble = _SEGMENT_PREAMBLE.pack(SEGMENT_MAGIC, version, len(body))
    padded_body = body + bytes(-len(body) % ALIGNMENT_BYTES)
    crc = crc32c(preamble + padded_body)
    return preamble + _SEGMENT_CHECKSUM.pack(crc, 0) + padded_body, crc


def decode_segment_header(data: bytes) -> tuple[SegmentHeader, int, int]:
    """Return the header at the start of ``data``, its size and its CRC. Raises ``InvalidEncoding``,
    ``UnsupportedFormat``."""
    if len(data) < SEGMENT_PREAMBLE_BYTES:
        raise InvalidEncoding("the header is not complete")
    magic, version, length = _SEGMENT_PREAMBLE.unpack_from(data)
    crc, zero = _SEGMENT_CHECKSUM.unpack_from(data, _SEGMENT_PREAMBLE.size)
    if magic != SEGMENT_MAGIC:
        raise InvalidEncoding("it lacks the magic number of a segment")
    if length > MAX_SEGMENT_BODY_BYTES:
        raise InvalidEncoding(f"the header claims to be {length} bytes long")
    end = SEGMENT_PREAMBLE_BYTES + length + -length % ALIGNMENT_BYTES
    if len(data) < end:
        raise InvalidEncoding("the header is not complete")
    if crc32c(data[: _SEGMENT_PREAMBLE.size] + data[SEGMENT_PREAMBLE_BYTES:end]) != crc:
        raise InvalidEncoding("the header does not match its checksum")
    if version != FORMAT_VERSION:
        raise UnsupportedFormat(version)
    if zero != 0:
        raise InvalidEncoding("the reserved bytes of the header are not zero")
    try:
        header = _segment_header_decoder.decode(data[SEGMENT_PREAMBLE_BYTES : SEGMENT_PREAMBLE_BYTES + length])
        _ = header.identity
    except ValueError as error:
        raise InvalidEncoding(f"the header cannot be read: {error}") from error
    return header, end, crc


# Frames


def frame_seed(identity: Identity) -> int:
    """Return the initial value for this log's frame CRCs, so that a frame from another log fails its CRC check."""
    return crc32c(_encoder.encode((identity.cluster, identity.node_id, identity.group, identity.incarnation)))


def frame_bytes(body_bytes: int) -> int:
    """Return the size of the frame for a body of the given size."""
    return FRAME_HEADER_BYTES + body_bytes + -body_bytes % ALIGNMENT_BYTES


def encode_frame(seed: int, sequence: int, previous_crc: int, body: bytes, *, kind: int = RECORD) -> tuple[bytes, int]:
    """Return the padded frame and its CRC. Raises ``RecordTooLarge``."""
    if len(body) > MAX_BODY_BYTES:
        raise RecordTooLarge(len(body))
    prefix = _FRAME_PREFIX.pack(FRAME_MAGIC, kind, len(body), sequence, previous_crc)
    padding = bytes(-len(body) % ALIGNMENT_BYTES)
    crc = extend_crc32c(extend_crc32c(extend_crc32c(seed, prefix), body), padding)
    return b"".join((prefix, _CRC.pack(crc), body, padding)), crc


def decode_frame(seed: int, data: bytes, offset: int) -> Frame:
    """Decode the log frame at ``offset``, without checking it against the previous one. Raises ``InvalidEncoding``."""
    if len(data) - offset < FRAME_HEADER_BYTES:
        raise InvalidEncoding("a frame is truncated in its header")
    magic, kind, length, sequence, previous_crc = _FRAME_PREFIX.unpack_from(data, offset)
    if magic != FRAME_MAGIC:
        raise InvalidEncoding("no frame begins there")
    if length > MAX_BODY_BYTES:
        raise InvalidEncoding(f"a frame claims a body of {length} bytes")
    body_offset = offset + FRAME_HEADER_BYTES
    end = body_offset + length + -length % ALIGNMENT_BYTES
    if end > len(data):
        raise InvalidEncoding("a frame is truncated in its body")
    (crc,) = _CRC.unpack_from(data, offset + _FRAME_PREFIX.size)
    prefix_crc = extend_crc32c(seed, data[offset : offset + _FRAME_PREFIX.size])
    padded_body = data[body_offset:end]  # the only copy; recovery passes every byte of the log through here
    if extend_crc32c(prefix_crc, padded_body) != crc:
        raise InvalidEncoding("a frame does not match its checksum")
    return Frame(kind, sequence, previous_crc, crc, offset, end, memoryview(padded_body)[:length])


def claimed_length_and_crc(header: bytes) -> tuple[int, int]:
    """Return the body's length and the CRC from a frame's header, without checking them."""
    return _FRAME_PREFIX.unpack_from(header)[2], _CRC.unpack_from(header, _FRAME_PREFIX.size)[0]


def find_frame(seed: int, data: bytes, start: int, first_sequence: int) -> Frame | None:
    """Return the first valid frame from ``start`` on with a sequence number of at least ``first_sequence``.

    Unaligned offsets are checked too, since bytes may have been lost or inserted. Lower sequence numbers are skipped,
    since the payload of a torn frame may contain old frames of this log.
    """
    # The frames in between take space, which bounds the sequence number.
    last_sequence = first_sequence + (len(data) - start) // FRAME_HEADER_BYTES
    offset = data.find(FRAME_MAGIC, start)
    while offset != -1:
        if len(data) - offset >= FRAME_HEADER_BYTES:
            sequence = _FRAME_PREFIX.unpack_from(data, offset)[3]
            if first_sequence <= sequence <= last_sequence:
                with suppress(InvalidEncoding):
                    return decode_frame(seed, data, offset)
        offset = data.find(FRAME_MAGIC, offset + 1)
    return None


# Records


def encode_record(
    hard_state: HardState | None, entries: Sequence[Entry], base: Base | None = None, *, drops: bool = False
) -> bytes:
    """Encode a ``Record`` as a msgpack array, the body of a ``RECORD`` frame."""
    return _encoder.encode((hard_state, entries, base, drops))


def decode_record(body: bytes | memoryview) -> Record:
    """Decode the body of a ``RECORD`` frame. Raises ``ValueError``."""
    return _record_decoder.decode(body)
