"""The images that a tracer takes of small programs, and how it restores them."""

import os
import struct
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.tracer import crash_images, cuts, places
from telegraft.harness.cluster.tracer.crash_images import END_OF_WORKLOAD, CrashImages
from telegraft.harness.cluster.tracer.durability.emptied_files import EmptiedFiles
from telegraft.harness.cluster.tracer.durability.power_loss import Layout
from telegraft.harness.cluster.tracer.files import file_tree, live_files
from telegraft.harness.cluster.tracer.files.file_tree import BLOCK_BYTES
from telegraft.harness.cluster.tracer.messages import Place, Restore, TracerSettings, TracerStatus
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles
from telegraft.harness.cluster.tracer.tests.traced_programs import proceed

STATES = ("kill", "ext4", "ext4-later", "posix")


@pytest.fixture
def machine(make_machine):
    return make_machine(crash_states=STATES, keeps_startup_names=True)


def takes_of(machine, set_up, workload):
    with machine.running(f"{set_up}\nsay('set up')\ninput()\n{workload}") as program:
        assert program.stdout.readline() == b"set up\n"
        machine.disk.begin_workload()
        proceed(program)
        assert program.stdout.readline() == b"ready\n"
        machine.disk.end_workload()
    machine.disk.end()
    return machine.disk.list_takes().takes


def files_at(machine, take, state="kill", **options):
    machine.disk.restore(Restore(take.images[state], **options))
    return machine.files()


@pytest.mark.long
def test_repeated_calls_and_the_end_are_places_with_an_image_of_each_state(machine):
    workload = "for _ in range(10): os.write(log, b'x')\nos.fsync(put('a', b'a')); put('b', b'b')"
    takes = takes_of(machine, "log = put('log', b'')", workload)
    repeated = [take for take in takes if take.place == Place("write log", "write log", 1) and take.is_regular]
    assert [len(files_at(machine, take)["log"]) for take in repeated] == [2, 3, 5, 9]
    assert repeated[-1].calls == ("write log (9 times)",)

    assert (takes[-2].place, takes[-2].images) == (END_OF_WORKLOAD, takes[-1].images)
    assert [files_at(machine, takes[-2], state) for state in STATES] == [
        {"log": 10 * b"x", "a": b"a", "b": b"b"},
        {"log": b"", "a": b"a"},
        {"log": b"", "a": b"a", "b": b""},
        {"log": b""},
    ]


@pytest.mark.long
def test_a_named_moment_is_a_place_with_the_files_of_that_time(machine):
    with machine.running("put('a', b'a')\nsay('set up')\ninput()\nput('b', b'b')") as program:
        assert program.stdout.readline() == b"set up\n"
        machine.disk.begin_workload()
        machine.disk.visit_moment("the end of an action")
        proceed(program)
        assert program.stdout.readline() == b"ready\n"
    machine.disk.end()
    moment, first_call, *_ = machine.disk.list_takes().takes
    assert (moment.place, files_at(machine, moment)) == (Place("the end of an action", is_moment=True), {"a": b"a"})
    assert first_call.place == Place("the beginning of the workload")


@pytest.mark.long
def test_msync_of_each_file_inside_is_a_place(machine):
    set_up = "maps = [mmap.mmap(put(name, b'o'), 0) for name in ('a', 'b', '../c')] + [mmap.mmap(-1, 1)]"
    workload = """
maps[1][0] = 1; raw('msync', ctypes.addressof(ctypes.c_char.from_buffer(maps[1])), 1, 1)  # MS_ASYNC
for memory in maps[:1] + maps[2:]: memory[0] = 1; memory.flush()"""
    takes = takes_of(machine, set_up, workload)
    assert [take.next_call for take in takes if take.next_call] == ["msync b", "msync a"]
    assert files_at(machine, takes[-1], "ext4") == {"a": b"\1", "b": b"o"}


@pytest.mark.long
@pytest.mark.parametrize(("mode", "pages"), [(0x03, b"a\0c"), (0x10, b"a\0c"), (0x11, b"a\0c"), (0x08, b"ac")])
def test_journal_saves_a_range_that_was_zeroed_or_removed(machine, mode, pages):
    set_up = "f = put('f', b'a' * PAGE + b'b' * PAGE + b'c' * PAGE)"
    last = takes_of(machine, set_up, f"assert raw('fallocate', f, {mode}, PAGE, PAGE) == 0")[-1]
    saved = [files_at(machine, last, state)["f"][::4096] for state in STATES]
    assert saved == [pages, b"abc", pages, b"abc"]


