"""Caching and durability in the snapshot store."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from harness.simulation.disk import SimulatedDisk
from impl.runtime.checksum import crc32c
from impl.storage import snapshot_file, snapshots
from impl.storage.errors import DiskFull, FormatTooNew, SnapshotDamaged, SnapshotMissing
from impl.storage.snapshots import ReceiveProgress, SnapshotStoreStatistics
from impl.storage.tests.snapshot_files import (
    BASE,
    BLOCK_BYTES,
    DATA,
    DIRECTORY,
    NAME,
    NEWER,
    WHOLE,
    blocks_begin,
    new_disk,
    opened,
    payload_of,
    placed,
    receive,
    write,
)


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (snapshots, snapshot_file):
        monkeypatch.setattr(module, "BLOCK_BYTES", BLOCK_BYTES)


def bytes_read(disk: SimulatedDisk, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the chunks that are read from now on."""
    sizes, read_at = [], disk.read_at

    def counted(path: Path, offset: int, size_bytes: int) -> bytes:
        sizes.append(size_bytes)
        return read_at(path, offset, size_bytes)

    monkeypatch.setattr(disk, "read_at", counted)
    return sizes


def test_a_snapshot_is_checked_before_its_first_chunk_and_then_only_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    store = opened(disk := new_disk())
    write(store)
    sizes = bytes_read(disk, monkeypatch)
    store.read(BASE, 0, 10)
    assert sum(sizes) > len(WHOLE)
    sizes.clear()
    store.read(BASE, 10, 10)
    assert sizes == [10]
    store.read(BASE, 0, 10, reverify=True)
    assert sum(sizes) > len(WHOLE)


@pytest.mark.parametrize("replaced", ["taken", "removed"])
def test_another_file_of_the_same_name_is_checked_again(replaced: str) -> None:
    store = opened(disk := new_disk())
    write(store)
    store.read(BASE, 0, 10)
    if replaced == "taken":
        write(store)
    else:
        store.retain(BASE.index + 1)
        placed(disk, NAME, WHOLE)
    disk.flip_bit(DIRECTORY / NAME, len(WHOLE) - 1, 0)
    with pytest.raises(SnapshotMissing, match=r"it was damaged at byte \d+ \(.*checksum.*\.damaged"):
        store.read(BASE, 0, 10)


def test_a_snapshot_that_rots_during_a_transfer_is_set_aside_when_the_next_one_begins() -> None:
    store = opened(disk := new_disk())
    write(store)
    store.read(BASE, 0, 10)
    disk.flip_bit(DIRECTORY / NAME, len(WHOLE) - 1, 0)
    assert store.read(BASE, 10, 10)[0] == WHOLE[10:20]
    with pytest.raises(SnapshotMissing):
        store.read(BASE, 0, 10, reverify=True)
    for _ in range(2):
        with pytest.raises(SnapshotMissing):
            store.read(BASE, 0, 10)
    assert store.statistics() == SnapshotStoreStatistics(written=1, received=0, started_over=0, set_aside=1)
    assert {opened(disk.crash(Random(seed))).newest() for seed in range(20)} == {None}


def test_a_removed_snapshot_can_be_received_again() -> None:
    store = opened(new_disk())
    for number in (1, 2):
        assert store.received(BASE) == 0
        assert receive(store).complete
        assert store.received(BASE) == len(WHOLE)
        assert store.statistics().received == number
        store.retain(BASE.index + 1)


def test_an_empty_chunk_changes_nothing() -> None:
    store = opened(disk := new_disk())
    assert store.store(BASE, 0, b"", len(WHOLE)) == ReceiveProgress(0, complete=False)
    assert "snapshots" not in disk.list_directory(DATA)


def test_chunks_have_a_greatest_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "MAX_CHUNK_BYTES", 50)
    store = opened(new_disk())
    write(store)
    assert store.read(BASE, 0, 1000) == (WHOLE[:50], len(WHOLE))
    assert opened(new_disk()).store(BASE, 0, WHOLE[:50], len(WHOLE)).bytes == 50


def test_a_long_snapshot_is_synced_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log waits for each sync of the disk."""
    monkeypatch.setattr(snapshots, "SYNC_BYTES", 100)
    written, parts = 0, []

    def observe(_number: int, operation: str, path: Path) -> None:
        nonlocal written
        if operation == "sync":
            size_bytes = disk.file_size(path)
            parts.append(size_bytes - written)
            written = size_bytes

    disk = new_disk()
    disk.observe = observe
    write(opened(disk), payload=bytes(1000))
    assert written == disk.file_size(DIRECTORY / NAME)
    assert len(parts) > 10
    assert all(100 <= part < 100 + 2 * BLOCK_BYTES for part in parts[:-1])


def test_the_name_of_a_snapshot_is_durable_before_anything_relies_on_it() -> None:
    """The process that renamed it was killed before it synced the directory."""
    disk = new_disk()
    path = placed(disk, NAME, WHOLE)
    disk.open_file(path).sync()
    newest = opened(disk).newest()
    assert newest is not None
    assert {opened(disk.crash(Random(seed))).newest() for seed in range(30)} == {newest}


def test_a_file_under_the_name_of_another_snapshot_is_not_used() -> None:
    disk = new_disk()
    placed(disk, "snapshot-00000000000000000020-00000000000000000003", WHOLE)
    with pytest.raises(SnapshotDamaged, match="its header names a different last entry"):
        payload_of(opened(disk), NEWER)


def test_unrelated_files_are_kept() -> None:
    store = opened(disk := new_disk())
    placed(disk, "notes.txt", b"")
    write(store)
    store.retain(BASE.index + 1)
    assert disk.list_directory(DIRECTORY) == ["notes.txt"]
    assert store.newest() is None


def test_a_snapshot_of_a_later_release_is_refused_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as later:
        later.setattr(snapshots, "SNAPSHOT_FORMAT", 2)
        write(opened(disk := new_disk()))
    with pytest.raises(FormatTooNew, match=f"{NAME} is in format 2, this release reads formats up to 1"):
        opened(disk).newest()


def test_a_chunk_that_finds_no_space_leaves_no_part_of_it() -> None:
    store = opened(disk := new_disk())
    store.store(BASE, 0, WHOLE[:30], len(WHOLE))
    disk.capacity_bytes = disk.used_bytes + 10
    with pytest.raises(DiskFull):
        store.store(BASE, 30, WHOLE[30:80], len(WHOLE))
    assert disk.read_file(DIRECTORY / f"{NAME}.part") == WHOLE[:30]


@pytest.mark.parametrize("body", [b"\xc1", b"\x90", b"\x05", b"\x92\x01\xa4town"])
def test_an_intact_header_without_content_is_damage(body: bytes) -> None:
    disk = new_disk()
    placed(disk, NAME, snapshot_file.MAGIC + len(body).to_bytes(4, "big") + crc32c(body).to_bytes(4, "big") + body)
    with pytest.raises(SnapshotDamaged, match="its header cannot be read"):
        opened(disk).newest()


def test_a_part_with_a_damaged_header_is_received_from_its_beginning() -> None:
    for offset in range(blocks_begin()):
        disk = new_disk()
        disk.flip_bit(placed(disk, f"{NAME}.part", WHOLE[:100]), offset, 0)
        store = opened(disk)
        assert store.received(BASE) == 0
        assert receive(store).complete
        assert store.statistics().started_over == 0
