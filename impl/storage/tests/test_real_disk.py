"""The real disk: errors, partial writes and the system calls that it makes."""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from impl.storage.disk import AlreadyLocked, RealDisk


def test_a_read_ahead_error_is_raised_by_the_read(tmp_path: Path) -> None:
    disk, path = RealDisk(), tmp_path / "log"
    disk.read_ahead(path)
    with pytest.raises(FileNotFoundError):
        disk.read_file(path)
    path.mkdir()
    disk.read_ahead(path)
    with pytest.raises(IsADirectoryError):
        disk.read_file(path)


def test_read_ahead_data_is_returned_once(tmp_path: Path) -> None:
    disk, path = RealDisk(), tmp_path / "log"
    path.write_bytes(b"before")
    disk.read_ahead(path)
    assert disk.read_file(path) == b"before"
    path.write_bytes(b"")
    assert disk.read_file(path) == b""
    disk.read_ahead(path)
    assert disk.read_file(path) == b""


def test_a_lock_needs_no_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where a full disk copies on write, even the few bytes that say who holds it find none."""

    def full(*_: object) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(os, "pwrite", full)
        lock = RealDisk().lock(tmp_path / "lock")
    with pytest.raises(AlreadyLocked):
        RealDisk().lock(tmp_path / "lock")
    lock.release()


def test_a_partial_write_is_continued(tmp_path, monkeypatch):
    system = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, offset: system(descriptor, data[:3], offset))
    file = RealDisk().open_file(tmp_path / "file", create=True)
    file.write(2, b"all of it")
    file.close()
    assert (tmp_path / "file").read_bytes() == b"\0\0all of it"


def test_a_lock_that_fails_is_let_go(tmp_path, monkeypatch):
    with monkeypatch.context() as broken:
        broken.setattr(os, "ftruncate", Mock(side_effect=OSError(errno.EIO, "broken")))
        with pytest.raises(OSError, match="broken"):
            RealDisk().lock(tmp_path / "lock")
    RealDisk().lock(tmp_path / "lock").release()


def test_a_lock_names_only_its_holder(tmp_path):
    (tmp_path / "lock").write_text("pid 123456789012")
    lock = RealDisk().lock(tmp_path / "lock")
    with pytest.raises(AlreadyLocked) as refused:
        RealDisk().lock(tmp_path / "lock")
    lock.release()
    assert refused.value.holder == f"pid {os.getpid()}"


def test_an_allocation_without_space_writes_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "posix_fallocate", Mock(side_effect=OSError(errno.ENOSPC, "full")), raising=False)
    file = RealDisk().open_file(tmp_path / "file", create=True)
    with pytest.raises(OSError, match="full"):
        file.allocate(100)
    file.close()
    assert (tmp_path / "file").read_bytes() == b""


def test_a_sync_that_the_system_refuses_is_an_error(tmp_path, monkeypatch):
    file = RealDisk().open_file(tmp_path / "file", create=True)
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, Mock(side_effect=OSError(errno.EIO, "not written")), raising=False)
    with pytest.raises(OSError, match="not written"):
        file.sync()
    with pytest.raises(OSError, match="not written"):
        RealDisk().sync_directory(tmp_path)
    file.close()


@pytest.fixture
def macos(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.delattr(os, "fdatasync", raising=False)
    monkeypatch.setattr(os, "fsync", Mock())


def test_on_macos_the_cache_of_the_drive_is_flushed_too(tmp_path, monkeypatch, macos):
    asked = []
    monkeypatch.setattr(
        fcntl, "fcntl", lambda descriptor, request: asked.append((os.fstat(descriptor).st_ino, request))
    )
    file = RealDisk().open_file(tmp_path / "file", create=True)
    file.sync()
    file.close()
    RealDisk().sync_directory(tmp_path)
    assert asked == [(path.stat().st_ino, 51) for path in (tmp_path / "file", tmp_path)]
    assert not os.fsync.called


def test_on_macos_only_an_unsupported_flush_falls_back_to_fsync(tmp_path, monkeypatch, macos):
    errors = [OSError(errno.EIO, "not written"), OSError(errno.ENOTSUP, "not supported")] * 2
    monkeypatch.setattr(fcntl, "fcntl", Mock(side_effect=errors))
    file = RealDisk().open_file(tmp_path / "file", create=True)
    for earlier, sync in enumerate([file.sync, lambda: RealDisk().sync_directory(tmp_path)]):
        with pytest.raises(OSError, match="not written"):
            sync()
        sync()
        assert os.fsync.call_count == earlier + 1
    file.close()


def test_only_the_account_of_the_node_can_read_its_files(tmp_path):
    disk = RealDisk()
    disk.make_directory(tmp_path / "directory")
    disk.open_file(tmp_path / "file", create=True).close()
    disk.lock(tmp_path / "lock").release()
    modes = [(tmp_path / name).stat().st_mode & 0o777 for name in ("directory", "file", "lock")]
    assert modes == [0o700, 0o600, 0o600]


def test_every_descriptor_is_closed(tmp_path, monkeypatch):
    """A node opens and closes files for years."""
    disk, before = RealDisk(), len(os.listdir("/dev/fd"))
    file = disk.open_file(tmp_path / "file", create=True)
    file.write(0, b"content")
    file.close()
    disk.sync_directory(tmp_path)
    disk.read_ahead(tmp_path / "file")
    assert disk.read_file(tmp_path / "file") == disk.read_at(tmp_path / "file", 0, 10)
    lock = disk.lock(tmp_path / "lock")
    with pytest.raises(AlreadyLocked):
        disk.lock(tmp_path / "lock")
    lock.release()
    with monkeypatch.context() as broken:
        broken.setattr(os, "ftruncate", Mock(side_effect=OSError(errno.EIO, "broken")))
        with pytest.raises(OSError, match="broken"):
            disk.lock(tmp_path / "lock")
    assert len(os.listdir("/dev/fd")) == before


def test_a_holder_that_wrote_no_text_is_shown_as_it_is(tmp_path):
    lock = RealDisk().lock(tmp_path / "lock")
    (tmp_path / "lock").write_bytes(b"pid \xff")
    with pytest.raises(AlreadyLocked, match="is locked by pid \ufffd"):
        RealDisk().lock(tmp_path / "lock")
    lock.release()
