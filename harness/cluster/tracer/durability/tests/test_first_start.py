"""What a node leaves unsynced at its first start is lost in its last power loss, unless it is to be kept."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.nodes.disks import power_loss_keys, problems
from telegraft.harness.cluster.tracer.files.file_tree import PAGE_BYTES
from telegraft.harness.cluster.tracer.tests.traced_programs import proceed

OLD = b"defaults"

CHANGES = {
    "append": lambda disk: disk.write("settings", b" remote", len(OLD)),
    "overwrite": lambda disk: disk.write("settings", b"D"),
    "shorten": lambda disk: disk.truncate("settings", 3),
    "extend": lambda disk: disk.truncate("settings", 2 * PAGE_BYTES),
    "unseen store": lambda disk: (disk.home / "settings").write_bytes(OLD.upper()),
}


def record(status):
    return power_loss_keys({1: SimpleNamespace(status=status, unjudged=[])}).record()


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize(("follows_ext4", "seed"), [(False, None), (True, None), (False, "1"), (False, "2")])
def test_spared_content_survives(change, follows_ext4, seed, make_disk):
    disk = make_disk({"settings": OLD, "untouched": OLD}, keeps_startup_names=True, follows_ext4=follows_ext4)
    CHANGES[change](disk)
    disk.power.note_workload()
    assert disk.lose(seed) == ()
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


def test_a_later_write_to_a_spared_file_is_lost(make_disk):
    disk = make_disk(keeps_startup_names=True)
    disk.write("log", b"header")
    disk.power.note_workload()
    disk.write("log", b"HEADER and data")
    disk.lose()
    assert (disk.home / "log").read_bytes() == b"header"
    assert disk.status.losses[-1].startup_names == ()


def files_of(disk):
    return {str(path.relative_to(disk.home)): path.read_bytes() for path in disk.home.rglob("*") if path.is_file()}


def install(disk):
    """Leave a new directory, a replaced file, a removed one, a mode and some content unsynced."""
    (disk.home / "data").mkdir()
    disk.write("data/log", b"header")
    disk.write("draft", b"2")
    for name in ("data/log", "data", "draft"):
        disk.sync(name)
    disk.rename("draft", "version")
    (disk.home / "installing").unlink()
    (disk.home / "settings").chmod(0o600)
    disk.write("settings", b" remote", len(OLD))
    disk.power.note_workload()


BEFORE = {"version": b"1", "installing": b"yes", "settings": OLD}
INSTALLED = {"data/log": b"header", "version": b"2", "settings": OLD + b" remote"}


@pytest.mark.parametrize("earlier_losses", [0, 1, 2])
@pytest.mark.parametrize("seed", [None, "1", "2", "3"])
def test_only_the_last_loss_takes_what_the_first_start_has_not_synced(earlier_losses, seed, make_disk):
    disk = make_disk(BEFORE)
    install(disk)
    for _ in range(earlier_losses):
        assert disk.lose(seed, first_start="spared") == ()
        assert files_of(disk) == INSTALLED

    disk.lose(seed, first_start="taken")
    assert files_of(disk) == BEFORE
    assert (disk.home / "settings").stat().st_mode == (disk.home / "version").stat().st_mode
    assert record(disk.status)["startup_names_lost"] == ["data", "settings"]


@pytest.mark.parametrize("is_synced_before", [False, True])
def test_what_the_node_syncs_before_its_last_loss_survives(is_synced_before, make_disk):
    disk = make_disk(BEFORE)
    install(disk)
    if not is_synced_before:
        disk.lose(first_start="spared")
    disk.sync(".")
    disk.sync("settings")
    disk.lose(first_start="spared" if is_synced_before else "taken")
    assert files_of(disk) == INSTALLED
    assert not disk.status.losses[-1].has_spared


def test_a_loss_that_spares_the_first_start_takes_all_later_changes(make_disk):
    disk = make_disk(BEFORE)
    install(disk)
    disk.write("settings", b"later")
    disk.write("data/log", b" and data", 6)
    disk.rename("version", "data/moved")
    disk.rename("settings", "other")
    disk.lose(first_start="spared")
    assert files_of(disk) == INSTALLED

    disk.sync("settings")  # which is a new file now
    disk.lose(first_start="taken")
    assert files_of(disk) == BEFORE | {"settings": INSTALLED["settings"]}


def test_a_synced_page_survives_beside_a_spared_one(make_disk):
    disk = make_disk({"log": bytes(2 * PAGE_BYTES)})
    disk.write("log", b"first")
    disk.power.note_workload()
    disk.write("log", b"synced", PAGE_BYTES)
    disk.sync("log", spans=[range(PAGE_BYTES, PAGE_BYTES + 1)])
    for first_start, kept in [("spared", b"firstsynced"), ("taken", b"synced")]:
        disk.lose(first_start=first_start)
        assert files_of(disk)["log"].replace(b"\0", b"") == kept


@pytest.mark.parametrize(("losses", "is_doubted"), [(["spared"], True), (["spared", "taken"], False)])
def test_a_run_that_ends_before_the_last_loss_has_a_doubt(losses, is_doubted, make_disk):
    disk = make_disk(BEFORE)
    install(disk)
    for first_start in losses:
        disk.lose(first_start=first_start)
    traced = SimpleNamespace(status=disk.status, settings=disk.settings, unjudged=[])
    assert len(problems({1: traced}, has_operations=True)) == is_doubted


@pytest.mark.long
def test_the_tracer_spares_the_first_start_until_no_loss_is_to_come(machine):
    machine.disk.coming_losses = {1}
    run_workload(machine, "log = put('log', b'a')", "os.fsync(log)")
    assert machine.files() == {"log": b"a"}

    machine.disk.coming_losses.clear()
    with machine.running("os.fsync(os.open('log', os.O_RDONLY))") as program:
        assert program.stdout.readline() == b"ready\n"
    machine.disk.power_off()
    assert machine.files() == {}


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
