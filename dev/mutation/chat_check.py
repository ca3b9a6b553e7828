"""Tests mutants with ``telegraft model chat`` alone, to measure its power.

Only the verdict ``invalid`` kills a mutant. One that makes the check crash or hang survives, although ``verify`` would
not pass either. Mutants of ``is_short`` always survive, because the check does not schedule queries.
"""

import json
import math
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import trio

from telegraft.dev.mutation.mutants import Mutant
from telegraft.dev.mutation.project_copy import ProjectCopy
from telegraft.dev.mutation.runner import STARTUP_S, BaselineFailed, Trial

MAX_SLOWDOWN = 10
"""A check hangs if it takes this many times as long as on the original code."""


async def check_mutants(root: Path, drawn: Sequence[tuple[str, Mutant]], minutes: float, workers: int) -> list[Trial]:
    """Run the check on the original code, and then on each mutant. Raises ``BaselineFailed``."""
    trials: list[Trial] = []
    remaining = iter(drawn)
    began = trio.current_time()

    async def work(copy: ProjectCopy, timeout_s: float) -> None:
        for path, mutant in remaining:
            if trio.current_time() > began + minutes * 60:
                return
            copy.write(mutant.path, mutant.applied())
            verdict, reason = await _check(copy, timeout_s)
            copy.write(mutant.path, mutant.source)

            killed_by = reason if verdict == "invalid" else None
            trials.append(Trial(path, mutant, killed_by, f"{verdict}: {reason}"))
            print(f"{mutant.id}  {killed_by or 'SURVIVED'}", file=sys.stderr, flush=True)

    with tempfile.TemporaryDirectory(prefix="mutation-", ignore_cleanup_errors=True) as folder:
        copies = [ProjectCopy(root, Path(folder) / str(number)) for number in range(workers)]
        verdict, reason = await _check(copies[0], math.inf)
        if verdict != "valid":
            raise BaselineFailed(reason)

        timeout_s = STARTUP_S + MAX_SLOWDOWN * (trio.current_time() - began)
        async with trio.open_nursery() as nursery:
            for copy in copies:
                nursery.start_soon(work, copy, timeout_s)
    return trials


async def _check(copy: ProjectCopy, timeout_s: float) -> tuple[str, str]:
    """Run the check in the copy, and return its verdict and reason."""
    command = [sys.executable, "-P", "-m", "telegraft.impl", "model", "chat", "--json", "--no-shrink"]
    with trio.move_on_after(timeout_s):
        done = await trio.run_process(
            command, cwd=copy.root, env=copy.environment(), capture_stdout=True, capture_stderr=True, check=False
        )
        if not done.stdout:
            return "unknown", f"the check crashes with exit code {done.returncode}"
        result = json.loads(done.stdout)
        return result["verdict"], result["reason"]
    return "unknown", "the check hangs"
