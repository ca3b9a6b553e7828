"""Runs ``telegraft harness run`` as a user would, in a process of its own."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from telegraft.impl.runtime.processes.shutdown import parent_death_hook

NO_VERDICT = "no verdict"


def run_harness(flags: Sequence[str], variables: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Return the JSON verdict of a run or a campaign, or else a ``NO_VERDICT`` record with its last error line."""
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "harness", "run", "--json", *flags]
    environment = {**os.environ, **(variables or {})}
    done = subprocess.run(
        command, env=environment, capture_output=True, text=True, check=False, preexec_fn=parent_death_hook()
    )
    try:
        return dict(json.loads(done.stdout))
    except ValueError:
        error = done.stderr.strip() or "the command printed nothing"
        return {"verdict": NO_VERDICT, "reason": error.splitlines()[-1]}
