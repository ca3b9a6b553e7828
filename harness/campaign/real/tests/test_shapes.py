"""What the seeds of a campaign draw, and that commands and run folders reproduce it."""

import re
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.harness import cli
from telegraft.harness.campaign.real.pace import OVERHEAD_S, Pace
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.campaign.real.shrink import with_faults
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.params.shape import Shape
from telegraft.harness.run.options import schedule_command
from telegraft.harness.saved_runs.run_folder import create, load_params
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.systems.adapters.etcd import Etcd
from telegraft.harness.systems.tests.table_system import VALID, Table
from telegraft.harness.verdict.decide import sanity_rows
from telegraft.harness.verdict.findings import Findings, success_row

pytestmark = pytest.mark.long

SEEDS = range(1, 13)

ADAPTER = """
from telegraft.harness.workloads.built_in_workloads import ListAppend, Mix
from telegraft.harness.systems import Workload
from telegraft.harness.systems.tests.table_system import Table

class Own(Workload):
    operations, model, generate = ("read",), "register", print

def derived(base, **attributes):
    return type("Derived", (base,), attributes)()

class Padded(Table):
    models = ("register", "list-append")
    max_value_bytes = 8000

    def workload(self):
        return {workload}
"""


@pytest.fixture
def system(tmp_path):
    def write(workload="super().workload()"):
        (tmp_path / "padded.py").write_text(ADAPTER.format(workload=workload))
        return f"--system={tmp_path / 'padded.py'}"

    return write


@pytest.fixture
def single_run(monkeypatch):
    runs = []
    monkeypatch.setattr(cli.run, "execute_run", lambda params, *_, **__: runs.append(params) or 0)

    def parse(*options):
        result = CliRunner().invoke(cli.harness_app, ["run", *options])
        assert result.exit_code == 0, result.output
        return runs.pop()

    return parse


def shapes(campaign):
    return [campaign.params_of(seed).shape_record for seed in SEEDS]


def varying(campaign):
    drawn = shapes(campaign)
    return {name for name in set().union(*drawn) if len({shape.get(name) for shape in drawn}) > 1}


@pytest.mark.parametrize(
    ("workload", "parts"),
    [
        ("super().workload()", "clients keys skew key-updates read-percent"),
        ("ListAppend()", "clients keys skew key-updates read-percent max-steps"),
        ("derived(ListAppend, keys=8)", "clients skew key-updates read-percent max-steps"),
        ("derived(ListAppend, _keys=print)", "clients read-percent"),
        ("Mix({'get': 1, 'put': 9}, keys=4)", "clients skew key-updates"),
        ("Own()", ""),
        ("derived(Own, max_clients=16, shape_ranges=lambda _: {'keys': (1, 9)})", "clients keys"),
    ],
)
def test_seeds_vary_the_parts_that_the_workload_does_not_set(campaign_of, system, workload, parts):
    assert varying(campaign_of("--seeds=1", system(workload))) == {"rate", "burst", "value-bytes", *parts.split()}


def test_chat_and_plugin_campaigns_draw_what_applies_to_them(campaign_of):
    load = {"clients", "rate", "burst"}
    assert varying(campaign_of("--seeds=1")) == {*load, "chats", "round-trip-ms", "bandwidth-mbit"}
    plugin = campaign_of("--seeds=1", "--state-machine", __file__)
    assert varying(plugin) == {*load, "keys", "skew", "key-updates", "read-percent"}


@pytest.mark.parametrize(
    ("option", "fixed"),
    [("--clients=8", {"clients": 8}), ("--rate=25", {"rate": 25}), ("--shape=keys=3,burst=1", {"keys": 3, "burst": 1})],
)
def test_a_given_part_stays_and_changes_no_other_draw(campaign_of, system, option, fixed):
    expected = [shape | fixed for shape in shapes(campaign_of("--seeds=1", system()))]
    campaign = campaign_of("--seeds=1", system(), option)
    assert shapes(campaign) == expected
    assert shapes(campaign_of(*shlex.split(campaign.command(SEEDS))[3:])) == expected


def test_some_chat_seeds_are_distant_and_their_commands_keep_that(campaign_of, single_run, tmp_path):
    campaign = campaign_of("--seeds=1")
    assert [seed for seed in SEEDS if campaign.params_of(seed).distance] == [1, 9]
    far = campaign.params_of(9)
    assert single_run(*shlex.split(far.replay_command(Path("runs")))[3:]).distance == far.distance == (150, 20)
    assert Pace(1).typical_s(RunPlan(far, tmp_path)) > far.duration_s + OVERHEAD_S

    schedule = create(tmp_path, far, draw_schedule(far)).schedule
    for option in (f"--schedule={schedule}", "--nodes=1", "--duration=10", "--shape=round-trip-ms=0,bandwidth-mbit=0"):
        assert campaign_of("--seeds=1", option).params_of(9).distance is None


