"""Snapshots for tests: of two bases, with blocks of 32 bytes (see ``small_blocks``), written and received."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.simulation.disk import SimulatedDisk
from impl.raft.messages import Base, Configuration, Member
from impl.storage import snapshot_file, snapshots
from impl.storage.identity import Identity
from impl.storage.snapshot_file import read_header
from impl.storage.snapshots import ReceiveProgress, SnapshotStore

DATA = Path("/d")
DIRECTORY = DATA / "snapshots"
IDENTITY = Identity("town", 1)
OTHER_NODE = Identity("town", 2, incarnation=77)

BASE = Base(10, 2, Configuration((Member(1),), (1,)), 3)
NEWER = Base(20, 3, Configuration((Member(1), Member(2)), (1, 2)), 11)

BLOCK_BYTES = 32
PAYLOAD = bytes(range(150))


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
    """The bytes of a snapshot file."""
    disk = new_disk()
    store = opened(disk)
    write(store, base, payload)
    newest = store.newest()
    assert newest is not None
    return disk.read_file(newest.path)


with pytest.MonkeyPatch.context() as patched:
    for module in (snapshots, snapshot_file):
        patched.setattr(module, "BLOCK_BYTES", BLOCK_BYTES)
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
