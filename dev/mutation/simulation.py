"""Tests mutants with the deterministic simulation alone, to measure its power.

The original code runs first. That run finds the seeds that fit the CPU budget and the code that each executes. A mutant
is killed if one of those seeds fails. A seed that does not execute the mutant would repeat its original run exactly,
so it is left out.
"""

import math
import os
import sys
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec
import trio

from telegraft.dev.mutation.mutants import Mutant
from telegraft.dev.mutation.project_copy import ProjectCopy
from telegraft.dev.mutation.runner import BaselineFailed, Trial
from telegraft.dev.mutation.simulated_seeds import SeedResult
from telegraft.harness.simulation.code_blocks import block_at, blocks_of
from telegraft.harness.simulation.code_coverage import is_measured

MIN_SEED_CPU_S = 0.25
"""Below the average cost of a seed on any machine. It only bounds the list of seeds to try."""


async def simulate_mutants(
    root: Path, drawn: Sequence[tuple[str, Mutant]], minutes: float, workers: int, first_seed: int, cpu_s: float
) -> list[Trial]:
    """Give each mutant the seeds from ``first_seed`` on that take ``cpu_s`` without it. Raises ``BaselineFailed``."""
    trials: list[Trial] = []
    remaining = iter(drawn)
    deadline = trio.current_time() + minutes * 60

    async def work(copy: ProjectCopy) -> None:
        for path, mutant in remaining:
            if trio.current_time() > deadline:
                return
            trial = await _try(copy, path, mutant, _executing(mutant, originals))
            trials.append(trial)
            print(f"{mutant.id}  {trial.killed_by or 'SURVIVED'}", file=sys.stderr, flush=True)

    with tempfile.TemporaryDirectory(prefix="mutation-", ignore_cleanup_errors=True) as folder:
        copies = [ProjectCopy(root, Path(folder) / str(number)) for number in range(workers)]
        seeds = range(first_seed, first_seed + math.ceil(cpu_s / MIN_SEED_CPU_S))
        originals = await _simulate(copies[0], seeds, cpu_s)
        if problem := originals[-1].problem:
            raise BaselineFailed(problem)

        total_s = sum(result.cpu_s for result in originals)
        last_seed = originals[-1].seed
        print(f"each mutant gets seeds {first_seed}..{last_seed}, which take {total_s:.0f} s of CPU time", flush=True)
        async with trio.open_nursery() as nursery:
            for copy in copies:
                nursery.start_soon(work, copy)
    return trials


def _executing(mutant: Mutant, originals: list[SeedResult]) -> list[SeedResult]:
    """Return the seeds that may execute a mutant. Those that reach most of its file come first, to save time."""
    block = block_at(blocks_of(mutant.source), mutant.line)
    if block is not None and is_measured(mutant.path):
        originals = [result for result in originals if (mutant.path, block) in result.reached]
    return sorted(originals, key=lambda result: sum(path == mutant.path for path, _ in result.reached), reverse=True)


async def _try(copy: ProjectCopy, path: str, mutant: Mutant, originals: list[SeedResult]) -> Trial:
    if not originals:
        return Trial(path, mutant, None, "no seed executes it")

    copy.write(mutant.path, mutant.applied())
    results = await _simulate(copy, [result.seed for result in originals])
    copy.write(mutant.path, mutant.source)
    if problem := results[-1].problem:
        return Trial(path, mutant, problem[:200])

    is_same = [result.digest for result in results] == [result.digest for result in originals]
    return Trial(path, mutant, None, f"the seeds pass with {'the same' if is_same else 'other'} bytes")


async def _simulate(copy: ProjectCopy, seeds: Iterable[int], budget_s: float = math.inf) -> list[SeedResult]:
    """Run seeds in the copy, and return at least one result. Only the last can have a problem."""
    command = [sys.executable, "-P", "-m", SeedResult.__module__, str(budget_s), *map(str, seeds)]
    reader, writer = os.pipe()  # stays open, because its end stops the seeds
    try:
        done = await trio.run_process(
            command,
            cwd=copy.root,
            env=copy.environment(),
            stdin=reader,
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )
    finally:
        os.close(reader)
        os.close(writer)

    if done.returncode:
        error = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return [SeedResult(0, f"the simulation does not start: {error}")]
    return msgspec.json.Decoder(SeedResult).decode_lines(done.stdout)
