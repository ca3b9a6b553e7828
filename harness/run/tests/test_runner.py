"""Runs with fake nodes: failures that occur after the last phase still affect the verdict."""

from __future__ import annotations

import io
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.chat.cluster import Cluster, Node
from harness.chat.run import ChatRun
from harness.cluster.links import Links, dedicated_routes
from harness.faults.schedule import draw_schedule
from harness.run.checker_process import HistoryCheck
from harness.run.display import Display
from harness.run.params import RunParams
from harness.run.recorder import Recorder
from harness.run.run_folder import create
from harness.run.runner import write_report
from harness.run.verdict import doubts_about

NOWHERE = ("127.0.0.1", 1)


async def stopped(manner: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> ChatRun:
    """A run with nodes that behave in this manner, of which only the start and the stop are carried out."""
    params = RunParams(seed=1)
    schedule = draw_schedule(params)

    async def prepare(directory: Path, **options: Any) -> Cluster:
        command = [sys.executable, "-P", "-m", "harness.cluster.tests.fake_node", manner]
        ids = (1, 2)
        nodes = {
            i: Node(i, NOWHERE, NOWHERE, directory / "x", directory / f"{i}.log", directory / "d", command) for i in ids
        }
        links = Links(dedicated_routes(dict.fromkeys(ids, NOWHERE), dict.fromkeys(ids, NOWHERE)))
        await links.open()
        return Cluster(nodes, links)

    async def nothing(self: ChatRun, cluster: Cluster) -> None:
        pass

    monkeypatch.setattr("harness.chat.run.prepare", prepare)
    monkeypatch.setattr(ChatRun, "_with_nodes", nothing)
    run = ChatRun(params, schedule, create(folder, params, schedule), Recorder(io.BytesIO(), lanes=1), Display())
    await run.run_phases()
    return run


@pytest.mark.parametrize("interrupted", ["", "before", "within"])
def test_an_interrupted_report_costs_the_report_and_not_the_verdict(
    interrupted: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def enter(phase: str) -> None:
        if interrupted == "before":
            raise KeyboardInterrupt

    def write(run_dir: Path) -> Path:
        if interrupted == "within":
            raise KeyboardInterrupt
        return run_dir / "report.html"

    monkeypatch.setattr("harness.report.write_report", write)
    params = RunParams(seed=1)
    folder = create(tmp_path, params, draw_schedule(params))
    record: dict[str, Any] = {"verdict": "valid"}
    assert write_report(folder, record, enter) is not bool(interrupted)
    assert record["verdict"] == "valid"
    output = f"interrupted; to write it: telegraft harness report {folder.path}" if interrupted else None
    assert record.get("report_error") == output


def doubts(run: ChatRun) -> str:
    return "\n".join(doubts_about(run.findings(HistoryCheck("valid", "all is explained")), []))


async def test_nodes_that_exit_cleanly_leave_no_doubt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert doubts(await stopped("good", tmp_path, monkeypatch)) == ""


async def test_an_unclean_exit_is_a_doubt_in_the_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    output = doubts(await stopped("untidy", tmp_path, monkeypatch))
    assert "node 1 did not exit cleanly after SIGTERM (exit code 3)" in output
    assert "node 2 did not exit cleanly after SIGTERM (exit code 3)" in output


@pytest.mark.parametrize(("manner", "starts"), [("broken", 2), ("failing", 1)])
async def test_only_a_port_that_was_taken_is_a_reason_to_start_again(
    manner: str, starts: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await stopped(manner, tmp_path, monkeypatch)
    assert (run.folder.path / "1.log").read_text().count("telegraft: ") == starts
    assert "node 1 exited unexpectedly (exit code 1)" in doubts(run)
