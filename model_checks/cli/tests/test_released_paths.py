"""Path files saved by release 0.1 still replay, and are written back with the same bytes."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.saved_paths import read_path
from telegraft.model_checks.counterexamples.path_file import dumps


@pytest.mark.parametrize(
    ("profile", "specification"),
    [("replication", "spec.raft"), ("raft-tla", "spec.raft_tla"), ("two-phase-3", "model_checks.models.two_phase")],
)
def test_a_released_path_replays(profile: str, specification: str) -> None:
    file = Path(__file__).with_name("released") / f"{profile}.json"
    saved = file.read_text(encoding="utf-8")
    result = CliRunner().invoke(model_app, ["replay", str(file), "--json"])
    assert result.exit_code == 0, result.stderr
    report = json.loads(result.stdout)
    assert report["specification"] == specification
    assert report["steps"] == [step["action"] for step in json.loads(saved)["steps"]] != []
    assert dumps(*read_path(file)) == saved
