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
from model_checks.contracts.contract import NoSuchContract, all_contracts, find_contract
from model_checks.contracts.run import (
    BUDGET_S,
    check_contracts,
    overall_verdict,
    summary,
    table_header,
    table_rows,
    to_json,
)


def contracts_command(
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
        chosen = [find_contract(name) for name in target] if target else list(all_contracts())
    except NoSuchContract as error:
        raise NoAnswer(f"--target: {error}") from None

    width = max(len("contract"), *(len(contract.name) for contract in chosen))
    typer.echo(table_header(width), err=as_json)
    findings = []
    for finding in check_contracts(chosen, budget_s=budget, jobs=jobs):
        findings.append(finding)
        typer.echo("\n".join(table_rows(finding, width)), err=as_json)
    typer.echo(f"\n{summary(findings)}", err=as_json)
    if as_json:
        typer.echo(json.dumps(to_json(findings), ensure_ascii=False))
    raise typer.Exit(EXIT_CODES.get(overall_verdict(findings), ExitCode.UNKNOWN))
