"""File corruption damages real data, on a minority only, and a node may refuse to run on it."""

import io
import os
import random

import pytest
from msgspec.structs import replace

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.faults.families.corrupt_file import BLOCK_BYTES, CorruptFile, damage_one
from telegraft.harness.faults.families.rollback import Rollback, restore_files, save_files
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import read_schedule
from telegraft.harness.faults.tests.support import plan, system, target
from telegraft.harness.workloads.recorder import Recorder

DATA = b"record" * 10


@pytest.mark.parametrize("seed", range(5))
def test_one_bit_of_the_data_is_flipped(seed, tmp_path):
    before = DATA + bytes(BLOCK_BYTES)
    (tmp_path / "log").write_bytes(before)
    note = damage_one(tmp_path.iterdir(), "bit-flip", random.Random(seed))
    after = (tmp_path / "log").read_bytes()
    difference = int.from_bytes(before[: len(DATA)], "little") ^ int.from_bytes(after[: len(DATA)], "little")
    assert (difference.bit_count(), len(after)) == (1, len(before))
    byte, bit = divmod(difference.bit_length() - 1, 8)
    assert note == f"bit {bit} of byte {byte} of log flipped"


@pytest.mark.parametrize("seed", range(5))
def test_zeros_before_and_between_records_are_not_damaged(seed, tmp_path):
    before = bytes(4096) + DATA + bytes(BLOCK_BYTES) + DATA + bytes(4096) + DATA
    (tmp_path / "pages").write_bytes(before)
    damage_one(tmp_path.iterdir(), "bit-flip", random.Random(seed))
    assert (tmp_path / "pages").read_bytes().count(DATA) == 2


def test_a_truncation_removes_data(tmp_path):
    (tmp_path / "log").write_bytes(DATA + bytes(10_000))
    assert "log truncated" in damage_one(tmp_path.iterdir(), "truncate", random.Random(1))
    assert (tmp_path / "log").stat().st_size < len(DATA)


def test_links_and_files_without_data_are_left_alone(tmp_path):
    home = tmp_path / "node"
    (home / "folder").mkdir(parents=True)
    for name, link in (("soft", os.symlink), ("hard", os.link)):
        (tmp_path / name).write_bytes(DATA)
        link(tmp_path / name, home / name)
    (home / "reserve").write_bytes(bytes(100))
    os.mkfifo(home / "pipe")
    assert damage_one(home.iterdir(), "truncate", random.Random(1)) == ""


def with_files(nodes, tmp_path):
    here = target(nodes)
    for number, node in here.cluster.nodes.items():
        (tmp_path / str(number)).write_bytes(DATA)
        node.data_files = lambda number=number: [tmp_path / str(number)]
    return here


async def executed(here, *plans):
    nemesis = Nemesis(Schedule(1, 1, plans), here, Recorder(io.BytesIO(), lanes=1))
    await nemesis.run()
    return nemesis


async def damage_of(fault, tmp_path):
    """Return what the fault does to a node with two large files."""
    node = target().cluster.nodes[1]
    node.data_files = lambda: [tmp_path / "log", tmp_path / "table"]
    for path in node.data_files():
        path.write_bytes(DATA * 1000)
    return await CorruptFile().damage(fault, node)


@pytest.mark.parametrize("kind", CorruptFile.variants)
@pytest.mark.parametrize("is_written", [False, True])
async def test_the_first_damage_differs_between_seeds(kind, is_written, tmp_path):
    file = tmp_path / "schedule.json"
    file.write_text('[{"family": "corrupt-file"}]')
    notes = set()
    for seed in range(8):
        params = system(seed=seed, faults=("corrupt-file",))
        faults = read_schedule(file, params) if is_written else draw_schedule(params).faults
        notes.add(await damage_of(replace(faults[0], kind=kind), tmp_path))
    assert len(notes) == 8
    assert {"table" in note for note in notes} == {False, True}


async def test_a_saved_fault_does_the_same_damage_at_another_time_and_with_another_seed(tmp_path):
    schedule = draw_schedule(system(seed=1, faults=("corrupt-file",)))
    (tmp_path / "schedule.json").write_bytes(schedule.encode())
    saved = read_schedule(tmp_path / "schedule.json", system(seed=2))[-1]
    assert await damage_of(replace(saved, start_ms=1), tmp_path) == await damage_of(schedule.faults[-1], tmp_path)


