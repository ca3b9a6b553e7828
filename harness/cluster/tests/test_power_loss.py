"""What was not synced is lost at a kill, and everything else stays."""

import os
import platform
import struct
import subprocess
import sys
import threading
from contextlib import contextmanager
from random import Random

import pytest
import trio

from harness.cluster import power_loss, seccomp, sync_calls
from harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from harness.cluster.file_tree import BLOCK_BYTES, PAGE_BYTES, Content, TreeWatcher
from harness.cluster.node import SupervisedCluster, SupervisedNode
from harness.cluster.power_loss import PowerLoss

COLUMN = seccomp.ARCHITECTURES[platform.machine()][0]

PRELUDE = f"""
import ctypes, mmap, os, struct
libc = ctypes.CDLL(None)
NUMBERS = { ({name: numbers[COLUMN] for name, numbers in seccomp.NUMBERS.items()}) }

def raw(name, *arguments):  # as Go and static programs call the kernel
    return libc.syscall(NUMBERS[name], *(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))

def put(name, data, flags=0):
    file = os.open(name, os.O_CREAT | os.O_RDWR | flags)
    os.write(file, data)
    return file

def sync_directory():
    os.fsync(os.open(".", os.O_RDONLY))
"""


@pytest.fixture
def home(tmp_path):
    home = tmp_path / "a node\n"
    home.mkdir()
    return home


@pytest.fixture
def power(home):
    power = PowerLoss(home)
    yield power
    power.close()


@contextmanager
def running(power, home, body):
    command = [sys.executable, "-I", "-S", "-c", f"{PRELUDE}\n{body}\nprint('ready', flush=True)\ninput()"]
    power.begin()
    with power.spawn(lambda: subprocess.Popen(command, cwd=home, stdin=subprocess.PIPE, stdout=subprocess.PIPE)) as one:
        try:
            yield one
        finally:
            one.kill()


def lose(power, home, body):
    """Run a program to its end, cut the power, and return the number of losses."""
    with running(power, home, body) as program:
        assert program.stdout.readline() == b"ready\n"
    return power.discard_unsynced()


def files(home):
    return {str(path.relative_to(home)): path.read_bytes() for path in home.rglob("*") if path.is_file()}


