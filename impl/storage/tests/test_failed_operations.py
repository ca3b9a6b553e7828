"""Fails each disk operation of each durable write in turn, and cuts the power once a retry has succeeded."""

import errno
import os
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.checksummed_file import read_if_exists, replace_file
from telegraft.impl.storage.errors import AlreadyFormatted, DiskFull, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long


DIRECTORY = Path("/srv/data")
OWNER = Identity("tea", 1)
BASE = Base(7, 1, initial_configuration((1, 2, 3)))
SEGMENT_BYTES = 1024
STATE = b"state" * 20


class LosesEverything(Random):
    """Makes a power loss keep nothing that was not synced."""

    def choice(self, options):
        return options[0]


class Process:
    """Opens a directory as a node does. Like a node, it does not write what it finds stored already."""

    def __init__(self, disk):
        self.disk = disk
        self.wal, _ = Wal.open(disk, DIRECTORY, OWNER, segment_bytes=SEGMENT_BYTES)
        self.pins = Pins(disk, DIRECTORY)
        self.snapshots = SnapshotStore(disk, DIRECTORY / "snapshots", OWNER)

    def close(self):
        self.wal.close()

    def content(self):
        snapshot = self.snapshots.newest() and b"".join(self.snapshots.open(BASE))
        secret = read_if_exists(self.disk, DIRECTORY / "secret")
        return self.wal.statistics().last_index, snapshot, self.pins.all, secret


def fill_segments(process):
    for index in range(process.wal.statistics().last_index + 1, 4):
        process.wal.append(HardState(1), [Entry(index, 1, b"x" * 400)])
        process.wal.sync()


def take_snapshot(process):
    if process.snapshots.newest() is None:
        process.snapshots.save(BASE, lambda write: write(STATE))


def receive_snapshot(process):
    sender = SnapshotStore(SimulatedDisk(), Path("/snapshots"), OWNER)
    sender.save(BASE, lambda write: write(STATE))
    offset = 0
    for _ in range(20):
        progress = process.snapshots.store(BASE, offset, *sender.read(BASE, offset, 150))
        if progress.complete:
            return
        offset = progress.bytes
    raise AssertionError("the transfer never ends")


def write_small_files(process):
    if not process.pins.all:
        process.pins.add([Pin(2, 1, "directory")])
    if read_if_exists(process.disk, DIRECTORY / "secret") is None:
        replace_file(process.disk, DIRECTORY / "secret", DIRECTORY / "secret.draft", b"claim")


def initialize(disk):
    with suppress(AlreadyFormatted):
        format_directory(disk, DIRECTORY, OWNER, Base(), segment_bytes=SEGMENT_BYTES)


def run_until_done(disk, work):
    """Retry on a full disk, and restart after any other error. Return the process that succeeded."""
    process = None
    for _ in range(4):
        try:
            if process is None:
                initialize(disk)
                process = Process(disk)
            work(process)
            return process
        except DiskFull:
            pass
        except StorageFailed, PowerLost:
            disk.kill()
            process = None
    raise AssertionError("one fault keeps the work from ever succeeding")


def arm(disk, fault, position):
    def observe(number, operation, _path):
        if number == position + 1 and fault == "error, then kill":
            raise PowerLost
        if number != position:
            return
        if fault == "kill":
            raise PowerLost
        if fault != "no space" and operation.startswith("sync"):
            disk.fail_nth_sync(1)  # which also drops dirty pages
            return
        code = errno.ENOSPC if fault == "no space" else errno.EIO
        raise OSError(code, os.strerror(code))

    disk.observe = observe


@pytest.mark.parametrize("fault", ["no space", "error", "kill", "error, then kill"])
@pytest.mark.parametrize("work", [fill_segments, take_snapshot, receive_snapshot, write_small_files])
def test_data_reported_as_stored_after_a_failed_operation_survives_a_power_loss(work, fault):
    healthy = SimulatedDisk()
    expected = run_until_done(healthy, work).content()
    empty = run_until_done(SimulatedDisk(), lambda _: None)
    assert expected != empty.content()

    first = 1 if work is fill_segments else empty.disk.operations  # formatting is the same for all
    for position in range(first, healthy.operations + 1):
        disk = SimulatedDisk(position)
        arm(disk, fault, position)
        run_until_done(disk, work)
        for random in (LosesEverything(0), Random(position)):
            with closing(Process(disk.crash(random))) as restarted:
                assert restarted.content() == expected, f"operation {position}"
