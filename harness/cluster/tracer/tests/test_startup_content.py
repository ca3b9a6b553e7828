"""What a node leaves unsynced at its first start is spared with ``keeps_startup_names``, and named either way."""

from types import SimpleNamespace

import pytest

from harness.cluster.tracer.file_tree import PAGE_BYTES
from harness.cluster.tracer.tests.traced_programs import proceed
from harness.run.disk_findings import power_loss_record

OLD = b"defaults"

CHANGES = {
    "append": lambda disk: disk.write("settings", b" remote", len(OLD)),
    "overwrite": lambda disk: disk.write("settings", b"D"),
    "shorten": lambda disk: disk.truncate("settings", 3),
    "extend": lambda disk: disk.truncate("settings", 2 * PAGE_BYTES),
    "unseen store": lambda disk: (disk.home / "settings").write_bytes(OLD.upper()),
}


def record(status):
    return power_loss_record({1: SimpleNamespace(status=status, unjudged=[])})


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize(("follows_ext4", "seed"), [(False, None), (True, None), (False, "1"), (False, "2")])
def test_spared_content_survives_with_a_warning(change, follows_ext4, seed, make_disk):
    disk = make_disk({"settings": OLD, "untouched": OLD}, keeps_startup_names=True, follows_ext4=follows_ext4)
    CHANGES[change](disk)
    disk.power.note_workload()
    assert disk.lose(seed) == ()

    is_in_journal = follows_ext4 and change in ("shorten", "extend")
    named = ["kept them: settings. " in warning for warning in record(disk.status)["warnings"]]
    assert named == ([] if is_in_journal else [True])
    assert record(disk.status)["startup_names_lost"] == []


@pytest.mark.parametrize("change", CHANGES)
def test_content_that_is_not_spared_is_lost_and_named(change, make_disk):
    disk = make_disk({"settings": OLD, "log": OLD})
    CHANGES[change](disk)
    disk.power.note_workload()
    disk.write("log", b"later")
    disk.lose()

    assert (disk.home / "settings").read_bytes() == OLD
    assert record(disk.status)["startup_names_lost"] == ["settings"]
    assert record(disk.status)["warnings"] == []


def test_a_later_write_to_a_spared_file_is_lost(make_disk):
    disk = make_disk(keeps_startup_names=True)
    disk.write("log", b"header")
    disk.power.note_workload()
    disk.write("log", b"HEADER and data")
    disk.lose()
    assert (disk.home / "log").read_bytes() == b"header"
    assert disk.status.losses[-1].startup_names == ()


@pytest.mark.parametrize(
    ("spans", "spared"), [(None, ()), ([range(PAGE_BYTES, PAGE_BYTES + 1)], ()), ([range(1)], ("log",))]
)
def test_content_that_the_node_syncs_later_gives_no_warning(spans, spared, make_disk):
    disk = make_disk({"log": OLD}, keeps_startup_names=True)
    disk.write("log", b"data", PAGE_BYTES)
    disk.power.note_workload()
    disk.sync("log", spans=spans)
    disk.lose()
    assert disk.status.losses[-1].spared_names == spared


def test_the_shared_memory_of_sqlite_gives_no_warning(make_disk):
    disk = make_disk(keeps_startup_names=True)
    for name in ("store.db-shm", "store.db-wal"):
        disk.write(name, b"data")
    disk.power.note_workload()
    disk.lose()
    assert disk.status.losses[-1].spared_names == ("store.db-wal",)


def run_workload(machine, first_start, workload):
    with machine.running(f"{first_start}\nsay('set up')\ninput()\n{workload}") as program:
        assert program.stdout.readline() == b"set up\n"
        machine.disk.begin_workload()
        proceed(program)
        assert program.stdout.readline() == b"ready\n"
    machine.disk.power_off()


@pytest.mark.long
def test_a_mapping_keeps_only_the_stores_of_the_first_start(make_machine):
    machine = make_machine(keeps_startup_names=True)
    run_workload(machine, "pages = mmap.mmap(put('f', b'---'), 0); pages[:1] = b'a'", "pages[1:2] = b'b'")
    assert machine.files() == {"f": b"a--"}


@pytest.mark.long
def test_sparing_is_no_evidence_that_the_node_syncs(make_machine):
    machine = make_machine(keeps_startup_names=True)
    run_workload(machine, "put('../settings', b'x'); data = put('../data', b'x')", "os.write(data, b'y')")
    assert machine.unjudged() == {"../settings": False, "../data": True}
