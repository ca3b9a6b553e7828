"""Encode snapshot files, and verify them on every read.

    header  = magic (8 bytes) | length (4, big-endian, of the body) | CRC32C of the body (4) | body, a ``Header``
    block   = length (4, not 0) | CRC32C (4) | data
    footer  = 0 (4) | CRC32C (4) | number of blocks (8) | length of the payload (8)

Each block's CRC continues from the previous block's, or the header's, so an intact block in the wrong place is
detected.
"""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import FormatTooNew, SnapshotDamaged

MAGIC = b"tgrtsnap"
SNAPSHOT_FORMAT = formats.SNAPSHOT_FILE

BLOCK_BYTES = 256 * 1024
"""Payload of one block: the part of a snapshot that is held in memory at a time."""

MAX_HEADER_BYTES = 1024 * 1024
"""The configuration of the largest cluster is much shorter; a greater length means corruption."""

PREFIX_BYTES = 8
FOOTER_BYTES = PREFIX_BYTES + 16


class Header(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot file's header: its format, its cluster and Raft group, and the last log entry that it covers."""

    format: int
    cluster: str
    group: int
    base: Base
    has_accounts: bool = False  # unused; it holds the position of a flag that earlier releases set
    is_lossless: bool = False  # likewise


_encoder = msgspec.msgpack.Encoder()
_header_decoder = msgspec.msgpack.Decoder(Header)


class Encoder:
    """Encodes one snapshot file: call ``header``, then ``block`` repeatedly, then ``footer``."""

    def __init__(self) -> None:
        self._crc = 0
        self._blocks = self._payload_bytes = 0

    def header(self, header: Header) -> bytes:
        # Unset flags at the end are left out. Nodes compare their snapshots byte for byte, also with earlier releases.
        fields = [*msgspec.structs.astuple(header)]
        while fields[-1] is False:
            fields.pop()
        body = _encoder.encode(fields)
        self._crc = crc32c(body)
        return MAGIC + len(body).to_bytes(4, "big") + self._crc.to_bytes(4, "big") + body

    def block(self, data: bytes) -> bytes:
        """Encode a block of 1 to ``BLOCK_BYTES`` bytes."""
        assert 0 < len(data) <= BLOCK_BYTES, "a reader takes no block for the footer or for damage"
        self._crc = extend_crc32c(self._crc, data)
        self._blocks += 1
        self._payload_bytes += len(data)
        return len(data).to_bytes(4, "big") + self._crc.to_bytes(4, "big") + data

    def footer(self) -> bytes:
        counts = self._blocks.to_bytes(8, "big") + self._payload_bytes.to_bytes(8, "big")
        return bytes(4) + extend_crc32c(self._crc, counts).to_bytes(4, "big") + counts


def read_header(disk: Disk, path: Path) -> tuple[Header, int]:
    """Return the header and its end offset. Raises ``SnapshotDamaged``, ``FormatTooNew``, ``OSError``."""
    start = disk.read_at(path, 0, len(MAGIC) + PREFIX_BYTES)
    length = int.from_bytes(start[8:12], "big")
    if start[:8] != MAGIC or len(start) < len(MAGIC) + PREFIX_BYTES or length > MAX_HEADER_BYTES:
        raise SnapshotDamaged(path, 0, "it does not begin like a snapshot")
    body = disk.read_at(path, len(start), length)
    if len(body) < length or crc32c(body) != int.from_bytes(start[12:16], "big"):
        raise SnapshotDamaged(path, len(start), "its header fails its checksum")
    try:
        found = msgspec.msgpack.decode(body)[0]
        if isinstance(found, int) and found > SNAPSHOT_FORMAT:
            raise FormatTooNew(path, found, SNAPSHOT_FORMAT)
        return _header_decoder.decode(body), len(start) + length
    except (msgspec.MsgspecError, LookupError, TypeError) as error:
        raise SnapshotDamaged(path, len(start), f"its header cannot be read: {error}") from error


def intact_bytes(disk: Disk, path: Path) -> int:
    """Return the length of the file's intact prefix, in whole blocks. Raises ``OSError``, ``FormatTooNew``."""
    try:
        _, whole = read_header(disk, path)
        for block in payload(disk, path):
            whole += PREFIX_BYTES + len(block)
        return whole + FOOTER_BYTES
    except SnapshotDamaged as damage:
        return damage.offset if damage.offset > len(MAGIC) + PREFIX_BYTES else 0


def verify_snapshot(disk: Disk, path: Path) -> None:
    """Verify the checksums of a whole snapshot file. Raises ``SnapshotDamaged``, ``FormatTooNew`` or ``OSError``."""
    for _ in payload(disk, path):
        pass


def payload(disk: Disk, path: Path) -> Iterator[bytes]:
    """Yield the verified payload blocks. Raises ``SnapshotDamaged``, which names the block, and ``OSError``."""
    _, offset = read_header(disk, path)
    start = disk.read_at(path, 0, len(MAGIC) + PREFIX_BYTES)
    crc = int.from_bytes(start[12:16], "big")
    blocks = payload_bytes = 0
    while True:
        prefix = disk.read_at(path, offset, PREFIX_BYTES)
        length = int.from_bytes(prefix[:4], "big")
        stored_crc = int.from_bytes(prefix[4:], "big")
        if len(prefix) < PREFIX_BYTES or length > BLOCK_BYTES:
            raise SnapshotDamaged(path, offset, f"block {blocks + 1} is truncated or has an invalid length")
        data = disk.read_at(path, offset + PREFIX_BYTES, length or 16)
        crc = extend_crc32c(crc, data)
        if len(data) < (length or 16) or crc != stored_crc:
            raise SnapshotDamaged(path, offset, f"block {blocks + 1} fails its checksum")
        offset += PREFIX_BYTES + len(data)
        if length == 0:
            break
        blocks += 1
        payload_bytes += length
        yield data
    if (int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big")) != (blocks, payload_bytes):
        raise SnapshotDamaged(path, offset, "its footer does not match its blocks")
    if disk.file_size(path) != offset:
        raise SnapshotDamaged(path, offset, "it has data after its footer")
