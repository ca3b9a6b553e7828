"""``telegraft bench model``: measures the model checker."""

from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.bench.cli.options import Quick
from telegraft.harness.bench.cli.output import exit_on_error, log, show_figures
from telegraft.harness.bench.framework import InputError
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.bench import explorer


def model_command(
    json: JsonOption = False,
    quick: Quick = False,
    tlc: Annotated[Path | None, typer.Option("--tlc", help="Path of tla2tools.jar, to compare with TLC.")] = None,
    raft_tla: Annotated[Path | None, typer.Option("--raft-tla", help="Path of the published raft.tla.")] = None,
    workers: Annotated[int, typer.Option("--jobs", min=1, help="Workers for each model checker.")] = 2,
    runs: Annotated[int, typer.Option("--rounds", min=1, help="Runs of each; medians are compared.")] = 3,
) -> None:
    """Benchmark the model checker on raft.tla and on a user's model, optionally against TLC.

    TLC checks the same bounded raft.tla, and the state counts must agree. TLC needs Java.

    Examples:
        telegraft bench model --quick
        telegraft bench model --tlc tla2tools.jar --raft-tla raft.tla
    """
    for file, option in ((tlc, "--tlc"), (raft_tla, "--raft-tla")):
        if file is not None and not file.is_file():
            raise typer.BadParameter(f"{file} is not a file.\n{explorer.INSTALL_HINT}", param_hint=option)
    if tlc is None or raft_tla is None:
        log(explorer.INSTALL_HINT)
    try:
        model = explorer.bounded_model(raft_tla.read_text(encoding="utf-8")) if raft_tla is not None else None
    except (InputError, UnicodeDecodeError) as error:
        raise typer.BadParameter(f"{raft_tla}: {error}\n{explorer.INSTALL_HINT}", param_hint="--raft-tla") from None
    with exit_on_error():
        figures = list(explorer.figures(tlc, model, quick=quick, workers=workers, runs=runs, log=log))
        figures += explorer.user_model_figures(quick=quick, workers=workers, runs=runs, log=log)
    show_figures(figures, json, quick=quick, compared_with_tlc=tlc is not None and raft_tla is not None)
