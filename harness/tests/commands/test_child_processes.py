"""Processes that this project starts run its own code and the standard library, whatever the current folder holds."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from telegraft.impl.cli.cluster.dev_cluster import node_command

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ("spec", "impl", "linearizability", "model_checks", "harness", "dev")


def test_every_python_that_is_started_leaves_the_current_folder_out_of_its_path() -> None:
    """``-P``, or ``-I``, which includes it: without them, ``-m`` and ``-c`` import from the current folder first."""
    started, unsafe = 0, []
    for path in sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        for option in re.findall(r"\[\s*sys\.executable,\s*(.*?),", path.read_text(encoding="utf-8")):
            started += 1
            if option not in ('"-P"', '"-I"'):
                unsafe.append(f"{path.relative_to(ROOT)}: {option}")
    assert started > 30
    assert unsafe == []


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """One that holds files named like modules of the project, of its libraries and of Python."""
    for name in ("impl", "harness"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('the wrong package')")
    for name in ("json", "trio", "signal", "queue"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the wrong module')")
    return tmp_path


TELEGRAFT = str(Path(sys.executable).with_name("telegraft"))


@pytest.mark.parametrize(
    ("command", "output"),
    [([*node_command(Path("node.toml")), "--help"], "--config"), ([TELEGRAFT, "--version"], "telegraft ")],
    ids=["a node", "the command"],
)
def test_a_folder_with_modules_of_the_same_names_is_not_an_obstacle(
    command: list[str], output: str, folder: Path
) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert output in done.stdout
