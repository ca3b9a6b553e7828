"""Prints the progress, results and errors of the benchmarks."""

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
import typer

from telegraft.harness.bench.framework import BenchmarkError, Figure, InputError, Table, figure_table, summary
from telegraft.impl.runtime.output import EXIT_FAILED, EXIT_USAGE, print_error
lazy from telegraft.harness.bench.load import report, targets
lazy from telegraft.harness.bench.load.generator import Stats
lazy from telegraft.harness.bench.load.results import Load, LoadRun, Report, load_label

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


class ProgressLine:
    """Prints one line per run to stderr. On a terminal, the line is updated during the run."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._is_terminal = sys.stderr.isatty()
        self._updated_s = 0.0

    def update(self, system: str, load: Load, stats: Stats) -> None:
        now_s = time.monotonic()
        if self._is_terminal and now_s >= self._updated_s + PROGRESS_S and stats.over_time:
            self._updated_s = now_s
            at_s, count = stats.over_time[-1]
            elapsed = min(round(at_s), self._seconds)
            p50_ms = stats.times.percentile(0.5) / 1000
            self._print(system, load, f"{elapsed:g} of {self._seconds:g} s, {count / at_s:,.0f}/s, p50 {p50_ms:.1f} ms")

    def finish(self, system: str, run: LoadRun) -> LoadRun:
        """Print the result of a run, and return the run."""
        errors = f", {sum(run.errors.values()):,} errors" if run.errors else ""
        self._print(system, run.step, f"{run.per_s:,.0f}/s, p50 {run.p50_ms:.1f} ms{errors}\n")
        return run

    def _print(self, system: str, load: Load, text: str) -> None:
        erase = "\r\x1b[K" if self._is_terminal else ""
        print(f"{erase}{system}, {load_label(load)}: {text}", end="", file=sys.stderr, flush=True)
