"""A failed sync drops exactly its dirty pages, until they are written again."""

import select
from random import Random

import pytest

from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.cluster.tracer.files import lost_files
from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES
from telegraft.harness.cluster.tracer.tests.traced_programs import proceed

pytestmark = pytest.mark.long

PAGES = 4


@pytest.mark.parametrize("seed", range(30))
def test_random_writes_and_failures_agree_with_a_page_cache_with_dirty_bits(seed, make_disk):
    random = Random(seed)
    disk = make_disk({"f": b"o" * PAGES * PAGE_BYTES})
    stored = bytearray(b"o" * PAGES)
    dirty = {}
    for call in [*random.choices(("write", "truncate", "sync", "fail"), (6, 1, 2, 3), k=20), "sync"]:
        page = random.randrange(PAGES)
        if call == "write":
            dirty[page] = random.choice(b"ab")
            disk.write("f", bytes([dirty[page]]), page * PAGE_BYTES)
        elif call == "truncate":
            disk.truncate("f", page * PAGE_BYTES)
            disk.truncate("f", PAGES * PAGE_BYTES)
            dirty = {number: value for number, value in dirty.items() if number < page}
            stored[page:] = bytes(PAGES - page)
        else:
            spans = random.choice((None, [range(page * PAGE_BYTES, (page + 1) * PAGE_BYTES)]))
            written = {number: dirty.pop(number) for number in list(dirty) if spans is None or number == page}
            if call == "fail":
                disk.power.fail_sync(disk.begin_sync("f", spans))
            else:
                disk.sync("f", spans=spans)
                stored = bytearray(written.get(number, value) for number, value in enumerate(stored))
    disk.lose()
    assert (disk.home / "f").read_bytes()[::PAGE_BYTES] == stored


@pytest.mark.parametrize("seed", [None, "1", "2", "3"])
def test_only_a_page_that_is_written_again_during_the_failing_sync_survives(seed, make_disk):
    disk = make_disk({"f": b""})
    disk.write("f", b"n" * 2 * PAGE_BYTES)
    failing = disk.begin_sync("f")
    disk.write("f", b"n")
    disk.power.fail_sync(failing)
    disk.sync("f")

    assert [(file.what, file.ext4_keeps) for file in disk.lose(seed)] == [(lost_files.DATA_DROPPED, False)]
    assert (disk.home / "f").read_bytes()[::PAGE_BYTES] == b"n\0"


def test_a_node_that_stops_at_a_failed_sync_has_only_lost_unsynced_data(make_disk):
    disk = make_disk({"f": b""})
    disk.write("f", b"data")
    disk.power.fail_sync(disk.begin_sync("f"))
    assert [file.what for file in disk.lose()] == [lost_files.DATA_LOST]


def fail_then(machine, before, after):
    machine.control.hold("test", DiskState(failing=True))
    with machine.running(f"{before}; say(raw('fsync', f)); input(); {after}; os.fsync(f)") as program:
        assert program.stdout.readline() == b"-1\n"
        machine.control.release("test")
        proceed(program)
        assert program.stdout.readline() == b"ready\n"
    machine.disk.power_off()


MAPPED = "f = put('f', b''); m = mmap.mmap(f, 0); m[: 2 * PAGE] = b'n' * 2 * PAGE"


@pytest.mark.parametrize(
    ("before", "after", "kept"),
    [
        ("f = put('f', b'n' * 3 * PAGE)", "os.lseek(f, PAGE, 0); os.write(f, b'n' * PAGE)", b"ono"),
        (MAPPED, "m.flush()", b"ooo"),
        (MAPPED, "m.flush(); m[:] = b'n' * 3 * PAGE", b"nnn"),
        (MAPPED, "m[: 2 * PAGE] = b'n' * 2 * PAGE", b"nno"),
    ],
)
def test_a_retry_saves_only_what_a_program_has_written_again(before, after, kept, machine, home):
    (home / "f").write_bytes(b"o" * 3 * PAGE_BYTES)
    fail_then(machine, before, after)
    assert machine.files()["f"][::PAGE_BYTES] == kept


@pytest.mark.parametrize(("after", "could_hide_loss"), [("m[2 * PAGE] = 1", [True]), ("m[0] = m[PAGE] = 1", [])])
def test_a_store_that_leaves_a_dropped_page_unchanged_could_hide_a_loss(after, could_hide_loss, machine, home):
    (home / "f").write_bytes(b"o" * 3 * PAGE_BYTES)
    fail_then(machine, MAPPED, after)
    assert list(machine.unjudged().values()) == could_hide_loss


def test_a_retry_outside_the_directory_could_hide_a_loss(machine, home):
    (home.parent / "f").write_bytes(b"old")
    fail_then(machine, "f = put('../f', b'new')", "pass")
    (home.parent / "f").read_bytes()
    assert machine.unjudged() == {"../f": True}


def test_a_sync_that_would_hide_a_trusted_retry_is_held_until_the_power_loss(machine, home):
    (home / "f").write_bytes(b"old")
    machine.control.hold("test", DiskState(failing=True, allows_retry=True))
    body = "f = put('f', b'new'); say([raw('fsync', f), raw('fsync', f)]); input(); os.write(f, b'er'); os.fsync(f)"
    with machine.running(body) as program:
        assert program.stdout.readline() == b"[-1, 0]\n"
        machine.control.hold("test", DiskState(allows_retry=True))
        proceed(program)
        while not machine.disk.query().held_syncs:
            assert not select.select([program.stdout], [], [], 0.01)[0], "the sync returned"
        machine.disk.power_off()
    assert machine.files()["f"] == b"old"
    assert [file.what for file in machine.disk.status.losses[-1].files] == [lost_files.DATA_DROPPED]
