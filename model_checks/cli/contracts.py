"""``telegraft model contracts``: a thin layer over ``run`` and ``table``.

Exit codes: 0 valid, 1 a contract was refuted, 2 usage, 3 unknown.
"""

from __future__ import annotations

import importlib.util
import json
import os
from typing import Annotated

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import EXIT_CODES, ExitCode
from model_checks.cli.exit_codes import NoAnswer
from model_checks.contracts.registry import NoSuchContract, all_contracts, named
from model_checks.contracts.run import BUDGET_S, judge, overall
from model_checks.contracts.table import heading, lines, record, summary


def contracts(
    target: Annotated[
        list[str] | None, typer.Option("--target", help="This contract only; may be repeated.", show_default="all")
    ] = None,
    budget: Annotated[float, typer.Option("--budget", min=1, help="CPU seconds for each exploration.")] = BUDGET_S,
    jobs: Annotated[int, typer.Option("--jobs", min=1, help="Explorations at once.", show_default="all cores")] = (
        os.cpu_count() or 1
    ),
    as_json: JsonOption = False,
) -> None:
    """Show by symbolic execution that spec and core compute the same, and that planted bugs would be seen."""
    if importlib.util.find_spec("crosshair") is None:
        raise NoAnswer(
            "contracts are explored with crosshair-tool, which is not installed: install the project with its extra "
            "`dev`, as `make setup` does"
        )
    try:
        chosen = [named(name) for name in target] if target else list(all_contracts())
    except NoSuchContract as error:
        raise NoAnswer(f"--target: {error}") from None

    width = max(len("contract"), *(len(contract.name) for contract in chosen))
    typer.echo(heading(width), err=as_json)
    findings = []
    for finding in judge(chosen, budget_s=budget, jobs=jobs):
        findings.append(finding)
        typer.echo("\n".join(lines(finding, width)), err=as_json)
    typer.echo(f"\n{summary(findings)}", err=as_json)
    if as_json:
        typer.echo(json.dumps(record(findings), ensure_ascii=False))
    raise typer.Exit(EXIT_CODES.get(overall(findings), ExitCode.UNKNOWN))
