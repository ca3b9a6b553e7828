"""Tests mutants with the deterministic simulation alone, to measure its power.

The original code runs first. That run finds the seeds that fit the CPU budget and the code that they execute. Every
mutant then gets the same seeds and is killed if one of them fails. A mutant in code that no seed executes would repeat
the original run exactly, so it counts as a survivor without running.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import trio

from harness.mutation.coverage import FILE, Sources, block_at
from harness.mutation.mutants import Mutant
from harness.mutation.project_copy import ProjectCopy
from harness.mutation.runner import BaselineFailed, Trial

SEED_CPU_S = 2.5
"""A guess at the cost of a seed. It only sizes the sample that measures the cost."""


async def simulate_mutants(
    root: Path, drawn: Sequence[tuple[str, Mutant]], minutes: float, workers: int, first_seed: int, cpu_s: float
) -> list[Trial]:
    """Give each mutant the seeds from ``first_seed`` on that take ``cpu_s`` without it. Raises ``BaselineFailed``."""
    sources = Sources(root, {mutant.path for _, mutant in drawn})
    trials: list[Trial] = []
    remaining = iter(drawn)
    deadline = trio.current_time() + minutes * 60

    async def work(copy: ProjectCopy) -> None:
        for path, mutant in remaining:
            if trio.current_time() > deadline:
                return
            block = block_at(sources.blocks[mutant.path], mutant.line)
            if block is None or block in executed.get(mutant.path, ()):
                copy.write(mutant.path, mutant.applied())
                summary = await _simulate(copy, "--seeds", seeds, "--jobs", "1")
                copy.write(mutant.path, mutant.source)
                same = "the same bytes" if summary.get("digest") == original["digest"] else "other bytes"
                trials.append(Trial(path, mutant, _cause(summary), f"the seeds pass with {same}"))
            else:
                trials.append(Trial(path, mutant, None, "no seed executes it"))
            print(f"{mutant.id}  {trials[-1].killed_by or 'SURVIVED'}", file=sys.stderr, flush=True)

    with tempfile.TemporaryDirectory(prefix="mutation-", ignore_cleanup_errors=True) as folder:
        copies = [ProjectCopy(root, Path(folder) / str(number)) for number in range(workers)]

        # Find out how many seeds fit into the time.
        sample = await _simulate(copies[0], "--seeds", f"{first_seed}..{first_seed + round(cpu_s / SEED_CPU_S)}")
        if cause := _cause(sample):
            raise BaselineFailed(cause)
        seed_count = max(round(cpu_s / sample["cpu_s"] * sample["seeds"]), 1)
        seeds = f"{first_seed}..{first_seed + seed_count - 1}"

        # Record which code they execute, because a mutant elsewhere needs no run.
        sources.mark(copies[0])
        original = await _simulate(copies[0], "--seeds", seeds)
        if cause := _cause(original):
            raise BaselineFailed(cause)
        marks = (copies[0].root / FILE).read_bytes()
        executed = sources.executed(number for number, mark in enumerate(marks) if mark)
        sources.restore(copies[0])

        print(f"each mutant gets seeds {seeds}, which take {original['cpu_s']:.0f} s of CPU time", flush=True)
        async with trio.open_nursery() as nursery:
            for copy in copies:
                nursery.start_soon(work, copy)
    return trials


async def _simulate(copy: ProjectCopy, *options: str) -> dict[str, Any]:
    """Run a campaign in the copy. Return its summary, or an empty dict if the command crashed."""
    command = [sys.executable, "-P", "-m", "impl", "harness", "simulate", *options]
    command += ["--json", "--no-shrink", "--no-report"]
    done = await trio.run_process(
        command, cwd=copy.root, env=copy.environment(), capture_stdout=True, capture_stderr=True, check=False
    )
    summary: dict[str, Any] = json.loads(done.stdout or "{}")
    return summary


def _cause(summary: dict[str, Any]) -> str | None:
    """Return how a campaign detected a change, or None. Missing coverage does not count."""
    if not summary:
        return "the simulation does not start"
    return str(summary["reason"])[:200] if summary["failures"] or summary["without_result"] else None
