"""Which power loss takes what a first start has not synced, in new runs and in replays."""

import json
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.run.tracing import set_up_power_losses
from telegraft.harness.saved_runs.run_folder import create, load_params, replay_command
from telegraft.harness.systems.params import SystemParams


def params_of(seed, **fields):
    fields = {"adapter": "table", "model": "register", "operations": ("read",), "faults": ("power-loss",)} | fields
    return SystemParams(seed=seed, **fields)


def disk_of(params, folder, plans=(), **settings):
    disk = TracedDisk(TracerSettings(folder, folder / "disk", **settings))
    set_up_power_losses(
        SimpleNamespace(traced_disks={1: disk}), params, Schedule(params.seed, params.duration_s, plans)
    )
    return disk


@pytest.mark.parametrize("seed", [2, 3])
@pytest.mark.parametrize(
    ("file_system", "has_key", "keeps"), [("posix", False, False), ("posix", True, True), ("ext4", False, True)]
)
def test_seed_does_not_decide_whether_the_first_start_is_kept(seed, file_system, has_key, keeps, tmp_path):
    disk = disk_of(params_of(seed, file_system=file_system), tmp_path, keeps_startup_names=has_key)
    assert (disk.settings.keeps_startup_names, disk.coming_losses) == (keeps, set())


@pytest.mark.parametrize(
    ("family", "aim", "count", "order", "lose_unsynced", "is_certain"),
    [
        ("power-loss", "leader", 3, (2, 3, 1), False, True),
        ("power-loss", "anyone", 1, (1, 2, 3), False, True),
        ("power-loss", "anyone", 2, (2, 3, 1), False, False),
        ("power-loss", "leader", 1, (1, 2, 3), False, False),
        ("kill", "leader", 3, (1, 2, 3), False, False),
        ("kill", "leader", 3, (1, 2, 3), True, True),
        ("pause", "leader", 3, (1, 2, 3), True, False),
    ],
)
def test_only_a_loss_that_will_hit_the_node_lets_earlier_ones_spare_it(
    family, aim, count, order, lose_unsynced, is_certain, tmp_path
):
    plan = FaultPlan(7, 1000, 1000, family, "some", aim, count, order, reset=False)
    disk = disk_of(params_of(1, lose_unsynced=lose_unsynced), tmp_path, (plan,))
    assert disk.coming_losses == ({7} if is_certain else set())


@pytest.mark.parametrize(("seed", "keeps"), [(2, True), (3, False)])
def test_replay_of_an_earlier_release_keeps_its_rule(seed, keeps, tmp_path):
    params = params_of(seed)
    schedule = draw_schedule(params)
    folder = create(tmp_path, params, schedule)
    assert load_params(folder.path).first_start == params.first_start

    saved = json.loads(folder.params.read_text())
    del saved["format"], saved["first_start"]
    folder.params.write_text(json.dumps(saved))
    replayed = load_params(folder.path)
    disk = disk_of(replayed, tmp_path, schedule.faults)
    assert (disk.settings.keeps_startup_names, disk.coming_losses) == (keeps, None)
    assert replay_command(folder, replayed, schedule).startswith("telegraft harness replay ") == keeps
