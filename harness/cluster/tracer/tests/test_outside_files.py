"""Every file that a node writes outside its directory is named, with whether it could hide a loss."""

import subprocess
import tempfile
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.tracer.outside_files import OutsideFiles

pytestmark = pytest.mark.long

SYNCS = "os.fsync(put('own', b'data')); sync_directory(); sync_directory('..'); "
"""The node does sync something, and the names so far are durable."""

READS = "open('../f').read()"


@pytest.mark.parametrize(
    "write",
    [
        "put('../f', b'new')",
        "os.symlink('../f', 'link'); put('link', b'new')",
        "put(os.path.abspath('../f'), b'new')",
        "mmap.mmap(os.open('../f', os.O_RDWR), 0)[:] = b'new'",
        "os.truncate('../f', 1)",
        "os.fsync(put('../f', b'new')); put('../f', b'newer')",
        "put('../f', b'new', os.O_DSYNC); put('../f', b'newer')",
        "put('f', b'new'); os.rename('f', '../f'); sync_directory()",
        "put('../f', b'new'); os.link('../f', 'f')",
        "os.spawnve(os.P_WAIT, '/bin/sh', ['sh', '-c', 'echo new >> ../f'], {})",
    ],
)
def test_unsynced_content_that_is_read_afterwards_could_hide_a_loss(write, machine, home):
    (home.parent / "f").write_bytes(b"old")
    machine.lose(SYNCS + write)
    machine.run(READS)
    assert machine.unjudged() == {"../f": True}


@pytest.mark.parametrize(
    ("afterwards", "could_hide_loss"),
    [
        ("mmap.mmap(os.open('../f', 0), 0, access=mmap.ACCESS_COPY)", True),
        ("os.rename('../f', 'f'); open('f').read()", True),
        (f"{READS}; put('../f', b'', os.O_TRUNC)", True),
        ("put('../f', b'a line of a log', os.O_APPEND)", False),
        (f"put('../f', b'a process id', os.O_TRUNC); {READS}", False),
    ],
)
def test_only_a_read_of_the_spared_content_counts(afterwards, could_hide_loss, machine):
    machine.lose(f"put('../f', b'new'); {SYNCS}")
    machine.run(afterwards)
    assert machine.unjudged() == {"../f": could_hide_loss}


def test_a_file_that_loses_its_name_in_the_directory_after_a_write_is_named(machine):
    machine.lose(f"f = put('f', b''); os.link('f', '../f'); os.write(f, b'new'); os.unlink('f'); {SYNCS}")
    machine.run(READS)
    assert machine.unjudged() == {"../f": True}


def test_a_read_by_another_process_counts(machine, home):
    machine.lose(f"put('../f', b'new'); {SYNCS}")
    (home.parent / "f").read_bytes()
    assert machine.unjudged() == {"../f": True}


def test_a_node_that_syncs_no_file_may_keep_its_data_in_any(machine):
    machine.lose("put('../f', b'its size is the data'); sync_directory()")
    assert machine.unjudged() == {"../f": True}


@pytest.mark.parametrize("write", ["os.fsync(put('../f', b'new'))", "put('../f', b'new', os.O_DSYNC)"])
def test_a_synced_file_is_named_but_hides_nothing(write, machine):
    machine.lose(f"{write}; sync_directory('..')")
    machine.run(READS)
    assert machine.unjudged() == {"../f": False}


def test_a_sync_does_not_save_a_file_in_memory(machine):
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        machine.lose(f"os.fsync(put({file.name!r}, b'new'))")
        machine.run(f"open({file.name!r}).read()")
        assert list(machine.unjudged().values()) == [True]


@pytest.mark.parametrize("change", ["put(path, b'')", "os.symlink('a value', path)", "os.mkdir(path)"])
def test_a_sync_does_not_save_a_name_in_memory(change, machine):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        machine.lose(f"path = '{directory}/f'; {change}; os.fsync(os.open('{directory}', 0)); {SYNCS}")
        assert list(machine.unjudged().values()) == [True]


