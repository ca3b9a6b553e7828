"""Damages the files of a log."""

from __future__ import annotations

from random import Random

import msgspec

from harness.simulation.checks.stored_log import FRAME_HEADER, SEGMENT_PREAMBLE, Frame, Segment, padded
from harness.simulation.workloads.storage.snapshot_files import flipped
from impl.runtime import formats
from impl.runtime.checksum import crc32c

KINDS = (
    *("flip", "flip", "flip", "garbage", "zeros", "zeroed end", "cut", "cut", "missing bytes", "removal"),
    *("header flip", "header cut", "unreadable header", "unknown kind", "unreadable record"),
)


def with_header(segment: Segment, header: object, version: int = formats.LOG_SEGMENT) -> bytes:
    """Return a segment with another header that has a correct checksum."""
    body = msgspec.msgpack.encode(header)
    padded_body = body.ljust(padded(len(body)), b"\0")
    crc = crc32c(SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), 0, 0)[:16] + padded_body)
    forged = SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), crc, 0) + padded_body
    return forged + segment.content[len(forged) :]


def with_frame(segment: Segment, frame: Frame, *, field: int = 0, body: bytes = b"") -> bytes:
    """Return a segment in which a frame has a correct checksum, but another ``body`` or ``field`` of its header."""
    header = list(FRAME_HEADER.unpack_from(segment.content, frame.offset))
    body = body or segment.content[frame.offset + FRAME_HEADER.size :][: header[2]]
    header[2] = len(body)
    if field:
        header[field] ^= 2
    body = body.ljust(padded(len(body)), b"\0")
    header[-1] = segment.header.frame_crc(FRAME_HEADER.pack(*header) + body)
    return _overwritten(segment.content, frame.offset, FRAME_HEADER.pack(*header) + body)


def _overwritten(content: bytes, offset: int, data: bytes) -> bytes:
    return content[:offset] + data + content[offset + len(data) :]


def damaged(kind: str, segment: Segment, frame: Frame, random: Random) -> bytes | None:
    """Return a segment's content after damage of one of the ``KINDS``, to ``frame`` or to its header."""
    content = segment.content
    data_end = len(content[: frame.end].rstrip(b"\0"))
    offset = random.randrange(frame.offset, random.choice((frame.offset + FRAME_HEADER.size, data_end)))
    header_offset = random.randrange(random.choice((SEGMENT_PREAMBLE.size, segment.header_end)))
    match kind:
        case "flip":
            return flipped(content, offset, random)
        case "garbage":
            originals = content[offset : min(offset + random.choice((2, 12)), data_end)]
            return _overwritten(content, offset, bytes(byte % 255 + 1 for byte in originals))
        case "zeros":
            return _overwritten(content, offset, bytes(frame.end - offset))
        case "zeroed end":
            return content[: random.choice((offset, frame.offset))].ljust(len(content), b"\0")
        case "cut":
            return content[: random.choice((offset, frame.offset, segment.used_bytes, len(content) - 1))]
        case "missing bytes":
            return content[: frame.offset] + content[frame.offset + 3 :] + bytes(3)
        case "header flip":
            return flipped(content, header_offset, random)
        case "header cut":
            return content[:header_offset]
        case "unreadable header":
            return with_header(segment, random.choice(("?", segment.header._replace(node_id=0))))
        case "unknown kind":
            return with_frame(segment, frame, field=1)
        case "unreadable record":
            return with_frame(segment, frame, body=b"?" * (data_end - frame.offset - FRAME_HEADER.size))
    return None
