"""Intact entries of a damaged log are kept if anything intact links them to the snapshot."""

import tracemalloc
from contextlib import closing

import pytest

from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.repair.log_replacement import replace_log, segment_names
from telegraft.impl.storage.repair.salvage import Salvage
from telegraft.impl.storage.spans import Position, longest_log
from telegraft.impl.storage.tests.crash_checks import IDENTITY
from telegraft.impl.storage.wal import Wal


def test_later_segment_header_links_entries_to_a_base_whose_frame_is_lost(tmp_path):
    disk = RealDisk()
    base = Base(0x4142, 1)
    intact = Entry(base.index + 1, 2, b"x" * 600)
    wal, _ = Wal.open(disk, tmp_path, IDENTITY, format_new=True, segment_bytes=1024)
    with closing(wal):
        wal.append(HardState(2), [], base)
        wal.append(None, [intact])
        wal.append(None, [Entry(base.index + 2, 2, b"y" * 600)])
        wal.sync()

    names = segment_names(disk, tmp_path)
    for name, lost in zip(names, (base.index.to_bytes(2), b"yyyy"), strict=True):
        content = (tmp_path / name).read_bytes()
        assert lost in content
        (tmp_path / name).write_bytes(content.replace(lost, bytes(len(lost))))
    (span,) = longest_log(Position.of(base), Salvage(disk, tmp_path, names, IDENTITY).spans(), is_strict=True)
    assert list(span.read(span.first, span.last)) == [intact]


@pytest.mark.long
def test_long_log_is_salvaged_replaced_and_opened_in_the_memory_of_a_few_segments(tmp_path):
    disk = RealDisk()
    segment_bytes = 512 * 1024
    payload = b"x" * 65536
    entries = [Entry(index, 1 + index // 50, payload) for index in range(1, 201)]
    wal, _ = Wal.open(disk, tmp_path, IDENTITY, format_new=True, segment_bytes=segment_bytes)
    with closing(wal):
        for entry in entries:
            wal.append(HardState(entry.term), [entry])

    tracemalloc.start()
    try:
        salvage = Salvage(disk, tmp_path, segment_names(disk, tmp_path), IDENTITY)
        salvaged = (entry for span in salvage.spans() for entry in span.read(span.first, span.last))
        replace_log(disk, tmp_path, IDENTITY, salvage.hard_state, Base(), salvaged, segment_bytes=segment_bytes)
        wal, _ = Wal.open(disk, tmp_path, IDENTITY, max_memory_bytes=segment_bytes)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    with closing(wal):
        assert all(wal.read(entry.index, entry.index) == (entry,) for entry in entries)
    assert peak_bytes < 10 * segment_bytes
