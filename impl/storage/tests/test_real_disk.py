"""The real disk: errors, partial writes and the system calls that it makes."""

import errno
import fcntl
import os
import sys
import threading
from contextlib import closing, nullcontext
from pathlib import Path
from unittest.mock import Mock, create_autospec

import pytest

from telegraft.impl.raft.messages import Entry, HardState
from telegraft.impl.storage.disk import (
    FREE_STEP_BYTES,
    ZEROS_BYTES,
    AlreadyLocked,
    RealDisk,
    RealFile,
    sync_output_directory,
)
from telegraft.impl.storage.tests.crash_checks import IDENTITY
from telegraft.impl.storage.wal import Wal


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


@pytest.mark.parametrize("size_bytes", [1, 2**17, 2**18 + 5])
@pytest.mark.parametrize("can_reserve", [True, False])
def test_an_allocation_writes_each_zero_once_unless_it_can_reserve_the_space(
    tmp_path, monkeypatch, size_bytes, can_reserve
):
    monkeypatch.setattr(os, "pwrite", Mock(wraps=os.pwrite))
    if not can_reserve:
        monkeypatch.delattr(os, "posix_fallocate", raising=False)
    with closing(RealDisk().open_file(tmp_path / "file", create=True)) as file:
        file.allocate(size_bytes)

    sizes = [len(call.args[1]) for call in os.pwrite.call_args_list]
    assert all(sizes)
    assert sum(sizes) == (0 if hasattr(os, "posix_fallocate") else size_bytes)
    assert (tmp_path / "file").read_bytes() == bytes(size_bytes)


@pytest.mark.parametrize("calls", [["sync_file_range", "mallopt"], []])
def test_hints_use_the_calls_that_the_c_library_has(tmp_path, monkeypatch, calls):
    library = Mock(spec=calls)
    monkeypatch.setattr("telegraft.impl.storage.disk._LIBC", library)
    with closing(RealDisk().open_file(tmp_path / "file", create=True)) as file:
        file.write_back()
        assert not calls or os.path.samefile(library.sync_file_range.call_args.args[0], tmp_path / "file")
    RealDisk().read_ahead(tmp_path / "missing")
    assert [call[0] for call in library.mock_calls] == calls


def test_a_file_is_read_ahead_on_a_thread_that_cannot_block_an_exit(tmp_path, monkeypatch):
    disk = RealDisk()
    (tmp_path / "log").write_bytes(b"later")

    def read_slowly(*_):
        threading.Event().wait(0.01)
        return b"ahead" if threading.current_thread().daemon else b""

    monkeypatch.setattr("telegraft.impl.storage.disk.os", Mock(wraps=os, O_RDONLY=0, O_CLOEXEC=0, read=read_slowly))
    disk.read_ahead(tmp_path / "log")
    assert disk.read_file(tmp_path / "log") == b"ahead"


@pytest.mark.parametrize(
    ("call", "effect"),
    [("os.read", [b"half"]), ("os.read", OSError), ("os.fstat", OSError), ("threading.Thread.start", RuntimeError)],
)
def test_a_failed_read_ahead_leaks_nothing_and_the_file_is_read_again(tmp_path, monkeypatch, call, effect):
    disk = RealDisk()
    (tmp_path / "log").write_bytes(b"all of it")
    with monkeypatch.context() as broken:
        broken.setattr(call, Mock(side_effect=effect))
        broken.setattr(os, "close", close := Mock(wraps=os.close))
        disk.read_ahead(tmp_path / "log")
        assert disk.read_file(tmp_path / "log") == b"all of it"
    assert close.called


@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTSUP, errno.EACCES, errno.EIO])
def test_an_output_directory_is_synced_unless_that_is_unsupported(tmp_path, number):
    disk = Mock(sync_directory=Mock(side_effect=OSError(number, "refused")))
    with pytest.raises(OSError, match="refused") if number == errno.EIO else nullcontext():
        sync_output_directory(disk, tmp_path)
    disk.sync_directory.assert_called_once_with(tmp_path)


def large_file(path: Path) -> Path:
    path.touch()
    os.truncate(path, 3 * FREE_STEP_BYTES)
    return path


def test_large_file_is_freed_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = large_file(tmp_path / "snapshot")
    truncate = Mock(wraps=os.ftruncate)
    monkeypatch.setattr(os, "ftruncate", truncate)
    RealDisk().remove(path)
    assert not path.exists()
    assert truncate.call_count == (3 if sys.platform == "linux" else 0)


def test_removed_file_stays_whole_for_another_name_and_for_a_reader(tmp_path: Path) -> None:
    path = large_file(tmp_path / "snapshot")
    link = tmp_path / "link"
    link.hardlink_to(path)
    RealDisk().remove(path)
    with link.open("rb") as reader:
        RealDisk().remove(link)
        assert reader.seek(0, os.SEEK_END) == 3 * FREE_STEP_BYTES


@pytest.mark.long
def test_zeros_ahead_of_the_frames_are_few_at_a_time_and_change_no_entry(tmp_path, monkeypatch):
    monkeypatch.setattr(
        RealFile, "write_ahead", create_autospec(RealFile.write_ahead, side_effect=RealFile.write_ahead)
    )
    segment_bytes = 5 * ZEROS_BYTES + 1
    sizes = [1, 100, ZEROS_BYTES, 1, 3 * ZEROS_BYTES, 100, ZEROS_BYTES - 200]
    entries = []
    for _ in range(4):
        wal, found = Wal.open(RealDisk(), tmp_path, IDENTITY, segment_bytes=segment_bytes, format_new=not entries)
        with closing(wal):
            assert (found.entries, found.torn_bytes) == (entries, 0)
            for size in sizes:
                entries.append(Entry(len(entries) + 1, 1, b"x" * size))
                wal.append(HardState(1), entries[-1:])

    assert ZEROS_BYTES <= max(call.args[2] for call in RealFile.write_ahead.call_args_list) <= 2 * ZEROS_BYTES
    assert RealFile.write_ahead.call_count < len(entries)
    assert {path.stat().st_size for path in tmp_path.glob("*.segment")} == {segment_bytes}
