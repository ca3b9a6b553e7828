"""Random programs get what fsync(2) promises for names, and no more than atomic renames need."""

import os
from random import Random

import pytest

from telegraft.harness.cluster.tracer.downtime import Downtime
from telegraft.harness.cluster.tracer.durability import power_loss
from telegraft.harness.cluster.tracer.files import lost_files
from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.messages import LostFile

pytestmark = pytest.mark.long


class Program:
    """Changes a real tree at random. As the oracle, it notes every value of each name since its directory's last sync.

    Files and directories are told apart by a number, which is their attribute ``user.id``.
    """

    def __init__(self, disk, random, calls):
        self.disk = disk
        self.random = random
        self.calls = calls
        self.states = [self.names()]
        self.synced = {}  # for each directory, the index of the state that its last sync has covered
        self.pending = []
        self.removed = set()  # those that have lost a name other than by being moved
        self.committed = 0

    def id_of(self, path):
        return 0 if path == self.disk.home else int(os.getxattr(path, "user.id"))

    def names(self):
        return {(self.id_of(path.parent), path.name): self.id_of(path) for path in self.disk.home.rglob("*")}

    def step(self, call):
        paths = sorted(self.disk.home.rglob("*"))
        directory = self.random.choice([self.disk.home, *(path for path in paths if path.is_dir())])
        if call == "begin":
            sync = self.disk.power.begin_sync({OpenFile(directory): None})
            self.pending.append((sync, self.id_of(directory), len(self.states) - 1))
        elif call == "finish" and self.pending:
            sync, synced, state = self.pending.pop(self.random.randrange(len(self.pending)))
            self.disk.power.finish_sync(sync)
            self.synced[synced] = max(self.synced.get(synced, 0), state)
            self.committed = max(self.committed, state)
        elif call in ("create", "mkdir"):
            self.create(call, directory / self.random.choice("abc"))
        elif call != "finish" and paths:
            self.change(call, self.random.choice(paths), directory)
        self.disk.power.note_names(None, None)
        self.states.append(self.names())

    def create(self, call, path):
        if path.exists():
            return
        number = b"%d" % len(self.states)
        if call == "mkdir":
            path.mkdir()
        else:
            path.write_bytes(number)
        os.setxattr(path, "user.id", number)
        if call == "create":
            self.disk.sync(path)
            self.committed = len(self.states)

    def change(self, call, source, directory):
        target = (source.parent if call == "rename" else directory) / self.random.choice("abc")
        victim = source if call in ("unlink", "rmdir") else target
        removed = {self.id_of(victim)} if victim.exists() else set()
        try:
            if call in ("unlink", "rmdir"):
                getattr(os, call)(source)
            else:
                (os.link if call == "link" else os.rename)(source, target)
        except OSError:
            return
        self.removed |= removed

    def run(self):
        for call in ("mkdir", "mkdir", "mkdir", "create", "create"):
            self.step(call)
        self.disk.power.finish_sync(self.disk.power.begin_sync_of_all(None))
        self.first = self.states[-1]
        self.committed = len(self.states) - 1
        self.synced = dict.fromkeys((0, *self.first.values()), self.committed)
        for _ in range(25):
            self.step(self.random.choice(("begin", "finish", "create", "mkdir", "unlink", "rmdir", *self.calls)))

    def outcomes(self):
        """Yield what each name of each surviving directory is, and what it has been since the sync."""
        names = self.names()
        for directory in {0, *names.values()}:
            states = self.states[self.synced.get(directory, 0) :]
            for name in "abc":
                yield names.get((directory, name)), [state.get((directory, name)) for state in states]


SEEDS = range(12)


@pytest.mark.parametrize("seed", SEEDS)
def test_without_moves_each_directory_is_as_at_its_last_sync(seed, make_disk):
    program = Program(make_disk(), Random(seed), ("rename", "link"))
    program.run()
    program.disk.lose()
    assert all(found == allowed[0] for found, allowed in program.outcomes())


