"""What was not synced is lost at a kill, and everything else stays."""

import os
import stat
import subprocess
from random import Random

import pytest

from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.tracer.durability import power_loss
from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss
from telegraft.harness.cluster.tracer.files.file_tree import BLOCK_BYTES, PAGE_BYTES, Content
from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.messages import TracerSettings, TracerStatus
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles

pytestmark = pytest.mark.long


def test_overwrites_appends_and_truncations_since_the_last_sync_are_lost(machine, home):
    (home / "old").write_bytes(b"before the start")
    body = """
never = put("never", b"data")
both = put("both", b"0123456789")
os.fsync(both)
os.pwrite(both, b"xxxx", 2)
os.writev(both, [b"mo", b"re"])
os.truncate("old", 2)
os.write(put("at-once", b"syn", os.O_APPEND | os.O_DSYNC), b"ced")
moved = put("draft", b"moved")
os.fdatasync(moved)
os.write(moved, b" and more")
os.rename("draft", "moved")
sync_directory()
"""
    assert machine.lose(body) == 4
    kept = {"both": b"0123456789", "never": b"", "old": b"before the start", "at-once": b"synced", "moved": b"moved"}
    assert machine.files() == kept
    assert machine.disk.status.has_seen_writes


MAPPED = "m = mmap.mmap(put('f', b'....'), 0); m[:] = b'data'; "
IOVEC = "d = ctypes.create_string_buffer(b'data'); v = struct.pack('PN', ctypes.addressof(d), 4); "


@pytest.mark.parametrize(
    "body",
    [
        "raw('fsync', put('f', b'data'))",
        "raw('fdatasync', put('f', b'data'))",
        "put('f', b'data'); raw('syncfs', os.open('.', 0))",
        MAPPED + "m.flush()",
        MAPPED + "os.fsync(os.open('f', os.O_RDONLY))",
        "m = mmap.mmap(put('g', b'data'), 0); os.link('g', 'f'); os.unlink('g'); m.flush()",
        "put('f', b'data', os.O_SYNC)",
        "os.close(put('g', b'data', os.O_DSYNC)); os.rename('g', 'f'); sync_directory()",
        "os.write(os.open('a node\\n/f', os.O_CREAT | os.O_RDWR | os.O_DSYNC, dir_fd=os.open('..', 0)), b'data')",
        "put(f'/proc/self/fd/{put(\"f\", b\"\")}', b'data', os.O_DSYNC)",
        "os.write(raw('openat2', -100, b'f', struct.pack('3Q', os.O_CREAT | 2 | os.O_DSYNC, 0o600, 0), 24), b'data')",
        IOVEC + "raw('pwritev2', put('f', b''), v, 1, 0, 0, 2)",
        "f = put('f', b'data')\nif not os.fork():\n  os.fsync(f); os._exit(0)\nos.wait()",
        "os.fsync(put('../f', b'data')); os.rename('../f', 'f'); sync_directory()",
        "put('../f', b'data'); raw('syncfs', os.open('.', 0)); os.rename('../f', 'f'); sync_directory()",
        "os.fsync(put('f', b'data')); os.rename('f', '../f'); sync_directory(); os.link('../f', 'f'); sync_directory()",
        "os.fsync(put('g', b'data')); os.rename('g', 'f'); sync_directory()",
        "os.write(os.dup(put('f', b'', os.O_DSYNC)), b'data')",
        "f = put('f', b'', os.O_DSYNC)\nif not os.fork():\n  os.writev(f, [b'da', b'ta']); os._exit(0)\nos.wait()",
        "import socket; a, b = socket.socketpair(); socket.send_fds(a, [b'.'], [put('f', b'', os.O_DSYNC)]); "
        "os.write(socket.recv_fds(b, 1, 1)[1][0], b'data')",
        "os.pwrite(put('f', b'da', os.O_DSYNC | os.O_APPEND), b'ta', 10**6)",
        "os.sendfile(put('f', b'', os.O_DSYNC), put('../g', b'data'), 0, 4)",
        "g = put('../g', b'data'); n = ctypes.c_long; "
        "raw('copy_file_range', g, ctypes.byref(n(0)), put('f', b'', os.O_DSYNC), ctypes.byref(n(0)), 4, 0)",
        "r, w = os.pipe(); os.write(w, b'data'); os.splice(r, put('f', b'', os.O_DSYNC), 4)",
        "f = os.open('.', os.O_TMPFILE | os.O_RDWR | os.O_DSYNC); os.write(f, b'data'); "
        "raw('linkat', -100, b'/proc/self/fd/%d' % f, -100, b'f', 0x400); sync_directory()",
        "os.fsync(put('f', b'old')); os.fsync(put('g', b'data')); raw('renameat2', -100, b'f', -100, b'g', 2); "
        "os.unlink('g'); sync_directory()",
        "put('f', b'data'); os.link('f', '../f'); os.fsync(os.open('../f', os.O_RDONLY))",
    ],
)
def test_synced_data_stays(body, machine, home):
    assert machine.lose(f"{body}\nsync_directory()") == 0
    assert (machine.files(), machine.disk.status.problem) == ({"f": b"data"}, "")


