"""Runs the ``telegraft`` command in a process of its own."""

import subprocess
import sys

from telegraft.harness.tests.local_cluster import PATIENCE_S


def telegraft(*words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert "Traceback" not in done.stderr
    return done
