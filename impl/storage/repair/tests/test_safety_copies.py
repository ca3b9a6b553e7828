"""No power loss leaves a safety copy that is never erased, or costs one that must stay."""

from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.storage.repair.safety_copies import (
    SET_ASIDE_FILE,
    erase_copy,
    keep_for_operator,
    list_copies,
    set_date,
    set_state_aside,
)

DIRECTORY = Path("/")


def power_losses(disk, work):
    """Yield the disk after a power loss before each operation of ``work``, and after the last."""
    for operations in count():
        working = disk.crash(Random(0))
        working.power_off_after(operations)
        is_done = False
        with suppress(PowerLost):
            work(working)
            is_done = True
        yield from (working.crash(Random(seed)) for seed in range(4))
        if is_done:
            return


def erase_all(disk):
    for copy in list_copies(disk, DIRECTORY):
        if copy.may_expire:
            erase_copy(disk, DIRECTORY, DIRECTORY / copy.name)


def test_interrupted_copies_of_states_are_erased_but_not_that_of_an_earlier_release():
    def rebuild_twice(disk):
        for state in (b"first", b"second"):
            set_state_aside(disk, DIRECTORY, state)
            assert disk.read_file(DIRECTORY / SET_ASIDE_FILE) == state
            assert b"earlier" in disk.tree(DIRECTORY).values()

    disk = SimulatedDisk()
    disk.put(DIRECTORY / SET_ASIDE_FILE, b"earlier")
    for crashed in power_losses(disk, rebuild_twice):
        rebuild_twice(crashed.crash(Random(0)))
        erase_all(crashed)
        assert [*crashed.tree(DIRECTORY).values()] == [b"earlier"]


def test_what_an_interrupted_erasure_leaves_keeps_its_date():
    disk = SimulatedDisk()
    folder = DIRECTORY / "set-aside" / "state-1"
    set_state_aside(disk, DIRECTORY, b"state")
    disk.put(folder / "unfinished", b"state")
    set_date(disk, folder, 7)
    for crashed in power_losses(disk, erase_all):
        assert all(copy.since_ms == 7 for copy in list_copies(crashed, DIRECTORY))
        erase_all(crashed)
        assert crashed.tree(DIRECTORY) == {}


def test_repeated_rebuilds_leave_the_kept_state_the_first_and_the_last():
    disk = SimulatedDisk()
    set_state_aside(disk, DIRECTORY, b"kept")
    keep_for_operator(disk, DIRECTORY / "set-aside" / "state-1")
    for state in (b"1", b"2", b"3", b"4"):
        set_state_aside(disk, DIRECTORY, state)
    assert sorted(disk.tree(DIRECTORY).values()) == [b"", b"1", b"4", b"kept"]

    erase_all(disk)
    assert sorted(disk.tree(DIRECTORY).values()) == [b"", b"kept"]