@pytest.mark.parametrize(
    ("place", "steps", "is_synced"),
    [
        ("'.', os.O_TMPFILE", "pages.flush(); pages.close(); os.fsync(f)", True),
        ("'../draft', os.O_CREAT", "pages.flush(0, PAGE); pages.flush(PAGE, PAGE)", True),
        ("'.', os.O_TMPFILE", "pages.flush(0, PAGE)", False),
        ("'.', os.O_TMPFILE", "os.fsync(f); pages[:1] = b'y'", False),
    ],
)
def test_a_mapped_file_that_gets_its_name_later_is_judged_if_all_its_pages_were_synced(
    place, steps, is_synced, machine
):
    fill = (
        f"f = os.open({place} | os.O_RDWR); os.ftruncate(f, 2 * PAGE); pages = mmap.mmap(f, 0); pages[::PAGE] = b'xx'"
    )
    name = "raw('linkat', -100, b'/proc/self/fd/%d' % f, -100, b'f', 0x400); sync_directory()"
    machine.lose(f"{fill}\n{steps}\n{name}")
    assert machine.unjudged().get("f", False) != is_synced


@pytest.mark.parametrize("flag", ["os.O_SYNC", "os.O_DSYNC"])
@pytest.mark.parametrize("resize", ["os.ftruncate(f, 2)", "os.posix_fallocate(f, 0, PAGE)"])
def test_resizing_a_file_that_is_open_for_synchronous_writes_is_no_sync(resize, flag, machine):
    machine.lose(f"f = put('f', b'data', {flag}); sync_directory(); {resize}")
    assert machine.files() == {"f": b"data"}


