"""Bugs of the specification leave the proved protocol, and the command and lockstep report that."""

import json
import sys

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app, prove
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.specification import SPECIFICATION_BUGS
from telegraft.model_checks.profiles import PROFILES
from telegraft.model_checks.proof.model_refinement import check_model
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.lockstep import LOCKSTEP_CAMPAIGNS
from telegraft.spec.raft_protocol import actions

BUGS = {bug.name: bug for bug in SPECIFICATION_BUGS}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "action"),
    [
        ("votes twice in a term", "vote"),
        ("half of the voters are a majority", "become_leader"),
        ("leader counts itself before its fsync", "commit"),
        ("changes the voters at once", "append"),
        ("reads without an entry of its term", "start_round"),
        ("reads without asking a quorum", "serve_reads"),
        ("a forgetful server keeps its incarnation", "advance_term"),
        ("counts the vote of any incarnation", "become_leader"),
    ],
)
def test_injected_bug_fails_a_guard_of_the_protocol(name, action):
    bug = BUGS[name]
    constants = PROFILES[bug.profile].ci
    if "half" in name:
        constants = constants._replace(servers=2)
    with injected(bug):
        result = check_model(constants)
    assert result.verdict == "invalid"
    assert result.problem.startswith(f"{action} requires")


@pytest.mark.long
def test_vote_for_a_dead_incarnation_elects_its_successor_only_by_inheritance(monkeypatch):
    model = PROFILES["inherited-vote"].ci
    assert check_model(model).verdict == "valid"

    monkeypatch.setattr(actions, "inherit_vote", lambda *arguments: None)
    assert check_model(model).problem.startswith("become_leader requires")


def run(*options):
    result = CliRunner().invoke(model_app, ["prove", "--json", *options])
    return result.exit_code, json.loads(result.stdout)


@pytest.fixture
def no_solver(monkeypatch):
    monkeypatch.setitem(sys.modules, "z3", None)


def test_missing_solver_is_unknown(no_solver):
    exit_code, record = run("--profile", "liveness-repair")
    assert (exit_code, record["proof"], record["refinement"]) == (3, "unknown", "valid")
    assert "`verify` extra" in record["reason"]


def test_missing_solver_is_named_before_the_refinement_runs(no_solver, monkeypatch):
    monkeypatch.setattr(prove, "_refinement", lambda _: sys.exit())
    assert "`verify` extra" in CliRunner().invoke(model_app, ["prove"]).stderr


def test_command_names_the_guard_that_figure_8_fails(no_solver):
    with injected(BUGS["commits entries of older terms by counting"]):
        exit_code, record = run("--profile", "figure-8")
    assert exit_code == 1
    assert record["reason"].endswith("a leader counts replicas only for entries of its own term")
    assert record["details"].startswith("  1  Timeout")


def test_action_that_no_default_profile_takes_is_unknown(no_solver, monkeypatch):
    monkeypatch.setattr(prove, "DEFAULT_PROFILES", ["liveness-repair"])
    _, record = run()
    assert record["refinement"] == "unknown"
    assert "serve_reads" in record["reason"]


def test_profile_of_another_specification_is_a_usage_error():
    assert run("--profile", "chat-permissions")[0] == 2


def test_lockstep_runs_the_guards_of_the_protocol(monkeypatch):
    monkeypatch.setattr(actions, "overlaps_previous_configuration", lambda s, log: len(log) < 3)
    with pytest.raises(Violation, match="leaves the proved protocol: append requires"):
        LOCKSTEP_CAMPAIGNS["membership"](1, 3).run()
