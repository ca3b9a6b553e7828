"""Pinning the data directories of peers."""

from pathlib import Path

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.storage.errors import LogDamaged
from telegraft.impl.storage.peer_pins import PINS_FILE, Pin, Pins

DIRECTORY = Path("/d")


@pytest.fixture
def disk() -> SimulatedDisk:
    made = SimulatedDisk()
    made.make_directory(DIRECTORY)
    made.sync_directory(DIRECTORY.parent)
    return made


def remember(pins: Pins, met: Pin, *told: Pin) -> None:
    pins.add(pins.new_pins(met, told))


def test_a_pins_file_matches_its_golden_bytes(disk: SimulatedDisk) -> None:
    remember(Pins(disk, DIRECTORY), Pin(1, 1, "ab"), Pin(2, 77, "cd"))
    assert disk.read_file(DIRECTORY / PINS_FILE) == (b'{"format":1,"pins":[[1,1,"ab"],[2,77,"cd"]]}\ncrc32c 5e5747f6\n')


def test_a_flipped_bit_in_any_byte_is_refused(disk: SimulatedDisk) -> None:
    remember(Pins(disk, DIRECTORY), Pin(1, 1, "ab"))
    disk.remove(DIRECTORY / "pins.copy")
    content = disk.read_file(DIRECTORY / PINS_FILE)
    for offset in range(len(content)):
        flipped = bytearray(content)
        flipped[offset] ^= 1
        disk.open_file(DIRECTORY / PINS_FILE).write(0, bytes(flipped))
        with pytest.raises(LogDamaged, match="/d/pins is damaged"):
            Pins(disk, DIRECTORY)
