"""On a full disk the log reports the error, still stores votes, and resumes once there is space."""

from __future__ import annotations

import errno
from pathlib import Path
from random import Random

import pytest

from harness.simulation.disk import SimulatedDisk
from impl.raft.messages import HardState
from impl.storage.codec import segment_name
from impl.storage.errors import DiskFull, StorageFailed, is_out_of_space
from impl.storage.tests.crash_checks import IDENTITY, SEGMENT_BYTES, base, entry
from impl.storage.wal import Wal


def test_the_reserve_is_kept_for_votes_and_a_base_makes_space() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=2000, format_new=True)
    wal.append(HardState(1, 1), [entry(1, 1, 100)])
    disk.capacity_bytes = 0
    for index in range(2, 100):
        try:
            wal.append(None, [entry(index, 1, 100)])
        except DiskFull:
            break
    index -= 1
    assert wal.statistics().full
    for term in range(2, 6):
        wal.append(HardState(term, 0), [])
    wal.append(None, [], base(index, 1))
    wal.sync()
    disk.capacity_bytes = None
    wal.append(None, [entry(index + 1, 5, 100)])
    wal.sync()
    assert not wal.statistics().full
    assert wal.statistics().removed_segments == 1
    wal.close()
    wal, recovered = Wal.open(disk, Path("/d"), IDENTITY)
    assert (recovered.hard_state, recovered.base) == (HardState(5, 0), base(index, 1))
    assert recovered.entries == [entry(index + 1, 5, 100)]


def test_a_frame_that_found_no_space_may_remain_before_the_next_segment() -> None:
    """Where overwriting needs room, all of it can be there: what did not fit were the zeros behind it."""
    disk = SimulatedDisk(copies_on_write=True)
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=4096, format_new=True)
    wal.append(HardState(1, 0), [entry(1, 1)])
    for size_bytes, room_bytes in ((2500, 1500), (600, 1000)):
        disk.capacity_bytes = disk.used_bytes + room_bytes
        with pytest.raises(DiskFull):
            wal.append(None, [entry(2, 1, size_bytes)])
    disk.capacity_bytes = None
    assert entry(2, 1, 600).payload in disk.read_file(Path("/d") / segment_name(1))

    crashes = []
    disk.observe = lambda *_: crashes.append(disk.crash(Random(len(crashes))))
    wal.append(None, [entry(2, 1, 5000)])  # begins a segment
    wal.sync()
    disk.observe = None
    for crashed in crashes:
        found = Wal.open(crashed, Path("/d"), IDENTITY)[1].entries
        assert found[0] == entry(1, 1)
        assert found[1:] in ([], [entry(2, 1, 600)], [entry(2, 1, 5000)])
    wal.close()
    assert Wal.open(disk, Path("/d"), IDENTITY)[1].entries == [entry(1, 1), entry(2, 1, 5000)]


def test_a_segment_that_finds_no_space_for_its_name_is_not_begun():
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=2000, format_new=True)
    wal.append(HardState(1, 0), [entry(1, 1)])

    def observe(_number, operation, path):
        if operation == "rename":
            raise OSError(errno.ENOSPC, "No space left on device")

    disk.observe = observe
    with pytest.raises(DiskFull):
        wal.append(None, [entry(2, 1, 3000)])
    disk.observe = None
    wal.append(None, [entry(2, 1, 3000)])
    wal.close()
    assert Wal.open(disk, Path("/d"), IDENTITY)[1].entries == [entry(1, 1), entry(2, 1, 3000)]


@pytest.mark.long
@pytest.mark.parametrize("operation", ["truncate", "create"])
def test_an_error_of_the_reserve_ends_the_log(operation: str) -> None:
    """A vote on a full disk has a file of it given back; the next entries have that made again."""
    disk = SimulatedDisk(copies_on_write=True)
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, format_new=True)

    def err(_number: int, name: str, path: Path) -> None:
        if name == operation and "reserve" in path.name:
            raise OSError(errno.EIO, "Input/output error")

    def vote_and_go_on() -> None:
        disk.capacity_bytes = disk.used_bytes
        wal.append(HardState(1, 1), [])
        disk.capacity_bytes = None
        wal.append(None, [entry(1, 1)])

    disk.observe = err
    with pytest.raises(StorageFailed):
        vote_and_go_on()
    disk.observe = None
    with pytest.raises(StorageFailed):
        wal.append(HardState(2, 1), [])


def test_a_log_that_found_space_reports_it():
    """Room for the next segment, or that of the segments before a base."""
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)

    def fill(index):
        wal.append(None, [entry(index, 1, 200)])
        disk.capacity_bytes = disk.used_bytes
        with pytest.raises(DiskFull):
            wal.append(None, [entry(index + 1, 1, 200)])
        assert wal.statistics().full

    assert not wal.statistics().full
    fill(1)
    disk.capacity_bytes = None
    wal.append(None, [entry(2, 1, 200)])
    assert not wal.statistics().full
    fill(3)
    wal.append(None, [], base(3, 1))
    wal.sync()
    assert not wal.statistics().full
    wal.close()


def test_the_reserve_is_made_once_and_again_when_it_was_used():
    """Four files of a megabyte beside a log of the usual size."""
    disk, directory = SimulatedDisk(), Path("/d")
    Wal.open(disk, directory, IDENTITY, format_new=True)[0].close()
    names = [name for name in disk.list_directory(directory) if "reserve" in name]
    assert names == [f"log.reserve-{number}" for number in range(1, 5)]
    assert {disk.file_size(directory / name) for name in names} == {2**20}
    made = []
    disk.observe = lambda _number, operation, path: made.append(path.name) if operation == "create" else None
    Wal.open(disk, directory, IDENTITY)[0].close()
    assert made == []

    disk.remove(directory / names[0])
    Wal.open(disk, directory, IDENTITY)[0].close()
    assert made == names[:1]

    disk.open_file(directory / names[1]).truncate(0)  # as a vote on a full disk leaves it
    wal, _ = Wal.open(disk, directory, IDENTITY)
    assert wal.statistics().full
    wal.append(HardState(1, 1), [])
    assert made == names[:1], "a vote does not need it"
    wal.append(None, [entry(1, 1)])
    assert made == names[:2]
    assert not wal.statistics().full
    wal.close()


def test_only_an_out_of_space_error_counts_as_a_full_disk():
    assert is_out_of_space(OSError(errno.EDQUOT, "Disk quota exceeded"))
    assert not is_out_of_space(OSError(errno.EIO, "Input/output error"))
    assert not is_out_of_space(ValueError("no room"))
