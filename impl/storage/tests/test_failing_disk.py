"""Each operation that the package asks of a disk fails once, reading included, in all that a directory goes through.

The error names the operation and the file, locks and files are let go, and the same work succeeds afterwards.
"""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from harness.simulation.disk import SimulatedDisk, SimulatedFile
from impl.raft.messages import Base, HardState
from impl.storage.errors import AlreadyFormatted, DiskFull, SnapshotDamaged, SnapshotMissing, StorageFailed
from impl.storage.identity import encode_identity, ensure_directory_id
from impl.storage.initialization import format_directory
from impl.storage.peer_pins import Pin, Pins
from impl.storage.quarantine import set_aside
from impl.storage.snapshots import SnapshotStore
from impl.storage.tests.crash_checks import DIRECTORY, IDENTITY, SEGMENT_BYTES, entry
from impl.storage.wal import Wal

pytestmark = pytest.mark.long


READING = ("list_directory", "read_file", "read_at", "file_size")
BASE = Base(10, 2)


@pytest.fixture
def open_files(monkeypatch: pytest.MonkeyPatch) -> Iterator[set[SimulatedFile]]:
    """The files that are open on any simulated disk."""
    opened, open_file, close = set(), SimulatedDisk.open_file, SimulatedFile.close

    def note_opened(disk, path, *, create=False):
        file = open_file(disk, path, create=create)
        opened.add(file)
        return file

    def note_closed(file):
        opened.discard(file)
        close(file)

    monkeypatch.setattr(SimulatedDisk, "open_file", note_opened)
    monkeypatch.setattr(SimulatedFile, "close", note_closed)
    return opened


def fail_nth(disk: SimulatedDisk, n: int, number: int) -> list[Path]:
    """Have the nth call from now on fail with this error. Returns the paths of all calls, as they come."""
    calls = []

    def count(path):
        calls.append(path)
        if len(calls) == n:
            raise OSError(number, os.strerror(number), str(path))

    def counted(method):
        def call(path, *arguments):
            count(path)
            return method(path, *arguments)

        return call

    for name in READING:
        setattr(disk, name, counted(getattr(disk, name)))
    disk.observe = lambda _number, _operation, path: count(path)
    return calls


# What a directory goes through: on a disk as the function before it has left it


def format_it(disk: SimulatedDisk) -> None:
    with suppress(AlreadyFormatted):
        format_directory(disk, DIRECTORY, IDENTITY, None, segment_bytes=SEGMENT_BYTES)


def half_formatted(disk: SimulatedDisk) -> None:
    disk.make_directory(DIRECTORY.parent)
    disk.make_directory(DIRECTORY)
    for name in ("log.draft", "identity.draft", "log-00000000000000000001.segment"):
        disk.open_file(DIRECTORY / name, create=True).close()


def write_a_log(disk: SimulatedDisk) -> None:
    """Begins segments and removes some."""
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES)
    try:
        wal.append(HardState(1, 1), [])
        first = wal.statistics().last_index + 1
        for index in range(first, first + 3):
            wal.append(None, [entry(index, 1, 300)])
        wal.append(None, [], Base(first + 2, 1))
    finally:
        wal.close()


def of_format_2(disk: SimulatedDisk) -> None:
    format_it(disk)
    disk.remove(DIRECTORY / "identity")
    file = disk.open_file(DIRECTORY / "identity", create=True)
    file.write(0, encode_identity(IDENTITY, "", version=2))
    file.close()


def give_it_an_id(disk: SimulatedDisk) -> None:
    assert ensure_directory_id(disk, DIRECTORY) == ensure_directory_id(disk, DIRECTORY)


def meet_a_peer(disk: SimulatedDisk) -> None:
    pins = Pins(disk, DIRECTORY)
    pins.add([Pin(2, len(pins.all) + 1, "ab")])
    assert Pins(disk, DIRECTORY).all == pins.all


def start_over(disk: SimulatedDisk) -> None:
    set_aside(disk, DIRECTORY, segment_bytes=SEGMENT_BYTES)


def take_a_snapshot(disk: SimulatedDisk) -> None:
    store = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY)
    writer = store.create(BASE)
    try:
        writer.write(b"state")
        writer.finish()
    except BaseException:
        writer.abort()
        raise
    newest = store.newest()
    assert newest is not None
    assert store.read(BASE, 0, 1000)[1] == newest.size_bytes
    assert b"".join(store.open(BASE)) == b"state"
    store.retain(BASE.index)


def receive_a_snapshot(disk: SimulatedDisk) -> None:
    """Begun by an earlier process, and then an older one is removed."""
    source = SimulatedDisk()
    format_it(source)
    take_a_snapshot(source)
    whole, size_bytes = SnapshotStore(source, DIRECTORY / "snapshots", IDENTITY).read(BASE, 0, 1000)
    store = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY)
    for _ in range(2):
        so_far = store.received(BASE)
        store.store(BASE, so_far, whole[so_far : so_far + size_bytes // 2 + 1], size_bytes)
        store = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY)
    while not store.store(BASE, store.received(BASE), whole[store.received(BASE) :], size_bytes).complete:
        pass
    store.retain(BASE.index + 1)
    assert store.newest() is None


def damaged_snapshot(disk: SimulatedDisk) -> None:
    format_it(disk)
    take_a_snapshot(disk)
    path = DIRECTORY / "snapshots" / disk.list_directory(DIRECTORY / "snapshots")[0]
    disk.flip_bit(path, disk.file_size(path) - 1, 0)


def find_the_damage(disk: SimulatedDisk) -> None:
    store = SnapshotStore(disk, DIRECTORY / "snapshots", IDENTITY)
    with pytest.raises(SnapshotMissing) as caught:
        store.read(BASE, 0, 10)
    assert isinstance(caught.value.__cause__, SnapshotDamaged | None)


def nothing(_disk: SimulatedDisk) -> None:
    pass


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC], ids=["broken", "full"])
@pytest.mark.parametrize(
    ("before", "work"),
    [
        (nothing, format_it),
        (half_formatted, format_it),
        (format_it, write_a_log),
        (of_format_2, give_it_an_id),
        (format_it, meet_a_peer),
        (format_it, start_over),
        (format_it, take_a_snapshot),
        (format_it, receive_a_snapshot),
        (damaged_snapshot, find_the_damage),
    ],
)
def test_a_failure_of_any_single_operation_is_handled(
    before: Callable[[SimulatedDisk], None], work: Callable[[SimulatedDisk], None], number: int, open_files: set
) -> None:
    for n in range(1, 1000):
        disk = SimulatedDisk()
        before(disk)
        open_files.clear()
        calls, failed = fail_nth(disk, n, number), None
        try:
            work(disk)
        except (StorageFailed, DiskFull) as error:
            failed = error
        if failed is None and len(calls) < n:
            return
        if isinstance(failed, StorageFailed):
            assert failed.operation.isalpha()
            assert failed.file.is_absolute()
            assert str(failed).startswith(f"{failed.operation} of {failed.file} failed: {os.strerror(number)}")
        else:
            assert not open_files
        if isinstance(failed, DiskFull):
            assert number == errno.ENOSPC
            assert f"no space for {failed.needed_bytes} bytes in {failed.file}" in str(failed)
        assert failed is None or failed.error.errno == number
        work(disk)
    raise AssertionError("the work does not end")


def test_no_file_stays_open_beside_a_log_of_the_usual_size(open_files: set) -> None:
    disk = SimulatedDisk()
    for format_new in (True, False):
        wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, format_new=format_new)
        assert open_files
        wal.close()
        assert not open_files
