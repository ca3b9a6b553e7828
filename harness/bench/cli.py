"""``telegraft bench``: thin over the modules that measure.

Exit codes: 0 the figures were measured, whether or not they keep their bounds; 2 usage; 1 a measurement broke.
"""

from __future__ import annotations

import enum
import sqlite3
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from harness.bench import load_cli
from impl.cli.options import JsonOption
from impl.cli.plain_help import PlainGroup
from impl.runtime.output import EXIT_FAILED, EXIT_USAGE
from impl.runtime.shutdown import ended_in_order

if TYPE_CHECKING:  # ``--help`` does without the modules that measure
    from harness.bench.figures import Figure

MAX_TRIALS = 1000


class CheckPart(enum.StrEnum):
    """The parts of ``telegraft bench check``."""

    RECORDED = "recorded"
    GROWTH = "growth"
    REASONS = "reasons"
    FOLLOW = "follow"
    READING = "reading"
    POLYLIN = "polylin"


bench_app = typer.Typer(
    cls=PlainGroup, help="Measure, and say beside each figure which bound it has to keep.", no_args_is_help=True
)


@bench_app.callback()
def bench(context: typer.Context) -> None:
    """At SIGTERM, too, each of these commands ends what it has started, and removes its files."""
    context.with_resource(ended_in_order())


bench_app.command("load")(load_cli.load_command)
bench_app.command("compare")(load_cli.compare_command)
bench_app.command("peers")(load_cli.peers_command)


def register(app: typer.Typer) -> None:
    """Add ``bench`` to the ``telegraft`` command."""
    app.add_typer(bench_app, name="bench")


def told(line: str) -> None:
    """Say on standard error what is being measured."""
    typer.echo(line, err=True)


def show(figures: Sequence[Figure], as_json: bool, more: dict[str, Any]) -> None:
    """The figures as a table, or, with ``more`` keys, as one JSON object."""
    from rich.console import Console

    from harness.bench.figures import judged, shown

    if as_json:
        answer = {"figures": [figure.record() for figure in figures], "summary": judged(figures), **more}
        sys.stdout.write(msgspec.json.encode(answer).decode() + "\n")
    else:
        Console().print(shown(figures), highlight=False)


@bench_app.command("core")
def core_command(
    json: JsonOption = False,
    quick: Annotated[bool, typer.Option("--quick", help="Fewer runs, smaller files: a look, not a result.")] = False,
    trials: Annotated[
        int | None,
        typer.Option("--trials", min=0, max=MAX_TRIALS, help="Failovers; 0 for none. Default 50, 5 with --quick."),
    ] = None,
    directory: Annotated[
        Path | None,
        typer.Option("--directory", help="Where files are written and removed again: the disk that is measured."),
    ] = None,
) -> None:
    """Raft, log, recovery, snapshots and failover: medians, each beside its bound if it has one."""
    from harness.bench import core_figures
    from harness.bench.failover_bench import QUICK_TRIALS, TRIALS, NoFailover
    from harness.cluster.node import NodeFailed
    from impl.node.state_machine import SnapshotAbandoned
    from impl.runtime.checksum import HOW_TO_BE_FAST, slowness
    from impl.storage.errors import StorageError

    if problem := slowness():
        told(f"telegraft: {problem}, and so are all figures that have to do with the log: {HOW_TO_BE_FAST}.")
    if trials is None:
        trials = QUICK_TRIALS if quick else TRIALS
    if directory is not None and not directory.is_dir():
        raise typer.BadParameter(f"{directory} is not a folder: name one that exists", param_hint="--directory")
    with tempfile.TemporaryDirectory(prefix="telegraft-bench-", dir=directory) as folder:
        try:
            figures = list(core_figures.core(quick=quick, told=told))
            figures += core_figures.traces(Path(folder), quick=quick, told=told)
            figures += core_figures.storage(Path(folder), quick=quick, told=told)
            figures += core_figures.snapshots(Path(folder), quick=quick, told=told)
            if trials:
                figures += core_figures.failover(Path(folder), trials, told=told)
        except (NoFailover, NodeFailed, SnapshotAbandoned, StorageError, sqlite3.Error, OSError) as error:
            typer.echo(f"telegraft: {error}", err=True)
            raise typer.Exit(EXIT_FAILED) from None
    show(figures, json, {"quick": quick})


@bench_app.command("model")
def model_command(
    json: JsonOption = False,
    quick: Annotated[bool, typer.Option("--quick", help="A small model, once: a look, not a result.")] = False,
    tlc: Annotated[Path | None, typer.Option("--tlc", help="tla2tools.jar, to compare with.")] = None,
    raft_tla: Annotated[Path | None, typer.Option("--raft-tla", help="raft.tla, as published.")] = None,
    workers: Annotated[int, typer.Option("--workers", min=1, help="Processes of each.")] = 2,
    runs: Annotated[int, typer.Option("--runs", min=1, help="Of each; medians are compared.")] = 3,
) -> None:
    """The explorer on raft.tla, beside TLC if it is given: medians, and memory for each state."""
    from harness.bench import model_bench
    from harness.bench.tlc import MISSING, NotRaftTla, TlcFailed, model_of

    for file, name in ((tlc, "--tlc"), (raft_tla, "--raft-tla")):
        if file is not None and not file.is_file():
            raise typer.BadParameter(f"{file} is not a file.\n{MISSING}", param_hint=name)
    if tlc is None or raft_tla is None:
        told(MISSING)
    try:
        model = model_of(raft_tla.read_text(encoding="utf-8")) if raft_tla is not None else None
    except (NotRaftTla, UnicodeDecodeError) as error:
        raise typer.BadParameter(f"{raft_tla}: {error}\n{MISSING}", param_hint="--raft-tla") from None
    try:
        figures = model_bench.compared(tlc, model, quick=quick, told=told, workers=workers, runs=runs)
    except (TlcFailed, model_bench.Disagreement, model_bench.ExplorerFailed, OSError) as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(EXIT_FAILED) from None
    show(figures, json, {"quick": quick, "compared_with_tlc": tlc is not None and raft_tla is not None})