@pytest.mark.parametrize(
    "body",
    [
        "m = mmap.mmap(os.open('f', os.O_RDWR), 0); m[:] = b'new'",
        "m = mmap.mmap(os.open('f', os.O_RDWR), 0); m[:] = b'new'; "
        "raw('msync', ctypes.addressof(ctypes.c_char.from_buffer(m)), 3, 1)",  # MS_ASYNC
        "f = os.open('f', os.O_RDWR); m = mmap.mmap(f, 0); m[:] = b'new'; m.close(); os.close(f)",
        "libc.fopen.restype = ctypes.c_void_p; f = ctypes.c_void_p(libc.fopen(b'f', b'a')); "
        "libc.fputs(b'new', f); libc.fclose(f)",
        "os.spawnve(os.P_WAIT, '/bin/sh', ['sh', '-c', 'echo new > f'], {})",
        "libc.sync_file_range(put('f', b'new'), ctypes.c_long(0), ctypes.c_long(0), 7)",
        "put('f', b'new'); sync_directory()",
        "os.fsync(put('../g', b'new')); os.rename('../g', 'f')",
        "os.unlink('f')",
        "os.fsync(put('g', b'new'))",
        "os.mkdir('d'); sync_directory('d')",
        "os.fsync(put('g', b'new')); os.rename('g', 'f'); os.fsync(os.open('f', 0)); sync_directory('..')",
        "os.chmod('f', 0o604); sync_directory()",
        "os.open('f', os.O_WRONLY | os.O_DSYNC); put('f', b'new')",
        "os.write(os.open('f', os.O_WRONLY | os.O_DSYNC), b'old'); put('f', b'new')",
        "put('f', b'new'); os.write(os.open('f', os.O_WRONLY | os.O_DSYNC), b'')",
        "put('f', b'old', os.O_DSYNC); os.unlink('f')",
        "os.link('f', '../f'); put('../f', b'new')",
        "put('f', b'new'); raw('syncfs', os.open('/proc', 0))",
        "put('f', b'new'); m = mmap.mmap(os.open('f', 0), 0, access=mmap.ACCESS_COPY); "
        "raw('msync', ctypes.addressof(ctypes.c_char.from_buffer(m)), 3, 4)",
        "os.unlink('f'); raw('fsync', os.pipe()[0]); raw('fsync', 999)",  # both fail
        "put('g', b'new')",
    ],
)
def test_unsynced_changes_are_lost(body, machine, home):
    (home / "f").write_bytes(b"old")
    assert machine.lose(body) == 1
    assert machine.files() == {"f": b"old"}


@pytest.mark.parametrize("change", ["access=mmap.ACCESS_READ)", "access=mmap.ACCESS_COPY); m[:] = b'new'"])
def test_a_mapping_that_stores_no_data_is_not_a_write(change, machine, home):
    (home / "f").write_bytes(b"old")
    assert machine.lose(f"m = mmap.mmap(os.open('f', os.O_RDWR), 0, {change}") == 0
    assert (machine.files(), machine.disk.status.problem, machine.disk.status.has_seen_writes) == (
        {"f": b"old"},
        "",
        False,
    )


def test_a_file_that_is_renamed_without_a_sync_of_its_data_is_empty(machine, home):
    (home / "f").write_bytes(b"old")
    machine.lose("put('g', b'new'); os.rename('g', 'f'); sync_directory()")
    assert machine.files() == {"f": b""}


def test_a_file_from_before_the_start_keeps_its_content_when_moved_in(machine, home):
    (home.parent / "f").write_bytes(b"data")
    machine.lose("os.rename('../f', 'f'); sync_directory()")
    assert machine.files() == {"f": b"data"}


def test_lost_names_come_back_with_their_modes_and_links(machine, home):
    (home / "d" / "e").mkdir(parents=True, mode=0o750)
    (home / "d" / "f").write_bytes(b"data")
    (home / "d" / "f").chmod(0o440)
    (home / "hard").hardlink_to(home / "d" / "f")
    (home / "soft").symlink_to("d/f")
    machine.lose("os.rename('d', 'x'); os.mkfifo('x/pipe'); put('d', b''); os.unlink('soft'); os.mkdir('soft')")
    assert machine.files() == {"d/f": b"data", "hard": b"data", "soft": b"data"}
    assert [(home / name).stat().st_mode & 0o777 for name in ("d/e", "d/f")] == [0o750, 0o440]
    assert (home / "hard").samefile(home / "d" / "f")
    assert sorted(os.listdir(home)) == ["d", "hard", "soft"]


def test_a_new_file_does_not_inherit_the_synced_content_of_a_removed_one(machine, home):
    body = "for n in range(20): f = put('f', b'data'); os.fsync(f); os.close(f); os.unlink('f'); put(str(n), b'x')"
    machine.lose(body + "\nsync_directory()")
    assert set(machine.files().values()) == {b""}


