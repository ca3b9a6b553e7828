"""A snapshot of the chat state as a stream of bytes: self-delimiting blocks, and their contents.

Theory of operation
-------------------
The stream is a header, the rows of each logical table in order, and a footer::

    block   = length (4 bytes, little-endian, of the body) | CRC32C of length and body (4) | body
    body    = kind (1 byte) | content
    header  = Header: cluster and group of the state, and the progress row
    rows    = number of the table (1 byte) | a msgpack array of rows
    footer  = Footer: how many rows each table has, and the digest of the logical state

All of it follows from the logical state and from the name of the cluster: every replica that exports the state at one
index writes the same bytes. Blocks are about ``BLOCK_BYTES`` long, so neither side holds more than one in memory, and a
reader may be given the stream in pieces of any size.

*Damage* is found by the checksums of the file that the stream is stored in (``impl.storage.snapshot_file``). Those in
the stream are not read here: they are written for nodes of release 0.1.0 in the same group, which check them. The
digest shows that the imported state as a whole is the exported one. The format has a version of its own: a later
release reads earlier versions, an earlier release refuses later ones.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from impl.runtime.checksum import crc32c, extend_crc32c

MAGIC: Final = "telegraft chat state"

SNAPSHOT_FORMAT: Final = 2

LATEST_FORMAT: Final = 3
"""The same with further tables, for a state that has rows in them.

Raise it when a table or a column is added; readers keep reading the earlier formats. Only format 1, which no release
has written, is refused: it measures log time differently, so replicas would differ."""

BLOCK_BYTES: Final = 256 * 1024
"""A block of rows ends as soon as it has this size."""

MAX_BODY_BYTES: Final = 64 * 1024 * 1024
"""A length beyond this is damage: a body has at most ``BLOCK_BYTES`` and a few dozen of the longest rows more."""

HEADER, ROWS, FOOTER = 1, 2, 3

_PREFIX: Final = struct.Struct("<II")
_LENGTH: Final = struct.Struct("<I")
_ARRAY: Final = struct.Struct(">BI")
_ARRAY_32: Final = 0xDD
"""msgpack: an array whose length is given in 32 bits."""


class SnapshotUnusable(Exception):
    """A snapshot cannot be imported; the message says why. The present state is untouched."""


class Header(msgspec.Struct, frozen=True, array_like=True):
    """Cluster and group of the state, and the progress row. New fields go to the end, with a default."""

    magic: str
    format: int
    cluster: str
    group: int
    applied_index: int
    applied_term: int
    last_id: int
    time_ms: int
    users: int
    stamp_ms: int


class Footer(msgspec.Struct, frozen=True, array_like=True):
    """``rows``: the number of rows in each table, in order. ``digest``: that of the logical state, in hex."""

    rows: tuple[int, ...]
    digest: str


class Block(NamedTuple):
    """One block that was read; ``place`` names it in error messages."""

    place: str
    kind: int
    content: memoryview


_encoder = msgspec.msgpack.Encoder()
_header_decoder = msgspec.msgpack.Decoder(Header)
_footer_decoder = msgspec.msgpack.Decoder(Footer)
_any_decoder = msgspec.msgpack.Decoder(list[object])


def encode_block(kind: int, *content: bytes | memoryview) -> bytes:
    """One block, ready to be written."""
    body = b"".join((bytes((kind,)), *content))
    if len(body) > MAX_BODY_BYTES:
        raise ValueError(f"a block of {len(body)} bytes cannot be read again: blocks have up to {MAX_BODY_BYTES}")
    checksum = extend_crc32c(crc32c(_LENGTH.pack(len(body))), body)
    return b"".join((_PREFIX.pack(len(body), checksum), body))


def encode_header(header: Header) -> bytes:
    return encode_block(HEADER, _encoder.encode(header))


def encode_rows_block(table: int, count: int, data: bytes | memoryview) -> bytes:
    """``count`` rows of the table with this number, their encodings one behind the other."""
    return encode_block(ROWS, bytes((table,)), _ARRAY.pack(_ARRAY_32, count), data)


def encode_footer(footer: Footer) -> bytes:
    return encode_block(FOOTER, _encoder.encode(footer))


def decode_header(block: Block) -> Header:
    """Raises ``SnapshotUnusable`` for a block that is no header, or one of a later format."""
    try:
        fields = _any_decoder.decode(block.content) if block.kind == HEADER else []
    except (msgspec.MsgspecError, UnicodeDecodeError):
        fields = []
    if fields[:1] != [MAGIC]:
        raise SnapshotUnusable(f"{block.place} is not the beginning of a snapshot of the chat state")
    if fields[1:2] not in ([SNAPSHOT_FORMAT], [LATEST_FORMAT]):
        raise SnapshotUnusable(
            f"the snapshot has format {fields[1] if len(fields) > 1 else 'none'}, this release reads the formats "
            f"{SNAPSHOT_FORMAT} and {LATEST_FORMAT}: run the release that wrote it, or a newer one"
        )
    try:
        return _header_decoder.decode(block.content)
    except msgspec.MsgspecError as error:
        raise SnapshotUnusable(f"the header in {block.place} cannot be read: {error}") from error


def decode_footer(block: Block) -> Footer:
    """Raises ``SnapshotUnusable``."""
    try:
        return _footer_decoder.decode(block.content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotUnusable(f"the footer in {block.place} cannot be read: {error}") from error


def read_blocks(pieces: Iterable[bytes]) -> Iterator[Block]:
    """The blocks in a stream that comes in pieces of any size. Raises ``SnapshotUnusable``."""
    buffer = bytearray()
    number = 1
    for piece in pieces:
        buffer += piece
        while len(buffer) >= _PREFIX.size:
            length, _ = _PREFIX.unpack_from(buffer)
            if not 1 <= length <= MAX_BODY_BYTES:
                raise SnapshotUnusable(f"block {number} of the snapshot has the length {length}: fetch it again")
            end = _PREFIX.size + length
            if len(buffer) < end:
                break
            body = bytes(memoryview(buffer)[_PREFIX.size : end])
            del buffer[:end]
            yield Block(f"block {number}", body[0], memoryview(body)[1:])
            number += 1
    if buffer:
        raise SnapshotUnusable(f"the snapshot ends within block {number}: fetch it again, or take an older one")
