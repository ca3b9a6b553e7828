"""``telegraft harness simulate`` with stand-ins for the runs: verdicts, outputs and usage errors."""

import json
import os
import signal
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest
import typer
from typer.testing import CliRunner

from telegraft.harness.campaign import campaign_verdict
from telegraft.harness.campaign.processes import NoResult, RunnerError
from telegraft.harness.cli import register
from telegraft.harness.simulation.campaign import campaign, execution, replay
from telegraft.harness.simulation.campaign.processes import FORK_SERVER
from telegraft.harness.simulation.campaign.tests.stand_ins import outcome_of
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.verify import checks

app = typer.Typer(rich_markup_mode=None)
register(app)


def passing(plan):
    return outcome_of(plan, coverage={"common": 1, "rare": int(plan.seed == 3), "optional": 2})


def failing_if_even(plan):
    return passing(plan) if plan.seed % 2 else outcome_of(plan, "liveness" if plan.seed == 10 else "linearizability")


@pytest.fixture
def simulate(monkeypatch, tmp_path):
    """Runs the command, with ``run`` giving the result of each plan."""
    monkeypatch.setattr(FORK_SERVER, "start", lambda: None)
    monkeypatch.setattr(campaign, "required_events", lambda **_: ("common", "rare"))

    def invoke(line, run=passing):
        monkeypatch.setattr(execution, "run_plans", lambda plans, jobs: ((plan, run(plan)) for plan in plans))
        monkeypatch.setattr(replay, "run_plans", lambda plans, *_: ((plan, run(plan)) for plan in plans))
        options = ["--out", str(tmp_path), "--no-shrink", "--no-report", "--json", *line.split()]
        result = CliRunner().invoke(app, ["harness", "simulate", *options], catch_exceptions=False)
        result.record = json.loads(result.stdout or "null")
        return result

    return invoke


def test_a_valid_campaign_adds_up_its_seeds(simulate, tmp_path):
    result = simulate(f"--seeds 1..4 --junit {tmp_path}/junit.xml --markdown {tmp_path}/summary.md")
    expected = {
        "verdict": "valid",
        "seeds": 4,
        "failures": [],
        "faults": 8,
        "faults_by_kind": {"kill": 8},
        "simulated_s": 40,
        "cpu_s": 2,
        "coverage": {"common": 4, "rare": 1},
        "other_events": {"optional": 8},
        "replay": "telegraft harness simulate --seeds 1..4",
    }
    assert (result.exit_code, {key: result.record[key] for key in expected}) == (0, expected)
    assert json.loads((tmp_path / "latest/verdict.json").read_text()) == result.record
    assert ElementTree.parse(tmp_path / "junit.xml").getroot().get("errors") == "0"
    assert (tmp_path / "summary.md").read_text().startswith("## telegraft harness simulate: valid")
    assert "VALID: 4 seeds passed" in result.stderr


def test_the_digest_covers_the_digest_of_every_seed(simulate):
    def changed(plan):
        return msgspec.structs.replace(passing(plan), digest="other") if plan.seed == 2 else passing(plan)

    first, second, third = (simulate("--seeds 1..3", run).record["digest"] for run in (passing, passing, changed))
    assert first == second != third


def test_the_first_failure_ends_the_campaign_and_its_plan_is_saved(simulate):
    result = simulate("--seeds 1..9 --bug lost-vote", failing_if_even)
    [failure] = result.record["failures"]
    assert (result.exit_code, result.record["seeds"], failure["seed"]) == (1, 2, 2)
    assert failure["replay"] == f"telegraft harness replay {failure['folder']}"
    saved = msgspec.json.decode(Path(failure["folder"], "plan.json").read_bytes(), type=Plan)
    assert saved == draw_plan(2, bug="lost-vote")
    assert checks.simulation(1, 9, Path()).summarize(result.record).command == failure["replay"]


def test_a_common_failure_is_bounded_and_does_not_hide_a_rare_one(simulate, monkeypatch, tmp_path):
    monkeypatch.setattr(campaign_verdict, "MAX_FAILURES_PER_PROPERTY", 2)
    record = simulate("--seeds 1..12 --keep-going", failing_if_even).record
    assert [failure["seed"] for failure in record["failures"]] == [2, 4, 10]
    assert record["failures_by_property"] == {"linearizability": 5, "liveness": 1}
    assert len(list(tmp_path.glob("latest/seed-*"))) == 3


