"""A directory is formatted once, used by one process of one node, and never mistaken for an empty one."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from harness.simulation.disk import PowerLost, SimulatedDisk
from impl.raft.messages import Base, Entry, HardState
from impl.storage.disk import Disk, RealDisk
from impl.storage.errors import (
    AlreadyFormatted,
    DirectoryInUse,
    LogDamaged,
    NotFormatted,
    StorageFailed,
    WrongIdentity,
)
from impl.storage.identity import Identity, new_incarnation, read_identity
from impl.storage.initialization import format_directory
from impl.storage.tests.crash_checks import (
    IDENTITY,
    SEGMENT_BYTES,
    STATES,
    base,
    entry,
    state_of,
    write,
)
from impl.storage.wal import Wal


def test_a_directory_cannot_be_opened_twice(place: tuple[Disk, Path]) -> None:
    disk, directory = place
    wal, _ = Wal.open(disk, directory, IDENTITY, format_new=True)
    with pytest.raises(DirectoryInUse, match=r"is in use by another process.*Stop that one first") as caught:
        Wal.open(disk, directory, IDENTITY, format_new=True)
    assert str(directory) in str(caught.value)
    wal.append(None, [entry(1, 1)])
    wal.close()
    Wal.open(disk, directory, IDENTITY, format_new=True)[0].close()


@pytest.mark.long
def test_a_second_process_is_locked_out_until_the_first_exits(tmp_path: Path) -> None:
    holder = subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-c",
            "import sys; from pathlib import Path; from impl.raft.messages import *; from impl.storage.disk import *\n"
            "from impl.storage.identity import *; from impl.storage.wal import *\n"
            "wal, _ = Wal.open(RealDisk(), Path(sys.argv[1]), Identity('town', 1), format_new=True)\n"
            "wal.append(HardState(1, 1), [Entry(1, 1, b'kept')]); wal.sync()\n"
            "print('ready', flush=True); sys.stdin.read()",
            str(tmp_path),
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    with holder:
        try:
            assert holder.stdout is not None
            assert holder.stdout.readline() == b"ready\n"
            with pytest.raises(DirectoryInUse, match=f"pid {holder.pid}"):
                Wal.open(RealDisk(), tmp_path, IDENTITY, format_new=True)
        finally:
            holder.kill()
    wal, recovered = Wal.open(RealDisk(), tmp_path, IDENTITY, format_new=True)
    assert state_of(recovered) == (HardState(1, 1), None, (Entry(1, 1, b"kept"),))
    wal.close()


@pytest.mark.long
@pytest.mark.parametrize(
    "other",
    [Identity("town", 2), Identity("city", 1), Identity("town", 1, group=3), Identity("town", 1, incarnation=2)],
)
def test_the_directory_of_another_node_is_refused(place: tuple[Disk, Path], other: Identity) -> None:
    write(*place)
    with pytest.raises(WrongIdentity) as caught:
        Wal.open(*place, other)
    for words in (str(IDENTITY), str(other), str(place[1]), "data directory of its own"):
        assert words in str(caught.value)
    Wal.open(*place, IDENTITY, format_new=True)[0].close()


def test_a_log_without_its_identity_file_is_refused(place: tuple[Disk, Path]) -> None:
    disk, directory = place
    write(disk, directory)
    disk.remove(directory / "identity")
    with pytest.raises(LogDamaged, match="its identity file is missing"):
        format_directory(disk, directory, IDENTITY, None)
    with pytest.raises(LogDamaged, match="its identity file is missing"):
        Wal.open(disk, directory, IDENTITY, format_new=True)


def test_files_of_others_in_the_directory_are_left_alone(place: tuple[Disk, Path]) -> None:
    disk, directory = place
    write(disk, directory)
    disk.open_file(directory / "chat.sqlite", create=True).close()
    wal, recovered = Wal.open(disk, directory, IDENTITY, format_new=True)
    assert state_of(recovered) == STATES[-1]
    wal.close()
    assert "chat.sqlite" in disk.list_directory(directory)


def test_a_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StorageFailed, match=f"{tmp_path}/file"):
        format_directory(RealDisk(), tmp_path / "file" / "node", IDENTITY, None)


def test_a_directory_that_was_never_formatted_is_refused_and_nothing_is_made(place: tuple[Disk, Path]) -> None:
    disk, directory = place
    with pytest.raises(NotFormatted, match=r"telegraft init --config FILE.*--join.*not mounted"):
        Wal.open(disk, directory, IDENTITY)
    format_directory(disk, directory / "other", IDENTITY, None)
    with pytest.raises(NotFormatted):
        Wal.open(disk, directory, IDENTITY)
    assert read_identity(disk, directory) is None


@pytest.mark.long
def test_a_directory_is_formatted_once(place: tuple[Disk, Path]) -> None:
    identity = Identity("town", 1, incarnation=new_incarnation())
    format_directory(*place, identity, Base())
    assert read_identity(*place) == identity
    with pytest.raises(AlreadyFormatted, match=f"incarnation {identity.incarnation}"):
        format_directory(*place, IDENTITY, None)
    with pytest.raises(WrongIdentity):
        Wal.open(*place, IDENTITY)
    wal, recovered = Wal.open(*place, identity)
    assert (recovered.base, recovered.hard_state, recovered.entries) == (Base(), HardState(), [])
    wal.close()


def test_a_log_that_vanished_is_damage_and_not_a_new_one(place: tuple[Disk, Path]) -> None:
    disk, directory = place
    write(disk, directory)
    for name in disk.list_directory(directory):
        if name.endswith(".segment"):
            disk.remove(directory / name)
    for _ in range(2):
        with pytest.raises(LogDamaged, match="its log is missing"):
            Wal.open(disk, directory, IDENTITY, format_new=True)


@pytest.mark.long
def test_formatting_is_all_or_nothing() -> None:
    """Cut short after every operation, and again: then it says so, and can be done again, even for another identity."""
    other = Identity("town", 1, incarnation=77)
    seen = set()
    for n in range(100):
        disk = SimulatedDisk()
        disk.power_off_after(n)
        try:
            format_directory(disk, Path("/d"), IDENTITY, base(0, 0, 1), segment_bytes=SEGMENT_BYTES)
        except PowerLost:
            done = False
        else:
            done = True
        for seed in range(30):
            after = disk.crash(Random(seed))
            try:
                _, recovered = Wal.open(after, Path("/d"), IDENTITY)
            except NotFormatted:
                assert not done
                seen.add("not formatted")
                format_directory(after, Path("/d"), other, Base(), segment_bytes=SEGMENT_BYTES)
                _, recovered = Wal.open(after.crash(Random(seed)), Path("/d"), other)
                assert recovered.base == Base()
            else:
                seen.add("formatted")
                assert recovered.base == base(0, 0, 1)
        if done:
            break
    assert seen == {"formatted", "not formatted"}
