"""Implements the commands that simulate, replay and shrink. ``harness.cli`` declares their options."""

from __future__ import annotations

import math
import os
import random
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import msgspec
import typer

from harness.run.run_folder import NotARunFolder, mark_latest, new_folder
from harness.simulation.cluster.plan import Plan
from harness.simulation.search import replay
from harness.simulation.search.campaign import Campaign, Summary, run_campaign
from harness.simulation.search.counterexample import as_text
from harness.simulation.search.processes import Results, run_plans
from harness.simulation.search.report import write_report
from impl.runtime.output import ERROR, EXIT_INTERRUPTED, EXIT_USAGE, print_error, print_result
from impl.runtime.shutdown import sigterm_as_interrupt
from linearizability.ci_report import CheckResult, write_ci_reports
from linearizability.report.formatting import plural
from linearizability.verdict import EXIT_CODES
from model_checks.cli.common import status_line

DEFAULT_SEEDS = range(1, 61)
"""The default campaign runs these until every required event has occurred."""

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
    out: Path,
    json: bool,
    report: bool,
    shrink_s: float,
    jobs: int | None = None,
    scheduler: str | None = None,
    junit: Path | None = None,
    markdown: Path | None = None,
    original: Path | None = None,
) -> int:
    """Run a campaign, shrink its first failure for up to ``shrink_s``, print the verdict, and return the exit code.
    ``original`` is the saved run that this one repeats, if any."""
    jobs, expected = jobs or usable_cores(), replay.recorded_digest(original) if original else ""
    runner = choose_runner(jobs, scheduler, campaign.state_machine)
    seeds, budget_s = campaign.seeds, campaign.budget_s
    which = f"from {seeds[0]}" if len(seeds) > MAX_SEEDS else f"{seeds[0]}..{seeds[-1]}"
    limit = f" for up to {budget_s:g} s" if budget_s < math.inf else ""
    try:
        folder = new_folder(out, "replay" if original else "simulate", seeds[0])
        mark_latest(folder, everywhere=not original)  # runs/latest stays the campaign, with its other failures
        what = f"seeds {which}{limit}, on {scheduler or plural(jobs, 'job')}"
        ERROR.write_line(f"simulating {'a saved plan' if campaign.plan else what}")
        with sigterm_as_interrupt(), _progress_display() as show:
            summary = run_campaign(campaign, runner, folder, lambda summary: show(_progress(summary)))
            if not summary.interrupted and (campaign.plan or summary.failures):
                plan = campaign.plan or replay.load_plan(Path(summary.failures[0].folder))
                summary.counterexample = replay.explain(plan, folder, jobs, shrink_s, show)
                folder.write_json(folder.verdict, summary)
        if report:
            write_report(folder.path)
    except OSError as error:
        return print_error(f"the campaign cannot be run or recorded: {error}. Check --out and --jobs")
    details = "\n".join(_details(summary, campaign.plan, report=report))
    if original and expected and not shrink_s:
        found = replay.recorded_digest(folder.path) if campaign.plan else summary.digest
        details += f"\n{'run':12}{replay.describe_repetition(original, expected, found, campaign.state_machine)}"
    if original and shrink_s and summary.verdict == "valid":
        details = f"The plan does not fail, so there is nothing to shrink.\n\n{details}"
    result = CheckResult("simulate", summary.verdict, summary.duration_s, summary.replay, summary.reason, details)
    errors = write_ci_reports("telegraft harness simulate", [result], junit=junit, markdown=markdown)
    for message in errors:
        print_error(message)
    text = f"{summary.verdict.upper()}: {summary.headline()}\n\n{details}"
    if json:
        ERROR.write_line(text)
        text = msgspec.json.encode(summary).decode()
    status = EXIT_INTERRUPTED if summary.interrupted else EXIT_CODES[summary.verdict]
    return print_result(text, EXIT_USAGE if errors else status)


def repeat(path: Path, *, out: Path, json: bool, report: bool, shrink_s: float = 0, jobs: int | None = None) -> int:
    """Run a saved plan or campaign again, and return the exit code. Raises ``BadParameter``."""
    try:
        campaign = replay.load_campaign(path, needs_plan=shrink_s > 0)
    except NotARunFolder as error:
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None
    return simulate(campaign, out=out, json=json, report=report, shrink_s=shrink_s, jobs=jobs, original=path)


@contextmanager
def _progress_display() -> Iterator[Callable[[str], None]]:
    """Yield a function that rewrites one line on a terminal, and elsewhere prints a line every few seconds."""
    started = time.monotonic()
    next_line_s = PLAIN_LINE_EVERY_S

    def show(text: str) -> None:
        nonlocal next_line_s
        elapsed_s = time.monotonic() - started
        minutes, seconds = divmod(int(elapsed_s), 60)
        rewrite(line := f"[{minutes}:{seconds:02}] {text}")
        if not sys.stderr.isatty() and elapsed_s >= next_line_s:
            next_line_s = elapsed_s + PLAIN_LINE_EVERY_S
            ERROR.write_line(line)

    with status_line() as rewrite:
        yield show


def _progress(summary: Summary) -> str:
    failed = sum(summary.failures_by_property.values())
    counts = (plural(summary.seeds, "seed"), f"{failed} failed", plural(summary.faults, "fault"), _coverage(summary))
    return ", ".join(filter(None, counts))


def _coverage(summary: Summary) -> str:
    required = len(summary.coverage)
    return f"{sum(map(bool, summary.coverage.values()))} of {required} required events" if required else ""


def _details(summary: Summary, plan: Plan | None, *, report: bool) -> Iterator[str]:
    """Yield the lines below the verdict: the counterexample, the first failure of each property, and the totals."""
    if summary.counterexample:
        yield as_text(summary.counterexample) + "\n"
    is_explained = summary.counterexample and len(summary.failures) == 1
    for name, count in () if is_explained else summary.failures_by_property.items():
        first = next(failure for failure in summary.failures if failure.property == name)
        yield f"{name}: {plural(count, 'seed')}, first {first.seed}"
        yield from (f"  {line}" for line in f"{first.detail}\n{first.traceback}".splitlines())
        yield f"  replay: {first.replay}\n"
    planned = f"{len(plan.faults)} planned faults and actions" if plan else plural(len(summary.faults_by_kind), "kind")
    rows = {
        "seeds": "" if plan else f"{summary.seeds:,} from {summary.first_seed}",
        "faults": f"{summary.faults:,} took effect, of {planned}",
        "operations": f"{summary.operations:,}",
        "time": f"{summary.simulated_s:,.0f} s simulated in {summary.duration_s:,.1f} s ({summary.cpu_s:,.1f} s CPU)",
        "coverage": _coverage(summary),
        "digest": "" if plan else summary.digest,
        "repeat": summary.replay,
        "run folder": summary.run_dir,
        "report": f"{summary.run_dir}/report.html" if report else "",
    }
    if plan and summary.counterexample and summary.counterexample.shrinking:
        rows |= dict.fromkeys(("faults", "operations", "time"), "")  # they describe the plan before shrinking
    yield from (f"{name:12}{text}" for name, text in rows.items() if text)