@pytest.mark.long
def test_synced_data_in_a_hole_is_not_zeroed_again(machine):
    workload = """
assert raw('fallocate', f, 3, 0, PAGE) == 0
os.write(os.open('f', os.O_WRONLY | os.O_DSYNC), b'new'); os.fsync(put('g', b'g'))"""
    last = takes_of(machine, "f = put('f', b'a' * PAGE)", workload)[-1]
    assert {files_at(machine, last, state)["f"].rstrip(b"\0") for state in STATES} == {b"new"}


@pytest.mark.long
def test_restore_undoes_a_recovery_keeps_links_and_modes_and_spares_unchanged_files(machine, home):
    workload = r"""
put('a', b'a'); os.link('a', 'hard'); os.symlink('a', 'soft'); put(b'-\xff\n *', b'odd')
os.mkdir('d'); put('d/fixed', b'f'); os.chmod('d/fixed', 0o400); os.chmod('d', 0o500)"""
    first, *_, last = takes_of(machine, "put('same', b's'); put('patched', b'p')", workload)
    expected = machine.files()
    same = file_tree.identify(home / "same")
    assert files_at(machine, first) == {"same": b"s", "patched": b"p"}

    for is_fresh in (False, True):
        for name in ("patched", "hard", "extra"):
            (home / name).write_bytes(b"!")
        assert files_at(machine, last, is_fresh=is_fresh) == expected
        assert (home / "a").samefile(home / "hard")
        assert os.readlink(home / "soft") == "a"
        assert [(home / name).stat().st_mode & 0o777 for name in ("d", "d/fixed")] == [0o500, 0o400]
        assert (file_tree.identify(home / "same") != same) == is_fresh


@pytest.mark.long
def test_busy_mapping_gives_images_that_are_not_torn(machine):
    set_up = "counters = memoryview(mmap.mmap(put('map', b'1' * 2**20), 0)).cast('q'); log = put('log', b'')"
    workload = """
first = counters[0]
if not os.fork():
    while True: counters[0] += 1; counters[-1] += 1
while counters[0] == first: pass
for _ in range(5): os.write(log, b'x')"""
    takes = takes_of(machine, set_up, workload)
    assert len(takes) > 3
    for take in takes:
        first, last = struct.unpack(f"q{2**20 - 16}xq", files_at(machine, take)["map"])
        assert first - last in (0, 1)


@pytest.mark.long
def test_changes_outside_are_noted_and_count_as_data_once_read_or_mapped(machine, tmp_path):
    set_up = "put('../config', b'c'); put('../old', b'o'); kept = mmap.mmap(put('../mapped', b'm'), 0)"
    workload = """
os.fsync(put('../synced', b's')); put('../messages', b'm'); put('../journal', b'j'); emptied = put('../emptied', b'e')
os.mkdir('../marker'); os.mkdir('inside'); os.rmdir('../marker')
os.remove('../journal'); os.remove('../old'); os.ftruncate(emptied, 0); put('../tmp', b't'); os.remove('../tmp')"""
    first, *_, last = takes_of(machine, set_up, workload)
    changed = {os.path.basename(path) for path, _ in first.outside ^ last.outside}
    assert changed == {"marker", "journal", "old", "emptied"}

    (tmp_path / "config").read_text()
    (tmp_path / "synced").read_text()
    (tmp_path / "messages").write_text("started")
    assert set(map(os.path.basename, machine.disk.query().outside_data)) == {"mapped", "synced"}


@pytest.fixture
def images(tmp_path, monkeypatch):
    """Follows a file ``data``, and may hold 10 bytes. A call is its own description."""
    (tmp_path / "data").touch()
    layout = Layout({}, {file_tree.identify(tmp_path / "data"): tmp_path / "data"})
    power = SimpleNamespace(current_names=lambda: layout, is_mapped=bool, wait_for_writers=lambda: None)
    power.emptied = EmptiedFiles()
    power.synced = {}  # without `after_loss`, which a run that only kills must not need
    monkeypatch.setattr(places, "decode", lambda call, directory: places.FileCall(call.name))
    monkeypatch.setattr(crash_images, "TAKES_PER_SIZE_CHECK", 1)
    monkeypatch.setattr(crash_images, "MAX_PLACES", 3)
    settings = TracerSettings(tmp_path, tmp_path, max_data_bytes=5, crash_states=("kill",))
    outside = OutsideFiles(())
    images = CrashImages(settings, TracerStatus(), power, outside, lambda: None)
    yield images
    outside.close()
    images._reads.close()