def test_a_missing_event_is_unknown(simulate):
    result = simulate("--seeds 7")
    assert (result.exit_code, result.record["coverage"]) == (3, {"common": 1, "rare": 0})
    assert "1 seed passed, but 1 required event never occurred: rare. Run more seeds" in result.record["reason"]


def test_a_seed_without_a_result_is_unknown(simulate):
    result = simulate("--seeds 1..4", lambda plan: NoResult("it died") if plan.seed == 2 else passing(plan))
    assert (result.exit_code, result.record["seeds"]) == (3, 4)
    assert result.record["reason"].startswith("no result for seed 2: it died")
    assert simulate("--minutes 5", lambda _: NoResult("it died")).record["seeds"] == campaign_verdict.MAX_WITHOUT_RESULT


def test_a_runner_that_gives_up_is_unknown(simulate):
    def run(plan):
        if plan.seed == 5:
            raise RunnerError("no workers")
        return passing(plan)

    result = simulate("--seeds 1..9", run)
    assert (result.exit_code, result.record["reason"], result.record["seeds"]) == (3, "no workers", 4)


@pytest.mark.long
def test_sigterm_is_unknown_and_keeps_the_results_so_far(simulate):
    result = simulate(
        "--seeds 1..9", lambda plan: os.kill(os.getpid(), signal.SIGTERM) if plan.seed == 5 else passing(plan)
    )
    assert (result.exit_code, result.record["verdict"], result.record["seeds"]) == (130, "unknown", 4)


def test_minutes_run_fresh_seeds_from_a_printed_start(simulate):
    first, second = simulate("--minutes 0.0005"), simulate("--minutes 1e-12")
    assert first.record["first_seed"] != second.record["first_seed"]
    assert f"seeds from {first.record['first_seed']} " in first.stderr
    assert second.record["seeds"] == 1


def test_the_default_campaign_stops_at_full_coverage(simulate):
    assert (simulate("").record["verdict"], simulate("").record["seeds"]) == ("valid", 3)


def test_a_default_campaign_that_runs_out_of_time_names_the_seeds_of_verify(simulate, monkeypatch, tmp_path):
    monkeypatch.setattr("telegraft.harness.cli.simulate.DEFAULT_BUDGET_S", 0.0)
    command = simulate("").record["reason"].partition("ran out first; without a limit: ")[2]
    assert command == "telegraft harness simulate --seeds 1..60"
    # verify shows that the first half of these seeds reaches every required event.
    stages = checks.stages(full=False, seed=5, folder=tmp_path)
    assert "simulation 1..30" in [check.name for stage in stages for check in stage]


def test_progress_is_plain_lines_without_a_terminal(simulate, monkeypatch):
    monkeypatch.setattr("linearizability.shared_output.progress.LOG_INTERVAL_S", 0.0)
    assert "] 2 seeds, 0 failed, 4 faults, 1 of 2 required events\n" in simulate("--seeds 1..3").stderr


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--seeds 9..1", "did you mean 1..9?"),
        ("--seeds 1-9", "such as 1..100"),
        ("--seeds=-1", "such as 1..100"),
        ("--seeds 1..4000000000", "use --minutes"),
        ("--seeds 4294967296", "the largest seed"),
        ("--seeds 1 --minutes 1", "cannot be combined"),
        *((f"--minutes {value}", "more than 0") for value in ("nan", "inf", "0", "-1")),
        ("--jobs 0", "--jobs"),
        ("--bug lost-vot", "did you mean lost-vote?"),
        ("--scheduler=", "expected an address"),
        ("--state-machine missing.py", "does not exist"),
        ("--out /dev/null", "cannot be run or recorded"),
    ],
)
def test_invalid_options_are_usage_errors(simulate, line, message):
    result = simulate(line)
    assert result.exit_code == 2
    assert message in " ".join(result.stderr.split())


@pytest.mark.long
def test_a_state_machine_is_tried_before_the_first_seed(simulate, tmp_path):
    (tmp_path / "broken.py").write_text("raise SystemExit(1)")
    result = simulate(f"--state-machine {tmp_path}/broken.py")
    assert (result.exit_code, "cannot be simulated" in " ".join(result.stderr.split())) == (2, True)
