"""Snapshots on the simulated disk: atomic creation, corruption detection and chunked transfer."""

from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage import snapshot_file, snapshots
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DiskFull, SnapshotDamaged, SnapshotMissing
from telegraft.impl.storage.snapshot_file import FOOTER_BYTES, PREFIX_BYTES
from telegraft.impl.storage.snapshots import ReceiveProgress, SnapshotStore
from telegraft.impl.storage.tests.snapshot_files import (
    BASE,
    BLOCK_BYTES,
    DATA,
    DIRECTORY,
    IDENTITY,
    NAME,
    NEWER,
    OTHER_NODE,
    PAYLOAD,
    WHOLE,
    blocks_begin,
    content,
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


@pytest.mark.long
def test_snapshots_work_on_a_real_disk(tmp_path: Path) -> None:
    store = SnapshotStore(RealDisk(), tmp_path / "snapshots", IDENTITY)
    payload = Random(1).randbytes(30_000)
    writer = store.create(BASE)
    writer.write(payload)
    snapshot = writer.finish()
    other = SnapshotStore(RealDisk(), tmp_path / "received", OTHER_NODE)
    offset, complete = 0, False
    while not complete:
        data, total = store.read(BASE, offset, 10_000)
        so_far = other.store(BASE, offset, data, total)
        offset, complete = so_far.bytes, so_far.complete
    assert offset == snapshot.size_bytes
    assert b"".join(other.open(BASE)) == payload
    assert other.statistics().received == store.statistics().written == 1


def test_a_snapshot_that_is_being_taken_outlives_the_removal_of_older_ones() -> None:
    """One that was received meanwhile is newer; what is left of a process before this one goes."""
    disk = new_disk()
    placed(disk, "snapshot-00000000000000000009-00000000000000000002.draft", WHOLE[:50])
    store = opened(disk)
    given_up, taken = store.create(Base(8, 2, BASE.configuration)), store.create(BASE)
    taken.write(PAYLOAD)
    store.retain(20)
    assert len(disk.list_directory(DIRECTORY)) == 2
    given_up.abort()
    given_up.abort()  # has no further effect
    taken.finish()
    assert disk.list_directory(DIRECTORY) == [NAME]
    assert payload_of(store) == PAYLOAD
    placed(disk, f"{NAME}.draft", WHOLE[:50])
    store.retain(20)
    assert disk.list_directory(DIRECTORY) == [], "nobody works on these any more"


# Power losses


def interrupted(
    work: Callable[[SimulatedDisk], None], prepare: Callable[[SimulatedDisk], None]
) -> Iterator[tuple[str, SimulatedDisk, bool]]:
    """``work`` on a prepared disk, cut short after every operation, crashed in many ways; and whether it had ended."""
    for n in range(1000):
        disk = new_disk()
        prepare(disk)
        disk.power_off_after(n)
        try:
            work(disk)
        except PowerLost:
            done = False
        else:
            done = True
        for seed in range(25):
            yield f"power lost after operation {n}, seed {seed}", disk.crash(Random(seed)), done
        if done:
            return


@pytest.mark.long
def test_writing_a_snapshot_is_atomic_under_power_loss() -> None:
    """The newest is the old one or the new one, whole, and the new one once ``finish`` has returned."""

    for story, disk, done in interrupted(
        lambda disk: write(opened(disk), NEWER, PAYLOAD[::-1]), lambda disk: write(opened(disk))
    ):
        store = opened(disk)
        newest = store.newest()
        assert newest is not None, story
        assert newest.base == NEWER or (newest.base == BASE and not done), story
        assert payload_of(store, newest.base) == (PAYLOAD[::-1] if newest.base == NEWER else PAYLOAD), story
        write(store, NEWER, PAYLOAD[::-1])
        assert payload_of(opened(disk), NEWER) == PAYLOAD[::-1], story


@pytest.mark.long
def test_receiving_a_snapshot_survives_a_power_loss() -> None:
    """What is complete is whole; else reception goes on behind what is whole, and ends well."""
    resumed = 0

    for story, disk, done in interrupted(lambda disk: check_received(opened(disk, OTHER_NODE)), lambda _disk: None):
        store = opened(disk, OTHER_NODE)
        assert not done or store.newest() is not None, story
        here = store.received(BASE)
        resumed += 0 < here < len(WHOLE)
        if here > 0 and store.newest() is None:
            assert disk.read_file(DIRECTORY / f"{NAME}.part") == WHOLE[:here], story
        assert receive(store).complete, story
        assert store.statistics().started_over == 0, story
        assert payload_of(opened(disk, OTHER_NODE)) == PAYLOAD, story
    assert resumed > 10


def check_received(store: SnapshotStore) -> None:
    assert receive(store).complete


def test_a_full_disk_is_reported_and_survived() -> None:
    for capacity in range(0, len(WHOLE), 7):
        disk = new_disk()
        store = opened(disk)
        disk.capacity_bytes = capacity
        with pytest.raises(DiskFull, match="Nothing is lost"):
            write(store)
        assert store.newest() is None
        drafts = [DIRECTORY / name for name in disk.list_directory(DIRECTORY)]
        assert all(draft.name.endswith(".draft") for draft in drafts)
        for draft in drafts:
            disk.remove(draft)
        with pytest.raises(DiskFull):
            receive(store)
        here = store.received(BASE)
        assert here <= capacity
        disk.capacity_bytes = None
        assert store.store(BASE, here, WHOLE[here:], len(WHOLE)).complete
        assert payload_of(store) == PAYLOAD


# Damage


def test_every_flipped_byte_is_found_and_named() -> None:
    """Flip every byte: it is never read or sent as something else, and the block that it is in is named."""
    disk = new_disk()
    path = placed(disk, NAME, WHOLE)
    begin, stride = blocks_begin(), BLOCK_BYTES + PREFIX_BYTES
    for offset in range(len(WHOLE)):
        bit = offset % 8
        disk.flip_bit(path, offset, bit)
        with pytest.raises(SnapshotDamaged) as caught:
            payload_of(opened(disk))
        assert str(path) in str(caught.value)
        if begin <= offset < len(WHOLE) - FOOTER_BYTES:
            assert caught.value.offset == begin + (offset - begin) // stride * stride
        store = opened(disk)
        with pytest.raises(SnapshotMissing, match="damaged"):
            store.read(BASE, offset, 1)
        assert store.statistics().set_aside == 1
        assert store.newest() is None
        disk.rename(DIRECTORY.parent / "set-aside/snapshot-1" / path.name, path)
        disk.flip_bit(path, offset, bit)


@pytest.mark.long
def test_every_byte_flipped_on_the_way_starts_reception_over() -> None:
    """A chunk that arrives damaged: reception starts over, and what is complete is whole."""
    for offset in range(len(WHOLE)):
        store = opened(new_disk())
        damaged = bytearray(WHOLE)
        damaged[offset] ^= 1 << offset % 8
        assert store.store(BASE, 0, bytes(damaged), len(WHOLE)) == ReceiveProgress(0, complete=False)
        assert store.newest() is None
        assert store.statistics().started_over == 1
        assert receive(store).complete
        assert payload_of(store) == PAYLOAD


def test_a_snapshot_cut_anywhere_or_with_something_behind_is_not_intact() -> None:
    for size in range(len(WHOLE)):
        disk = new_disk()
        placed(disk, NAME, WHOLE[:size])
        with pytest.raises(SnapshotDamaged):
            payload_of(opened(disk))
    assert opened(new_disk()).store(BASE, 0, WHOLE + b"\0", len(WHOLE) + 1) == ReceiveProgress(0, complete=False)


def test_blocks_of_two_snapshots_do_not_pass_for_one() -> None:
    """The leader changed in the middle, and its snapshot of the same index has other bytes."""
    other = content(BASE, PAYLOAD[::-1])
    assert len(other) == len(WHOLE)
    stride, begin = BLOCK_BYTES + PREFIX_BYTES, blocks_begin()
    for blocks in range(1, 5):
        cut = begin + blocks * stride
        store = opened(new_disk())
        store.store(BASE, 0, WHOLE[:cut], len(WHOLE))
        assert store.store(BASE, cut, other[cut:], len(other)) == ReceiveProgress(0, complete=False)
        assert receive(store, BASE, other).complete
        assert payload_of(store) == PAYLOAD[::-1]


# Receiving


def test_a_reception_that_was_complete_but_not_renamed_is_completed_by_any_chunk() -> None:
    disk = new_disk()
    placed(disk, f"{NAME}.part", WHOLE)
    store = opened(disk)
    assert store.received(BASE) == len(WHOLE)
    assert store.store(BASE, 5, WHOLE[5:9], len(WHOLE)).complete


def test_damage_never_causes_a_read_of_more_than_one_block(monkeypatch):
    disk = new_disk()
    begin = blocks_begin()
    path = placed(disk, NAME, WHOLE[:begin] + (2**31).to_bytes(4, "big") + WHOLE[begin + 4 :])
    asked = []
    read_at = disk.read_at
    monkeypatch.setattr(disk, "read_at", lambda path, offset, size: asked.append(size) or read_at(path, offset, size))
    with pytest.raises(SnapshotDamaged, match="block 1 is truncated or has an invalid length"):
        list(snapshot_file.payload(disk, path))
    assert max(asked) <= max(BLOCK_BYTES, begin)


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
    with pytest.raises(SnapshotMissing, match=r"it was damaged at byte \d+ \(.*checksum.*set-aside"):
        store.read(BASE, 0, 10)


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


def test_unrelated_files_are_kept() -> None:
    store = opened(disk := new_disk())
    placed(disk, "notes.txt", b"")
    write(store)
    store.retain(BASE.index + 1)
    assert disk.list_directory(DIRECTORY) == ["notes.txt"]
    assert store.newest() is None


def test_a_part_with_a_damaged_header_is_received_from_its_beginning() -> None:
    for offset in range(blocks_begin()):
        disk = new_disk()
        disk.flip_bit(placed(disk, f"{NAME}.part", WHOLE[:100]), offset, 0)
        store = opened(disk)
        assert store.received(BASE) == 0
        assert receive(store).complete
        assert store.statistics().started_over == 0