@pytest.mark.parametrize(
    ("calls", "size", "is_limited"),
    [("abc", 0, False), ("abcd", 0, True), ("ab", 5, False), ("ab", 6, True), ("aaaaaa", 3, False)],
)
def test_places_and_memory_are_limited(images, tmp_path, calls, size, is_limited):
    for number, call in enumerate(calls):
        (tmp_path / "data").write_text(str(number) * size)
        images.before(SimpleNamespace(name=call, thread=1), ())
    assert bool(images.finish().limit) == is_limited


@pytest.mark.parametrize(("changes", "steady"), [(cuts.ATTEMPTS - 1, 2), (cuts.ATTEMPTS, 1)])
def test_image_needs_two_equal_reads(images, tmp_path, monkeypatch, changes, steady):
    values = iter(range(1, changes + 1))
    monkeypatch.setattr("time.sleep", lambda _: (tmp_path / "data").write_text(str(next(values, changes))))
    images.end_workload()
    takes = images.finish()
    assert (len(takes.visits), len(takes.takes)) == (2, steady)


@pytest.mark.parametrize(("beyond_ns", "is_mapped", "is_read"), [(1, False, False), (0, False, True), (1, True, True)])
def test_only_a_quiet_unmapped_file_is_not_read_again(tmp_path, monkeypatch, beyond_ns, is_mapped, is_read):
    path = tmp_path / "data"
    path.write_bytes(b"x" * BLOCK_BYTES)
    monkeypatch.setattr(file_tree, "file_clock_ns", lambda: path.stat().st_ctime_ns + live_files.QUIET_NS + beyond_ns)
    files = live_files.LiveFiles(tmp_path, {})
    first, second = (files.read({"id": path}, lambda file: is_mapped)["id"] for _ in range(2))
    assert (first is not second) == is_read
    assert first.blocks[0] is second.blocks[0]


@pytest.mark.parametrize("name", ["0012", "a7f", "tmpab_cdefg", "xKqPzw", "abcdefab-abcd-4bcd-abcd-abcdefabcdef"])
def test_varying_word_is_removed_from_the_path_only(name):
    assert places.Kinds().of(f"pwrite64 Backup/{name}.log") == "pwrite64 Backup/#.log"


def test_many_names_of_one_length_count_as_random():
    kinds = places.Kinds()
    calls = [f"write {letter}.log" for letter in "abcdefghijkl"]
    assert len(set(map(kinds.of, calls))) == places.MAX_LOOKALIKES + 1
    assert [kinds.of(call) for call in (calls[0], "write manifest")] == [calls[0], "write manifest"]


@pytest.mark.long
def test_late_visit_before_a_file_shrinks_is_taken(machine):
    late = crash_images.OF_SINGLE_NODE.early + 5
    workload = f"for n in range({late + 3}): os.pwrite(db, b'ab', 0); os.ftruncate(db, 1 if n == {late} else 2)"
    [take] = [take for take in takes_of(machine, "db = put('db', b'ab')", workload) if take.effect.cuts_file]
    assert (take.last_call, take.next_call) == ("pwrite64 db", "ftruncate db")


@pytest.mark.long
def test_return_of_a_rename_is_a_place(machine):
    set_up = "mapped = mmap.mmap(put('map', b'1'), 0); put('new', b'n')"
    [take] = [
        take for take in takes_of(machine, set_up, "os.rename('new', 'old'); mapped[0] = 50") if take.place.is_return
    ]
    assert files_at(machine, take) == {"map": b"1", "old": b"n"}


@pytest.mark.long
def test_restore_spares_an_unchanged_directory(machine, home):
    first, *_, last = takes_of(machine, "os.mkdir('d'); put('d/a', b'a')", "put('b', b'b')")
    files_at(machine, last)
    os.utime(home / "d", ns=(5, 5))
    assert files_at(machine, first) == {"d/a": b"a"}
    assert (home / "d").stat().st_mtime_ns == 5
