"""Runs one plan in a scratch folder, and returns its outcome."""

import shutil
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path

from telegraft.harness.simulation.chat.simulation import ChatSimulation
from telegraft.harness.simulation.cluster.outcome import Outcome
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.service.simulation import ServiceSimulation
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS

MEMORY_FILE_SYSTEM = Path("/dev/shm")
"""Where SQLite's files go if it exists, because syncing them there costs nothing."""

MIN_MEMORY_BYTES = 2**30
"""The free space that it must have. Containers often get 64 MiB, which a few parallel runs could fill."""


def scratch_folder(parent: Path | None = None) -> tempfile.TemporaryDirectory[str]:
    """Create a temporary folder in ``parent``; by default in memory, if possible."""
    if (
        parent is None
        and MEMORY_FILE_SYSTEM.is_dir()
        and shutil.disk_usage(MEMORY_FILE_SYSTEM).free >= MIN_MEMORY_BYTES
    ):
        parent = MEMORY_FILE_SYSTEM
    return tempfile.TemporaryDirectory(prefix="telegraft-", dir=parent)


def run_plan(plan: Plan, out: Path | None = None, *, scratch: Path | None = None) -> Outcome:
    """Run a plan in this process. If ``out`` is given, write the history and the nodes' logs into that folder."""
    started_s = time.process_time()
    with (
        scratch_folder(scratch) as folder,
        injected(BUGS[plan.bug]) if plan.bug else nullcontext(),
    ):
        kind = ServiceSimulation if plan.service else ChatSimulation
        simulation = kind(plan, Path(folder))
        try:
            simulation.run(out or Path(folder))
        except Exception as error:  # the nodes have stopped, so only checks were running
            simulation.journal.fail_check(error)

    journal = simulation.journal
    journal.conclude()
    return Outcome(
        seed=plan.seed,
        failure=journal.failure,
        digest=journal.digest.hexdigest(),
        faults=dict(sorted(journal.faults.items())),
        coverage=dict(sorted(journal.coverage.items())),
        operations=simulation.operations,
        simulated_s=simulation.clock.now,
        cpu_s=time.process_time() - started_s,
        events=tuple(journal.events),
    )
