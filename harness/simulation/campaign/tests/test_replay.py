"""``telegraft harness replay``, ``shrink`` and ``report`` on simulated runs."""

import json
import re
from pathlib import Path

import msgspec
import pytest
import typer
from typer.testing import CliRunner

from telegraft.harness.campaign.campaign_verdict import FailedSeed
from telegraft.harness.cli import register
from telegraft.harness.simulation.campaign.campaign import Summary
from telegraft.harness.simulation.campaign.replay import load_campaign, load_plan
from telegraft.harness.simulation.campaign.report import write_report
from telegraft.harness.simulation.campaign.shrink import Shrinker
from telegraft.harness.simulation.chat.workloads.catalog import WORKLOADS
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.retired import REMAINDERS, RETIRED_WORKLOADS

app = typer.Typer(rich_markup_mode=None)
register(app)

PLAN = {"seed": 1, "duration_s": 0.3, "clients": 1}
FAULTS = [{"kind": "pause", "at_s": 0.0, "duration_s": 0.01}, {"kind": "kill", "at_s": 0.1, "duration_s": 0.01}]


def harness(*words):
    return CliRunner().invoke(app, ["harness", *map(str, words)], catch_exceptions=False)


def saved(folder, **changes):
    (folder / "mine.json").write_text(json.dumps(PLAN | changes))
    return folder / "mine.json"


@pytest.mark.long
def test_an_interrupted_shrinking_says_so_below_a_verdict_with_the_time(tmp_path, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(Shrinker, "run", interrupt)
    result = harness("shrink", saved(tmp_path, seed=5, faults=FAULTS, bug="lost-vote"), "--out", tmp_path)
    assert result.exit_code == 1
    assert re.match(r"INVALID: seed 5 violates vote-durability at [\d.]+ s: \w", result.stdout)
    assert "\nChecked: one saved plan in the simulator. Not checked: real processes" in result.stdout
    assert "Seed 5 did not shrink. Shrinking was interrupted. To shrink it further: " in result.stdout


@pytest.mark.long
def test_a_failure_is_shrunk_replayed_byte_for_byte_and_reported_again(tmp_path):
    shrunk = harness("shrink", saved(tmp_path, seed=5, faults=FAULTS, bug="lost-vote"), "--out", tmp_path, "--json")
    summary = json.loads(shrunk.stdout)
    first = Path(summary["run_dir"])
    assert (shrunk.exit_code, summary["counterexample"]["failure"]["property"]) == (1, "vote-durability")
    assert load_plan(first).faults == ()  # a trial recovery finds the lost vote without a crash
    assert summary["counterexample"]["replay"] in (first / "counterexample.txt").read_text()
    assert "took effect" not in shrunk.stderr  # that would describe the plan before shrinking

    replayed = harness("replay", tmp_path / "replay/latest", "--out", tmp_path)
    assert replayed.exit_code == 1
    assert "identical to the recorded run" in replayed.stdout
    assert (tmp_path / "replay/latest").resolve() != first
    assert not (tmp_path / "latest").exists()
    for name in ("plan.json", "digest.txt", "history.jsonl", "nodes.log"):
        assert (tmp_path / "replay/latest" / name).read_bytes() == (first / name).read_bytes() != b""

    page = (first / "report.html").read_bytes()
    (first / "report.html").unlink()
    assert harness("report", first).exit_code == 0
    assert (first / "report.html").read_bytes() == page

    (first / "plan.json").write_bytes(msgspec.json.encode(msgspec.structs.replace(load_plan(first), bug="")))
    (first / "versions.json").write_text((first / "versions.json").read_text().replace('"trio": "', '"trio": "9'))
    fixed = harness("replay", first, "--out", tmp_path)
    assert fixed.exit_code == 0
    assert "differs from the recorded run: trio is 90." in fixed.stdout
    assert "nothing to shrink" in harness("shrink", first, "--out", tmp_path).stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"faults": [{"kind": "flood", "at_s": 0}]}, "unknown fault kind 'flood'"),
        ({"faults": [{"kind": "kill", "at_s": 0, "trigger": "dawn"}]}, "unknown trigger 'dawn'"),
        ({"faults": [{"kind": "kill", "at_s": -1}]}, "times of faults must be from 0"),
        ({"faults": [{"kind": "kill", "at_s": 0.5}]}, "would never happen"),
        ({"faults": [{"kind": "kill", "at_s": 0, "node": 9}]}, "the plan has 3 nodes"),
        ({"faults": [{"kind": "kill", "at_s": 0}], "mode": "calm"}, "calm allows only operator actions"),
        ({"bug": "none"}, "unknown bug 'none'"),
        ({"voters": 0}, "voters"),
        ({"duration_s": float("nan")}, "duration_s"),
        ({"limits": {"size": 1}}, "size"),
        ({"options": {"tick_ms": 0}}, "tick_ms"),
        ({"options": {"node_id": 2}}, "node_id"),
        ({"mix": {"juggle": 1}}, "unknown action 'juggle'"),
        ({"votes": 3}, "unknown field `votes`"),
    ],
)
def test_a_mistake_in_a_plan_is_a_usage_error(tmp_path, changes, words):
    result = harness("replay", saved(tmp_path, **changes), "--out", tmp_path)
    assert result.exit_code == 2
    assert words in " ".join(result.stderr.split())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_plan_may_be_saved_by_any_editor(tmp_path, encoding):
    (tmp_path / "plan.json").write_text(json.dumps(PLAN, indent=1), encoding=encoding, newline="\r\n")
    assert load_plan(tmp_path) == load_plan(saved(tmp_path))


