"""A directory is formatted once, used by one process of one node, and never mistaken for an empty one."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.storage.disk import Disk, RealDisk
from telegraft.impl.storage.errors import (
    DirectoryInUse,
    NotFormatted,
    StorageFailed,
)
from telegraft.impl.storage.identity import Identity, read_identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.tests.crash_checks import (
    IDENTITY,
    SEGMENT_BYTES,
    base,
    state_of,
)
from telegraft.impl.storage.wal import Wal


@pytest.mark.long
def test_a_second_process_is_locked_out_until_the_first_exits(tmp_path: Path) -> None:
    holder = subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-c",
            "import sys; from pathlib import Path; from telegraft.impl.raft.messages import *\n"
            "from telegraft.impl.storage.disk import *\n"
            "from telegraft.impl.storage.identity import *; from telegraft.impl.storage.wal import *\n"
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
    assert state_of(recovered) == (HardState(1, 1), Base(), (Entry(1, 1, b"kept"),))
    wal.close()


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