def test_overwrites_appends_and_truncations_since_the_last_sync_are_lost(power, home):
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
"""
    assert lose(power, home, body) == 4
    kept = {"both": b"0123456789", "never": b"", "old": b"before the start", "at-once": b"synced", "moved": b"moved"}
    assert files(home) == kept
    assert power.has_seen_writes


MAPPED = "m = mmap.mmap(put('f', b'....'), 0); m[:] = b'data'; "
IOVEC = "d = ctypes.create_string_buffer(b'data'); v = struct.pack('PN', ctypes.addressof(d), 4); "


@pytest.mark.long
@pytest.mark.parametrize(
    "body",
    [
        "raw('fsync', put('f', b'data'))",
        "raw('fdatasync', put('f', b'data'))",
        "put('f', b'data'); raw('syncfs', os.open('/proc', 0))",  # any file system counts, and this one is quick
        MAPPED + "m.flush()",
        MAPPED + "os.fsync(os.open('f', os.O_RDONLY))",
        "m = mmap.mmap(put('g', b'data'), 0); os.link('g', 'f'); os.unlink('g'); m.flush()",
        "put('f', b'data', os.O_SYNC)",
        "os.close(put('g', b'data', os.O_DSYNC)); os.rename('g', 'f')",
        "os.write(os.open('a node\\n/f', os.O_CREAT | os.O_RDWR | os.O_DSYNC, dir_fd=os.open('..', 0)), b'data')",
        "put(f'/proc/self/fd/{put(\"f\", b\"\")}', b'data', os.O_DSYNC)",
        "os.write(raw('openat2', -100, b'f', struct.pack('3Q', os.O_CREAT | 2 | os.O_DSYNC, 0o600, 0), 24), b'data')",
        IOVEC + "raw('pwritev2', put('f', b''), v, 1, 0, 0, 2)",
        "f = put('f', b'data')\nif not os.fork():\n  os.fsync(f); os._exit(0)\nos.wait()",
        "os.fsync(put('../f', b'data')); os.rename('../f', 'f'); sync_directory()",
        "put('../f', b'data'); raw('syncfs', os.open('/proc', 0)); os.rename('../f', 'f'); sync_directory()",
        "os.fsync(put('f', b'data')); os.rename('f', '../f'); sync_directory(); os.link('../f', 'f'); sync_directory()",
        "os.fsync(put('g', b'data')); os.rename('g', 'f'); sync_directory()",
        "os.fsync(put('g', b'data')); os.rename('g', 'f'); os.fsync(put('../other', b''))",
    ],
)
def test_synced_data_stays(body, power, home):
    assert lose(power, home, body) == 0
    assert (files(home), power.problem) == ({"f": b"data"}, "")


@pytest.mark.long
def test_sync_keeps_every_file(power, home):
    power.begin()
    (home / "f").write_bytes(b"data")
    power._handle(seccomp.Call("sync", os.getpid(), (0,) * 6))  # a real one would wait for all disks of the machine
    power.discard_unsynced()
    assert files(home) == {"f": b"data"}


@pytest.mark.long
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
        "put('g', b'new')",
    ],
)
def test_unsynced_changes_are_lost(body, power, home):
    (home / "f").write_bytes(b"old")
    assert lose(power, home, body) == 1
    assert files(home) == {"f": b"old"}


@pytest.mark.long
@pytest.mark.parametrize("change", ["access=mmap.ACCESS_READ)", "access=mmap.ACCESS_COPY); m[:] = b'new'"])
def test_a_mapping_that_stores_no_data_is_not_a_write(change, power, home):
    (home / "f").write_bytes(b"old")
    assert lose(power, home, f"m = mmap.mmap(os.open('f', os.O_RDWR), 0, {change}") == 0
    assert (files(home), power.problem, power.has_seen_writes) == ({"f": b"old"}, "", False)


@pytest.mark.long
def test_a_file_that_is_renamed_without_a_sync_of_its_data_is_empty(power, home):
    (home / "f").write_bytes(b"old")
    lose(power, home, "put('g', b'new'); os.rename('g', 'f'); sync_directory()")
    assert files(home) == {"f": b""}


@pytest.mark.long
def test_a_file_from_before_the_start_keeps_its_content_when_moved_in(power, home):
    (home.parent / "f").write_bytes(b"data")
    threading.Event().wait(2 * power_loss.CLOCK_TICK_S)
    lose(power, home, "os.rename('../f', 'f'); sync_directory()")
    assert files(home) == {"f": b"data"}


@pytest.mark.long
def test_lost_names_come_back_with_their_modes_and_links(power, home):
    (home / "d" / "e").mkdir(parents=True, mode=0o750)
    (home / "d" / "f").write_bytes(b"data")
    (home / "d" / "f").chmod(0o440)
    (home / "hard").hardlink_to(home / "d" / "f")
    (home / "soft").symlink_to("d/f")
    lose(power, home, "os.rename('d', 'x'); os.mkfifo('x/pipe'); put('d', b''); os.unlink('soft'); os.mkdir('soft')")
    assert files(home) == {"d/f": b"data", "hard": b"data", "soft": b"data"}
    assert [(home / name).stat().st_mode & 0o777 for name in ("d/e", "d/f")] == [0o750, 0o440]
    assert (home / "hard").samefile(home / "d" / "f")
    assert sorted(os.listdir(home)) == ["d", "hard", "soft"]


@pytest.mark.long
def test_a_new_file_does_not_inherit_the_synced_content_of_a_removed_one(power, home):
    body = "for n in range(20): f = put('f', b'data'); os.fsync(f); os.close(f); os.unlink('f'); put(str(n), b'x')"
    lose(power, home, body + "\nsync_directory()")
    assert set(files(home).values()) == {b""}


@pytest.mark.long
def test_no_name_is_lost_if_names_change_during_every_scan(power, home, monkeypatch):
    monkeypatch.setattr(TreeWatcher, "has_changed", lambda self: True)
    lose(power, home, "os.fsync(put('g', b'data')); os.rename('g', 'f')")
    assert files(home) == {"f": b"data"}


@pytest.mark.long
def test_a_sync_reads_neither_reserved_space_nor_other_files_nor_unchanged_directories(power, home):
    (home / "other").write_bytes(b"x" * BLOCK_BYTES)
    body = """
log = put("log", b"")
os.posix_fallocate(log, 0, 64 << 20)
for _ in range(50):
    os.write(log, b"entry")
    os.fdatasync(log)