def test_a_plan_is_recognized_whatever_the_case_of_its_extension(tmp_path):
    file = saved(tmp_path, votes=3).rename(tmp_path / "MINE.JSON")
    assert "is not a usable plan" in " ".join(harness("replay", file, "--out", tmp_path).stderr.split())


@pytest.mark.long
def test_drawn_plans_are_valid_and_survive_saving(tmp_path):
    for seed in range(300):
        plan = draw_plan(seed)
        (tmp_path / "plan.json").write_bytes(msgspec.json.encode(plan))
        assert repr(load_plan(tmp_path)) == repr(plan)  # loading also validates it


@pytest.mark.long
@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize("workload", ["write-ahead-log", "routes"])
def test_plan_with_a_retired_workload_runs_its_cluster_and_is_unknown(tmp_path, command, workload):
    result = harness(command, saved(tmp_path, voters=1, workloads={workload: 1}), "--out", tmp_path, "--json")
    summary = json.loads(result.stdout)
    assert (result.exit_code, summary["verdict"]) == (3, "unknown")
    assert summary["operations"] > 0
    assert summary["retired_workloads"] == [workload]
    assert f"no longer has {workload}" in result.stderr


@pytest.mark.long
def test_failure_of_the_cluster_beside_a_retired_workload_is_invalid(tmp_path):
    plan = saved(tmp_path, seed=5, faults=FAULTS, bug="lost-vote", workloads={"links": 1})
    result = harness("replay", plan, "--out", tmp_path)
    assert result.exit_code == 1
    assert "no longer has them: links" in result.stdout
    assert "no longer has them: links" in (tmp_path / "replay/latest/report.html").read_text("utf-8")


def save_failures(folder, *properties):
    """Write a campaign in which seeds 1, 2, ... violated these properties, although their plans pass today."""
    summary = Summary(first_seed=1)
    for seed, name in enumerate(properties, 1):
        summary.failures.append(FailedSeed(seed, name, "", "", "", folder=f"runs/old/seed-{seed}", replay=""))
        (folder / f"seed-{seed}").mkdir()
    for path in (folder, *folder.glob("seed-*")):
        (path / "plan.json").write_text(json.dumps(PLAN | {"voters": 1, "faults": FAULTS[:1]}))
    (folder / "verdict.json").write_bytes(msgspec.json.encode(summary))


@pytest.mark.long
def test_saved_failure_of_a_retired_check_is_unknown_and_so_is_its_replay(tmp_path):
    save_failures(tmp_path, "wrong-sharing", "linearizability")
    for path in (tmp_path, tmp_path / "replay/latest"):
        result = harness("replay", path, "--out", tmp_path)
        assert result.exit_code == 3
        assert "violated wrong-sharing" in result.stdout
        assert "of 1 planned fault or action" in result.stdout
    assert harness("replay", tmp_path / "seed-2", "--out", tmp_path).exit_code == 0


@pytest.mark.parametrize(
    ("path", "violated"),
    [("plan.json", ("leak",)), ("seed-2", ("backup",)), ("seed-2/plan.json", ("backup",)), ("mine.json", ())],
)
def test_each_saved_plan_is_loaded_with_its_own_violation(tmp_path, path, violated):
    save_failures(tmp_path, "leak", "backup")
    saved(tmp_path)
    assert load_campaign(tmp_path / path).saved_violations == violated


@pytest.mark.parametrize("has_plan", [True, False])
def test_verdict_that_maps_retired_names_to_tests_passes_its_checks_on(tmp_path, has_plan):
    verdict = msgspec.to_builtins(Summary(first_seed=1))
    verdict["retired_workloads"] = {"links": ["impl/transport/tests/test_links.py"]}
    verdict["retired_checks"] = {"backup": ["impl/node/backups/tests/test_backups.py"]}
    (tmp_path / "verdict.json").write_text(json.dumps(verdict))
    if has_plan:
        (tmp_path / "plan.json").write_text(json.dumps(PLAN))
    assert load_campaign(tmp_path).saved_violations == ("backup",)
    assert "no longer has them: links, backup" in write_report(tmp_path).read_text("utf-8")


def test_retired_workloads_are_gone_and_their_remainders_exist():
    assert not RETIRED_WORKLOADS & WORKLOADS.keys()
    assert all(old in RETIRED_WORKLOADS and new in WORKLOADS for old, new in REMAINDERS.items())


@pytest.mark.long
def test_saved_plan_with_the_call_of_a_removed_route_runs(tmp_path):
    (tmp_path / "plan.json").write_bytes(msgspec.json.encode(PLAN | {"visits": {"delete_deprecated": 1}}))
    assert harness("replay", tmp_path / "plan.json").exit_code == 0


def test_saved_campaign_of_one_theme_is_replayed_with_that_theme(tmp_path):
    (tmp_path / "verdict.json").write_bytes(msgspec.json.encode(Summary(first_seed=1, seeds=2, theme="repair")))
    assert load_campaign(tmp_path).theme == "repair"
