"""The specification accepts the traces of a local cluster.

It rejects the trace of a node that forgets its votes: a bug that clients hardly ever observe. ``telegraft verify``
validates the traces of a run under faults.
"""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.chat.tests.brief_runs import TELEGRAFT
from telegraft.harness.tests.local_cluster import Cluster
from telegraft.model_checks.conformance.traces.validation import Result, validate

pytestmark = pytest.mark.long

PATIENCE_S = 600.0
"""For one short run on a machine that does other things as well."""


def traced_run(out: Path, *options: str) -> Path:
    """The folder of a run; whatever its own verdict is."""
    command = [*TELEGRAFT, "harness", "run", "--json", "--no-report", "--trace", "--out", str(out)]
    done = subprocess.run([*command, *options], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    record = json.loads(done.stdout)
    assert record["crashes"] == record["problems"] == [], record
    return Path(record["run_dir"])


def test_real_nodes_that_forget_their_votes_are_caught(tmp_path: Path) -> None:
    """A node that was killed after it had voted restarts without the vote, whether a candidate profits or not."""
    options = ("--bug", "lost-vote", "--seed", "3", "--faults", "kill")
    options += sized(("--duration", "2", "--nodes", "1"), ("--duration", "12", "--rate", "5"))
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