def test_only_campaigns_tune_etcd_and_a_replay_keeps_the_tuning(campaign_of, single_run, monkeypatch):
    monkeypatch.setattr(Etcd, "missing", lambda _: "")
    assert not single_run("--system=etcd").all_options
    assert not campaign_of("--seeds=1", "--system=etcd", "--fixed-shape").params_of(1).all_options

    campaign = campaign_of("--seeds=1", "--system=etcd", "--option=snapshot-count=7")
    drawn = [campaign.params_of(seed) for seed in SEEDS]
    assert {params.all_options["snapshot-count"] for params in drawn} == {"7"}
    assert len({params.all_options["backend-batch-limit"] for params in drawn}) > 1
    assert single_run(*drawn[0].command_options([], Path("runs"))).all_options == drawn[0].all_options


def test_a_single_run_and_a_fixed_shape_draw_nothing(campaign_of, single_run, system):
    for params in (single_run(system()), campaign_of("--seeds=1", system(), "--fixed-shape").params_of(1)):
        assert (params.clients, params.rate_per_client, params.shape) == (8, 25, Shape())


def test_without_faults_only_a_single_run_is_a_smoke_test(campaign_of, single_run, system):
    assert single_run(system(), "--faults=none").is_smoke_test
    assert not campaign_of("--seeds=1", system(), "--faults=none", "--fixed-shape").params_of(1).is_smoke_test


@pytest.mark.parametrize(("faults", "needs_many"), [("none", False), ("kill", True)])
def test_seed_needs_many_operations_only_under_faults(campaign_of, system, faults, needs_many):
    params = campaign_of("--seeds=1", system(), f"--faults={faults}").params_of(1)
    required = {row.name: row.required for row in sanity_rows(params, Findings(VALID, {}, {}, 0))}
    assert ("operations that succeeded" in required) == needs_many
    assert all(required[success_row(kind, 0).name] for kind in params.kinds)


@pytest.mark.parametrize("is_chat", [False, True])
def test_commands_folders_and_the_shrinker_keep_the_shape(campaign_of, single_run, system, tmp_path, is_chat):
    options = ["--name=demo"] if is_chat else [system(), "--model=list-append"]
    params = campaign_of("--seeds=1", *options).params_of(3)
    folder = create(tmp_path, params, draw_schedule(params))
    copies = [
        load_params(folder.path),
        single_run(*shlex.split(params.replay_command(Path("runs")))[3:]),
        campaign_of(*shlex.split(schedule_command(params, folder.schedule, "1..20"))[3:]).params_of(17),
        with_faults(RunPlan(params, tmp_path), []).params,
    ]
    assert params.shape_record
    assert all(copy.shape_record == params.shape_record for copy in copies)


@pytest.mark.parametrize("options", ["--duration=2", "--duration=3600", "--faults=none", "--clients=64 --rate=1000"])
def test_no_seed_plans_too_few_operations_or_too_much_data(campaign_of, system, options):
    for params in map(campaign_of("--seeds=1", system(), *options.split()).params_of, SEEDS):
        assert params.clients >= 8
        assert params.rate_per_client >= 25
        assert params.shape.value_bytes <= 8000
        assert params.planned_operations * params.shape.value_bytes < 2**30 / 4
        assert params.duration_s < 3600 or params.planned_operations == 8 * 25 * 3600


@pytest.mark.parametrize(
    ("workload", "shape", "message"),
    [
        ("Own()", "kees=1", "unknown part 'kees'; expected any of keys"),
        ("Own()", "rate=1", "use --rate"),
        ("Own()", "keys", "invalid keys="),
        ("Own()", "skew=nan", "invalid skew=nan"),
        ("Own()", "keys=2", "keys does not apply"),
        ("Own()", "round-trip-ms=150", "round-trip-ms does not apply"),
        ("Own()", "value-bytes=9000", "at most 8000 bytes"),
        ("derived(Own, shape_ranges=lambda _: {'keys': (1, 0)})", "", "`shape_ranges` has an invalid keys=0"),
        ("derived(Own, shape_ranges=lambda _: {'keys': {1, 2}})", "", "non-empty tuple"),
    ],
)
def test_a_wrong_shape_is_a_usage_error(system, tmp_path, workload, shape, message):
    result = CliRunner().invoke(cli.harness_app, ["run", system(workload), f"--shape={shape}", f"--out={tmp_path}"])
    assert result.exit_code == 2
    assert message in re.sub(r"[\s│]+", " ", result.output)


def test_padding_is_reversible_and_its_damage_shows():
    system = Table()
    assert system.pad(7) == system.unpad(b"7") == "7"
    system.value_bytes = 100
    stored = system.pad("a~b")
    assert (len(stored), system.unpad(stored), system.pad("")) == (100, "a~b", "")
    assert system.unpad(stored[:-1]) != "a~b"


def test_a_subclass_with_its_own_ask_gets_no_padding():
    padded = type("Padded", (Table,), {"max_value_bytes": 9})
    assert type("Configured", (padded,), {"commands": print}).max_value_bytes == 9
    assert type("Extended", (padded,), {"ask": print}).max_value_bytes == 0


def test_heavy_seeds_after_a_light_one_get_more_time(tmp_path):
    light = RunPlan(ChatParams(seed=1), tmp_path)
    heavy = RunPlan(ChatParams(seed=2, rate_per_client=200, shape=Shape(key_updates=2)), tmp_path)
    pace = Pace(2)
    pace.add(light, RunOutcome(tmp_path, saved_result(verdict="valid"), elapsed_s=30 + OVERHEAD_S, cpu_s=4))
    assert pace.longest_s(heavy) > pace.longest_s(light)
