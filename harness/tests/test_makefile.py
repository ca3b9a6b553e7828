"""The targets of the README end with their result. Shell scripts stand in for Python and the tools."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]

TOOL = """#!/bin/sh
[ "$1" = -c ] || seq -f "Collecting detail %g" 40
case "${0##*/} $*" in *"$FAILING"*) echo "the cause"; exit 1;; esac
[ "$2" != pytest ] || echo "===== 7 passed, 1 skipped in 61.00s (0:01:01) ====="
"""


@pytest.fixture
def make(tmp_path):
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, tmp_path)
    tools = tmp_path / ".venv" / "bin"
    tools.mkdir(parents=True)
    for name in ("python", "ruff", "mypy", "lint-imports"):
        (tools / name).write_text(TOOL)
        (tools / name).chmod(0o755)

    def make(target, failing="nothing"):
        command = ["make", target, "PYTHON=.venv/bin/python"]
        environment = {"PATH": os.environ["PATH"], "FAILING": failing}
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
        return done.returncode, done.stdout.splitlines()

    return make


@pytest.mark.parametrize("step", ["-m venv", "--upgrade pip", "--editable"])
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
    assert "python3-venv" in lines[-1]


@pytest.mark.parametrize("tool", ["-m pytest", "ruff check", "ruff format", "mypy", "lint-imports"])
def test_tests_end_with_a_verdict_that_any_tool_can_fail(make, tool):
    status, lines = make("test")
    assert status == 0
    assert lines[-3].startswith("PASSED")
    assert "7 passed, 1 skipped" in lines[-2]

    status, lines = make("test", failing=tool)
    assert status != 0
    assert "the cause" in lines
    assert any(line.startswith("FAILED") for line in lines[-3:])
