"""A node whose log file is full and whose standard output has no reader still serves, and exits cleanly."""

import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from telegraft.harness.cluster.network.ports import free_ports

pytestmark = pytest.mark.long

PATIENCE_S = 240.0
"""For anything a busy machine takes its time for."""

FULL = Path("/dev/full")
"""Linux only; on other systems the log has no reader instead."""


def is_ready(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=10):
            return True
    except urllib.error.HTTPError as error:
        error.close()
        return False
    except urllib.error.URLError:
        return False


def test_a_node_with_unwritable_output_serves_and_exits_cleanly(tmp_path: Path) -> None:
    http, peer = free_ports(2)
    config = tmp_path / "node.toml"
    config.write_text(
        f'cluster = "mute"\nnode_id = 1\ndata_dir = "data"\nhttp = "127.0.0.1:{http}"\npeer = "127.0.0.1:{peer}"\n'
    )
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app"]
    subprocess.run([*command, "init", "--config", str(config)], check=True, stdout=subprocess.DEVNULL)
    reader, writer = os.pipe()
    os.close(reader)
    log = os.open(FULL, os.O_WRONLY) if FULL.exists() else os.dup(writer)
    node = subprocess.Popen([*command, "node", "--config", str(config)], stdout=writer, stderr=log)
    os.close(writer)
    os.close(log)
    try:
        give_up = time.monotonic() + PATIENCE_S
        while not is_ready(f"http://127.0.0.1:{http}/readyz"):
            assert node.poll() is None, f"it ended with status {node.returncode}"
            assert time.monotonic() < give_up
            time.sleep(0.05)
        node.send_signal(signal.SIGTERM)
        assert node.wait(PATIENCE_S) == 0
    finally:
        node.kill()
        node.wait(PATIENCE_S)