def test_a_name_in_memory_that_is_removed_hides_nothing(machine):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        machine.lose(f"os.fsync(put('{directory}/f', b'data')); {SYNCS} os.unlink('{directory}/f')")
        assert machine.unjudged() == {}


@pytest.mark.parametrize(
    ("synced", "follows_ext4", "is_saved"),
    [("..", False, True), (".", False, False), (".", True, True), ("/dev/shm", True, False)],
)
def test_a_name_is_saved_by_its_directory_or_the_journal_of_ext4(synced, follows_ext4, is_saved, make_machine):
    machine = make_machine(follows_ext4=follows_ext4)
    machine.lose(f"{SYNCS} os.mkdir('../f'); sync_directory({synced!r})")
    assert machine.unjudged() == ({} if is_saved else {"../f": True})


@pytest.mark.parametrize("empty", ["put('../f', b'', os.O_TRUNC)", "os.truncate('../f', 0)"])
@pytest.mark.parametrize(("before", "could_hide_loss"), [(b"old", True), (b"", False)])
def test_an_emptied_file_could_hide_a_loss_without_a_read(empty, before, could_hide_loss, machine, home):
    (home.parent / "f").write_bytes(before)
    machine.lose(SYNCS + empty)
    assert machine.unjudged() == {"../f": could_hide_loss}


@pytest.mark.parametrize(
    "change",
    [
        "put('../f', b'')",
        "os.mkdir('../f')",
        "os.symlink('a value', '../f')",
        "os.fsync(put('../f', b'data')); os.unlink('../f')",
        "os.fsync(put('../f', b'data')); os.setxattr('../f', 'user.value', b'new')",
        "f = put('../f', b'data'); os.setxattr(f, 'user.a', b''); os.fsync(f); os.removexattr(f, 'user.a')",
        "f = put('../f', b'data'); os.setxattr(f, 'user.a', b''); os.fsync(f); os.removexattr('../f', 'user.a')",
        "os.mknod('../f')",
    ],
)
def test_an_unsynced_name_could_hide_a_loss_without_a_read(change, machine):
    machine.lose(SYNCS + change)
    assert machine.unjudged() == {"../f": True}


@pytest.mark.parametrize(("afterwards", "could_hide_loss"), [("os.listdir('..')", True), ("", False)])
def test_a_new_file_with_content_counts_once_its_directory_is_listed(afterwards, could_hide_loss, machine):
    machine.lose(SYNCS + "put('../f', b'data')")
    machine.run(afterwards)
    assert machine.unjudged() == {"../f": could_hide_loss}


@pytest.mark.parametrize(
    "body",
    [
        "for n in range(200): put(f'../{n}', b'temporary'); os.unlink(f'../{n}')",
        "sync_directory('..'); put('../f', b'temporary'); os.unlink('../f')",
        "import socket; socket.socket(socket.AF_UNIX).bind('../s'); os.unlink('../s')",
        "os.write(libc.memfd_create(b'memory', 0), b'data')",
        "put('/dev/null', b'data'); put('/proc/self/comm', b'name')",
        "os.fsync(put('../f', b'data')); os.rename('../f', 'f'); sync_directory()",
        "put('f', b''); os.link('f', '../f'); sync_directory(); sync_directory('..'); put('../f', b'data')",
    ],
)
def test_files_that_are_gone_or_rolled_back_are_not_named(body, machine):
    machine.lose(body)
    assert machine.unjudged() == {}


@pytest.mark.parametrize(
    ("then", "unjudged"), [("sync_directory()", {"f": True}), ("os.fsync(f); sync_directory()", {})]
)
def test_a_file_that_is_moved_in_with_unsynced_changes_is_named_until_it_is_synced(then, unjudged, machine):
    machine.lose(f"f = put('../f', b'synced'); os.fsync(f); os.write(f, b' and not'); os.rename('../f', 'f'); {then}")
    assert machine.unjudged() == unjudged


