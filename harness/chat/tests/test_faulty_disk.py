"""A real disk that is full, slow or hung on command: what fails then, what does not, and when it ends."""

import errno
from collections.abc import Callable
from pathlib import Path

import pytest

from telegraft.harness.chat import faulty_disk
from telegraft.harness.chat.faulty_disk import Faults, FaultyDisk
from telegraft.harness.cluster.disk_control import HEALTHY_DISK, DiskControl, DiskState


class Clock:
    """Time that passes only by being slept through, and what happens at some instants."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.at_s: dict[float, Callable[[], None]] = {}

    def __call__(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        for due_s in [due_s for due_s in self.at_s if self.now_s >= due_s]:
            self.at_s.pop(due_s)()


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def control(tmp_path: Path) -> DiskControl:
    return DiskControl(tmp_path / "1.disk")


@pytest.fixture
def disk(tmp_path: Path, clock: Clock) -> FaultyDisk:
    return FaultyDisk(Faults(tmp_path / "1.disk", clock_s=clock, sleep=clock.sleep))


def wait_for_reload(clock: Clock) -> None:
    clock.now_s += faulty_disk.POLL_INTERVAL_S


def test_a_full_disk_rejects_allocations_and_changes_nothing(
    tmp_path: Path, disk: FaultyDisk, control: DiskControl, clock: Clock
) -> None:
    path = tmp_path / "log"
    file = disk.open_file(path, create=True)
    file.write(0, b"0123456789")
    control.hold("test", DiskState(full=True))
    wait_for_reload(clock)
    needing_room: list[Callable[[], object]] = [
        lambda: file.write(8, b"abc"),
        lambda: file.allocate(100),
        lambda: disk.open_file(tmp_path / "new", create=True),
        lambda: disk.make_directory(tmp_path / "folder"),
    ]
    for attempt in needing_room:
        with pytest.raises(OSError, match="No space") as full:
            attempt()
        assert full.value.errno == errno.ENOSPC
    assert path.read_bytes() == b"0123456789"
    assert sorted(found.name for found in tmp_path.iterdir()) == ["1.disk", "log"]
    file.write(7, b"abc")  # there is room for that
    file.sync()
    file.truncate(3)
    disk.rename(path, tmp_path / "other")
    disk.remove(tmp_path / "other")
    control.release("test")
    wait_for_reload(clock)
    file.write(0, b"longer than before")
    file.close()


def test_faulty_disk_serves_reads_normally(tmp_path: Path, disk: FaultyDisk) -> None:
    path = tmp_path / "log"
    file = disk.open_file(path, create=True)
    file.write(0, b"0123456789")
    file.close()
    assert disk.read_file(path) == b"0123456789"
    disk.read_ahead(path)
    assert disk.read_file(path) == b"0123456789"


def test_a_slow_disk_takes_longer_for_each_sync_and_nothing_else(
    tmp_path: Path, disk: FaultyDisk, control: DiskControl, clock: Clock
) -> None:
    control.hold("test", DiskState(slow_ms=150))
    file = disk.open_file(tmp_path / "log", create=True)
    file.write(0, b"x")
    assert clock.now_s == 0
    file.sync()
    file.sync()
    disk.sync_directory(tmp_path)
    assert clock.now_s == pytest.approx(0.45)
    file.close()


def test_a_hung_disk_hangs_until_it_is_released(
    tmp_path: Path, disk: FaultyDisk, control: DiskControl, clock: Clock
) -> None:
    control.hold("test", DiskState(hung=True))
    clock.at_s[2.0] = lambda: control.release("test")
    file = disk.open_file(tmp_path / "log", create=True)
    file.sync()
    assert 2.0 <= clock.now_s <= 2.0 + 3 * faulty_disk.POLL_INTERVAL_S
    file.close()


def test_a_hung_disk_does_not_hang_forever(
    tmp_path: Path, disk: FaultyDisk, control: DiskControl, clock: Clock
) -> None:
    control.hold("test", DiskState(hung=True))
    disk.sync_directory(tmp_path)
    assert faulty_disk.HANG_MAX_S <= clock.now_s <= faulty_disk.HANG_MAX_S + 1


def test_healing_one_disk_fault_keeps_the_others(control: DiskControl) -> None:
    control.hold("a", DiskState(slow_ms=40))
    control.hold("b", DiskState(full=True, slow_ms=150))
    assert control.state == DiskState(full=True, slow_ms=150)
    control.release("b")
    assert control.state == DiskState(slow_ms=40)
    control.release("b")
    control.release("a")
    assert control.state == HEALTHY_DISK


def test_the_control_file_is_read_once_per_interval(
    tmp_path: Path, disk: FaultyDisk, control: DiskControl, clock: Clock
) -> None:
    file = disk.open_file(tmp_path / "log", create=True)
    control.hold("test", DiskState(full=True))
    file.write(0, b"not seen yet")
    wait_for_reload(clock)
    with pytest.raises(OSError, match="No space"):
        file.write(0, b"x" * 100)
    file.close()
