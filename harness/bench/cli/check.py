"""``telegraft bench check``: measures the history checker."""

import enum
import os
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.bench.cli.options import MAX_TRIALS, Baseline, Quick, require_baseline, require_folder
from telegraft.harness.bench.cli.output import exit_on_error, log, show_figures
from telegraft.harness.bench.framework import Figure, InputError
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import EXIT_USAGE, print_warning
lazy from linearizability import HistoryError
lazy from telegraft.harness.bench.checker import (
    lost_replies,
    models,
    parsing,
    polylin,
    porcupine,
    scaling,
    transactions,
    violation_latency,
    whole_command,
)


class CheckPart(enum.StrEnum):
    """The benchmarks that ``telegraft bench check`` can run."""

    COMMAND = "command"
    RECORDED = "recorded"
    GROWTH = "growth"
    MODELS = "models"
    LOST = "lost"
    ISOLATION = "isolation"
    REASONS = "reasons"
    FOLLOW = "follow"
    READING = "reading"
    POLYLIN = "polylin"


def check_command(
    json: JsonOption = False,
    quick: Quick = False,
    checkout: Annotated[
        Path | None,
        typer.Option(
            "--porcupine",
            metavar="DIR",
            help="Checkout of Porcupine, for its test data. To compare, add --porcupine-program.",
        ),
    ] = None,
    porcupine_program: Annotated[
        Path | None, typer.Option("--porcupine-program", help="Executable that calls Porcupine, to compare with.")
    ] = None,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=MAX_TRIALS, help="Repetitions; medians are shown.")] = 5,
    only: Annotated[
        CheckPart | None,
        typer.Option("--only", metavar="PART", help="Run only this part."),
    ] = None,
    plot: Annotated[Path | None, typer.Option("--plot", help="Plot the growth to this SVG file.")] = None,
    polylin_program: Annotated[
        Path | None, typer.Option("--polylin", help="PolyLin executable to compare with.")
    ] = None,
    baseline: Baseline = None,
) -> None:
    """Benchmark the linearizability checker, optionally against Porcupine and PolyLin.

    You supply the programs to compare with. `telegraft manual reference/benchmarks` says what they must read and print.

    Parts:
        command    Whole processes: 100,000 operations, the etcd logs, a small file, and the memory for a set.
        recorded   Only the search, on Porcupine's test data. The verdicts must agree.
        growth     Time and memory against the length of generated histories.
        models     Each built-in model with lost replies and a wrong reply, against its floor: a history with neither.
        lost       The share of histories with lost replies that are decided in 2 s, for two models of one's own.
        isolation  Time and memory for transactions on registers, against the same ones on lists.
        reasons    The time that explaining a violation adds to the check.
        follow     The delay until `telegraft check --follow` reports a violation.
        reading    The time to parse history files.
        polylin    Queues, stacks, priority queues and sets, against PolyLin.

    Examples:
        telegraft bench check --only command --porcupine-program ./porcupine-check
        telegraft bench check --only growth --plot growth.svg
        telegraft bench check --only models --rounds 1
        telegraft bench check --only command --baseline old/bin/telegraft
        telegraft bench check --only polylin --polylin ./polylin
    """
    require_folder(checkout, "--porcupine", f"It supplies only the test data. {porcupine.PROGRAM_HINT}")
    require_program(porcupine_program, "--porcupine-program", porcupine.PROGRAM_HINT)
    require_program(polylin_program, "--polylin", polylin.PROGRAM_HINT)

    parts = set(CheckPart) if only is None else {only}
    if plot is not None and CheckPart.GROWTH not in parts:
        message = f"--only {only} does not measure growth, so there is nothing to plot"
        raise typer.BadParameter(message, param_hint="--plot")
    can_use_porcupine = bool(parts & {CheckPart.COMMAND, CheckPart.RECORDED})
    if porcupine_program is not None and not can_use_porcupine:
        raise typer.BadParameter(f"--only {only} does not compare with Porcupine", param_hint="--porcupine-program")
    if only is CheckPart.POLYLIN and polylin_program is None:
        raise typer.BadParameter(f"no program was given.\n{polylin.PROGRAM_HINT}", param_hint="--polylin")
    require_folder(plot and plot.parent, "--plot")
    if baseline is not None and CheckPart.COMMAND not in parts:
        raise typer.BadParameter(f"--only {only} does not compare with a baseline", param_hint="--baseline")
    require_baseline(baseline)

    rounds = 1 if quick else rounds
    slow_rounds = min(rounds, scaling.ROUNDS)
    corpora: list[porcupine.Corpus] = []
    if porcupine_program is None and checkout is not None:
        print_warning(f"--porcupine supplies only the test data, and compiles nothing.\n{porcupine.PROGRAM_HINT}")
    elif porcupine_program is None and can_use_porcupine:
        log(porcupine.PROGRAM_HINT)
    if parts & {CheckPart.COMMAND, CheckPart.RECORDED, CheckPart.REASONS}:
        tolerated = () if CheckPart.RECORDED in parts else (InputError,)  # the others also generate histories
        with exit_on_error(HistoryError, code=EXIT_USAGE), suppress(*tolerated):
            folder = porcupine.find_corpora(checkout)
            log(f"reading the recorded histories in {folder}")
            corpora = porcupine.read_corpora(folder, quick=quick)

    figures: list[Figure] = []
    with exit_on_error(HistoryError):
        if CheckPart.COMMAND in parts:
            figures += whole_command.figures(corpora, porcupine_program, baseline, quick=quick, rounds=rounds, log=log)
        rows = []
        if CheckPart.RECORDED in parts:
            rows = porcupine.measure(corpora, porcupine_program, rounds=rounds, log=log)
        cases = scaling.QUICK if quick else scaling.CASES
        growth = scaling.measure(cases, rounds=slow_rounds, log=log) if CheckPart.GROWTH in parts else []
        figures += [*porcupine.figures(rows), *scaling.figures(growth)]
        model_rows = []
        if CheckPart.MODELS in parts:
            model_rows = models.measure(models.QUICK if quick else models.FULL, rounds=slow_rounds, log=log)
            figures += models.figures(model_rows)
        if CheckPart.LOST in parts:
            figures += lost_replies.figures(quick=quick, log=log)
        if CheckPart.ISOLATION in parts:
            figures += transactions.figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.REASONS in parts:
            figures += violation_latency.explanation_figures(quick=quick, rounds=rounds, log=log)
            figures += violation_latency.recorded_explanation_figures(corpora, rounds=slow_rounds, log=log)
        if CheckPart.FOLLOW in parts:
            figures += violation_latency.follow_figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.READING in parts:
            figures += parsing.figures(quick=quick, rounds=slow_rounds, log=log)
        if CheckPart.POLYLIN in parts and polylin_program is not None:
            figures += polylin.figures(polylin_program, quick=quick, rounds=slow_rounds, log=log)
        if plot is not None:
            plot.write_text(scaling.plot(growth), encoding="utf-8")

    more = {
        "rows": [row.to_json() for row in rows],
        "growth": [row.to_json() for row in growth],
        "models": [row.to_json() for row in model_rows],
    }
    show_figures(figures, json, **more, quick=quick, compared_with_porcupine=porcupine_program is not None)


def require_program(program: Path | None, option: str, hint: str) -> None:
    if program is None:
        return
    if not program.exists():
        raise typer.BadParameter(f"{program} does not exist.\n{hint}", param_hint=option)
    if not program.is_file() or not os.access(program, os.X_OK):
        raise typer.BadParameter(f"{program} is not an executable file.\n{hint}", param_hint=option)
