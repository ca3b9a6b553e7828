"""Defines ``telegraft verify``, which runs the checks that the code conforms to the specification."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from harness.options import RUNS, Junit, Markdown, Out
from impl.cli.options import JsonOption


def verify(
    full: Annotated[
        bool, typer.Option("--full", help="Check every model profile, and clusters of 4 and 5 nodes too.")
    ] = False,
    seed: Annotated[int, typer.Option(min=0, help="The seed of the fault run and of the random campaigns.")] = 1,
    jobs: Annotated[int, typer.Option(min=1, help="Checks to run in parallel.", show_default="all cores")] = (
        os.cpu_count() or 1
    ),
    out: Out = RUNS,
    json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Check that the code conforms to the specification. Exit code: 0 valid, 1 invalid, 3 unknown."""
    import trio

    from harness.verify.checks import stages
    from harness.verify.results import Results
    from harness.verify.runner import Check

    try:
        results = Results("telegraft verify", out / "verify", junit=junit, markdown=markdown)
    except OSError as error:
        raise typer.BadParameter(f"{out} cannot be written: {error.strerror}", param_hint="--out") from None
    plan = stages(full=full, seed=seed, folder=results.folder)
    for stage in plan:
        for check in stage:
            results.expect(check)

    async def run_queue(checks: list[Check]) -> None:
        while checks:
            await results.run(checks.pop(0))

    async def run_stages() -> None:
        for stage in plan:
            async with trio.open_nursery() as nursery:
                for _ in range(min(jobs, len(stage))):
                    nursery.start_soon(run_queue, stage)

    results.progress(f"running {len(results.checks)} checks on the code in {Path(__file__).parents[2]}")
    results.collect(run_stages)
    raise typer.Exit(results.report(as_json=json))
