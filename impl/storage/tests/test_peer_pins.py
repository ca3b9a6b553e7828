"""Pinning the data directories of peers."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from harness.simulation.disk import SimulatedDisk
from impl.storage.checksummed_file import encode_line
from impl.storage.errors import DiskFull, FormatTooNew, LogDamaged
from impl.storage.peer_pins import MAX_PINS_PER_NODE, PINS_FILE, Pin, Pins, _PinsLine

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


def test_the_first_directory_is_kept_whatever_is_met_or_reported_later(disk: SimulatedDisk) -> None:
    pins = Pins(disk, DIRECTORY)
    remember(pins, Pin(1, 1, "first"), Pin(1, 1, "second"), Pin(3, 1, "of 3"), Pin(3, 1, "not of 3"))
    assert pins.new_pins(Pin(1, 1, "third"), [Pin(3, 1, "fourth")]) == []
    assert (pins.directory_of(1, 1), pins.directory_of(3, 1)) == ("first", "of 3")
    assert pins.directory_of(1, 2) == pins.directory_of(2, 1) == ""


def test_added_pins_survive_a_power_loss(disk: SimulatedDisk) -> None:
    pins = Pins(disk, DIRECTORY)
    remember(pins, Pin(1, 1, "ab"))
    remember(pins, Pin(2, 1, "cd"))
    for seed in range(50):
        assert Pins(disk.crash(Random(seed)), DIRECTORY).all == (Pin(1, 1, "ab"), Pin(2, 1, "cd"))


def test_a_full_disk_keeps_the_existing_pins(disk: SimulatedDisk) -> None:
    pins = Pins(disk, DIRECTORY)
    remember(pins, Pin(1, 1, "ab"))
    disk.capacity_bytes = 60
    with pytest.raises(DiskFull):
        remember(pins, Pin(2, 1, "cd"))
    assert pins.all == Pins(disk, DIRECTORY).all == (Pin(1, 1, "ab"),)


def test_only_a_direct_contact_evicts_an_earlier_incarnation(disk: SimulatedDisk) -> None:
    pins = Pins(disk, DIRECTORY)
    remember(pins, Pin(2, 1, "other"))
    for incarnation in range(1, MAX_PINS_PER_NODE + 1):
        remember(pins, Pin(1, incarnation, f"d{incarnation}"))
    assert pins.new_pins(Pin(2, 1, "other"), [Pin(1, 99, "told")]) == []
    assert pins.directory_of(1, 1) == "d1"
    remember(pins, Pin(1, 99, "met"))
    assert pins.directory_of(1, 1) == ""
    assert pins.directory_of(1, 2) == "d2"
    assert pins.directory_of(1, 99) == "met"
    assert pins.directory_of(2, 1) == "other"
    assert Pins(disk, DIRECTORY).all == pins.all


def test_damage_and_later_formats_are_refused(disk: SimulatedDisk) -> None:
    remember(Pins(disk, DIRECTORY), Pin(1, 1, "ab"))
    disk.remove(DIRECTORY / "pins.copy")
    content = disk.read_file(DIRECTORY / PINS_FILE)
    for offset in range(len(content)):
        flipped = bytearray(content)
        flipped[offset] ^= 1
        disk.open_file(DIRECTORY / PINS_FILE).write(0, bytes(flipped))
        with pytest.raises(LogDamaged, match="/d/pins is damaged"):
            Pins(disk, DIRECTORY)
    newer = encode_line(_PinsLine(2, ()))
    disk.open_file(DIRECTORY / PINS_FILE).write(0, newer.ljust(len(content), b" ")[: len(newer)])
    disk.open_file(DIRECTORY / PINS_FILE).truncate(len(newer))
    with pytest.raises(FormatTooNew, match="/d/pins is in format 2"):
        Pins(disk, DIRECTORY)
