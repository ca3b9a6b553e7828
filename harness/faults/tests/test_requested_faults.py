"""Every requested fault family fires, or the verdict says which did not."""

import io
import itertools
import json
import shlex
from pathlib import Path

import pytest
import trio
from typer.testing import CliRunner

from telegraft.dev.sizes import sized
from telegraft.harness import cli
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.faults.cluster_schedule import GAP_S
from telegraft.harness.faults.nemesis import RETRIES, Nemesis
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_slots import fault_interval
from telegraft.harness.faults.tests.support import params as system_params
from telegraft.harness.faults.tests.support import plan, target
from telegraft.harness.params.base import DEFAULT_FAULTS
from telegraft.harness.report.tests.records import verdict_record
from telegraft.harness.run.display import Display
from telegraft.harness.run.phases import Run
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.saved_runs.run_folder import create, load_params, load_schedule
from telegraft.harness.systems.params import SYSTEM_FAULTS
from telegraft.harness.systems.tests.scripted_system import SMALL
from telegraft.harness.verdict.decide import decide
from telegraft.harness.verdict.tests.sample_findings import findings
from telegraft.harness.workloads.recorder import Recorder

QUORUM = ("kill", "pause", "partition")


@pytest.fixture
def parsed(monkeypatch):
    """The parameters that `harness run` makes of its arguments."""
    seen = []
    monkeypatch.setattr(cli.run, "execute_run", lambda params, *_, **__: seen.append(params) or 0)

    def parse(arguments):
        result = CliRunner().invoke(cli.harness_app, ["run", *arguments])
        assert result.exit_code == 0, result.output
        return seen.pop()

    return parse


@pytest.mark.long
@pytest.mark.parametrize("kind", [[], ["--state-machine", str(SMALL)], ["--system", str(SMALL)], ["--name", "demo"]])
@pytest.mark.parametrize(
    ("faults", "required"),
    [("all", ()), ("none", ()), ("all, pause", ("pause",)), (",".join(SYSTEM_FAULTS), SYSTEM_FAULTS)],
)
def test_named_families_are_required_also_in_a_replay(kind, faults, required, parsed, tmp_path):
    params = parsed([*kind, "--faults", faults])
    assert params.required_faults == required
    assert load_params(create(tmp_path, params, draw_schedule(params)).path).required_faults == required
    command = shlex.split(params.replay_command(Path("runs")))
    if command[1] == "demo":
        assert (params.faults, required) == (DEFAULT_FAULTS, ())
    else:
        again = parsed(command[3:])
        assert (again.faults, again.required_faults) == (params.faults, required)


@pytest.mark.parametrize(("faults", "required"), [(DEFAULT_FAULTS, ()), (("kill",), ("kill",))])
def test_a_folder_without_named_faults_still_loads(faults, required, tmp_path):
    (tmp_path / "params.json").write_text(json.dumps({"kind": "run", "seed": 1, "faults": faults}))
    assert load_params(tmp_path).required_faults == required


def succeed(recorder, f):
    recorder.invoke(0, f, {"chat": "1"})
    recorder.complete(0, "ok", {})


def run_with(params, schedule, recorder, out, **options):
    folder = create(out, params, schedule)
    return Run(params, schedule, folder, recorder, Display(), Supervisor(folder), **options)


async def verdict_after(params, plans, tmp_path, down=()):
    """The verdict of an otherwise good run in which the nemesis has executed these plans."""
    schedule, recorder, here = Schedule(1, 4, plans), Recorder(io.BytesIO(), lanes=1), target(params.nodes)
    for node in down:
        here.cluster.nodes[node].state = "down"
    run = run_with(params, schedule, recorder, tmp_path)
    run.state.nemesis = Nemesis(schedule, here, recorder)
    succeed(recorder, "send")
    await run.state.nemesis.run()
    succeed(recorder, "read")
    found = run.findings(findings().history_check)
    good = findings(faults=found.faults, fault_outcomes=found.fault_outcomes, faults_required=found.faults_required)
    return verdict_record(params, good, run_dir="x", replay="y", duration_s=4)


@pytest.mark.parametrize(("named", "verdict"), [((), "valid"), (("kill",), "valid"), (("pause",), "unknown")])
async def test_the_reason_names_families_that_did_not_fire(named, verdict, tmp_path, autojump_clock):
    record = await verdict_after(ChatParams(seed=1, named_faults=named), (plan("kill", "one"),), tmp_path)
    assert record["verdict"] == verdict
    assert "did not fire: pause, partition, client-link, disk-full, disk-slow, disk-hung" in record["reason"]
    assert record["faults_missed"] == list(DEFAULT_FAULTS[1:])


@pytest.mark.parametrize(
    ("family", "kind", "nodes", "down", "verdict"),
    [
        ("pause", "one", 3, (), "valid"),
        ("pause", "one", 3, (1, 2, 3), "unknown"),
        ("partition", "isolate-one", 1, (), "unknown"),
    ],
)
async def test_a_fault_without_effect_does_not_count(family, kind, nodes, down, verdict, tmp_path, autojump_clock):
    fault = plan(family, kind, aim="anyone", order=tuple(range(1, nodes + 1)))
    record = await verdict_after(ChatParams(seed=1, nodes=nodes, faults=(family,)), (fault,), tmp_path, down)
    assert record["verdict"] == verdict
    assert (f"had no effect: {family}" in record["reason"]) == (verdict == "unknown")


