"""Rare failures reach the caller as the storage error that names them."""

import errno
from pathlib import Path

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk, SimulatedFile
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.errors import DiskFull, SnapshotDamaged, StorageFailed, is_out_of_space, space_advice
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.repair.quarantine import set_aside
from telegraft.impl.storage.snapshot_file import read_header
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.tests.snapshot_files import encode

IDENTITY = Identity("town", 1)
DIRECTORY = Path("/node")
BASE = Base(1, 1)


def failing(number):
    def fail(*_):
        raise OSError(number, errno.errorcode[number])

    return fail


def test_failed_sync_of_received_snapshot_is_not_hidden_by_full_disk(monkeypatch):
    monkeypatch.setattr(SimulatedFile, "sync", failing(errno.EIO))
    monkeypatch.setattr(SimulatedDisk, "remove", failing(errno.ENOSPC))
    content = encode([1, "town", 0, BASE], b"state", 100)
    with pytest.raises(StorageFailed, match="EIO"):
        SnapshotStore(SimulatedDisk(), DIRECTORY, IDENTITY).store(BASE, 0, content, len(content))


def test_failed_close_is_a_storage_failure(monkeypatch):
    monkeypatch.setattr(SimulatedFile, "close", failing(errno.EIO))
    with pytest.raises(StorageFailed, match="close of"):
        SnapshotStore(SimulatedDisk(), DIRECTORY, IDENTITY).save(BASE, lambda write: write(b"state"))


def test_snapshot_header_that_is_a_map_is_damage():
    disk = SimulatedDisk()
    disk.put(Path("/snapshot"), encode({}, b"", 1))
    with pytest.raises(SnapshotDamaged):
        read_header(disk, Path("/snapshot"))


def test_quarantine_resumed_during_formatting_names_the_folder_with_the_old_files():
    disk = SimulatedDisk()
    format_directory(disk, DIRECTORY, IDENTITY, Base(), segment_bytes=512)
    set_aside(disk, DIRECTORY, segment_bytes=512)
    disk.rename(DIRECTORY / "identity", DIRECTORY / "identity.draft")
    resumed = set_aside(disk, DIRECTORY, segment_bytes=512)
    assert (resumed.folder.name, resumed.before) == ("damaged-1", IDENTITY)


def test_only_an_out_of_space_error_counts_as_a_full_disk():
    assert is_out_of_space(OSError(errno.EDQUOT, "Disk quota exceeded"))
    assert not is_out_of_space(OSError(errno.EIO, "Input/output error"))
    assert not is_out_of_space(ValueError("no room"))


@pytest.mark.parametrize(
    ("numbers", "subject"),
    [
        ([errno.ENOSPC], "file system"),
        ([errno.EDQUOT], "quota"),
        ([errno.EFBIG], "ulimit -f"),
        ([errno.EACCES, errno.EPERM, errno.EROFS], "permission"),
        ([errno.EMFILE, errno.ENFILE], "ulimit -n"),
        ([errno.ENOMEM], "memory"),
        ([errno.ENOENT], "directory"),
        ([errno.EIO, errno.ESTALE], "SMART"),
    ],
)
def test_failure_names_its_operation_and_file_and_what_to_look_at(numbers, subject):
    for number in numbers:
        error = OSError(number, "the reason")
        failure = str(StorageFailed("truncate", DIRECTORY, error))
        assert all(part in failure for part in ("truncate", str(DIRECTORY), "the reason", subject))
        if is_out_of_space(error):
            full = str(DiskFull(DIRECTORY, 4711, error))
            assert all(part in full for part in ("4711", str(DIRECTORY), "the reason", subject))
            assert space_advice(error).lower() in failure.lower()
