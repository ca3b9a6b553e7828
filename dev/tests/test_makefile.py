"""Targets end with their result, and a failed one keeps its output. Shell scripts stand in for the tools."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]

TOOL = """#!/bin/sh
[ "$1" = -c ] || seq -f "Collecting detail %g" 40
case "${0##*/} $*" in *"$FAILING"*) echo "the cause" >&2; eval "$THEN"; exit 1;; esac
[ "$2" != pytest ] || echo "===== 7 passed, 1 skipped in 61.00s (0:01:01) ====="
"""


@pytest.fixture
def make(tmp_path):
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, tmp_path)
    tools = tmp_path / ".venv" / "bin"
    tools.mkdir(parents=True)
    for name in ("python", "ruff", "mypy", "lint-imports", "telegraft", "chromium"):
        (tools / name).write_text(TOOL)
        (tools / name).chmod(0o755)

    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "src/telegraft/impl").mkdir(parents=True)

    def make(goals, failing="nothing", then="", program="make"):
        """Run make, in which the command that contains ``failing`` runs the shell code ``then``, and fails."""
        done = subprocess.run(
            [program, *goals.split()],
            cwd=tmp_path,
            env={"PATH": f"{tools}:{os.environ['PATH']}", "PYTHON": "python", "FAILING": failing, "THEN": then},
            capture_output=True,
            text=True,
            timeout=120,
            start_new_session=True,  # so that `kill 0` reaches only this make
        )
        return done.returncode, done.stdout.splitlines()

    return make


def kept_logs(folder):
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.glob("runs/failed/*")}


@pytest.mark.parametrize("step", ["-m venv", "--editable"])
def test_installation_shows_its_details_only_if_it_fails(make, step):
    status, lines = make("setup", failing=step)
    assert status != 0
    assert lines[-2] == "the cause"
    assert lines[-1].startswith("FAILED")

    status, lines = make("setup")
    assert status == 0
    assert len(lines) <= 3
    assert lines[-1].endswith("... done")


def test_python_without_ensurepip_names_the_package(make):
    status, lines = make("setup", failing="ensurepip")
    assert status != 0
    assert "python3.15-venv" in lines[-1]


@pytest.mark.parametrize("tool", ["-m pytest", "ruff check", "ruff format", "mypy", "lint-imports"])
def test_tests_end_with_a_verdict_that_any_tool_can_fail(make, tool):
    status, lines = make("test")
    assert status == 0
    assert lines[-1].startswith("PASSED")
    assert "7 passed, 1 skipped" in lines[-2]

    status, lines = make("test", failing=tool)
    assert status != 0
    assert "the cause" in lines
    assert lines[-3].startswith("FAILED: the tests")


TARGETS = set(re.findall(r"^([a-z-]+):(?!=)", (ROOT / "Makefile").read_text(), re.MULTILINE))
NOT_LOGGED = {"help", "setup", "clean", "demo"}


@pytest.mark.parametrize("target", sorted(TARGETS - NOT_LOGGED))
def test_only_a_failed_target_keeps_its_output(make, target, tmp_path):
    assert make(target)[0] == 0
    assert kept_logs(tmp_path) == {}

    status, lines = make(target, failing="")  # every tool

    assert status != 0
    assert "the cause" in lines
    assert kept_logs(tmp_path) == {lines[-1].split()[-1]: "\n".join(lines[:-1]) + "\n"}


def test_later_runs_leave_the_output_of_a_failure_alone(make, tmp_path):
    make("test", failing="mypy")
    first = kept_logs(tmp_path)

    make("test", failing="-m pytest")
    make("test")

    assert len(kept_logs(tmp_path)) == 2
    assert first.items() < kept_logs(tmp_path).items()


@pytest.mark.parametrize("signal", ["INT", "TERM", "KILL"])
def test_interrupted_target_keeps_its_output(make, signal, tmp_path):
    once_logged = "until grep -q 'the cause' runs/failed/*; do sleep 0.05; done"
    status, _ = make("test-long", failing="-m pytest", then=f"{once_logged}; kill -s {signal} 0")
    assert status != 0
    assert ["the cause" in text for text in kept_logs(tmp_path).values()] == [True]


def test_goals_run_in_order_with_their_variables_until_one_fails(make, tmp_path):
    status, lines = make("-j 2 style test-long verify PACKAGES=spec", failing="=300 spec")
    assert status != 0
    assert lines[-1].startswith("FAILED: make test-long;")
    assert len(kept_logs(tmp_path)) == 1


@pytest.mark.parametrize(
    ("failing", "target"),
    [
        ("mypy", "test"),
        ("long and not external", "test-long"),
        ("telegraft verify", "verify"),
    ],
)
def test_gate_ends_with_the_log_of_the_target_that_failed(make, failing, target, tmp_path):
    status, lines = make("", failing=failing, program=".ci/run")
    assert status != 0
    assert lines[-1].startswith(f"FAILED: make {target};")
    assert "the cause" in kept_logs(tmp_path)[lines[-1].split()[-1]]
