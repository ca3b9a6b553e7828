"""Cores cover the edges of models, and injected bugs cause steps that are not edges.

``telegraft verify`` checks the verdict of every model.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import cache

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sampled, sized
from telegraft.impl.raft.events import Event
from telegraft.impl.raft.follower import Follower
from telegraft.impl.raft.leader import Leader
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.conformance.edge_cover import report as report_module
from telegraft.model_checks.conformance.edge_cover.cluster import Trial
from telegraft.model_checks.conformance.edge_cover.models import CI, MODELS
from telegraft.model_checks.conformance.edge_cover.report import (
    Report,
    cover_model,
    never_taken,
    report_lines,
    to_json,
)
from telegraft.model_checks.mutants import Bug, Replacement, core, injected
from telegraft.spec.raft.server_actions import RULES
from telegraft.spec.raft.state import Action

BUGS = {**core.BUGS, **core.RESPONSE_BUGS}


@pytest.fixture(scope="module", autouse=True)
def graphs() -> Iterator[None]:
    """The graph of a model does not depend on the core: each is made once."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(report_module, "build_graph", cache(report_module.build_graph))
        yield


@pytest.fixture(scope="module")
def reports() -> list[Report]:
    return [cover_model(model) for model in sized((MODELS["elections-of-3"], MODELS["replication"]), CI)]


@pytest.mark.long
def test_most_edges_in_reach_are_covered(reports: list[Report]) -> None:
    """What is left out is meant, and little; a driver that does less than it did shows here."""
    in_reach, covered = sum(r.in_reach for r in reports), sum(r.covered for r in reports)
    assert covered > sized(1_000, 20_000)
    assert covered / in_reach > 0.85
    assert all(report.covered / report.in_reach > 0.75 for report in reports)


@pytest.mark.long
def test_all_actions_of_a_core_are_taken(reports: list[Report]) -> None:
    losses = {"Forget", "Reincarnate", "Rebase"}  # these are faults, which lockstep covers
    in_other_models = {"Abandon", "Disregard", "StepDown", "Restart", "Transfer", "Reconfigure"}
    in_other_models |= {"ReadRequest", "BeginRound", "Compact", "SendSnapshot", "Install", "Acknowledge"}
    assert set(never_taken(reports)) == {
        "LeaseRead",
        "Tick",
        "Store",
        "ServeReads",
        *losses,
        *sized(in_other_models, set()),
    }
    whole = next(report for report in reports if report.model.name == "elections-of-3")
    assert whole.covered == whole.edges
    assert whole.reached_states == whole.states


@pytest.mark.long
def test_json_report_has_consistent_counts(reports: list[Report]) -> None:
    found = to_json(reports)
    assert found["verdict"] == "valid"
    for model in found["models"]:
        for action, row in model["actions"].items():
            assert action in RULES
            assert row["covered"] <= row["in_reach"] <= row["edges"]
            assert row["in_reach"] - row["covered"] <= sum(row["instead"].values())


SEEN = {
    "vote-not-persisted": "elections-of-3",
    "vote-before-fsync": "elections-of-3",
    "candidate-asks-before-fsync": "elections-of-3",
    "vote-cleared-in-same-term": "elections-of-3",
    "pre-votes-counted-as-votes": "elections-of-3",
    "no-pre-vote": "elections-of-3",
    "refusals-counted-as-votes": "handing-over",
    "term-in-refused-pre-vote-ignored": "elections",
    "majority-is-half": "replication",
    "leader-counts-before-fsync": "replication",
    "follower-acknowledges-before-fsync": "replication",
    "commit-counts-older-terms": "handing-over",
    "commit-index-goes-back": "handing-over",
    "applied-before-durable": "growing",
    "read-at-0": "reads",
    "accepted-at-1": "replication",
}
"""Injected bugs, and a model in which a step of a core is no edge any more."""


@pytest.mark.long
@sampled("vote-not-persisted")
@pytest.mark.parametrize(("name", "model"), SEEN.items())
def test_an_injected_bug_is_not_an_edge(name: str, model: str) -> None:
    with injected(BUGS[name]):
        report = cover_model(MODELS[model])
    assert report.verdict == "invalid"
    assert report.failure is not None
    output = "\n".join(report_lines(report))
    assert "A step of the core is not an edge." in output
    assert report.failure.problem in output


def test_a_core_that_breaks_down_is_not_an_edge(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Follower, "append_entries", lambda follower, message: 1 / 0)
    report = cover_model(MODELS["replication"])
    assert report.failure is not None
    assert report.failure.problem.startswith("ZeroDivisionError")


def refuses_proposals(reason: str) -> Replacement:
    def propose(leader: Leader, proposals) -> None:
        for token, _ in proposals:
            leader._core.refuse(token, reason)

    return Replacement(Leader, "propose", lambda original: propose)


