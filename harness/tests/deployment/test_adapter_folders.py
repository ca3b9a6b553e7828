"""Real Redis, PostgreSQL and Galera servers start, and start again, in a run folder with an awkward name."""

import json
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from telegraft.harness.systems.registry import load
from telegraft.harness.systems.tests.folder_names import AWKWARD
from telegraft.harness.tests.local_cluster import PATIENCE_S

SCHEDULE = [{"family": "kill", "target": "all", "start_s": start_s, "duration_s": 1} for start_s in (3, 10)]
"""Short and early: the only node needs seconds to recover on a busy machine, and must then serve enough operations."""


@pytest.mark.external
@pytest.mark.parametrize("system", ["redis", "postgresql"])
def test_a_server_survives_power_losses_in_a_folder_with_an_awkward_name(system):
    if missing := load(system)().missing():
        pytest.skip(missing)
    with TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)  # under root, PostgreSQL runs as another user
        schedule = Path(folder, "schedule.json")
        schedule.write_text(json.dumps(SCHEDULE))
        command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "harness", "run", "--json", "--no-report"]
        command += ["--system", system, "--nodes", "1", "--schedule", str(schedule), "--lose-unsynced", "--seed", "1"]
        command += ["--duration", "25", "--out", f"{folder}/{AWKWARD}/{'long' * 50}"]
        record = json.loads(subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False).stdout)
    assert (record["verdict"], record["problems"], record["crashes"]) == ("valid", [], []), record["reason"]
    assert record["faults"] == {"kill": len(SCHEDULE)}


@pytest.mark.external
def test_galera_resumes_after_its_nodes_were_killed_at_different_times(tmp_path):
    if missing := load("mariadb")().missing():
        pytest.skip(missing)
    schedule = tmp_path / "schedule.json"
    kills = [("minority", 1, 4), ("all", 5.1, 1)]  # the first node has not rejoined when all are killed
    faults = [{"family": "kill", "target": who, "start_s": at_s, "duration_s": for_s} for who, at_s, for_s in kills]
    schedule.write_text(json.dumps(faults))

    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--json",
        "--no-report",
        "--seed",
        "1",
    ]
    command += ["--system", "mariadb", "--schedule", str(schedule), "--duration", "10"]
    command += ["--out", str(tmp_path / AWKWARD / ("long" * 50))]
    record = json.loads(subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False).stdout)
    assert (record["verdict"], record["problems"], record["crashes"]) == ("valid", [], []), record["reason"]
