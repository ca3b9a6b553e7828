"""ext4 flushes the new data of an emptied file at its next close, and not while it stays open."""

import os
import platform
import re

import pytest

from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.cluster.tracer.tests.test_crash_images import files_at, takes_of

HAS_QUIET_PATHS = tuple(map(int, re.findall(r"\d+", platform.release())[:2])) >= (6, 10)
"""Older kernels may report the tracer's own descriptors as closes, and then keep the data."""

REWRITE = "f = put('f', b'new', os.O_TRUNC)"
COMMIT = "sync_directory()"


@pytest.mark.long
@pytest.mark.parametrize(
    ("steps", "content"),
    [
        ([REWRITE, COMMIT, "os.write(f, b'er')", COMMIT], b""),
        ([REWRITE, "os.close(os.dup(f))", COMMIT], b""),
        ([REWRITE, "os.close(f)", COMMIT], b"new"),
        ([REWRITE, "os.close(f)"], b"old"),
        ([REWRITE, "open('f').close()", COMMIT], b"new"),
        ([REWRITE, COMMIT, "os.close(f)", COMMIT], b"new"),
        ([REWRITE, "os.close(f)", REWRITE, COMMIT], b""),
        ([REWRITE, COMMIT, "os.close(f)", REWRITE, "os.close(f)", COMMIT], b"new"),
        (["open('f', 'w').close()", "os.close(put('f', b'new'))", COMMIT], b""),
        ([REWRITE, "os.ftruncate(f, 2)", COMMIT], bytes(2)),
        (["f = put('f', b'new', os.O_TRUNC | os.O_DSYNC)", "os.write(f, b'er')", COMMIT], b"newer"),
        ([REWRITE, "os.fsync(f)", COMMIT], b"new"),
    ],
)
def test_a_commit_saves_the_new_data_only_after_a_close(steps, content, make_machine):
    machine = make_machine(follows_ext4=True)
    (machine.home / "f").write_bytes(b"old")
    machine.lose("\n".join(steps))
    assert machine.files() == {"f": content} or (not HAS_QUIET_PATHS and not content.strip(b"\0"))


@pytest.mark.long
def test_the_kill_of_a_power_loss_is_no_close(make_machine):
    machine = make_machine(follows_ext4=True)
    (machine.home / "f").write_bytes(b"old")
    machine.run(REWRITE)
    machine.disk.aim(CrashPoint(after_timer=True))
    machine.disk.power_off()
    assert machine.files() == {"f": b""} or not HAS_QUIET_PATHS


@pytest.mark.long
def test_taking_a_crash_image_is_no_close_but_a_plain_kill_is(make_machine):
    machine = make_machine(crash_states=("kill", "ext4-later"))
    (machine.home / "f").write_bytes(b"old")
    *_, while_open, after_kill = takes_of(machine, "", REWRITE)
    assert files_at(machine, while_open, "ext4-later") == {"f": b""} or not HAS_QUIET_PATHS
    assert files_at(machine, after_kill, "ext4-later") == {"f": b"new"}


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_close_during_a_commit_does_not_undo_its_truncation(is_closed, make_disk):
    disk = make_disk({"f": b"old"}, follows_ext4=True)
    with (disk.home / "f").open("r+b", buffering=0) as file:
        disk.truncate("f", 0)
        disk.power.note_write(disk.open("f"))
        file.write(b"new")
        commit = disk.begin_sync(".")
        if is_closed:
            os.close(os.open(disk.home / "f", os.O_RDONLY))
        disk.power.note_closes()
        disk.power.finish_sync(commit)
        disk.lose()
    assert (disk.home / "f").read_bytes() in ([b""] if HAS_QUIET_PATHS else [b"", b"new"])
