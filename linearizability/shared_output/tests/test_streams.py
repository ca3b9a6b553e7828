"""Tests the command with unwritable standard streams: no traceback, and never the exit code for invalid."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

CHECK = (
    "import typer; from linearizability.cli import register; app = typer.Typer(); "
    "app.callback()(lambda: None); register(app); app()"
)
HISTORY = (
    '{"index":0,"time":0,"process":0,"type":"invoke","f":"write","value":1}\n'
    '{"index":1,"time":1,"process":0,"type":"ok","f":"write","value":1}\n'
)
FULL = Path("/dev/full")


def checked(history: Path, *options: str, stdout: int, stderr: int = subprocess.PIPE) -> tuple[int, str]:
    command = [sys.executable, "-P", "-c", CHECK, "check", str(history), "--model", "register", *options]
    # With buffers, as users have it: what is left in one is written once more when the process ends.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    done = subprocess.run(command, stdout=stdout, stderr=stderr, env=environment, text=True, timeout=60, check=False)
    return done.returncode, done.stderr or ""


@pytest.fixture
def history(tmp_path: Path) -> Path:
    path = tmp_path / "history.jsonl"
    path.write_text(HISTORY)
    return path


def open_full() -> int:
    return os.open(FULL, os.O_WRONLY)


@pytest.mark.parametrize("options", [("--json",), ()])
@pytest.mark.parametrize("stream", ["full", "closed"])
def test_a_verdict_that_cannot_be_written_gives_no_verdict(
    history: Path, options: tuple[str, ...], stream: str
) -> None:
    if stream == "full":
        if not FULL.exists():
            pytest.skip(f"needs {FULL}")
        stdout, why = open_full(), "No space left on device"
    else:
        reader, stdout = os.pipe()
        os.close(reader)
        why = "Broken pipe"
    try:
        code, message = checked(history, *options, stdout=stdout)
    finally:
        os.close(stdout)
    assert (code, message) == (2, f"error: the verdict (valid) cannot be written to standard output: {why}\n")


@pytest.mark.parametrize("name", ["history.jsonl", "nothing"])
def test_a_failed_write_to_stderr_keeps_the_exit_code(history: Path, name: str) -> None:
    if not FULL.exists():
        pytest.skip(f"needs {FULL}")
    full = open_full()
    try:
        code, _ = checked(history.with_name(name), "--json", stdout=subprocess.DEVNULL, stderr=full)
        assert code == (0 if name == history.name else 2)
        code, _ = checked(history.with_name("nothing"), "--json", stdout=full, stderr=full)
        assert code == 2
    finally:
        os.close(full)
