"""``--junit`` and ``--markdown`` of the ``telegraft model`` commands."""

from pathlib import Path
from xml.etree import ElementTree

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(line):
    return CliRunner().invoke(model_app, f"{line} --junit junit.xml --markdown summary.md")


@pytest.mark.parametrize(
    ("options", "exit_code", "element"),
    [("two-phase-2", 0, "system-out"), ("election --max-log 0 --max-states 2", 3, "error")],
)
def test_reports_hold_the_verdict_and_a_command_with_canonical_names(options, exit_code, element):
    assert run(f"check --profile {options} --jobs 1").exit_code == exit_code
    command = ElementTree.parse("junit.xml").find(f".//{element}").text.rpartition("Repeat with: ")[2]
    assert sorted(command.split()) == sorted(f"telegraft model check --profile {options} --jobs 1".split())
    assert command in Path("summary.md").read_text()


def test_usage_error_replaces_an_earlier_report_with_unknown():
    for line in ("check --profile none", "trace missing.jsonl", "cover --size huge", "contracts --jobs 0"):
        Path("junit.xml").write_text("an earlier, valid run")
        assert run(line).exit_code == 2
        assert ElementTree.parse("junit.xml").find(".//error").get("type") == "unknown"


def test_forgotten_report_path_does_not_overwrite_the_input():
    for command, name in (("check", "bank.py"), ("trace", "node-1.jsonl")):
        Path(name).write_text("the input")
        assert CliRunner().invoke(model_app, [command, "--junit", name]).exit_code == 2
        assert Path(name).read_text() == "the input"


def test_checks_of_different_models_have_different_names():
    for profile in ("two-phase-1", "two-phase-2"):
        run(f"check --profile {profile} --jobs 1")
        assert ElementTree.parse("junit.xml").find(".//testcase").get("name") == f"model check --profile {profile}"
