"""The options that several commands share, with their defaults and validation."""

import difflib
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.params.base import MAX_DURATION_S, MIN_DURATION_S
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED

SEEDS = 1_000_000
"""Upper bound of randomly chosen seeds, which keeps them easy to type."""

SHRINK_S = 90
"""The default time limit for shrinking a simulated failure."""

REAL_SHRINK_S = 300
"""The default time limit for shrinking the violation of a real run."""

Out = Annotated[Path, typer.Option("--out", metavar="DIR", help="The parent folder of run folders.")]
Seed = Annotated[int | None, typer.Option("--seed", min=0, help="Seed of the fault schedule; random by default.")]
Bug = Annotated[str, typer.Option("--bug", help=f"Run nodes with an injected bug: {', '.join(DEMONSTRATED)}.")]
Duration = Annotated[
    float,
    typer.Option(
        "--duration",
        metavar="SECONDS",
        min=MIN_DURATION_S,
        max=MAX_DURATION_S,
        help="Seconds of workload and faults; longer if the machine is busy.",
    ),
]
Trace = Annotated[
    bool, typer.Option("--trace", help="Record the nodes' steps in traces/, for `telegraft model trace`.")
]
NoReport = Annotated[bool, typer.Option("--no-report", help="Do not write report.html.")]
StateMachine = Annotated[
    Path | None,
    typer.Option("--state-machine", exists=True, dir_okay=False, help="A program for the nodes to replicate."),
]
Jobs = Annotated[
    int | None,
    typer.Option("--jobs", min=1, max=512, help="Runs to execute in parallel.", show_default="enough for all cores"),
]
Minutes = Annotated[
    float | None, typer.Option("--minutes", metavar="MINUTES", help="Run fresh seeds for this long instead.")
]
Scheduler = Annotated[
    str | None, typer.Option("--scheduler", metavar="ADDRESS", help="Run the seeds on this Dask cluster.")
]
KeepGoing = Annotated[bool, typer.Option("--keep-going", help="Do not stop at the first failure.")]
NoShrink = Annotated[bool, typer.Option("--no-shrink", help="Do not minimize the first failure.")]
Code = Annotated[
    Path | None,
    typer.Option(
        "--code",
        exists=True,
        metavar="PATH",
        help="The checkout with the run's service, plug-in or adapter, or that file.",
        show_default="the current checkout",
    ),
]


def choose_seed(seed: int | None) -> int:
    """Return the given seed, or a random one."""
    return random.SystemRandom().randrange(SEEDS) if seed is None else seed


def validate_bug(bug: str, known: Mapping[str, str] = DEMONSTRATED) -> str:
    """Return ``bug`` if it is empty or among the ``known`` names and effects; otherwise raise ``BadParameter``."""
    if bug and bug not in known:
        near = difflib.get_close_matches(bug, known, n=1)
        hint = f"did you mean {near[0]}? " if near else ""
        listed = "".join(f"\n  {name}: {what}" for name, what in known.items())
        raise typer.BadParameter(f"unknown bug {bug!r}; {hint}expected one of:{listed}", param_hint="--bug")
    return bug
