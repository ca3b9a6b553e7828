"""Intact entries of a damaged log are kept if anything intact links them to the snapshot."""

from contextlib import closing

from impl.raft.messages import Base, Entry, HardState
from impl.storage.disk import RealDisk
from impl.storage.log_replacement import segment_names
from impl.storage.salvage import Salvage
from impl.storage.spans import Position, longest_log
from impl.storage.tests.crash_checks import IDENTITY
from impl.storage.wal import Wal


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
    assert span.read(span.first, span.last) == [intact]
