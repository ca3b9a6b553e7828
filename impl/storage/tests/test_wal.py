"""The log as its caller sees it, on the simulated disk and on a real one."""

from __future__ import annotations

import errno
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.simulation.disk import PowerLost, SimulatedDisk
from impl.raft.messages import Base, Entry, HardState
from impl.runtime.limits import DEFAULT_LIMITS
from impl.storage import wal as wal_module
from impl.storage.codec import MAX_BODY_BYTES, RecordTooLarge, decode_segment_header, encode_record
from impl.storage.disk import Disk, RealDisk
from impl.storage.errors import StorageFailed
from impl.storage.record_validation import Discontinuity
from impl.storage.tests.crash_checks import (
    EMPTY,
    IDENTITY,
    SCRIPT,
    SEGMENT_BYTES,
    STATES,
    Process,
    Write,
    base,
    entry,
    state_of,
    states_of,
    write,
)
from impl.storage.wal import Wal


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


def test_nothing_to_append_writes_nothing() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, format_new=True)
    before = disk.operations
    wal.append(None, [])
    wal.sync()
    wal.close()
    wal.close()
    assert disk.operations == before
    with pytest.raises(ValueError, match="the log is closed"):
        wal.append(None, [entry(1, 1)])


@pytest.mark.long
def test_a_second_append_syncs_the_first() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, format_new=True)
    wal.append(None, [entry(1, 1)])
    wal.append(None, [entry(2, 1)])
    assert wal.statistics().syncs == 1
    _, recovered = Wal.open(disk.crash(Random(0)), Path("/d"), IDENTITY)
    assert recovered.entries[:1] == [entry(1, 1)]


@pytest.mark.long
def test_an_invalid_append_raises_and_leaves_the_log_usable(place: tuple[Disk, Path]) -> None:
    wal, _ = Wal.open(*place, IDENTITY, format_new=True)
    wal.append(HardState(3, 1), [entry(1, 3)])
    before = wal.statistics()
    with pytest.raises(Discontinuity, match="entry 3 cannot follow entry 1"):
        wal.append(None, [entry(3, 3)])
    with pytest.raises(Discontinuity, match="the term goes back from 3 to 2"):
        wal.append(HardState(2, 1), [])
    with pytest.raises(RecordTooLarge, match="append in parts"):
        wal.append(None, [Entry(2, 3, bytes(MAX_BODY_BYTES))])
    assert wal.statistics() == before
    wal.append(None, [entry(2, 3)])
    wal.close()
    wal, recovered = Wal.open(*place, IDENTITY, format_new=True)
    assert recovered.entries == [entry(1, 3), entry(2, 3)]
    wal.close()


def test_segments_roll_at_their_size_and_a_larger_frame_gets_one_of_its_own() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=1000, format_new=True)
    for index in range(1, 30):
        wal.append(None, [entry(index, 1, 5000 if index == 10 else 100)])
    wal.close()
    segments = [disk.read_file(Path("/d") / name) for name in disk.list_directory(Path("/d")) if "segment" in name]
    sizes = [len(segment) for segment in segments]
    assert sizes == [decode_segment_header(segment)[0].size_bytes for segment in segments]
    assert len(sizes) == wal.statistics().segments
    assert sum(size > 1000 for size in sizes) == 1
    assert max(sizes) < 5200 * 8 / 7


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


@pytest.mark.parametrize(
    ("number", "advice"),
    [
        (errno.ENOSPC, "Free some space"),
        (errno.EDQUOT, "raise the disk quota"),
        (errno.EFBIG, "limit on the size of a file"),
        (errno.EROFS, "write permission"),
        (errno.EIO, "Check the disk"),
    ],
)
def test_a_failure_names_operation_file_and_advice(number: int, advice: str) -> None:
    error = OSError(number, "what the system says")
    failure = StorageFailed("write", Path("/d/log"), error)
    for words in ("write of /d/log failed", "what the system says", advice):
        assert words in str(failure)


def test_a_log_that_failed_keeps_reporting_it_and_lets_go_of_the_directory() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, format_new=True)
    wal.append(None, [entry(1, 1)])
    disk.fail_nth_sync(1)
    for attempt in (wal.sync, wal.sync, lambda: wal.append(None, [entry(2, 1)])):
        with pytest.raises(StorageFailed, match=r"sync of /d/log-0+1\.segment failed"):
            attempt()
    wal.close()
    Wal.open(disk, Path("/d"), IDENTITY, format_new=True)[0].close()


