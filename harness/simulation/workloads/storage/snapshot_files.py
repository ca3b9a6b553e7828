"""Writes and reads snapshot files as their documented format says, and spoils them. Shares no code with the store."""

from __future__ import annotations

import struct
from random import Random

import msgspec

from impl.raft.messages import Base
from impl.runtime.checksum import crc32c, extend_crc32c

MAGIC = b"tgrtsnap"
PREFIX = struct.Struct(">II")  # length and CRC
COUNTS = struct.Struct(">QQ")  # blocks and bytes of the payload


def name_of(base: Base) -> str:
    return f"snapshot-{base.index:020}-{base.term:020}"


def encode(header: object, payload: bytes, block_bytes: int, *, miscount: int = 0) -> bytes:
    body = msgspec.msgpack.encode(header)
    crc = crc32c(body)
    parts = [MAGIC, PREFIX.pack(len(body), crc), body]
    offsets = range(0, len(payload), block_bytes)
    for offset in offsets:
        block = payload[offset : offset + block_bytes]
        crc = extend_crc32c(crc, block)
        parts += [PREFIX.pack(len(block), crc), block]
    counts = COUNTS.pack(len(offsets) + miscount, len(payload))
    return b"".join((*parts, PREFIX.pack(0, extend_crc32c(crc, counts)), counts))


def intact_bytes(content: bytes) -> int:
    """Return the end of the last header, block or footer before the first that is damaged or incomplete."""
    end = 0
    offset = len(MAGIC)
    crc = 0
    while content.startswith(MAGIC) and offset + PREFIX.size <= len(content):
        length, stored_crc = PREFIX.unpack_from(content, offset)
        start = offset + PREFIX.size
        offset = start + (length or COUNTS.size)
        crc = extend_crc32c(crc, content[start:offset])
        is_unreadable_header = not end and length < 8
        if offset > len(content) or crc != stored_crc or is_unreadable_header:
            break
        end = offset
    return end


def flipped(content: bytes, offset: int, random: Random) -> bytes:
    return content[:offset] + bytes([content[offset] ^ 1 << random.randrange(8)]) + content[offset + 1 :]


def spoiled(content: bytes, random: Random) -> bytes:
    """Return a file of any kind with a flipped bit, without its end, or with a byte too many."""
    offset = random.randrange(random.choice((16, len(content), len(content))))
    with_flip = flipped(content, offset, random)
    return random.choice((with_flip, with_flip, with_flip, content[: max(offset, 1)], content + b"?"))