@pytest.mark.parametrize(("nodes", "minority"), [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)])
async def test_a_whole_run_damages_only_a_minority(nodes, minority, tmp_path, autojump_clock):
    ids = range(1, nodes + 1)
    plans = [
        plan("corrupt-file", "bit-flip", index=n, aim="anyone", count=n, order=(*ids[n:], *ids[:n]), start_ms=5000 * n)
        for n in ids
    ]
    nemesis = await executed(with_files(nodes, tmp_path), *plans)
    assert sum(path.read_bytes() != DATA for path in tmp_path.iterdir()) == minority
    assert bool(nemesis.effective) == bool(minority)


@pytest.mark.parametrize(("seed", "state"), [(1, "up"), (None, "down")])
async def test_a_damaged_node_runs_during_the_fault_except_in_old_schedules(seed, state, tmp_path, autojump_clock):
    here = with_files(3, tmp_path)
    await CorruptFile().prepare(plan("corrupt-file", "truncate", seed=seed), here).start()
    assert here.cluster.nodes[2].state == state


async def test_only_a_damaged_node_may_refuse_to_start(tmp_path, autojump_clock):
    here = with_files(3, tmp_path)
    for node in here.cluster.nodes.values():
        node.comes_back = False
    nemesis = await executed(here, plan("corrupt-file", "truncate"))
    assert (nemesis.problems, here.cluster.serving) == ([], {1, 3})
    assert "node 2 does not come back" in str(nemesis.notes[-1])
    await here.cluster.nodes[1].kill()
    with pytest.raises(NodeFailed, match=r"^node 1 does not come back$"):
        await here.cluster.start([1, 2])


async def test_a_node_without_data_is_missed_and_must_come_back(autojump_clock):
    here = target()
    here.cluster.nodes[2].data_files, here.cluster.nodes[2].comes_back = list, False
    nemesis = await executed(here, plan("corrupt-file", "truncate"))
    assert (nemesis.effective, nemesis.problems) == (set(), ["node 2 does not come back"])


@pytest.mark.parametrize("replaced", ["data", "data/f"])
def test_damage_follows_no_link_out_of_the_directory(replaced, tmp_path):
    for owner in ("node", "host"):
        (tmp_path / owner / "data").mkdir(parents=True)
        (tmp_path / owner / "data/f").write_text(owner)
    node = SupervisedNode(1, tmp_path / "log", list, directory=tmp_path / "node", data_patterns=["data/*"])
    copies = save_files(node.data_files(), tmp_path)
    (tmp_path / "node" / replaced).rename(tmp_path / "old")
    (tmp_path / "node" / replaced).symlink_to(tmp_path / "host" / replaced)

    assert damage_one(node.data_files(), "truncate", random.Random(1)) == ""
    restore_files(node.data_files(), copies)
    assert [(tmp_path / owner / "data/f").read_text() for owner in ("node", "host")] == ["node", "host"]


async def test_a_rollback_undoes_what_the_node_wrote_after_the_copy(tmp_path, autojump_clock):
    here = target()
    node = here.cluster.nodes[2]
    node.data_files = lambda: list(tmp_path.iterdir())
    for name in ("changed", "removed"):
        (tmp_path / name).write_bytes(DATA)
    found_at_starts = []
    start = node.start

    async def start_and_write():
        await start()
        found_at_starts.append({path.name: path.read_bytes() for path in tmp_path.iterdir()})
        (tmp_path / "removed").unlink()
        for name in ("changed", "added"):
            (tmp_path / name).write_bytes(b"later")

    node.start = start_and_write
    nemesis = await executed(here, plan("rollback", "one"))
    assert found_at_starts == [{"changed": DATA, "removed": DATA}] * 2
    assert (nemesis.effective, node.may_exit) == ({"rollback"}, True)


@pytest.mark.parametrize(
    ("patterns", "is_searched"),
    [(["**/*"], True), (["data/**"], True), (["data/*", "data/wal/*.log"], True), (["data/*", "other/**/*"], False)],
)
async def test_rollback_refuses_a_folder_that_it_cannot_list(patterns, is_searched, tmp_path, monkeypatch):
    (tmp_path / "data/wal").mkdir(parents=True)
    scandir = os.scandir

    def refusing(path):  # a mode would not stop root
        if not isinstance(path, int) and os.path.normpath(path) == str(tmp_path / "data/wal"):
            raise PermissionError
        return scandir(path)

    monkeypatch.setattr(os, "scandir", refusing)
    node = SupervisedNode(1, tmp_path / "log", list, directory=tmp_path, data_patterns=patterns)
    if is_searched:
        with pytest.raises(PermissionError):
            await Rollback().damage(plan("rollback", ""), node)
    else:
        assert await Rollback().damage(plan("rollback", ""), node) == ""
