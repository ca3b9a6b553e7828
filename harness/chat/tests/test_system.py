"""Telegraft as a ``System``: its capabilities, and its workload under the faults that need instrumented nodes."""

import json
import subprocess
from pathlib import Path

import pytest
import trio
import trio.testing

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.chat.tests.brief_runs import TELEGRAFT
from telegraft.harness.params.base import DEFAULT_FAULTS
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.systems.clusters.system_cluster import prepare
from telegraft.harness.systems.params import SYSTEM_FAULTS
from telegraft.harness.systems.registry import load

PATIENCE_S = 240.0


def harness_run(arguments: str, out: Path):
    command = [*TELEGRAFT, "harness", "run", "--json", "--out", str(out)]
    done = subprocess.run([*command, *arguments.split()], capture_output=True, timeout=PATIENCE_S, check=False)
    return json.loads(done.stdout)


def test_with_a_generic_workload_disk_faults_run_on_request():
    given = {"seed": 1, "faults": DEFAULT_FAULTS}
    assert params_of_system("chat", "", [], given).faults == SYSTEM_FAULTS
    named = given | {"named_faults": ("disk-full",)}
    assert params_of_system("chat", "", [], named).faults == (*SYSTEM_FAULTS, "disk-full")


async def test_with_a_generic_workload_each_node_has_its_files_in_its_own_folder(tmp_path):
    cluster = await prepare(load("chat")(), tmp_path, 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    node, nodes = cluster.nodes[1], tmp_path.resolve() / "nodes"
    assert (node.config_path, node.data_dir) == (nodes / "1" / "1.toml", nodes / "1" / "1.data")
    assert node.log_path == nodes / "1.log"
    assert {str(node.config_path), str(nodes / "1.disk")} <= set(node.command)


@pytest.mark.long
@sampled("lose-unsynced")
@pytest.mark.parametrize(
    "arguments",
    [
        "--faults clock-step,partial-partition,slow-link",
        "--faults kill --lose-unsynced",
        "--faults rolling-restart",  # alone: on a busy machine it overruns, and a later kill finds its node down
        "--faults disk-slow --system chat --trace",
    ],
)
def test_short_run_under_faults_has_no_violation(arguments, tmp_path):
    # Each restart is expensive. Seed 20 crashes its victim twice, and seed 1 five times.
    size = sized("--seed 20 --duration 2 --nodes 1 --no-report", "--seed 1 --duration 6")
    record = harness_run(f"{size} {arguments}", tmp_path)
    assert (record["history_verdict"], record["violations"]) == ("valid", {}), record["reason"]
    assert record["crashes"] == record["problems"] == record["faults_missed"] == []
    assert record["liveness"] == ""
    assert ("--lose-unsynced" in record["replay"]) == ("--lose-unsynced" in arguments)
    assert (record.get("unsynced_writes_lost", 0) > 0) == ("--lose-unsynced" in arguments)
    assert (tmp_path / "latest" / "traces" / "node-1.jsonl").exists() == ("--trace" in arguments)
