"""The run folders in ``released/`` can still be checked, reported and replayed, with the verdicts that they record.

``format_1/run`` has traces of a cluster in virtual time, and each ``run.tar.xz`` is a ``--sessions --trace`` run of
real processes. ``telegraft.dev.compatibility.released_data`` has recorded each ``runs-VERSION.tar.xz``, which holds a
project with a valid run of the chat and an invalid run of a service, and since 0.10.0 a run with ``load``.
The nodes' data directories are left out.
"""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sampled
from telegraft.harness.cluster.machines import private_network
from telegraft.harness.tests.local_cluster import PATIENCE_S
from telegraft.harness.tests.released_folders import FOLDER, RELEASED, format_of, includes, recorded_parameters, unpack
from telegraft.impl.cli.app import build

pytestmark = pytest.mark.long

EXIT_CODES = {"valid": 0, "invalid": 1, "unknown": 3}

REPLAY_WITHOUT_NODES = """
from unittest.mock import patch
from telegraft.impl.__main__ import main

with patch("telegraft.harness.run.phases.Run.test_cluster"):
    main()
"""
"""The ``telegraft`` command, with runs that write their plan and then end."""


class SavedRun(NamedTuple):
    source: Path
    pattern: str  # finds the run folder in the unpacked source
    verdict: str

    def __str__(self) -> str:
        return f"{self.source.parent.name}/{self.source.name}/{self.verdict}"


def version(archive: Path) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", archive.name)))


TRACED = [
    SavedRun(FOLDER / "format_1" / "run", "run", "unknown"),  # too short for a verdict
    SavedRun(FOLDER / "format_2_70af380" / "run.tar.xz", "run", "valid"),
    SavedRun(FOLDER / "format_3" / "run.tar.xz", "run", "unknown"),
]
PROJECTS = [
    archive for folder in sorted(RELEASED, key=format_of) for archive in sorted(folder.glob("runs-*"), key=version)
]
RUNS = [
    *TRACED,
    *(SavedRun(archive, "project/runs/chat/*", "valid") for archive in PROJECTS),
    *(SavedRun(archive, "project/runs/service/*", "invalid") for archive in PROJECTS),
]

WITH_LOAD = [SavedRun(archive, "project/runs/load/*", "valid") for archive in PROJECTS if version(archive) >= (0, 10)]

oldest_and_newest = sampled("format_1/", PROJECTS[-1].name)


@pytest.fixture
def folder(run: SavedRun, tmp_path: Path) -> Path:
    if run.source.is_dir():
        shutil.copytree(run.source, tmp_path / run.pattern)
    else:
        unpack(run.source, tmp_path)
    (found,) = tmp_path.glob(run.pattern)
    return found


def read(file: Path) -> Any:
    return json.loads(file.read_text(encoding="utf-8"))


def result_of(*words: str | Path, exit_code: int = 0) -> dict[str, Any]:
    done = CliRunner().invoke(build(), [*map(str, words), "--json"])
    assert done.exit_code == exit_code, done.output
    return json.loads(done.stdout)


@oldest_and_newest
@pytest.mark.parametrize("run", RUNS, ids=str)
def test_check_gives_the_recorded_verdict(run: SavedRun, folder: Path):
    recorded = read(folder / "verdict.json")
    result = result_of("check", folder, exit_code=EXIT_CODES[run.verdict])
    assert result["verdict"] == recorded["verdict"] == run.verdict
    assert result["core"] == recorded.get("core", [])


@oldest_and_newest
@pytest.mark.parametrize("run", RUNS, ids=str)
def test_the_report_shows_the_recorded_verdict_and_leaves_it_unchanged(run: SavedRun, folder: Path):
    recorded = read(folder / "verdict.json")
    assert not (folder / "report.html").exists()

    result_of("harness", "report", folder)

    page = (folder / "report.html").read_text(encoding="utf-8")
    title = page.partition("<title>")[2].partition("</title>")[0]
    assert run.verdict in re.findall(r"\w+", title.lower())
    assert read(folder / "verdict.json") == recorded


@sampled(PROJECTS[-1].name)
@pytest.mark.parametrize("run", RUNS, ids=str)
def test_a_replay_has_the_recorded_parameters_and_schedule(run: SavedRun, folder: Path, tmp_path: Path):
    params = recorded_parameters(folder)
    if "adapter" in params and (obstacle := private_network.describe_obstacle()):
        pytest.skip(obstacle)
    out = tmp_path / "replays"
    project = tmp_path / Path(run.pattern).parts[0]

    command = [
        sys.executable,
        "-P",
        "-c",
        REPLAY_WITHOUT_NODES,
        "harness",
        "replay",
        folder,
        "--out",
        out,
        "--no-report",
    ]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    assert done.returncode == 3, done.stderr  # unknown, because it has no operations
    assert includes(read(out / "latest" / "params.json"), params)
    assert includes(read(out / "latest" / "schedule.json"), read(folder / "schedule.json"))


@sampled("format_1/")
@pytest.mark.parametrize("run", TRACED, ids=str)
def test_the_traces_and_the_history_alone_are_valid(folder: Path):
    assert result_of("check", folder / "history.jsonl", "--model", "chat")["verdict"] == "valid"
    assert result_of("model", "trace", folder)["verdict"] == "valid"


@sampled(PROJECTS[-1].name)
@pytest.mark.parametrize("run", WITH_LOAD, ids=str)
def test_a_run_with_load_replays_to_its_verdict_and_has_none_from_its_history(run, folder: Path, tmp_path: Path):
    assert result_of("check", folder, exit_code=3)["verdict"] == "unknown"
    if obstacle := private_network.describe_obstacle():
        pytest.skip(obstacle)

    command = [sys.executable, "-P", "-m", "telegraft.impl", "harness", "replay", folder, "--json", "--no-report"]
    done = subprocess.run(command, cwd=tmp_path / "project", capture_output=True, timeout=PATIENCE_S, check=False)

    assert json.loads(done.stdout)["verdict"] == run.verdict, done.stderr
    params = read(tmp_path / "project/runs/latest/params.json")
    assert (params["format"], params["checker"]["model"]) == (2, "load-calls")