def test_opening_an_empty_file_within_the_clock_tick_of_its_birth_does_not_create_it_again(machine, home):
    for number in range(50):
        (home.parent / str(number)).mkdir()
    machine.lose(
        "for n in range(50): os.mknod(f'../{n}/f'); sync_directory(f'../{n}'); os.open(f'../{n}/f', os.O_CREAT)"
    )
    assert machine.unjudged() == {}


def test_a_link_that_looks_like_a_volume_does_not_bring_a_file_inside(machine, home):
    (home / home.parts[1]).symlink_to(home.parents[-2])
    machine.lose(f"put('../f', b'new'); {SYNCS}")
    machine.run(READS)
    assert machine.unjudged() == {"../f": True}


def test_writes_after_a_file_was_moved_in_are_lost(machine):
    machine.lose("f = put('../f', b'synced'); os.fsync(f); os.rename('../f', 'f'); os.write(f, b'!'); sync_directory()")
    assert (machine.files(), machine.unjudged()) == ({"f": b"synced"}, {})


@pytest.mark.parametrize("move", ["os.rename('../d/f', 'f')", "os.rename('../d', 'd')"])
def test_an_unsynced_move_into_the_directory_is_undone_at_both_ends(move, machine, home):
    machine.lose(
        f"os.mkdir('../d'); os.fsync(put('../d/f', b'data')); sync_directory('../d'); sync_directory('..'); {move}"
    )
    assert (machine.files(), (home.parent / "d" / "f").read_bytes()) == ({}, b"data")
    assert not any(machine.unjudged().values())


@pytest.mark.parametrize(("move", "files"), [("'../g', 'g'", {"f": b"in", "g": b"out"}), ("'f', '../f'", {})])
def test_a_sync_of_the_directory_outside_saves_both_ends_of_a_move(move, files, machine, home):
    (home / "f").write_bytes(b"in")
    (home.parent / "g").write_bytes(b"out")
    machine.lose(f"os.rename({move}); sync_directory('..')")
    assert machine.files() == files


def test_scratch_files_are_named_but_hide_nothing(make_machine):
    machine = make_machine(scratch_patterns=("*/f",))
    machine.lose("put('../f', b'new'); os.mkdir('../__pycache__')")
    machine.run(READS)
    assert machine.unjudged() == {"../f": False, "../__pycache__": False}


@pytest.mark.external(in_gate=True)
@pytest.mark.parametrize(
    ("mount", "body", "files", "hides_loss"),
    [
        ("b'../volume', b'd', None, 4096", "put('d/f', b'new')", {}, True),
        ("b'd', b'../volume', None, 4096", "put('../volume/f', b'new')", {"d/f": b"old"}, False),
        ("b'd', b'../volume', None, 4096", "put('../volume/f', b'new', os.O_DSYNC)", {"d/f": b"new"}, False),
    ],
)
def test_a_bind_mount_in_another_namespace_is_seen_through(mount, body, files, hides_loss, machine, home):
    if subprocess.run(["sh", "-c", "unshare --mount true"], capture_output=True, check=False).returncode:
        pytest.skip("creating a mount namespace needs root")
    for directory in (home / "d", home.parent / "volume"):
        directory.mkdir()
        (directory / "f").write_bytes(b"old")

    private = "assert libc.unshare(0x20000) == 0; assert libc.mount(None, b'/', None, 0x44000, None) == 0"
    machine.lose(f"{private}; assert libc.mount({mount}, None) == 0; {body}")
    assert machine.files() == {"d/f": b"old"} | files
    assert any(machine.unjudged().values()) == hides_loss


@pytest.mark.parametrize("table", ["_written", "_names", "_attributes"])
def test_ten_thousand_changes_of_each_kind_are_tracked_and_no_more(table):
    outside = SimpleNamespace(_written=range(10_000), _names=range(10_000), _attributes=range(10_000))
    OutsideFiles._check_size(outside)
    setattr(outside, table, range(10_001))
    with pytest.raises(OSError, match="more than 10,000 files"):
        OutsideFiles._check_size(outside)
