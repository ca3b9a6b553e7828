"""Exports the chat state as a snapshot while entries are being applied, and builds a database from a snapshot.

*Format.* A snapshot is a header, the rows of each logical table in order, and a footer::

    block   = length (4 bytes, little-endian, of the body) | CRC32C of length and body (4) | body
    body    = kind (1 byte) | content
    header  = Header: cluster and group of the state, and the progress row
    rows    = number of the table (1 byte) | a msgpack array of rows
    footer  = Footer: the row count of each table, and the digest of the logical state

Every replica writes the same bytes for the same index, and neither side holds more than one block in memory. The block
checksums are written only for nodes of release 0.1.0, which verify them; the enclosing file
(``impl.storage.snapshot_file``) detects corruption. A release reads earlier format versions and refuses later ones.

*Export.* ``StateSnapshot`` holds a read transaction on a second connection, so the writer never waits, but the -wal
file grows until the snapshot is closed. If it grows too large, the state machine abandons the snapshot. An in-memory
database is copied instead.

*Import.* ``prepare_state`` builds a new database next to the old one, with all constraints, compares the digest of its
tables with the footer, and syncs it. ``place_database`` then renames it into place. The next attempt or node start
removes what a crash leaves behind.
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
"""The format of a state that has rows in ``FORMAT_2_TABLES``.

Raise it when a table or a column is added. Format 1, which no release wrote, is refused because it measures log time
differently.
"""

BLOCK_BYTES: Final = 256 * 1024
"""The size at which a block of rows ends."""

MAX_BODY_BYTES: Final = 64 * 1024 * 1024
"""The greatest valid block length. A body exceeds ``BLOCK_BYTES`` by at most a few dozen rows."""

HEADER, ROWS, FOOTER = 1, 2, 3

_PREFIX: Final = struct.Struct("<II")
_LENGTH: Final = struct.Struct("<I")
_ARRAY: Final = struct.Struct(">BI")
_ARRAY_32: Final = 0xDD
"""The msgpack type byte of an array with a 32-bit length."""


class SnapshotUnusable(Exception):
    """A snapshot cannot be imported. The current state is unchanged."""


class Header(msgspec.Struct, frozen=True, array_like=True):
    """The first block: the cluster, the Raft group and the progress row. A new field goes last and has a default."""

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
    """The last block: the row count of each table, and the digest of the logical state in hex."""

    rows: tuple[int, ...]
    digest: str


class Block(NamedTuple):
    """A block read from a snapshot. ``place`` identifies it in error messages."""

    place: str
    kind: int
    content: memoryview


_encoder = msgspec.msgpack.Encoder()
_header_decoder = msgspec.msgpack.Decoder(Header)
_footer_decoder = msgspec.msgpack.Decoder(Footer)
_any_decoder = msgspec.msgpack.Decoder(list[object])


def encode_block(kind: int, *content: bytes | memoryview) -> bytes:
    """Encode a block with its length and checksum."""
    body = b"".join((bytes((kind,)), *content))
    if len(body) > MAX_BODY_BYTES:
        raise ValueError(f"a block of {len(body)} bytes cannot be read again: blocks have up to {MAX_BODY_BYTES}")
    checksum = extend_crc32c(crc32c(_LENGTH.pack(len(body))), body)
    return b"".join((_PREFIX.pack(len(body), checksum), body))


def encode_header(header: Header) -> bytes:
    return encode_block(HEADER, _encoder.encode(header))


def encode_rows_block(table: int, count: int, data: bytes | memoryview) -> bytes:
    """Encode a block of ``count`` rows of the table with this number, given their concatenated encodings."""
    return encode_block(ROWS, bytes((table,)), _ARRAY.pack(_ARRAY_32, count), data)


def encode_footer(footer: Footer) -> bytes:
    return encode_block(FOOTER, _encoder.encode(footer))


def decode_header(block: Block) -> Header:
    """Decode the header. Raises ``SnapshotUnusable`` for another kind of block or an unsupported format."""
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
    """Decode the footer. Raises ``SnapshotUnusable``."""
    try:
        return _footer_decoder.decode(block.content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotUnusable(f"the footer in {block.place} cannot be read: {error}") from error


def read_blocks(pieces: Iterable[bytes]) -> Iterator[Block]:
    """Yield the blocks of a stream that arrives in pieces of any size. Raises ``SnapshotUnusable``."""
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
