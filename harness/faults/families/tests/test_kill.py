"""Kills and power losses: their crash points are drawn, saved and executed, and the two families mix in one run."""

import io
import json

import pytest
from typer.testing import CliRunner

from telegraft.harness.cli import harness_app
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.cluster.tracer.tests.test_tracer import node_of
from telegraft.harness.cluster.tracer.tests.traced_programs import Machine
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.family import Target
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import observed, plan, system, target, with_adapter_faults
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.workloads.recorder import Recorder

BOTH = ("kill", "power-loss")

USES_PTRACE = """
import sys
from telegraft.harness.run.adapter.tests.engine_system import Engine

WRAPPER = "import ctypes, os, sys; ctypes.CDLL(None).ptrace(-1, 0, 0, 0); os.execv(sys.argv[1], sys.argv[1:])"

class Debugged(Engine):
    def commands(self, site):
        return [[sys.executable, "-I", "-S", "-c", WRAPPER, *super().commands(site)[0]]]
"""


def test_most_seeds_of_plain_kills_crash_a_node_during_its_recovery():
    schedules = [draw_schedule(system(seed=seed, faults=("kill",))) for seed in range(20)]
    assert sum(any(len(fault.crashes) > 1 for fault in schedule.faults) for schedule in schedules) > 10


def test_with_lose_unsynced_some_faults_have_a_plain_kill_but_all_end_in_a_power_loss():
    faults = draw_schedule(system(faults=("kill",), lose_unsynced=True, duration_s=120)).faults
    assert any(point.keeps_power for fault in faults for point in fault.crashes)
    assert not any(fault.crashes[-1].keeps_power for fault in faults)


@pytest.mark.parametrize("faults", [BOTH, ("power-loss",)])
def test_a_short_schedule_has_each_family_and_cuts_the_power_of_all_nodes(faults):
    for seed in range(10):
        plans = draw_schedule(system(seed=seed, faults=faults, duration_s=10)).faults
        assert {fault.family for fault in plans} == set(faults)
        assert ("power-loss", 3) in {(fault.family, fault.count) for fault in plans}


def test_a_saved_schedule_keeps_its_crash_points(tmp_path):
    params = system(faults=BOTH)
    (tmp_path / "s.json").write_bytes(draw_schedule(params).encode())
    replayed = params.with_schedule(read_schedule(tmp_path / "s.json", params))
    assert type(params).model_validate_json(replayed.model_dump_json()).schedule == draw_schedule(params).faults


@pytest.mark.parametrize(
    ("family", "point", "message"),
    [("pause", {}, "cannot be aimed"), ("kill", {"skips": 1}, "skips"), ("kill", {"keeps_power": True}, "the last")],
)
def test_a_schedule_with_an_invalid_crash_point_is_rejected(family, point, message, tmp_path):
    (tmp_path / "s.json").write_text(json.dumps([{"family": family, "crashes": [point]}]))
    with pytest.raises(InvalidSchedule, match=message):
        read_schedule(tmp_path / "s.json", system())


@pytest.mark.parametrize("lose_unsynced", [True, False])
def test_the_replay_command_of_a_mixed_run_keeps_what_a_kill_loses(lose_unsynced):
    command = system(faults=BOTH, lose_unsynced=lose_unsynced, unsynced_loss="random").replay_command(RUNS)
    assert "--unsynced-loss random" in command
    assert ("--lose-unsynced" in command) == lose_unsynced


def test_an_adapters_fault_named_power_loss_is_refused_but_replaces_the_family_in_a_saved_run():
    class Adapter:
        def unplug(self, site): ...

    own = AdapterFault("power-loss", "unplug")
    with pytest.raises(ValueError, match="needs an unused name"):
        with_adapter_faults(Adapter, [own], [])

    params = system(faults=("power-loss",), adapter_faults=(own,))
    assert not params.loses_power
    assert {(fault.family, fault.crashes) for fault in draw_schedule(params).faults} == {("power-loss", ())}


async def test_an_untraced_node_gets_timed_kills(autojump_clock):
    here = target()
    here.cluster.nodes[2].start_s = 0.25
    fault = plan("kill", "one", crashes=(CrashPoint(), CrashPoint(wait_ms=555)))
    assert await observed(fault, here, lambda: here.cluster.nodes[2].state) == ["up", "down", "up", "down", "up"]


async def test_faults_skip_their_further_crashes_while_aiming_has_taken_longer_than_the_schedule(autojump_clock):
    crashes = (CrashPoint(), CrashPoint(wait_ms=3500))
    faults = tuple(plan("kill", "one", index=n, start_ms=n * 1000, duration_ms=200, crashes=crashes) for n in range(6))
    nemesis = Nemesis(Schedule(1, 6, faults), target(), Recorder(io.BytesIO(), lanes=1))
    await nemesis.run()
    assert nemesis.fired == {"kill": 6}
    assert sum("then restart" in str(note) for note in nemesis.notes) == 2


@pytest.mark.long
async def test_a_kill_during_recovery_names_its_file_and_only_the_power_loss_discards_data(tmp_path):
    machine = Machine(tmp_path)
    machine.disk.kills_cut_power = False
    for name in ("starts", "log"):
        (machine.home / name).touch()
    node = node_of(machine, "put('starts', b'x', os.O_APPEND); os.fsync(put('log', b'x', os.O_APPEND))")
    cluster = SupervisedCluster({1: node})

    async def inject(family, *crashes):
        fault = plan(family, "one", start_ms=0, duration_ms=1, order=(1,), crashes=crashes)
        nemesis = Nemesis(Schedule(1, 0, (fault,)), Target(cluster, lambda: None), Recorder(io.BytesIO(), lanes=1))
        await nemesis.run()
        return nemesis.notes

    try:
        await cluster.start()
        notes = await inject("kill", CrashPoint(wait_ms=0), CrashPoint(wait_ms=60_000))
        assert notes == ["kill -9 of node 1 (then restart and kill -9 just before a sync of log)"]
        assert machine.files() == {"starts": b"xxx", "log": b"xxx"}

        await inject("power-loss")
        assert machine.files() == {"starts": b"x", "log": b"xxxx"}
    finally:
        await cluster.stop()


@pytest.mark.long
def test_a_run_starts_again_untraced_and_is_valid_if_tracing_would_break_its_nodes(tmp_path):
    (tmp_path / "adapter.py").write_text(USES_PTRACE)
    (tmp_path / "s.json").write_text(json.dumps([{"family": "kill", "nodes": [1], "start_s": 1, "crashes": [{}]}]))
    arguments = ["run", "--system", str(tmp_path / "adapter.py"), "--option", "engine=journal", "--nodes", "1"]
    arguments += ["--schedule", str(tmp_path / "s.json"), "--duration", "2", "--json", "--no-report"]

    record = json.loads(CliRunner().invoke(harness_app, [*arguments, "--out", str(tmp_path)]).stdout)
    assert record["verdict"] == "valid", record["reason"]
    assert (tmp_path / "latest" / "nodes-first-attempt").exists()