@pytest.mark.parametrize("is_random", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_moves_are_atomic_and_nothing_synced_is_lost(seed, is_random, make_disk):
    program = Program(make_disk(), Random(seed), ("move",) * 6)
    program.run()
    program.disk.lose(str(seed) if is_random else None)

    assert all(found in allowed for found, allowed in program.outcomes())
    survivors = list(program.names().values())
    assert len(survivors) == len(set(survivors))
    assert set(program.first.values()) - program.removed <= set(survivors)
    assert all(int(path.read_bytes()) == program.id_of(path) for path in program.disk.home.rglob("*") if path.is_file())


@pytest.mark.parametrize("seed", SEEDS)
def test_ext4_keeps_a_state_that_has_existed_since_the_last_commit(seed, make_disk):
    program = Program(make_disk(follows_ext4=True), Random(seed), ("move", "move", "link"))
    program.run()
    lost = program.disk.lose(str(seed) if seed % 2 else None)
    assert program.names() in program.states[program.committed :]
    assert not any(file.ext4_keeps for file in lost)


def test_a_file_that_was_moved_out_of_a_removed_directory_keeps_a_name(make_disk):
    disk = make_disk({"a/f": b"data", "b/other": b""})
    disk.rename("a/f", "b/f")
    (disk.home / "a").rmdir()
    disk.sync(".")
    assert disk.lose() == ()


@pytest.mark.parametrize("synced", ["old", "new"])
def test_a_durable_file_that_was_moved_into_a_new_directory_keeps_a_name(synced, make_disk):
    disk = make_disk({"old/f": b"data"})
    (disk.home / "new").mkdir()
    disk.rename("old/f", "new/f")
    disk.sync(synced)
    assert disk.lose() == ()


def test_a_new_directory_is_lost_with_a_new_file_that_was_moved_into_it(make_disk):
    disk = make_disk({"drafts/other": b""})
    (disk.home / "new").mkdir()
    disk.write("drafts/f", b"data")
    disk.sync("drafts/f")
    disk.rename("drafts/f", "new/f")
    disk.sync("new")
    assert disk.lose() == (LostFile("new", 0, None, lost_files.NAME_LOST, True),)


@pytest.mark.parametrize(
    ("counter", "is_data_only", "ext4_keeps"), [(b"2", True, False), (b"10", True, True), (b"2", False, True)]
)
def test_ext4_keeps_a_rename_if_a_later_sync_has_metadata_to_write(counter, is_data_only, ext4_keeps, make_disk):
    disk = make_disk({"f": b"old", "counter": b"1"})
    disk.write("g", b"newer")
    disk.sync("g")
    disk.rename("g", "f")
    disk.write("counter", counter)
    disk.sync("counter", is_data_only=is_data_only)
    assert disk.lose() == (LostFile("f", 5, 3, lost_files.OLD_FILE, ext4_keeps),)


@pytest.mark.parametrize("follows_ext4", [False, True])
def test_ext4_flushes_only_a_file_that_replaces_another(follows_ext4, make_disk):
    disk = make_disk({"renamed": b"old", "truncated": b"old"}, follows_ext4=follows_ext4)
    for name in ("renamed", "new"):
        disk.write("draft", b"data")
        disk.rename("draft", name)
    disk.truncate("truncated", 0)
    disk.write("truncated", b"data")
    disk.sync(".")

    beyond_ext4 = {} if follows_ext4 else {"renamed": True, "truncated": True}
    assert {file.path: file.ext4_keeps for file in disk.lose()} == {"new": False} | beyond_ext4


@pytest.mark.parametrize(("keeps_startup_names", "lost"), [(False, {"early": None}), (True, {})])
def test_a_write_back_at_the_workload_saves_no_later_names(keeps_startup_names, lost, make_disk):
    disk = make_disk(keeps_startup_names=keeps_startup_names)
    disk.write("early", b"data")
    disk.power.note_workload()
    disk.write("late", b"data")
    disk.sync("late")
    assert {file.path: file.size_after for file in disk.lose()} == lost | {"late": None}
    assert disk.status.losses[-1].startup_names == (() if keeps_startup_names else ("early",))


def test_the_lookups_for_a_change_do_not_grow_with_the_number_of_files(make_disk):
    disk = make_disk({str(number): b"" for number in range(300)})
    before = disk.status.lookups
    for _ in range(10):
        disk.write("draft", b"data")
        disk.sync("draft")
        disk.rename("draft", "0")
        disk.sync(".")
    assert disk.status.lookups - before <= 10 * 3


def test_replaced_files_take_bounded_memory_and_the_last_rename_is_still_lost(make_disk, monkeypatch):
    monkeypatch.setattr(power_loss, "MAX_REMOVED_BYTES", 1000)
    disk = make_disk(max_data_bytes=3000)
    for number in range(60):
        disk.write("draft", b"%100d" % number)
        disk.sync("draft")
        disk.rename("draft", "f")
    disk.lose()
    assert int((disk.home / "f").read_bytes()) < 59


def test_a_file_that_is_written_while_the_node_is_down_saves_no_other_name(make_disk):
    disk = make_disk({"settings": b"old"})
    disk.write("log", b"data")
    downtime = Downtime(disk.power)
    for name in ("settings", "more settings"):
        (disk.home / name).write_bytes(b"new")
    downtime.make_changes_durable(disk.power)
    assert [(file.path, file.what) for file in disk.lose()] == [("log", lost_files.NAME_LOST)]


def test_a_commit_that_returns_late_does_not_undo_a_sync(make_disk):
    disk = make_disk({"f": b"old"}, follows_ext4=True)
    disk.write("f", b"new")
    sync = disk.begin_sync("f")
    disk.truncate("f", 4)
    commit = disk.begin_sync(".")
    disk.power.finish_sync(sync)
    disk.power.finish_sync(commit)
    disk.lose()
    assert (disk.home / "f").read_bytes().startswith(b"new")


def test_files_that_threads_move_during_syncs_keep_exactly_one_name(machine, home):
    for directory in "abc":
        (home / directory).mkdir()
    for name in "0123":
        (home / "a" / name).write_text(name)
    machine.lose("""
import threading
def move(name):
    for source, target in ["ab", "bc", "ca"] * 8 + ["ab", "bc"]:
        os.rename(f"{source}/{name}", f"{target}/{name}")
        sync_directory("a")
threads = [threading.Thread(target=move, args=[name]) for name in "0123"]
for thread in threads: thread.start()
for thread in threads: thread.join()
""")
    assert machine.files() == {f"b/{name}": name.encode() for name in "0123"}


def test_synced_data_may_fill_its_limit_but_not_exceed_it(make_disk):
    disk = make_disk(max_data_bytes=3000)
    disk.write("f", b"x" * 3000)
    disk.sync("f")
    disk.write("g", b"x")
    with pytest.raises(OSError, match="more than 3,000 bytes"):
        disk.sync("g")