def test_a_sync_reads_neither_reserved_space_nor_other_files_nor_unchanged_directories(machine, home):
    (home / "other").write_bytes(b"x" * BLOCK_BYTES)
    body = """
log = put("log", b"")
os.posix_fallocate(log, 0, 64 << 20)
for _ in range(50):
    os.write(log, b"entry")
    os.fdatasync(log)
"""
    with machine.running(body) as program:
        assert program.stdout.readline() == b"ready\n"
        assert machine.disk.query().lookups == 3
        assert machine.disk.query().bytes_read == (1 + 50) * BLOCK_BYTES


def test_a_random_part_has_whole_pages_and_no_gap_in_appended_data():
    old_size, new_size = 3 * PAGE_BYTES + 10, 6 * PAGE_BYTES + 10
    synced, latest = Content(old_size, {0: b"o" * old_size}), Content(new_size, {0: b"n" * new_size})
    overwritten = set()
    for seed in range(200):
        kept = power_loss._random_part(synced, latest, Random(seed))
        data = kept.blocks[0]
        assert old_size <= len(data) == kept.size <= new_size
        assert set(data[old_size:]) <= set(b"n")
        assert all(len(set(data[at : at + PAGE_BYTES])) == 1 for at in range(0, len(data), PAGE_BYTES))
        overwritten.add(data[: 3 * PAGE_BYTES : PAGE_BYTES])
    assert len(overwritten) == 8


@pytest.mark.parametrize(
    "sync",
    [
        "os.pwrite(os.open('f', os.O_WRONLY | os.O_DSYNC), b'n', PAGE + 7)",  # as LMDB writes its meta page
        "g = os.open('f', os.O_WRONLY | os.O_SYNC); os.lseek(g, PAGE, 0); os.write(g, b'n' * PAGE)",
        "write_synced(f, b'n', PAGE)",
        "mmap.mmap(f, 0).flush(PAGE, 10)",
        "mmap.mmap(f, PAGE, offset=PAGE).flush()",
    ],
)
def test_a_sync_of_a_part_keeps_only_its_pages(sync, machine, home):
    (home / "f").write_bytes(b"o" * 3 * PAGE_BYTES)
    assert machine.lose(f"f = put('f', b'n' * 3 * PAGE); {sync}") == 2
    assert machine.files() == {"f": b"o" * PAGE_BYTES + b"n" * PAGE_BYTES + b"o" * PAGE_BYTES}


def test_a_sync_of_a_part_keeps_an_earlier_truncation(machine, home):
    (home / "f").write_bytes(b"o" * 3 * PAGE_BYTES)
    machine.lose("f = put('f', b'', os.O_TRUNC); os.ftruncate(f, 3 * PAGE); write_synced(f, b'n', 0)")
    assert machine.files() == {"f": b"n".ljust(3 * PAGE_BYTES, b"\0")}


def test_writes_to_a_file_with_the_sync_attribute_stay(machine, home):
    (home / "f").touch()
    if subprocess.run(["sh", "-c", "chattr +S f"], cwd=home, capture_output=True, check=False).returncode:
        pytest.skip("`chattr +S` is not available: `apt install e2fsprogs`, and use ext4 or XFS")
    assert machine.lose("put('f', b'data')") == 0


METADATA = """
f = put("f", b"data")
os.mkdir("d")
for path in ("f", "d", "."):
    os.setxattr(path, "user.kept", b"synced")
    os.utime(path, ns=(1, 12345))
os.fchmod(f, 0o640)
os.mkfifo("d/pipe")
os.utime("d", ns=(1, 12345))
os.fsync(f)
sync_directory("d")
sync_directory()
for path in ("f", "d", "."):
    os.setxattr(path, "user.kept", b"changed")
    os.setxattr(path, "user.new", b"")
os.write(f, b"more")
os.fchmod(f, 0o400)
"""


