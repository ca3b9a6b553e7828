"""``telegraft demo`` with real nodes: an injected bug, an interruption, and a killed harness.

``harness/tests/manual/test_tutorials.py`` examines the files of a valid run.
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx2
import psutil
import pytest

from telegraft.dev.seed_search import first_found
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.chat.node_main import main as start_node
from telegraft.harness.chat.tests.brief_runs import TELEGRAFT
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED

DEMO = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "demo", "--json"]

NODES = sized(1, 3)

PATIENCE_S = 240.0
"""For one short run on a machine that does other things as well."""

SIDE_CHECKS = (
    "session [0-9]+ was used|chat [0-9]+ was delivered|received message [0-9]+ of chat [0-9]+"
    "|still stores bytes of file"
)


def demo(out: Path, *options: str) -> tuple[int, dict[str, Any]]:
    """Return the exit code and the JSON on stdout."""
    command = [*TELEGRAFT, "demo", "--json", "--out", str(out), *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert done.stdout.count("\n") == 1, done.stdout + done.stderr
    return done.returncode, json.loads(done.stdout)


@pytest.mark.long
@sampled("no-dedupe")
@pytest.mark.parametrize("bug", [bug for bug in DEMONSTRATED if bug != "lost-vote"])
def test_an_injected_bug_is_found_and_named_in_few_operations(tmp_path: Path, bug: str) -> None:
    options = ("--duration", sized("2", "15"), "--nodes", str(NODES), "--bug", bug, "--no-report")

    def found(seed: int) -> dict[str, Any] | None:
        code, record = demo(tmp_path, "--seed", str(seed), *options)
        return record if code == 1 else None

    record = first_found((1, 2, 3), found)
    assert (record["verdict"], record["bug"]) == ("invalid", bug)
    is_replayed = record["evidence"] or record["class"] == "unrequested-write"
    assert 1 <= len(record["core"]) <= 4 or is_replayed or re.search(SIDE_CHECKS, record["reason"])
    if bug == "no-dedupe":  # it shows as a second message, a refused join or a taken name: whichever a client saw first
        assert 1 <= len(record["core"]) <= 4
        assert {int(index) for index in re.findall(r"#(\d+)", record["reason"])} >= set(record["core"])


@contextmanager
def chatting(out: Path) -> Iterator[tuple[subprocess.Popen[str], list[int]]]:
    """A demo whose workload has begun, and the process ids of its nodes. It is killed if it has not ended by then."""
    command = [*DEMO, "--seed", "1", "--duration", "60", "--nodes", str(NODES), "--out", str(out)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            said = []
            for line in process.stderr:
                said.append(line)
                if "chatting under faults" in line:
                    break
            pids = []
            for log in (out / "latest" / "nodes").resolve().glob("*.log"):
                ready = [json.loads(line) for line in log.read_text().splitlines() if '"ready"' in line]
                # All nodes start a second time if another program took one of their ports before they did.
                pids += [record["pid"] for record in ready[-1:]]
            assert len(pids) == NODES, "".join(said)
            yield process, pids
        finally:
            process.kill()


def gone(pid: int) -> bool:
    """Whether no process has this id, or only one that waits to be reaped by its new parent."""
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def get_during(run: subprocess.Popen[str], url: httpx2.URL | str, http: httpx2.Client) -> httpx2.Response:
    while run.poll() is None:
        with suppress(httpx2.TransportError):  # some of the faults reset connections
            return http.get(url)
    raise AssertionError("the run has ended")


def wait_until_gone(pids: list[int]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not all(map(gone, pids)):
        assert time.monotonic() < deadline, [pid for pid in pids if not gone(pid)]
        time.sleep(0.02)


@pytest.mark.long
def test_run_serves_its_web_ui_and_faults_and_ends_cleanly_when_interrupted(tmp_path: Path) -> None:
    with chatting(tmp_path) as (process, pids), httpx2.Client(trust_env=False, follow_redirects=True) as http:
        url = next(line for line in process.stderr if line.endswith("/#nodes\n"))
        page = get_during(process, url.partition("#")[0], http)
        assert "<title>Telegraft</title>" in page.text

        healed = []
        while not healed:
            time.sleep(0.1)
            faults = get_during(process, page.url.join("/page/faults.json"), http).json()
            healed = [fault for fault in faults if fault["ended_ms"]]
        assert healed[0]["began_ms"] < healed[0]["ended_ms"]

        process.send_signal(signal.SIGINT)
        stdout, _ = process.communicate(timeout=PATIENCE_S)
    record = json.loads(stdout)
    assert process.returncode == 130
    assert record["verdict"] == "unknown"
    assert "interrupted" in record["reason"]
    wait_until_gone(pids)
    assert (tmp_path / "latest" / "history.jsonl").stat().st_size > 0
    assert (tmp_path / "latest" / "verdict.json").exists()


@pytest.mark.long
def test_nodes_end_with_a_harness_that_is_killed_even_if_they_are_stopped(tmp_path: Path) -> None:
    with chatting(tmp_path) as (_, pids):
        os.kill(pids[0], signal.SIGSTOP)
    wait_until_gone(pids)


@pytest.mark.parametrize("bug", ["no-such-bug", ""])
def test_unknown_bug_is_a_usage_error_that_lists_the_bugs(bug: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as refused:
        start_node(["--disk", "x", "--config", "x", "--bug", bug])
    assert refused.value.code == 2
    said = capsys.readouterr().err
    assert all(bug in said for bug in DEMONSTRATED)