def test_a_core_that_does_less_is_unexplained() -> None:
    """Not an edge too many, but edges too few: that is seen, too."""
    with injected(Bug("", "", (refuses_proposals("overloaded"),))):
        report = cover_model(MODELS["replication"])
    assert report.verdict == "unknown"
    assert report.unexplained == (("ClientRequest", "refused: overloaded"),)
    assert "refused: overloaded: UNEXPLAINED" in "\n".join(report_lines(report))


LAZY: dict[str, tuple[Replacement, str, tuple[str, str]]] = {
    "never reconfigures": (
        Replacement(
            Leader,
            "reconfigure",
            lambda original: lambda leader, event: leader._core.refuse(event.token, "not-caught-up"),
        ),
        "growing",
        ("Reconfigure", "refused: not-caught-up"),
    ),
    "never proposes": (
        refuses_proposals("transferring"),
        "replication",
        ("ClientRequest", "refused: transferring"),
    ),
    "never asks to stand": (
        Replacement(Leader, "_continue_transfer", lambda original: lambda leader: None),
        "handing-over",
        ("Transfer", "nothing happens"),
    ),
}
"""Cores that never do a thing, with an excuse that is a good one in other states."""


@pytest.mark.long
@pytest.mark.parametrize("name", LAZY)
def test_a_reason_applies_only_under_its_condition(name: str) -> None:
    replacement, model, excuse = LAZY[name]
    with injected(Bug(name, "", (replacement,))):
        report = cover_model(MODELS[model])
    assert report.failure is None
    assert report.verdict == "unknown"
    assert excuse in report.unexplained
    assert excuse[0] in report.untaken
    output = "\n".join(report_lines(report))
    assert f"{excuse[1]}: UNEXPLAINED; this reason does not apply here: " in output
    assert "NEVER TAKEN" in output


@pytest.mark.long
def test_an_action_that_is_never_taken_needs_a_reason() -> None:
    growing = MODELS["growing"]
    assert {name for name, _ in growing.never} == {"Disregard", "Transfer"}
    report = cover_model(replace(growing, never=growing.never[1:]))
    assert (report.verdict, report.untaken, report.unexplained) == ("unknown", ("Disregard",), ())


def test_a_core_that_covers_little_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(report_module, "MIN_COVERAGE", 1.1)
    report = cover_model(MODELS["elections-of-3"])
    assert (report.verdict, report.below) == ("unknown", (("all", 150, 165),))
    assert "  only 150 edges are covered, but 165 are required" in report_lines(report)
    (sent,) = to_json([report])["models"]
    assert sent["below"] == {"all": {"covered": 150, "floor": 165}}


def test_a_path_that_leads_elsewhere_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if lockstep had let the step pass: what it says was done is followed in the graph, and compared there."""

    def nothing(trial: Trial, event: Event) -> bool:
        trial.path.append(Action("Timeout", trial.id))
        return True

    monkeypatch.setattr(Trial, "do", nothing)
    report = cover_model(MODELS["elections-of-3"])
    assert report.failure is not None
    assert "in the graph this path leads elsewhere" in report.failure.problem


# --- the command -----------------------------------------------------------------------------------------------------


def test_the_command_prints_json_and_text_reports() -> None:
    result = CliRunner().invoke(model_app, ["cover", "--model", "elections-of-3", "--json"])
    assert result.exit_code == 0
    assert result.stdout.count("\n") == 1
    assert json.loads(result.stdout)["models"][0]["covered"] == 150
    assert "150 covered (100.0 %)" in result.stderr


def test_models_are_listed() -> None:
    result = CliRunner().invoke(model_app, ["cover", "--model", "list"])
    assert result.exit_code == 0
    assert [line.split()[0] for line in result.stdout.splitlines()] == list(MODELS)


@pytest.mark.parametrize("arguments", [["--model", "nonsense"], ["--size", "huge"]])
def test_bad_input_is_reported(arguments: list[str]) -> None:
    result = CliRunner().invoke(model_app, ["cover", *arguments, "--json"])
    assert result.exit_code == 2
    assert arguments[1] in result.stderr
    assert json.loads(result.stdout)["verdict"] == "unknown"


def test_a_violation_is_exit_code_1() -> None:
    with injected(BUGS["no-pre-vote"]):
        result = CliRunner().invoke(model_app, ["cover", "--model", "elections-of-3"])
    assert result.exit_code == 1
    assert "A step of the core is not an edge." in result.stdout


@pytest.mark.long
def test_coverage_is_the_same_in_any_process() -> None:
    outputs = {
        subprocess.run(
            [
                sys.executable,
                "-P",
                "-c",
                "from telegraft.model_checks.cli import model_app; model_app()",
                "cover",
                "--model",
                "elections-of-3",
                "--json",
            ],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert len(outputs) == 1
