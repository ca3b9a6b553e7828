"""The specification accepts every step that real nodes trace under faults.

It rejects a corrupted trace of the same run, and the trace of a node that forgets its votes: a bug that clients hardly
ever observe.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.tests.local_cluster import Cluster
from telegraft.model_checks.conformance.traces.tests.corruption import (
    Recorded,
    changes,
    find,
    loaded,
    renumber,
    written,
)
from telegraft.model_checks.conformance.traces.validation import Result, validate

pytestmark = pytest.mark.long

PATIENCE_S = 600.0
"""For one short run on a machine that does other things as well."""


def traced_run(out: Path, *options: str) -> Path:
    """The folder of a run; whatever its own verdict is."""
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--json",
        "--no-report",
        "--trace",
        "--out",
        str(out),
    ]
    done = subprocess.run([*command, *options], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    record = json.loads(done.stdout)
    assert record["crashes"] == record["problems"] == [], record
    return Path(record["run_dir"])


def trace_of(run_dir: Path) -> Recorded:
    lines: dict[int, list[bytes]] = {}
    for path in sorted((run_dir / "traces").iterdir()):
        whole = [line for line in path.read_bytes().splitlines() if line.endswith(b"}")]
        lines[json.loads(whole[0])["node"]] = whole
    return loaded(lines)


def dropped(spoilt: Recorded) -> None:
    node, at = late(spoilt, lambda record: "persist" in record.get("effects", {}))
    del spoilt[node][at]


def swapped(spoilt: Recorded) -> None:
    for node, records in spoilt.items():
        for at in range(len(records) // 2, len(records) - 1):
            if records[at]["seq"] and records[at + 1]["seq"] and changes(records, at) and changes(records, at + 1):
                records[at], records[at + 1] = records[at + 1], records[at]
                return
        raise LookupError(f"no two steps of node {node} that could be swapped")


def committed_too_much(spoilt: Recorded) -> None:
    node, at = late(spoilt, lambda record: record["after"].get("commit_index"))
    spoilt[node][at]["after"]["commit_index"] += 1


def another_entry(spoilt: Recorded) -> None:
    node, at = late(spoilt, lambda record: record.get("effects", {}).get("apply"))
    spoilt[node][at]["effects"]["apply"][0][2] = "0123456789abcdef"


def unsent(spoilt: Recorded) -> None:
    node, at = late(spoilt, lambda record: record["event"].get("message", {}).get("type") == "AppendEntries")
    spoilt[node][at]["event"]["message"]["round"] += 1_000_000


def late(recorded: Recorded, wanted: Callable[[dict[str, Any]], Any]) -> tuple[int, int]:
    """A wanted step in the second half of a node's trace."""
    return find(recorded, lambda record: record["record"] == "step" and record["seq"] > 200 and wanted(record))


def test_trace_of_real_nodes_under_faults_is_valid_until_it_is_corrupted(tmp_path: Path) -> None:
    options = ("--seed", "7", "--duration", sized("3", "10"), "--faults", sized("kill", "kill,pause,partition"))
    trace = trace_of(traced_run(tmp_path / "runs", *options, "--rate", "5"))
    result = validate(written(trace, tmp_path))
    assert result.verdict == "valid", result.why
    assert result.explained == result.records > 1000
    assert result.lives > len(result.nodes) == 3
    assert result.leaders > 0
    assert result.committed > 10

    corruptions = [another_entry, dropped, swapped, committed_too_much, unsent]
    for spoil in sized(corruptions[:1], corruptions):
        spoilt = deepcopy(trace)
        spoil(spoilt)
        renumber(spoilt)
        result = validate(written(spoilt, tmp_path))
        assert result.verdict == "invalid", (spoil.__name__, result.why)


def test_real_nodes_that_forget_their_votes_are_caught(tmp_path: Path) -> None:
    """A node that was killed after it had voted restarts without the vote, whether a candidate profits or not."""
    options = ("--bug", "lost-vote", "--seed", "3", "--faults", "kill", "--rate", "5")
    options += sized(("--duration", "3", "--nodes", "1"), ("--duration", "12"))
    result = validate([traced_run(tmp_path, *options)])
    assert result.verdict == "invalid", result.why
    assert "no image of its disk is" in result.why


def test_a_local_cluster_is_traced(tmp_path: Path) -> None:
    """Also across an end of all nodes, and a kill."""
    cluster = Cluster(tmp_path)
    with cluster.up("--trace"):
        cluster.persist(1, "POST", "/v1/users", {"username": "ann"})
    with cluster.up("--trace"):
        leader = cluster.leader()
        os.kill(cluster.pids()[leader], signal.SIGKILL)
        cluster.wait(lambda: cluster.leader() not in (0, leader))
    result: Result = validate([tmp_path / "cluster"])
    assert result.verdict == "valid", result.why
    assert result.lives >= 6