def test_a_base_that_breaks_the_rules_is_refused() -> None:
    wal, _ = Wal.open(SimulatedDisk(), Path("/d"), IDENTITY, format_new=True)
    wal.append(None, [entry(1, 1), entry(2, 3), entry(3, 3)])
    wal.append(None, [], base(2, 3))
    for wrong, problem in [
        (base(1, 3), "the base goes back from 2 to 1"),
        (base(3, 2), "the term of the base goes back from 3 to 2"),
        (base(2, 4), "the base at 2 has conflicting terms 3 and 4"),
        (Base(4, 4, configuration_index=5), "the configuration of the base at 4 is from 5"),
    ]:
        with pytest.raises(Discontinuity, match=problem):
            wal.append(None, [], wrong)
    with pytest.raises(Discontinuity, match="entry 2 is not after the base at 2"):
        wal.append(None, [entry(2, 4)])
    with pytest.raises(Discontinuity, match="entry 5 cannot follow entry 3"):
        wal.append(None, [entry(5, 4)], base(3, 4))
    wal.append(None, [entry(4, 4)], base(3, 4))


def test_segments_are_removed_only_after_the_base_is_durable() -> None:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, Path("/d"), IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    for index in range(1, 20):
        wal.append(None, [entry(index, 1, 100)])
    wal.sync()
    before = wal.statistics()
    wal.append(None, [], base(15, 1))
    assert wal.statistics().removed_segments == 0
    wal.sync()
    after = wal.statistics()
    assert after.segments in (before.segments - after.removed_segments, before.segments - after.removed_segments + 1)
    assert after.removed_segments > 3
    names = [name for name in disk.list_directory(Path("/d")) if name.endswith(".segment")]
    assert len(names) == after.segments
    assert wal.statistics() == after
    assert after.allocated_bytes == after.segments * SEGMENT_BYTES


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


@st.composite
def scripts(draw: st.DrawFn) -> list[Write]:
    """Any steps that a correct core could take."""
    steps: list[Write] = []
    hard_state, terms = HardState(), [0]
    for _ in range(draw(st.integers(1, 8))):
        new_hard_state = None
        if draw(st.booleans()):
            vote_open = hard_state.voted_for == 0
            rise = draw(st.integers(0 if vote_open else 1, 2))
            new_hard_state = hard_state = HardState(hard_state.term + rise, draw(st.integers(0, 3)))
        del terms[max(1, len(terms) - draw(st.integers(0, 3))) :]
        first = len(terms)
        for _ in range(draw(st.integers(0 if new_hard_state else 1, 4))):
            terms.append(max(1, terms[-1] + draw(st.integers(0, 2))))
        new = [Entry(index, terms[index], draw(st.binary(max_size=200))) for index in range(first, len(terms))]
        if not new:  # then nothing was replaced either
            terms = [0, *(one.term for one in states_of(steps)[-1][2])]
        steps.append((new_hard_state, new))
    return steps


@pytest.mark.long
@given(scripts(), st.integers(1, 1000), st.data())
@settings(max_examples=150, deadline=None, derandomize=True)
def test_any_history_survives_any_reopening(script: list[Write], segment_bytes: int, data: st.DataObject) -> None:
    disk, directory = SimulatedDisk(), Path("/d")
    wal, _ = Wal.open(disk, directory, IDENTITY, segment_bytes=segment_bytes, format_new=True)
    for step, state in zip(script, states_of(script)[1:], strict=True):
        wal.append(*step)
        wal.sync()
        if data.draw(st.booleans()):
            wal._begin_segment(0)  # as ``begin_file`` does where a base has passed entries
        if data.draw(st.booleans()):
            wal.close()
            wal, recovered = Wal.open(disk, directory, IDENTITY, segment_bytes=segment_bytes, format_new=True)
            assert (state_of(recovered), recovered.torn_bytes) == (state, 0)


@pytest.mark.long
@given(scripts(), st.integers(0, 80), st.randoms(use_true_random=False), st.booleans())
@settings(max_examples=300, deadline=None, derandomize=True)
def test_any_history_survives_any_power_loss(
    script: list[Write], operations: int, random: Random, ends_files: bool
) -> None:
    process = Process(SimulatedDisk(), script, ends_files=ends_files)
    process.disk.power_off_after(operations)
    try:
        process.open()
        process.run()
    except PowerLost:
        pass
    after = process.next(process.disk.crash(random))
    after.reopen(f"power lost after operation {operations}")
    after.run()


def test_a_record_of_the_greatest_size_is_written(monkeypatch):
    wal, _ = Wal.open(SimulatedDisk(), Path("/d"), IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    size_bytes = len(encode_record(None, [entry(1, 1, 100)]))
    monkeypatch.setattr(wal_module, "MAX_BODY_BYTES", size_bytes)
    wal.append(None, [entry(1, 1, 100)])
    with pytest.raises(RecordTooLarge):
        wal.append(None, [entry(2, 1, 101)])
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
