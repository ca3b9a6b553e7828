"""The log on a real disk, at its default sizes, and in cases that drawn histories seldom reach."""

from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.raft.messages import HardState
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.storage import wal as wal_module
from telegraft.impl.storage.codec import RecordTooLarge, decode_segment_header, encode_record, segment_name
from telegraft.impl.storage.disk import Disk, RealDisk
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.tests.crash_checks import (
    EMPTY,
    IDENTITY,
    SCRIPT,
    SEGMENT_BYTES,
    STATES,
    base,
    entry,
    state_of,
    write,
)
from telegraft.impl.storage.wal import Wal


@pytest.mark.long
def test_a_new_directory_is_empty_and_stays_so(place: tuple[Disk, Path]) -> None:
    for _ in range(2):
        wal, recovered = Wal.open(*place, IDENTITY, format_new=True)
        assert (state_of(recovered), recovered.torn_bytes) == (EMPTY, 0)
        found = wal.statistics()
        assert (found.frames, found.segments, found.syncs, found.last_index) == (1, 1, 0, 0)
        assert found.allocated_bytes == DEFAULT_LIMITS.segment_bytes
        wal.close()


def test_reopening_recovers_all_entries(place: tuple[Disk, Path]) -> None:
    written = write(*place)
    wal, recovered = Wal.open(*place, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    assert (state_of(recovered), recovered.torn_bytes) == (STATES[-1], 0)
    found = wal.statistics()
    assert written.syncs == written.frames - 1 == len(SCRIPT)
    assert found == replace(written, syncs=0)
    disk, directory = place
    segments = [name for name in disk.list_directory(directory) if name.endswith(".segment")]
    assert found.segments == len(segments)
    contents = [disk.read_file(directory / name) for name in segments]
    assert found.allocated_bytes == sum(len(content) for content in contents)
    assert found.bytes - sum(len(content.rstrip(b"\0")) for content in contents) in range(8 * len(contents))
    wal.close()


def test_a_segment_whose_first_frame_was_torn_makes_space_for_a_larger_one() -> None:
    """Both begin with the same frame, so they have one name."""
    disk, directory = SimulatedDisk(), Path("/d")
    wal, _ = Wal.open(disk, directory, IDENTITY, segment_bytes=1000, format_new=True)
    wal.append(None, [entry(1, 1, 700)])
    wal.append(None, [entry(2, 1, 700)])  # the first of a segment; never synced
    before = disk.crash(Random(0))
    newest = directory / disk.list_directory(directory)[-1]
    torn = before.open_file(newest)
    torn.write(decode_segment_header(before.read_file(newest))[1], b"\xf5Tg torn")
    torn.close()
    wal, recovered = Wal.open(before, directory, IDENTITY, segment_bytes=1000)
    assert [one.index for one in recovered.entries] == [1]
    assert recovered.torn_bytes
    wal.append(None, [entry(2, 1, 3000)])
    wal.append(None, [entry(3, 1, 700)])
    wal.append(None, [], base(1, 1, 1))
    wal.close()
    segments = [name for name in before.list_directory(directory) if name.endswith(".segment")]
    assert wal.statistics().segments == len(segments)
    _, recovered = Wal.open(before, directory, IDENTITY, segment_bytes=1000)
    assert recovered.entries == [entry(2, 1, 3000), entry(3, 1, 700)]


def test_each_segment_is_read_once_and_the_next_one_ahead(tmp_path: Path):
    calls = []

    class Watched(RealDisk):
        def read_file(self, path):
            calls.append(("read", path.name))
            return super().read_file(path)

        def read_ahead(self, path):
            calls.append(("ahead", path.name))
            super().read_ahead(path)

    write(RealDisk(), tmp_path)
    Wal.open(Watched(), tmp_path, IDENTITY)[0].close()
    names = sorted(path.name for path in tmp_path.glob("*.segment"))
    assert len(names) > 3
    expected = [call for name in names for call in (("ahead", name), ("read", name))][1:]  # the first is read at once
    assert sorted(calls[-len(expected) :]) == sorted(expected)
    assert all(calls.index(("ahead", name)) < calls.index(("read", name)) for name in names[1:])


def test_a_segment_with_entries_before_the_base_is_closed_and_removed_with_its_last_entry() -> None:
    disk, segments = SimulatedDisk(), []
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, format_new=True)

    def look() -> None:
        wal.begin_file()
        segments.append(wal.statistics().segments)

    wal.append(None, [entry(index, 1) for index in range(1, 6)])
    look()  # all are needed
    wal.append(None, [], base(3, 1))
    look()
    wal.append(None, [entry(6, 1), entry(7, 1)])
    wal.append(None, [], base(4, 1))
    look()  # the first file is needed, and no third one begun
    wal.append(None, [], base(5, 1))
    look()  # nothing but entries 6 and 7 is left
    wal.append(None, [], base(9, 2))  # that of a snapshot, which replaces them
    look()
    assert segments == [1, 2, 2, 1, 1]
    assert wal.statistics().removed_segments == 2
    wal.close()
    assert Wal.open(disk, Path("/d"), IDENTITY)[1].base == base(9, 2)


def test_a_record_of_the_greatest_size_is_written(monkeypatch):
    wal, _ = Wal.open(SimulatedDisk(), Path("/d"), IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    size_bytes = len(encode_record(None, [entry(1, 1, 100)]))
    monkeypatch.setattr(wal_module, "MAX_BODY_BYTES", size_bytes)
    wal.append(None, [entry(1, 1, 100)])
    with pytest.raises(RecordTooLarge) as raised:
        wal.append(None, [entry(2, 1, 101)])
    assert raised.value.size_bytes == size_bytes + 1
    assert wal.statistics().last_index == 1


def test_a_segment_is_removed_with_its_last_entry_even_if_that_was_replaced():
    """Only votes are in the segments between."""
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    wal.append(HardState(1, 0), [entry(index, 1) for index in range(1, 6)])
    for term in range(2, 30):
        wal.append(HardState(term, 0), [])
    wal.append(None, [entry(2, 29)])
    wal.append(None, [], base(1, 1))
    wal.close()
    assert wal.statistics().segments == 1
    assert Wal.open(disk, Path("/d"), IDENTITY)[1].entries == [entry(2, 29)]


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
