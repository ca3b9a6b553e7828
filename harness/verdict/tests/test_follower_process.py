"""The follower of a run's history reports a violation only if the ordinary check confirms it."""

import os

import pytest

from telegraft.harness.verdict import follower_process
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.follower_process import follow_history, follow_in_subprocess
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import Request

STALE = [(Request("write", "k", 1), None), (Request("write", "k", 2), None), (Request("read", "k"), 1)]


def recorded(folder, calls, rest=b""):
    path = folder / "history.jsonl"
    with path.open("wb") as stream:
        recorder = Recorder(stream, lanes=2)
        for request, reply in calls:
            recorder.invoke(0, request.f, request.recorded)
            recorder.complete(0, "ok", {"request": request.recorded, "reply": reply, "node": 1})
        recorder.invoke(1, calls[-1][0].f, calls[-1][0].recorded)
        stream.write(rest)
    return path


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(follower_process, "POLL_S", 0.01)


@pytest.mark.long
async def test_violation_is_reported_although_a_call_is_open_and_the_last_line_is_incomplete(tmp_path):
    found = await follow_in_subprocess(recorded(tmp_path, STALE, b'{"index": '), 60, "register", "key", {})
    assert (found.verdict, found.violations, found.core[-1]) == ("invalid", {"stale-read": 1}, 4)


def test_violation_that_the_ordinary_check_denies_is_unknown(tmp_path, monkeypatch):
    monkeypatch.setattr(follower_process, "check_history", lambda *arguments: HistoryCheck("valid", "all is explained"))
    found = follow_history(recorded(tmp_path, STALE), 60, "register", "key", {})
    assert (found.verdict, "not confirmed" in found.reason) == ("unknown", True)


@pytest.mark.parametrize("model", ["eventual-set", "eventual-counter"])
def test_eventual_model_is_not_followed(tmp_path, model):
    found = follow_history(tmp_path / "absent", 60, model, "key", {})
    assert (found.verdict, found.reason) == ("unknown", "eventual consistency can be checked only on a whole history")


def test_follower_ends_with_its_parent(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "getppid", iter([7, 7, 1]).__next__)
    with pytest.raises(SystemExit):
        follow_history(recorded(tmp_path, STALE[:2]), 60, "register", "key", {})
