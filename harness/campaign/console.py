"""The options, progress display and output that the commands for simulated and real campaigns share."""

import math
import os
import random
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import typer

from linearizability.shared_output.ci_report import CheckResult, write_ci_reports
from linearizability.shared_output.closing_lines import closing_lines
from linearizability.shared_output.formatting import plural
from linearizability.shared_output.progress import StatusLine
from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.harness.campaign.campaign_verdict import BaseSummary, seed_name
from telegraft.harness.campaign.processes import Jobs, Notice, Results, Runner
from telegraft.impl.runtime.extras import missing_extra
from telegraft.impl.runtime.output import (
    ERROR,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    print_error,
    print_result,
    without_ci_commands,
)
lazy from telegraft.harness.campaign.dask_cluster import run_plans_on_cluster

SEED_LIMIT = 1 << 32
MAX_SEEDS = 100_000_000
MAX_MINUTES = 30 * 24 * 60

REPEAT_S = 20.0


def choose_seeds(seeds: str | None, minutes: float | None) -> tuple[range, float]:
    """Return the seeds and the time budget in seconds for ``--seeds`` and ``--minutes``. Raises ``BadParameter``."""
    if seeds is not None and minutes is not None:
        raise typer.BadParameter("--seeds and --minutes cannot be combined; give one of them", param_hint="--minutes")
    if minutes is not None:
        if not 0 < minutes <= MAX_MINUTES:
            raise typer.BadParameter(f"expected more than 0 and at most {MAX_MINUTES}", param_hint="--minutes")
        return range(random.SystemRandom().randrange(SEED_LIMIT // 2), SEED_LIMIT), minutes * 60
    if not (match := re.fullmatch(r"([0-9]{1,99})(?:\.\.([0-9]{1,99}))?", seeds or "")):
        raise typer.BadParameter(f"expected a seed or a range such as 1..100, not {seeds!r}", param_hint="--seeds")
    first = int(match[1])
    last = int(match[2] or match[1])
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
    return os.process_cpu_count() or 1


def choose_runner[P, R](
    local: Callable[..., Results[P, R]], jobs: Jobs, scheduler: str | None, program: str, **options: Any
) -> Runner[P, R]:
    """Return the function that runs plans with ``local``, here or on a Dask cluster. Raises ``BadParameter``."""
    if scheduler is None:
        return partial(local, jobs=jobs)
    if not re.fullmatch(r"(\w+://)?[^\s/]+:[0-9]{1,5}", scheduler):
        message = f"expected an address such as tcp://127.0.0.1:8786, not {scheduler!r}"
        raise typer.BadParameter(message, param_hint="--scheduler")
    if missing := missing_extra("dask", "distributed"):
        message = f"this needs Dask, here and on every worker, but {missing}"
        raise typer.BadParameter(message, param_hint="--scheduler")
    return partial(run_plans_on_cluster, address=scheduler, local=partial(local, jobs=1), program=program, **options)


def describe_seeds(seeds: range, budget_s: float, jobs: int, scheduler: str | None) -> str:
    which = f"from {seeds[0]}" if len(seeds) > MAX_SEEDS else f"{seeds[0]}..{seeds[-1]}"
    limit = f" for up to {budget_s:g} s" if budget_s < math.inf else ""
    return f"seeds {which}{limit}, on {scheduler or plural(jobs, 'job')}"


class ProgressDisplay(StatusLine):
    """A status line that begins with the elapsed time. It prints notices above itself, and keeps them."""

    def __init__(self) -> None:
        super().__init__(log=ERROR.write_line)
        self.notices: list[Notice] = []
        self._started_s = self._shown_s = time.monotonic()
        self._text = "no run has ended yet"

    def show(self, text: str) -> None:
        self._text = text
        if self.is_due():
            self._shown_s = time.monotonic()
            minutes, seconds = divmod(int(self._shown_s - self._started_s), 60)
            super().show(f"[{minutes}:{seconds:02}] {text}")

    def repeat(self) -> None:
        """Show the last text with the current time. A log gets it only after ``REPEAT_S``."""
        if self.terminal is not None or time.monotonic() - self._shown_s >= REPEAT_S:
            self.show(self._text)

    def notify(self, notice: Notice) -> None:
        """Print the notice if it is the first of its subject."""
        if all(notice.subject != earlier.subject for earlier in self.notices):
            self.notices.append(notice)
            self.erase()
            ERROR.write_line(notice.text)


def progress(summary: BaseSummary, more: str) -> str:
    counts = (plural(summary.seeds, "seed"), f"{summary.failed} failed", summary.describe_survived(), more)
    return ", ".join(filter(None, counts))


def failure_lines(summary: BaseSummary) -> Iterator[str]:
    """Describe the first failure of each property, unless the counterexample shows the only one."""
    is_explained = summary.counterexample and len(summary.failures) == 1
    for name, count in () if is_explained else summary.failures_by_property.items():
        first = next(failure for failure in summary.failures if failure.property == name)
        yield f"{name}: {plural(count, 'seed')}, first {seed_name(first.seed, first.variant)}"
        yield from (f"  {line}" for line in f"{first.detail}\n{first.traceback}".splitlines())
        yield f"  replay: {first.replay}\n"


def total_lines(summary: BaseSummary, rows: Mapping[str, str], *, report: bool) -> Iterator[str]:
    """Yield the rows that are not empty, and then how to repeat the campaign and where its files are."""
    page = f"{summary.run_dir}/report.html" if report else ""
    return labeled({**rows, "repeat": summary.replay, "run folder": summary.run_dir, "report": page})


def labeled(rows: Mapping[str, str]) -> Iterator[str]:
    return (f"{name:12}{text}" for name, text in rows.items() if text)


def conclude(
    command: str,
    name: str,
    summary: BaseSummary,
    notes: Sequence[str],
    details: str,
    *,
    json: bool,
    junit: Path | None,
    markdown: Path | None,
) -> int:
    """Write the CI reports of ``telegraft harness COMMAND``, print the verdict, and return the exit code.

    ``name`` is that of the check in those reports. ``notes`` follow the verdict directly: the warnings, the line on
    what was checked, and the next step.
    """
    if summary.interrupted and summary.failures:  # the reason is the failure
        notes = ["warning: the campaign was interrupted", *notes]
    body = "\n".join([*notes, "", details])
    result = CheckResult(name or command, summary.verdict, summary.duration_s, summary.replay, summary.reason, body)
    errors = write_ci_reports(f"telegraft harness {command}", [result], junit=junit, markdown=markdown)
    for message in errors:
        print_error(message)
    page = Path(summary.run_dir, "report.html")
    report = page if page.exists() else page.with_name("verdict.json")
    first, *explanation = summary.headline()
    verdict = f"{summary.verdict.upper()}: {first}"
    text = "\n".join([verdict, *explanation, body])
    text = "\n".join([text, *closing_lines(text, verdict, report=report)])
    if json:
        ERROR.write_line(text)
        text = msgspec.json.encode(summary).decode()
    status = EXIT_INTERRUPTED if summary.interrupted else EXIT_CODES[summary.verdict]
    printed = print_result(without_ci_commands(text), EXIT_USAGE if errors else status)
    return status if summary.verdict is Verdict.INVALID else printed
