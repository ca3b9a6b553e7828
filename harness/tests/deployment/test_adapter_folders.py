"""Real Redis and PostgreSQL servers start, and start again, in a run folder with an awkward name."""

import json
import os
import subprocess
import sys
from tempfile import TemporaryDirectory

import pytest

from harness.systems.registry import load
from harness.systems.tests.test_run_folder_names import AWKWARD
from harness.tests.test_local_cluster import PATIENCE_S


@pytest.mark.deploy
@pytest.mark.parametrize("system", ["redis", "postgresql"])
def test_a_server_survives_power_losses_in_a_folder_with_an_awkward_name(system):
    if missing := load(system)().missing():
        pytest.skip(missing)
    with TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)  # under root, PostgreSQL runs as another user
        command = [sys.executable, "-P", "-m", "impl.cli.app", "harness", "run", "--json", "--no-report"]
        command += ["--system", system, "--nodes", "1", "--faults", "kill", "--lose-unsynced", "--seed", "1"]
        command += ["--duration", "12", "--out", f"{folder}/{AWKWARD}/{'long' * 50}"]
        record = json.loads(subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False).stdout)
    assert (record["verdict"], record["problems"], record["crashes"]) == ("valid", [], [])
