"""Pytest takes the real paths of a checkout, and reports tests by them, although it imports through the links."""

import os
import shutil
import subprocess
import sys

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.tests.installation import ROOT

pytestmark = pytest.mark.long

FOLDER = "spec/raft_tla"
FILE = min((ROOT / FOLDER).glob("tests/test_*.py")).relative_to(ROOT)


@sampled("folder")
@pytest.mark.parametrize(
    ("cwd", "arguments", "is_collected"),
    [
        pytest.param(FOLDER, [], True, id="inside a folder"),
        pytest.param(".", [str(FILE)], True, id="file"),
        pytest.param(".", [FOLDER, f"--ignore={FILE}"], False, id="ignore"),
        pytest.param(".", [FOLDER, f"--ignore-glob={FILE}*"], False, id="ignore-glob"),
        pytest.param(".", [FOLDER, f"--deselect={FILE}"], False, id="deselect"),
    ],
)
def test_real_paths_select_tests(cwd, arguments, is_collected):
    command = [sys.executable, "-P", "-m", "pytest", "--collect-only", "-q", "-m", "", *arguments]
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    done = subprocess.run(command, cwd=ROOT / cwd, env=variables, capture_output=True, text=True, timeout=200)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stdout + done.stderr
    assert any(line.startswith(f"{FILE}::") for line in done.stdout.splitlines()) == is_collected


def test_another_checkout_is_not_tested_with_the_code_of_this_one(tmp_path):
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "spec").mkdir()
    command = [sys.executable, "-P", "-m", "pytest", "--collect-only"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "install this checkout" in done.stderr
