"""A short scripted day with real nodes."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from telegraft.harness.chat.day.script import PHASES
from telegraft.impl.runtime.output import EXIT_INTERRUPTED

PATIENCE_S = 300.0
"""On an idle machine a day takes less than a minute. A busy one may not get to its end: what it did has to be right."""

ENDING_S = 150.0
"""For a day that is interrupted to stop its nodes and to check what they did."""


@pytest.mark.slow  # the smoke tests run a shorter day in the gate
def test_a_cluster_survives_a_short_day(tmp_path: Path) -> None:
    code, record = day(tmp_path, "--seed", "1", "--duration-scale", "0.1")
    assert record["history_verdict"] == "valid", record
    assert record["crashes"] == record["problems"] == []
    names = [phase.name for phase in PHASES]
    if code == EXIT_INTERRUPTED:
        assert record["machine"]["busy"], f"{len(record['phases'])} phases in {PATIENCE_S:g} s on an idle machine"
        assert [phase["name"] for phase in record["phases"]] == names[: len(record["phases"])]
        assert all(phase["passed"] for phase in record["phases"]), record["phases"]
        pytest.skip(f"the machine is too busy: only {len(record['phases'])} of {len(names)} phases ran")
    assert [phase["name"] for phase in record["phases"]] == names
    assert record["day_passed"], record["phases"]
    assert record["filled"]["audited"] == record["filled"]["messages"] > 0
    snapshot = next(phase for phase in record["phases"] if phase["name"].startswith("transfer"))
    assert snapshot["facts"]["snapshot_bytes"] > 1_000_000
    assert (code, record["verdict"]) == (0, "valid"), record["doubts"]
    assert (tmp_path / "latest" / "report.html").stat().st_size > 0


def day(out: Path, *options: str) -> tuple[int, dict[str, Any]]:
    """Exit code and record of a day, which is interrupted when its time is up."""
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "day",
        "--json",
        "--out",
        str(out),
        *options,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            stdout, stderr = process.communicate(timeout=PATIENCE_S)
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGINT)
            try:
                stdout, stderr = process.communicate(timeout=ENDING_S)
            finally:
                process.kill()
    assert stdout.count("\n") == 1, stdout + stderr
    return process.returncode, json.loads(stdout)
