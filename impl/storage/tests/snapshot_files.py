"""Sample snapshots, and an encoder and a decoder of their format that share no code with the store."""

import struct
from pathlib import Path

import msgspec

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.raft.messages import Base, Configuration, Member
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.snapshot_file import read_header
from telegraft.impl.storage.snapshots import ReceiveProgress, SnapshotStore

DATA = Path("/d")
DIRECTORY = DATA / "snapshots"
IDENTITY = Identity("town", 1)
OTHER_NODE = Identity("town", 2, incarnation=77)

BASE = Base(10, 2, Configuration((Member(1),), (1,)), 3)
NEWER = Base(20, 3, Configuration((Member(1), Member(2)), (1, 2)), 11)

BLOCK_BYTES = 32
PAYLOAD = bytes(range(150))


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


def new_disk(**arguments: int) -> SimulatedDisk:
    disk = SimulatedDisk(**arguments)
    disk.make_directory(DATA)
    disk.sync_directory(Path("/"))
    return disk


def opened(disk: SimulatedDisk, identity: Identity = IDENTITY) -> SnapshotStore:
    return SnapshotStore(disk, DIRECTORY, identity)


def write(store: SnapshotStore, base: Base = BASE, payload: bytes = PAYLOAD) -> None:
    writer = store.create(base)
    for start in range(0, len(payload), 40):
        writer.write(payload[start : start + 40])
    writer.finish()


def content(base: Base = BASE, payload: bytes = PAYLOAD) -> bytes:
    return encode([formats.SNAPSHOT_FILE, IDENTITY.cluster, IDENTITY.group, base], payload, BLOCK_BYTES)


WHOLE = content()
NAME = "snapshot-00000000000000000010-00000000000000000002"


def blocks_begin() -> int:
    """Where the header of ``WHOLE`` ends."""
    disk = new_disk()
    disk.open_file(DATA / NAME, create=True).write(0, WHOLE)
    return read_header(disk, DATA / NAME)[1]


def placed(disk: SimulatedDisk, name: str, file: bytes) -> Path:
    """A file in the directory of snapshots, from before the start."""
    if "snapshots" not in disk.list_directory(DATA):
        disk.make_directory(DIRECTORY)
    disk.open_file(DIRECTORY / name, create=True).write(0, file)
    return DIRECTORY / name


def receive(store: SnapshotStore, base: Base = BASE, whole: bytes = WHOLE, piece_bytes: int = 50) -> ReceiveProgress:
    """All of it, from where it stands, as a leader would send it."""
    so_far = store.store(base, 0, whole[:piece_bytes], len(whole))
    for _ in range(100):
        if so_far.complete:
            return so_far
        so_far = store.store(base, so_far.bytes, whole[so_far.bytes : so_far.bytes + piece_bytes], len(whole))
    raise AssertionError("it does not end")


def payload_of(store: SnapshotStore, base: Base = BASE) -> bytes:
    return b"".join(store.open(base))
