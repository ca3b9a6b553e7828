"""Damages and forges files. A ``place`` is any number, and selects one of the bits or bytes that can be hit."""

import msgspec
from hypothesis import strategies as st

from telegraft.harness.simulation.checks.stored_log import FRAME_HEADER, SEGMENT_PREAMBLE, padded
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c

FILE_DAMAGE = ("flip", "cut", "extra byte")
LOG_DAMAGE = (
    *("flip", "garbage", "zeros", "zeroed end", "cut", "cut after the frames", "missing bytes", "removal"),
    *("header flip", "header cut", "unreadable header", "unknown kind", "unreadable record"),
)

places = st.integers(0, 23) | st.integers(0, 2000)  # headers are hit more often


def overwritten(content, offset, data):
    return content[:offset] + data + content[offset + len(data) :]


def flipped(content, offset, place=0):
    return overwritten(content, offset, bytes([content[offset] ^ 1 << place // 3 % 8]))


def damaged_file(kind, content, place):
    offset = place % len(content)
    if kind == "flip":
        return flipped(content, offset, place)
    return content[: max(offset, 1)] if kind == "cut" else content + b"?"


def with_header(segment, header, version=formats.LOG_SEGMENT):
    """Return a segment with another header that has a correct checksum."""
    body = msgspec.msgpack.encode(header)
    padded_body = body.ljust(padded(len(body)), b"\0")
    crc = crc32c(SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), 0, 0)[:16] + padded_body)
    return overwritten(segment.content, 0, SEGMENT_PREAMBLE.pack(b"TELEGRFT", version, len(body), crc, 0) + padded_body)


def with_frame(segment, frame, *, field=None, body=b""):
    """Return a segment in which a frame has a correct checksum, but another ``body`` or ``field`` of its header."""
    names = ("magic", "kind", "length", "sequence", "previous_crc", "crc")
    header = dict(zip(names, FRAME_HEADER.unpack_from(segment.content, frame.offset), strict=True))
    body = body or segment.content[frame.offset + FRAME_HEADER.size :][: header["length"]]
    header["length"] = len(body)
    if field:
        header[field] ^= 2

    body = body.ljust(padded(len(body)), b"\0")
    header["crc"] = segment.header.frame_crc(FRAME_HEADER.pack(*header.values()) + body)
    return overwritten(segment.content, frame.offset, FRAME_HEADER.pack(*header.values()) + body)


def damaged_segment(kind, segment, frame, place):
    """Return a segment's content after damage to ``frame`` or to its header, or None if the file is lost."""
    content = segment.content
    data_end = len(content[: frame.end].rstrip(b"\0"))
    offset = frame.offset + place % (data_end - frame.offset)
    match kind:
        case "flip":
            return flipped(content, offset, place)
        case "garbage":
            return overwritten(content, offset, bytes(byte % 255 + 1 for byte in content[offset:data_end][:12]))
        case "zeros":
            return overwritten(content, offset, bytes(frame.end - offset))
        case "zeroed end":
            return content[:offset].ljust(len(content), b"\0")
        case "cut":
            return content[:offset]
        case "cut after the frames":
            return content[:-1][: segment.used_bytes + place]
        case "missing bytes":
            return content[: frame.offset] + content[frame.offset + 3 :] + bytes(3)
        case "header flip":
            return flipped(content, place % segment.header_end, place)
        case "header cut":
            return content[: place % segment.header_end]
        case "unreadable header":
            return with_header(segment, "?" if place % 2 else segment.header._replace(node_id=0))
        case "unknown kind":
            return with_frame(segment, frame, field="kind")
        case "unreadable record":
            return with_frame(segment, frame, body=b"?" * (data_end - frame.offset - FRAME_HEADER.size))
    assert kind == "removal"
    return None
