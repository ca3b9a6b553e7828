"""A damaged directory is set aside and formatted for a new incarnation, even after interruptions."""

from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.raft.messages import Base, HardState
from telegraft.impl.storage.errors import LogDamaged, NotFormatted, QuarantineInterrupted, WrongIdentity
from telegraft.impl.storage.identity import Identity, read_identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.repair.quarantine import set_aside
from telegraft.impl.storage.tests.crash_checks import IDENTITY, SCRIPT, SEGMENT_BYTES
from telegraft.impl.storage.wal import Wal

DIRECTORY = Path("/d")


def damaged_disk() -> SimulatedDisk:
    disk = SimulatedDisk()
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    for step in SCRIPT:
        wal.append(*step)
        wal.sync()
    wal.close()
    disk.make_directory(DIRECTORY / "snapshots")
    disk.open_file(DIRECTORY / "snapshots" / "one", create=True).sync()
    disk.open_file(DIRECTORY / "chat.db", create=True).sync()
    disk.open_file(DIRECTORY / "node.toml", create=True).sync()
    disk.sync_directory(DIRECTORY / "snapshots")
    disk.sync_directory(DIRECTORY)
    first = next(name for name in disk.list_directory(DIRECTORY) if name.endswith(".segment"))
    disk.flip_bit(DIRECTORY / first, 100, 1)
    return disk


def test_quarantine_keeps_all_files_and_leaves_an_empty_log() -> None:
    disk = damaged_disk()
    before = set(disk.list_directory(DIRECTORY))
    with pytest.raises(LogDamaged):
        Wal.open(disk, DIRECTORY, IDENTITY)
    done = set_aside(disk, DIRECTORY, segment_bytes=SEGMENT_BYTES)
    assert set(disk.list_directory(done.folder)) == before - {"lock", "node.toml"}
    assert done.before == IDENTITY
    assert (done.after.cluster, done.after.node_id, done.after.group) == ("town", 1, 0)
    assert done.after.incarnation not in (0, 1)
    with pytest.raises(WrongIdentity):
        Wal.open(disk, DIRECTORY, IDENTITY)
    wal, recovered = Wal.open(disk, DIRECTORY, done.after)
    assert (recovered.hard_state, recovered.base, recovered.entries) == (HardState(), Base(), [])
    wal.close()
    again = set_aside(disk, DIRECTORY, segment_bytes=SEGMENT_BYTES)
    assert again.folder.name == "damaged-2"
    assert again.after.incarnation != done.after.incarnation


def test_a_directory_without_data_is_not_quarantined() -> None:
    with pytest.raises(NotFormatted):
        set_aside(SimulatedDisk(), DIRECTORY)
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    with pytest.raises(NotFormatted):
        set_aside(disk, DIRECTORY)


@pytest.mark.long
def test_interrupted_quarantine_never_uses_the_old_log_and_can_be_repeated() -> None:
    for n in range(100):
        disk = damaged_disk()
        disk.power_off_after(n)
        try:
            set_aside(disk, DIRECTORY, segment_bytes=SEGMENT_BYTES)
        except PowerLost:
            done = False
        else:
            done = True
        for seed in range(5):
            after = disk.crash(Random(seed))
            with pytest.raises((LogDamaged, NotFormatted, WrongIdentity)):
                Wal.open(after, DIRECTORY, IDENTITY)
            found = read_identity(after, DIRECTORY)
            if found is None:
                assert not done
                with pytest.raises(QuarantineInterrupted):
                    format_directory(after, DIRECTORY, IDENTITY, Base())
                if seed % 2:
                    assert set_aside(after, DIRECTORY, segment_bytes=SEGMENT_BYTES).before.node_id == IDENTITY.node_id
                else:
                    joining = Identity("town", 1, incarnation=99)
                    format_directory(after, DIRECTORY, joining, Base(), segment_bytes=SEGMENT_BYTES)
            elif found == IDENTITY:
                assert not done
                set_aside(after, DIRECTORY, segment_bytes=SEGMENT_BYTES)
            found = read_identity(after, DIRECTORY)
            assert found is not None
            assert Wal.open(after, DIRECTORY, found)[1].entries == []
        if done:
            return
    raise AssertionError("it does not end")