@bench_app.command("check")
def check_command(
    json: JsonOption = False,
    quick: Annotated[bool, typer.Option("--quick", help="Fewer histories, once: a look, not a result.")] = False,
    porcupine: Annotated[Path | None, typer.Option("--porcupine", help="A checkout of Porcupine.")] = None,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=MAX_TRIALS, help="Of each; medians are compared.")] = 5,
    only: Annotated[
        CheckPart | None,
        typer.Option(
            "--only",
            help="One part: recorded histories, growth with the length, the cost of reasons, how soon --follow ends, "
            "reading EDN, collections beside PolyLin.",
        ),
    ] = None,
    plot: Annotated[Path | None, typer.Option("--plot", help="Draw the growth into this SVG file.")] = None,
    polylin: Annotated[Path | None, typer.Option("--polylin", help="The program of PolyLin, built.")] = None,
) -> None:
    """The checker on recorded histories, beside Porcupine if a checkout is given; how it grows; what a reason costs;
    and how soon it stops when it follows a history."""
    from harness.bench import check_bench, following, growth, growth_plot, reading, reasons
    from harness.bench import polylin as beside_polylin
    from harness.bench.porcupine import MISSING, PorcupineFailed
    from linearizability import HistoryError

    if porcupine is not None and not porcupine.is_dir():
        raise typer.BadParameter(f"{porcupine} is not a folder.\n{MISSING}", param_hint="--porcupine")
    parts = set(CheckPart) if only is None else {only}
    if plot is not None and CheckPart.GROWTH not in parts:
        raise typer.BadParameter(f"there is no growth to draw: leave out --only {only}", param_hint="--plot")
    is_needed = only is CheckPart.POLYLIN or polylin is not None
    if is_needed and (polylin is None or not polylin.is_file()):
        raise typer.BadParameter(f"there is no such program.\n{beside_polylin.MISSING}", param_hint="--polylin")
    if plot is not None and not plot.resolve().parent.is_dir():
        raise typer.BadParameter(f"{plot.parent} is not a folder: name a file in one that is", param_hint="--plot")
    chosen: list[check_bench.Corpus] = []
    if CheckPart.RECORDED in parts:
        if porcupine is None:
            told(MISSING)
        try:
            chosen = check_bench.corpora(check_bench.folder_of(porcupine), quick=quick)
        except check_bench.NoHistories as error:
            typer.echo(f"telegraft: {error}\nGrowth needs none: --only growth", err=True)
            raise typer.Exit(EXIT_USAGE) from None
        except HistoryError as error:
            typer.echo(f"telegraft: {error}", err=True)
            raise typer.Exit(EXIT_USAGE) from None
    rows: list[check_bench.Row] = []
    grown: list[growth.Row] = []
    further: list[Figure] = []
    few = 1 if quick else min(rounds, growth.ROUNDS)
    try:
        if chosen:
            rows = check_bench.measured(chosen, porcupine, rounds=1 if quick else rounds, told=told)
        if CheckPart.GROWTH in parts:
            cases = growth.QUICK if quick else growth.CASES
            grown = growth.measured(cases, rounds=few, told=told)
        if CheckPart.REASONS in parts:
            further += reasons.measured(quick=quick, rounds=1 if quick else rounds, told=told)
            with suppress(check_bench.NoHistories):
                recorded = chosen or check_bench.corpora(check_bench.folder_of(porcupine), quick=quick)
                further += reasons.of_recorded(recorded, rounds=few, told=told)
        if CheckPart.FOLLOW in parts:
            further += following.measured(quick=quick, rounds=few, told=told)
        if CheckPart.READING in parts:
            further += reading.measured(quick=quick, rounds=few, told=told)
        if CheckPart.POLYLIN in parts and polylin is not None:
            further += beside_polylin.measured(polylin, quick=quick, rounds=few, told=told)
        if plot is not None:
            plot.write_text(growth_plot.drawn(grown), encoding="utf-8")
    except (PorcupineFailed, check_bench.Disagreement, growth.MeasurementFailed, HistoryError, OSError) as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(EXIT_FAILED) from None
    figures = [*check_bench.figures_of(rows), *growth.figures_of(grown), *further]
    more = {
        "rows": [row.record() for row in rows],
        "growth": [row.record() for row in grown],
        "quick": quick,
        "compared_with_porcupine": porcupine is not None,
    }
    show(figures, json, more)