@pytest.mark.long
@pytest.mark.parametrize(
    "params",
    [
        ChatParams(seed=0, duration_s=9),
        ChatParams(seed=0, duration_s=12, faults=QUORUM),
        system_params(duration_s=12, fault_s=(2.5, 4.5)),
        system_params(duration_s=30, fault_s=(5.0, 8.0)),
        system_params(duration_s=30, fault_s=(8.0, 12.0)),
        system_params(duration_s=8, fault_s=(2.5, 4.5), faults=("pause", "partition")),
    ],
)
def test_every_family_is_scheduled_where_the_duration_allows(params):
    shortest_s, longest_s = params.quorum_fault_s
    for seed in range(sized(20, 60)):
        faults = draw_schedule(params.model_copy(update={"seed": seed})).faults
        assert {fault.family for fault in faults} == set(params.faults)
        firsts = {fault.family: fault for fault in reversed(faults)}.values()  # events time the later paced ones
        timed = [*firsts, *(fault for fault in faults if not fault.is_paced)]
        assert max(fault.end_ms for fault in timed) <= fault_interval(params.duration_s)[1] * 1000 + 1
        faults = [fault for fault in faults if fault.begins != "on-return"]
        full = [f for f in faults if f.family in QUORUM and shortest_s <= f.duration_ms / 1000 <= longest_s]
        assert {fault.family for fault in full} == set(params.faults) & set(QUORUM)
        gaps_ms = [later.start_ms - one.end_ms for one, later in itertools.pairwise(full)]
        assert all(gap_ms < 0 or gap_ms >= GAP_S[0] * 1000 - 2 for gap_ms in gaps_ms)  # < 0: a nested fault


@pytest.mark.parametrize("family", ["kill", "rolling-restart", "corrupt-file"])
def test_a_kill_that_loses_unsynced_writes_is_called_a_power_loss(family):
    here, fault = target(), plan(family, "bit-flip")
    assert FAMILIES[family].describe(fault, (1,), here).startswith("kill -9 ")
    here.cluster.nodes[1].traced_disk = TracedDisk(TracerSettings(Path("x"), Path("x")))
    assert FAMILIES[family].describe(fault, (1,), here).startswith("power loss ")


@pytest.mark.parametrize(("reply_s", "verdict"), [(0.5, "valid"), (4, "valid"), (7.5, "unknown"), (9, "unknown")])
async def test_power_loss_before_any_success_proves_nothing(reply_s, verdict, tmp_path, autojump_clock):
    params = ChatParams(seed=1, faults=("kill", "pause"), lose_unsynced=True)
    starts = (("kill", 1000), ("kill", 5000), ("pause", 10_000))
    plans = tuple(plan(family, "one", index=at_ms, start_ms=at_ms) for family, at_ms in starts)
    schedule, recorder = Schedule(1, 15, plans), Recorder(io.BytesIO(), lanes=1)
    run_with(params, schedule, recorder, tmp_path)  # which tells the recorder what the chat's calls do
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Nemesis(schedule, target(), recorder).run)
        await trio.sleep(reply_s)
        succeed(recorder, "send")
    succeed(recorder, "read")
    found = findings(fault_outcomes=recorder.ledger.outcomes())
    record = verdict_record(params, found, run_dir="x", replay="y", duration_s=15)
    assert record["verdict"] == verdict
    assert ("too few power losses that were tested" in record["reason"]) == (verdict == "unknown")


async def with_missed_pauses(misses, tmp_path, replayed=None, **changes):
    """The outcome of a run whose schedule has a kill and a pause, where the first pauses find their victim down."""
    params = ChatParams(seed=1, duration_s=10).model_copy(update=changes)
    schedule = replayed or Schedule(1, 10, (plan("kill", "one"), plan("pause", "one", index=1, start_ms=5000)))
    recorder = Recorder(io.BytesIO(), lanes=1)
    here = target(params.nodes)
    run = run_with(params, schedule, recorder, tmp_path, is_replay=replayed is not None)
    run.state.time_scale = 1
    run.use(here.cluster)
    run.clients.fault_target = lambda: here
    remaining = iter(range(misses))

    def can_affect(nemesis, family, fault):
        return family.name != "pause" or next(remaining, None) is None

    for _ in range(200):
        succeed(recorder, "send")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Nemesis, "_can_affect", can_affect)
        await run.faults.execute()
    succeed(recorder, "read")
    found = run.findings(findings().history_check)
    return decide(found, [])[0], found.fault_outcomes["pause"]["missed"], found.fault_outcomes["pause"]["tested"]


@pytest.mark.parametrize(
    ("misses", "expected"),
    [(0, ("valid", 0, 1)), (1, ("valid", 1, 1)), (RETRIES, ("valid", RETRIES, 1)), (9, ("unknown", RETRIES + 1, 0))],
)
async def test_a_default_family_that_has_missed_is_tried_again(misses, expected, tmp_path, autojump_clock):
    assert await with_missed_pauses(misses, tmp_path) == expected


async def test_a_written_schedule_gets_no_further_faults(tmp_path, autojump_clock):
    assert await with_missed_pauses(1, tmp_path, schedule=(plan("pause", "one"),)) == ("unknown", 1, 0)


@pytest.mark.parametrize(("misses_again", "expected"), [(0, ("valid", 0, 3)), (9, ("unknown", 3, 0))])
async def test_a_replay_repeats_exactly_the_retries_of_its_run(misses_again, expected, tmp_path, autojump_clock):
    await with_missed_pauses(2, tmp_path)
    saved = load_schedule(tmp_path / "latest", load_params(tmp_path / "latest"))
    assert await with_missed_pauses(misses_again, tmp_path, replayed=saved) == expected