@pytest.mark.parametrize("then", ["", "os.unlink('f'); os.rename('d', 'e')", "os.rename('f', 'd/f')"])
def test_synced_metadata_stays_and_later_changes_are_lost(then, machine, home):
    machine.lose(METADATA + then)
    for path in (home / "f", home / "d", home):
        assert {name: os.getxattr(path, name) for name in os.listxattr(path) if "user." in name} == {
            "user.kept": b"synced"
        }
    assert [(home / name).stat().st_mtime_ns for name in "fd"] == [12345, 12345]
    assert stat.S_IMODE((home / "f").stat().st_mode) == 0o640
    assert (home / "d" / "pipe").is_fifo()
    assert machine.files() == {"f": b"data"}


def test_a_file_that_keeps_its_name_keeps_its_inode_links_and_reserved_space(machine, home):
    (home / "f").touch()
    machine.lose("f = put('f', b'old'); os.posix_fallocate(f, 0, 1 << 20); os.link('f', '../f'); os.fsync(f)")
    assert machine.lose("put('f', b'new')") == 1
    assert (home / "f").samefile(home.parent / "f")
    assert (home / "f").read_bytes().rstrip(b"\0") == b"old"
    assert (home / "f").stat().st_blocks * 512 >= 1 << 20


def test_a_sparse_file_comes_back_sparse(machine, home):
    machine.lose("f = put('f', b'a'); os.pwrite(f, b'z', 1 << 32); os.fsync(f); sync_directory(); os.unlink('f')")
    assert (home / "f").stat().st_size == (1 << 32) + 1
    assert (home / "f").stat().st_blocks * 512 <= 8 * PAGE_BYTES


def test_random_loss_depends_on_the_seed_and_the_file(make_machine):
    def sizes(name, seed):
        machine = make_machine(name)
        machine.disk.partial_loss_seed = seed
        machine.lose(
            "all = [put(str(n), b's') for n in range(12)]; sync_directory()\n"
            "for f in all: os.fsync(f); os.write(f, b'u' * 39999)"
        )
        assert all(data == b"s".ljust(len(data), b"u") for data in machine.files().values())
        return {name: len(data) for name, data in machine.files().items()}

    first = sizes("a", "1")
    assert first == sizes("b", "1") != sizes("c", "2")
    assert {1, 40000} < set(first.values())


def test_files_are_kept_if_syncs_cannot_be_tracked(make_machine):
    machine = make_machine(max_data_bytes=BLOCK_BYTES)
    assert machine.lose(f"put('f', b'data'); os.fsync(put('big', b'x' * {2 * BLOCK_BYTES}))") == 0
    assert machine.files()["f"] == b"data"
    with pytest.raises(FaultUnsupported, match="bytes of data"):
        machine.disk.begin()


def test_files_are_kept_while_another_process_writes(make_machine):
    machine = make_machine(writers_timeout_s=0)
    with (machine.home / "f").open("wb"):
        assert machine.lose("put('f', b'data')") == 0
    assert f"process {os.getpid()} still has" in machine.disk.status.problem


@pytest.fixture
def power(home):
    """The model alone, without a tracer."""
    (home / "f").write_bytes(b"0" * 2 * PAGE_BYTES)
    outside = OutsideFiles(())
    power = PowerLoss(TracerSettings(home, home.parent / "disk"), TracerStatus(), outside)
    yield power
    power.close()
    outside.close()


def test_a_sync_of_everything_keeps_every_file(power, home):
    (home / "g").write_bytes(b"data")
    power.finish_sync(power.begin_sync_of_all(None))  # a real one would wait for all disks of the machine
    power.roll_back(None)
    assert (home / "g").read_bytes() == b"data"


@pytest.mark.parametrize(("spans", "kept"), [(None, b"22"), ([range(1)], b"21")])
def test_a_sync_that_returns_late_does_not_undo_a_newer_one(spans, kept, power, home):
    file = OpenFile(home / "f")
    (home / "f").write_bytes(b"1" * 2 * PAGE_BYTES)
    first = power.begin_sync({file: None})
    (home / "f").write_bytes(b"2" * 2 * PAGE_BYTES)
    power.finish_sync(power.begin_sync({file: spans}))
    power.finish_sync(first)

    power.roll_back(None)
    assert (home / "f").read_bytes()[::PAGE_BYTES] == kept
