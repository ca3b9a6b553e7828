"""Implements ``telegraft harness simulate``: its seeds, progress and output. ``harness.cli`` declares the options."""

from __future__ import annotations

import math
import os
import random
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import msgspec
import typer

from harness.run.run_folder import mark_latest, new_folder
from harness.simulation.cluster.plan import Plan
from harness.simulation.search.campaign import Campaign, Summary, counted, run_campaign
from harness.simulation.search.processes import Results, run_plans
from impl.runtime.output import ERROR, EXIT_INTERRUPTED, EXIT_USAGE, print_error, print_result
from impl.runtime.shutdown import sigterm_as_interrupt
from linearizability.ci_report import CheckResult, write_ci_reports
from linearizability.verdict import EXIT_CODES
from model_checks.cli.common import status_line

DEFAULT_SEEDS = range(1, 61)
"""Together, these seeds reach every required event."""

DEFAULT_BUDGET_S = 45.0
"""Keeps the default campaign under a minute on a slow machine."""

SEED_LIMIT = 1 << 32
MAX_SEEDS = 100_000_000
MAX_MINUTES = 30 * 24 * 60

PLAIN_LINE_EVERY_S = 5.0
"""Interval between progress lines when standard error is not a terminal."""


def choose_seeds(seeds: str | None, minutes: float | None) -> tuple[range, float]:
    """Return the seeds and the time budget in seconds for ``--seeds`` and ``--minutes``. Raises ``BadParameter``."""
    if seeds is not None and minutes is not None:
        raise typer.BadParameter("--seeds and --minutes cannot be combined; give one of them", param_hint="--minutes")
    if minutes is not None:
        if not 0 < minutes <= MAX_MINUTES:
            raise typer.BadParameter(f"expected more than 0 and at most {MAX_MINUTES}", param_hint="--minutes")
        return range(random.SystemRandom().randrange(SEED_LIMIT // 2), SEED_LIMIT), minutes * 60
    if seeds is None:
        return DEFAULT_SEEDS, DEFAULT_BUDGET_S
    if not (match := re.fullmatch(r"([0-9]{1,99})(?:\.\.([0-9]{1,99}))?", seeds)):
        raise typer.BadParameter(f"expected a seed or a range such as 1..100, not {seeds!r}", param_hint="--seeds")
    first, last = int(match[1]), int(match[2] or match[1])
    if last < first:
        raise typer.BadParameter(f"{seeds} is reversed; did you mean {last}..{first}?", param_hint="--seeds")
    if last >= SEED_LIMIT:
        raise typer.BadParameter(f"the largest seed is {SEED_LIMIT - 1}", param_hint="--seeds")
    if last - first >= MAX_SEEDS:
        message = f"{seeds} has more than {MAX_SEEDS:,} seeds; use --minutes for a long campaign"
        raise typer.BadParameter(message, param_hint="--seeds")
    return range(first, last + 1), math.inf


def usable_cores() -> int:
    """Return the number of cores on which this process may run."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def choose_runner(jobs: int, scheduler: str | None, state_machine: str) -> Callable[[Iterable[Plan]], Results]:
    """Return the function that runs plans, on this machine or on a Dask cluster. Raises ``BadParameter``."""
    if scheduler is None:
        return partial(run_plans, jobs=jobs)
    if not re.fullmatch(r"(\w+://)?[^\s/]+:[0-9]{1,5}", scheduler):
        message = f"expected an address such as tcp://127.0.0.1:8786, not {scheduler!r}"
        raise typer.BadParameter(message, param_hint="--scheduler")
    if find_spec("distributed") is None:
        message = "this needs Dask, an optional package, here and on every worker: pip install distributed"
        raise typer.BadParameter(message, param_hint="--scheduler")
    from harness.simulation.search.dask_cluster import run_plans_on_cluster

    return partial(run_plans_on_cluster, address=scheduler, state_machine=state_machine)


def simulate(
    campaign: Campaign,
    *,
    jobs: int | None,
    scheduler: str | None,
    out: Path,
    json: bool,
    junit: Path | None,
    markdown: Path | None,
    report: bool,
    shrink: bool,
) -> int:
    """Run a campaign, print its verdict, and return the exit code."""
    jobs = jobs or usable_cores()
    runner = choose_runner(jobs, scheduler, campaign.state_machine)
    seeds, budget_s = campaign.seeds, campaign.budget_s
    which = f"from {seeds[0]}" if len(seeds) > MAX_SEEDS else f"{seeds[0]}..{seeds[-1]}"
    limit = f" for up to {budget_s:g} s" if budget_s < math.inf else ""
    try:
        folder = new_folder(out, "simulate", seeds[0])
        mark_latest(folder)
        ERROR.write_line(f"simulating seeds {which}{limit}, on {scheduler or counted(jobs, 'job')}")
        with sigterm_as_interrupt(), _progress_display() as show:
            summary = run_campaign(campaign, runner, folder, show)
    except OSError as error:
        return print_error(f"the campaign cannot be run or recorded: {error}. Check --out and --jobs")
    details = "\n".join(_details(summary))
    result = CheckResult("simulate", summary.verdict, summary.duration_s, summary.replay, summary.reason, details)
    errors = write_ci_reports("telegraft harness simulate", [result], junit=junit, markdown=markdown)
    for message in errors:
        print_error(message)
    text = f"{summary.verdict.upper()}: {summary.reason}\n\n{details}"
    if json:
        ERROR.write_line(text)
        text = msgspec.json.encode(summary).decode()
    status = EXIT_INTERRUPTED if summary.interrupted else EXIT_CODES[summary.verdict]
    return print_result(text, EXIT_USAGE if errors else status)


@contextmanager
def _progress_display() -> Iterator[Callable[[Summary], None]]:
    """Yield a function that rewrites one line on a terminal, and elsewhere prints a line every few seconds."""
    next_line_s = PLAIN_LINE_EVERY_S

    def show(summary: Summary) -> None:
        nonlocal next_line_s
        minutes, seconds = divmod(int(summary.duration_s), 60)
        text = (
            f"[{minutes}:{seconds:02}] {counted(summary.seeds, 'seed')}, {sum(summary.failures_by_property.values())} "
            f"failed, {counted(summary.faults, 'fault')}, {_coverage(summary)}"
        )
        rewrite(text)
        if not sys.stderr.isatty() and summary.duration_s >= next_line_s:
            next_line_s = summary.duration_s + PLAIN_LINE_EVERY_S
            ERROR.write_line(text)

    with status_line() as rewrite:
        yield show


def _coverage(summary: Summary) -> str:
    return f"{sum(map(bool, summary.coverage.values()))} of {len(summary.coverage)} required events"


def _details(summary: Summary) -> Iterator[str]:
    """Yield the lines below the verdict: the first failure of each property, then the totals."""
    for name, count in summary.failures_by_property.items():
        first = next(failure for failure in summary.failures if failure.property == name)
        yield f"{name}: {counted(count, 'seed')}, first {first.seed}"
        yield from (f"  {line}" for line in f"{first.detail}\n{first.traceback}".splitlines())
        yield f"  replay: {first.replay}\n"
    rows = {
        "seeds": f"{summary.seeds:,} from {summary.first_seed}",
        "faults": f"{summary.faults:,} of {counted(len(summary.faults_by_kind), 'kind')}",
        "operations": f"{summary.operations:,}",
        "time": f"{summary.simulated_s:,.0f} s simulated in {summary.duration_s:,.1f} s ({summary.cpu_s:,.1f} s CPU)",
        "coverage": _coverage(summary),
        "digest": summary.digest,
        "repeat": summary.replay,
        "run folder": summary.run_dir,
    }
    yield from (f"{name:12}{text}" for name, text in rows.items())
