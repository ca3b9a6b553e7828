"""``telegraft model mutants``: checks that each bug injected into the specification violates its property."""

import json
import sys
import time
from pathlib import Path as File
from typing import Annotated, TextIO

import typer

from linearizability.verdict import ExitCode
from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks import profiles
from telegraft.model_checks.cli.common import CommandError, write_file
from telegraft.model_checks.counterexamples.annotated_trace import Trace, build_trace
from telegraft.model_checks.counterexamples.page import render_without_path
from telegraft.model_checks.counterexamples.text import as_text
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.result import Path, Result
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.specification import SPECIFICATION_BUGS, SpecificationBug
from telegraft.model_checks.profiles import PROFILES
from telegraft.spec.raft.constants import Constants


def mutants_command(
    name: Annotated[
        list[str] | None, typer.Option("--name", metavar="TEXT", help="Only bugs whose name contains this; repeatable.")
    ] = None,
    show_trace: Annotated[bool, typer.Option("--trace", help="Also print each counterexample.")] = False,
    page: Annotated[
        File | None,
        typer.Option("--html", help="Write one bug's counterexample as HTML.", show_default=False),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Model-check the specification with each injected bug.

    Exit code: 0 all caught, 1 one missed, 2 usage error.

    Examples:
        telegraft model mutants
        telegraft model mutants --name 'votes twice' --trace
    """
    chosen = _matching_bugs(name) if name else SPECIFICATION_BUGS
    if page is not None and len(chosen) > 1:
        raise CommandError(f"--html is for one injected bug, but {len(chosen)} match; choose one with --name")

    out = sys.stderr if as_json else sys.stdout
    rows = []
    print(f"{'injected bug':<46} {'model':<20} {'property':<34} {'steps':>5} {'s':>6}", file=out)
    for bug in chosen:
        began = time.perf_counter()
        result = check_mutant(bug)
        seconds = time.perf_counter() - began
        caught = result.violated == bug.violates
        steps = len(result.path.actions) if result.path is not None else None
        rows.append(
            {
                "name": bug.name,
                "profile": bug.profile,
                "expected": bug.violates,
                "violated": result.violated,
                "caught": caught,
                "steps": steps,
                "seconds": round(seconds, 3),
            }
        )
        outcome = bug.violates if caught else f"NOT {bug.violates}: {result.violated}"
        print(f"{bug.name:<46} {bug.profile:<20} {outcome:<34} {steps or '-':>5} {seconds:>6.1f}", file=out, flush=True)

        if result.path is not None and (show_trace or page is not None):
            _show(bug.name, trace_of(bug, result.path), out, as_trace=show_trace, page=page)

    missed = [row["name"] for row in rows if not row["caught"]]
    print(f"{len(rows) - len(missed)} of {len(rows)} caught", file=out)
    if as_json:
        print(json.dumps({"verdict": "invalid" if missed else "valid", "mutants": rows}))
    raise typer.Exit(ExitCode.INVALID if missed else ExitCode.VALID)


def _matching_bugs(parts: list[str]) -> list[SpecificationBug]:
    bugs = [bug for bug in SPECIFICATION_BUGS if any(part in bug.name for part in parts)]
    if not bugs:
        raise CommandError(f"no injected bug has {' or '.join(parts)} in its name; omit --name to run all")
    return bugs


def _show(name: str, trace: Trace, out: TextIO, *, as_trace: bool, page: File | None) -> None:
    if as_trace:
        print(f"\n{as_text(trace)}", file=out, flush=True)
    if page is not None:
        if problem := write_file(page, render_without_path(trace, ["mutants", "--name", name, "--trace"])):
            raise CommandError(problem)
        print(f"The page is in {page}.", file=out)


def model_of(bug: SpecificationBug) -> Constants:
    """Return the constants of the model that exposes the bug."""
    constants: Constants = profiles.find(bug.profile).ci
    return constants._replace(**bug.bounds)


def check_mutant(bug: SpecificationBug) -> Result:
    """Model-check the specification with the bug injected."""
    with injected(bug):
        return explore(PROFILES[bug.profile].specification, model_of(bug))


def trace_of(bug: SpecificationBug, path: Path) -> Trace:
    """Return the trace of a counterexample, evaluated with the bug injected."""
    with injected(bug):
        return build_trace(
            PROFILES[bug.profile].specification, model_of(bug), path, f"{bug.profile} (injected bug: {bug.name})"
        )