"""
    with running(power, home, body) as program:
        assert program.stdout.readline() == b"ready\n"
        assert power.scans == 2
        assert power.bytes_read == (1 + 50) * BLOCK_BYTES


@pytest.mark.long
def test_a_kill_during_a_sync_leaves_the_file_as_at_that_sync(power, home, monkeypatch):
    (home / "f").write_bytes(b"a" * 3 * BLOCK_BYTES)
    read_blocks, is_reading, is_killed = power_loss.file_tree.read_blocks, threading.Event(), threading.Event()

    def interrupted(*arguments):
        for block in read_blocks(*arguments):
            yield block
            is_reading.set()
            is_killed.wait()

    with running(power, home, f"input(); os.fsync(put('f', b'b' * {3 * BLOCK_BYTES}))") as program:
        monkeypatch.setattr(power_loss.file_tree, "read_blocks", interrupted)
        os.write(program.stdin.fileno(), b"\n")
        assert is_reading.wait(60)
    is_killed.set()
    power.discard_unsynced()
    assert (files(home), power.problem) == ({"f": b"b" * 3 * BLOCK_BYTES}, "")


@pytest.mark.long
def test_random_loss_depends_on_the_seed_and_the_file(tmp_path):
    def sizes(name, seed):
        (home := tmp_path / name).mkdir()
        power = PowerLoss(home)
        power.seed = seed
        body = "all = [put(str(n), b's') for n in range(12)]\nfor f in all: os.fsync(f); os.write(f, b'u' * 39999)"
        lose(power, home, body)
        assert all(data == b"s".ljust(len(data), b"u") for data in files(home).values())
        return {name: len(data) for name, data in files(home).items()}

    first = sizes("a", "1")
    assert first == sizes("b", "1") != sizes("c", "2")
    assert {1, 40000} < set(first.values())


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("raw('io_uring_setup', 0, 0)", "io_uring"),
        ("raw('io_setup', 0, 0)", "kernel AIO"),
        ("raw('openat', -100, b'.', os.O_TMPFILE | os.O_RDWR | os.O_DSYNC, 0o600)", "O_TMPFILE"),
        (f"os.fsync(put('big', b'x' * {2 * BLOCK_BYTES}))", "bytes of data"),
    ],
)
def test_files_are_kept_if_syncs_cannot_be_tracked(body, reason, power, home, monkeypatch):
    monkeypatch.setattr(power_loss, "MAX_DATA_BYTES", BLOCK_BYTES)
    assert lose(power, home, f"put('f', b'data'); {body}") == 0
    assert files(home)["f"] == b"data"
    with pytest.raises(FaultUnsupported, match=reason):
        power.begin()


@pytest.mark.long
@pytest.mark.parametrize("body", [MAPPED + "m.flush()", "put('f', b'data', os.O_DSYNC)"])
def test_files_are_kept_if_syncs_come_from_another_mount_namespace(body, power, home, monkeypatch):
    monkeypatch.setattr(sync_calls, "OWN_MOUNTS", "/proc/self/ns/net")  # creating a namespace may need privileges
    assert lose(power, home, body) == 0
    assert "another mount namespace" in power.problem


@pytest.mark.long
def test_files_are_kept_while_another_process_writes(power, home, monkeypatch):
    monkeypatch.setattr(power_loss, "WRITERS_TIMEOUT_S", 0)
    with (home / "f").open("wb"):
        assert lose(power, home, "put('f', b'data')") == 0
    assert f"process {os.getpid()} still has" in power.problem


@pytest.mark.long
async def test_a_node_that_uses_io_uring_ends_the_run(power, home):
    body = PRELUDE + "raw('io_uring_setup', 0, 0); print('ready', flush=True); libc.pause()"
    node = SupervisedNode(1, home.parent / "log", lambda: [[sys.executable, "-P", "-c", body]], is_ready_line=bool)
    node.power_loss, cluster = power, SupervisedCluster({1: node})
    try:
        await cluster.start()
        with pytest.raises(FaultUnsupported, match=r"node 1: --lose-unsynced is not supported .* io_uring"):
            await cluster.check_fault_support()
    finally:
        await cluster.stop()


@pytest.mark.long
def test_a_kernel_without_the_feature_is_named(power, home, monkeypatch):
    monkeypatch.setattr(seccomp, "TSYNC_ESRCH", 1 << 30)  # a flag that this kernel does not know
    node = SupervisedNode(1, home.parent / "log", lambda: [["true"]])
    node.power_loss = power
    with pytest.raises(NodeFailed, match=r"needs seccomp user notification .*Invalid argument"):
        trio.run(node.start)


def run_filter(machine, architecture, number, *arguments):
    """Interpret the BPF program, so that both machines' filters are tested on either."""
    data = struct.pack("=II8x6Q", number, architecture, *arguments, *[0] * (6 - len(arguments)))
    program, at, value = list(struct.iter_unpack("=HBBI", seccomp.filter_program(sync_calls.RULES, machine))), 0, 0
    while True:
        code, if_true, if_false, constant = program[at]
        at += 1
        if code == seccomp.RETURN:
            return constant == seccomp.NOTIFY
        if code == seccomp.LOAD:
            (value,) = struct.unpack_from("=I", data, constant)
        else:
            at += if_true if (value == constant if code == seccomp.IF_EQUAL else value & constant) else if_false


@pytest.mark.parametrize(
    ("machine", "architecture", "write", "fsync", "sync", "openat"),
    [("x86_64", 0xC000003E, 1, 74, 162, 257), ("aarch64", 0xC00000B7, 64, 82, 81, 56)],
)
def test_the_filter_stops_only_at_syncs_and_foreign_calls(machine, architecture, write, fsync, sync, openat):
    assert run_filter(machine, architecture, fsync)
    assert run_filter(machine, architecture, sync)
    assert run_filter(machine, architecture, openat, 0, 0, os.O_SYNC)
    assert run_filter(machine, 0x40000003, write)
    assert not run_filter(machine, architecture, openat, 0, 0, os.O_CREAT)
    assert not run_filter(machine, architecture, write)
