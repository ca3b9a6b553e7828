"""``telegraft model cover``: drive the real core over the edges of the specification's state graph.

Exit code: 0 every step of every core was an edge, and the uncovered edges are uncovered by design; 1 a step of a core
is no edge; 2 the command cannot be understood; 3 an uncovered edge or an action that is never taken is unexplained, or
too few edges are covered.
"""

from __future__ import annotations

import json
import time
from typing import Annotated

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import EXIT_CODES
from model_checks.cli.exit_codes import NoAnswer
from model_checks.cli.options import print_list


def cover_command(
    model: Annotated[
        list[str] | None, typer.Option(help="Which models, by name; 'list' names them all.", show_default="by size")
    ] = None,
    size: Annotated[str, typer.Option(help="ci: half a minute. deep: minutes, with larger models.")] = "ci",
    as_json: JsonOption = False,
) -> None:
    """Drive real cores over every edge of small models. Exit code: 0 valid, 1 violated, 2 unusable input, 3 unknown."""
    from model_checks.conformance.edge_cover import models
    from model_checks.conformance.edge_cover.report import cover_model, report_lines, summary_lines, to_json, verdict

    if model == ["list"]:
        print_list({each.name: each.about for each in models.MODELS.values()}, as_json=as_json)
        return
    problem = ""
    if size not in ("ci", "deep"):
        problem = f"--size is ci or deep, not {size!r}"
    for name in model or []:
        if name not in models.MODELS:
            problem = f"no model is called {name!r}; there are: {', '.join(models.MODELS)}"
    if problem:
        raise NoAnswer(problem)
    chosen = [models.MODELS[name] for name in model] if model else models.CI if size == "ci" else models.DEEP
    reports = []
    for each in chosen:
        begun = time.perf_counter()
        reports.append(cover_model(each))
        typer.echo(f"{each.name}: {time.perf_counter() - begun:.1f} s", err=True)
        typer.echo("\n".join(report_lines(reports[-1])), err=as_json)
    typer.echo("\n".join(summary_lines(reports)), err=as_json)
    if as_json:
        typer.echo(json.dumps(to_json(reports)))
    raise typer.Exit(EXIT_CODES[verdict(reports)])
