"""Prints the progress, results and errors of the benchmarks."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
import typer

from linearizability.shared_output.progress import StatusLine
from telegraft.harness.bench.framework import BenchmarkError, Figure, InputError, Table, figure_table, summary
from telegraft.impl.runtime.output import EXIT_FAILED, EXIT_USAGE, print_error
lazy from telegraft.harness.bench.load import report, runner, targets
lazy from telegraft.harness.bench.load.generator import Stats
lazy from telegraft.harness.bench.load.results import Load, LoadRun, Report, load_label
lazy from telegraft.harness.bench.load.systems import System

PROGRESS_S = 0.5


def log(line: str) -> None:
    typer.echo(line, err=True)


@contextmanager
def exit_on_error(*errors: type[Exception], code: int = EXIT_FAILED) -> Iterator[None]:
    """If the block raises ``BenchmarkError``, ``OSError`` or one of ``errors``, print the error and exit. The exit code
    is 2 for an ``InputError``, and ``code`` otherwise."""
    expected: tuple[type[Exception], ...] = (BenchmarkError, OSError, *errors)
    try:
        yield
    except expected as error:
        print_error(error)
        raise typer.Exit(EXIT_USAGE if isinstance(error, InputError) else code) from None


def show(table: Table, as_json: bool, document: object) -> None:
    """Print ``document`` as JSON if ``as_json`` is set, and ``table`` otherwise."""
    if as_json:
        sys.stdout.write(msgspec.json.encode(document).decode() + "\n")
    else:
        table.print()


def figures_document(figures: Sequence[Figure], **more: Any) -> dict[str, Any]:
    return {"figures": [figure.to_json() for figure in figures], "summary": summary(figures), **more}


def show_figures(figures: Sequence[Figure], as_json: bool, **more: Any) -> None:
    show(figure_table(figures), as_json, figures_document(figures, **more))


def show_loads(measured: Report, as_json: bool, fields: dict[str, Any]) -> None:
    """Print the medians of all systems, or else ``fields`` as JSON, and the comparisons with their targets."""
    figures = targets.figures(measured.systems)
    if as_json:
        show_figures(figures, as_json, **fields)
        return
    for table in report.results_tables(measured):
        table.print()
    if figures:
        typer.echo()
        figure_table(figures).print()


def run_with_progress(
    systems: Sequence[System], loads: Sequence[Load], seconds: float, warm_up_s: float, rounds: int
) -> list[tuple[str, LoadRun]]:
    """Return the runs of ``run_loads``. Show each on a status line while it lasts, and then print its result."""

    def update(system: str, load: Load, stats: Stats) -> None:
        if line.is_due():  # a percentile takes time from the load generator
            at_s, count = stats.over_time[-1]
            figures = f"{count / at_s:,.0f}/s, p50 {stats.times.percentile(0.5) / 1000:.1f} ms"
            line.show(f"{system}, {load_label(load)}: {min(round(at_s), seconds):g} of {seconds:g} s, {figures}")

    turns = []
    runs = runner.run_loads(systems, loads, seconds=seconds, warm_up_s=warm_up_s, rounds=rounds, progress=update)
    with StatusLine(PROGRESS_S) as line:
        for system, run in runs:
            errors = f", {sum(run.errors.values()):,} errors" if run.errors else ""
            line.erase()
            log(f"{system}, {load_label(run.step)}: {run.per_s:,.0f}/s, p50 {run.p50_ms:.1f} ms{errors}")
            turns.append((system, run))
    return turns
