"""``telegraft model mutants``: shows that each bug planted in the specification violates its property, and how."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path as File
from typing import TYPE_CHECKING, Annotated

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import ExitCode
from model_checks import profiles
from model_checks.cli.exit_codes import NoAnswer
from model_checks.explorer.explore import explore
from model_checks.explorer.result import Path, Result
from model_checks.mutants import planted
from model_checks.mutants.specification import SPECIFICATION_BUGS, SpecificationBug
from spec import raft

if TYPE_CHECKING:
    from model_checks.counterexamples.narrative import Story
    from spec.raft.constants import Constants


def mutants_command(
    name: Annotated[
        list[str] | None, typer.Option("--name", help="Only planted bugs with this in their name; may be repeated.")
    ] = None,
    story: Annotated[bool, typer.Option("--story", help="Also tell how each of them breaks its property.")] = False,
    page: Annotated[
        File | None, typer.Option("--page", help="Write that as an HTML page; for one planted bug.", show_default=False)
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Explore the specification with each planted bug in it. Exit code: 0 all caught, 1 one not, 2 unusable input."""
    from model_checks.counterexamples.page import render
    from model_checks.counterexamples.text import as_text

    chosen = [bug for bug in SPECIFICATION_BUGS if not name or any(part in bug.name for part in name)]
    if not chosen:
        raise NoAnswer(f"no planted bug has {' or '.join(name or ())} in its name; without --name all are tried")
    if page is not None and len(chosen) > 1:
        raise NoAnswer(f"--page is for one planted bug, and these are {len(chosen)}: choose with --name")
    out = sys.stderr if as_json else sys.stdout
    rows = []
    print(f"{'planted bug':<46} {'model':<20} {'property':<34} {'steps':>5} {'s':>6}", file=out)
    for bug in chosen:
        began = time.perf_counter()
        result = hunt(bug)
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
        said = bug.violates if caught else f"NOT {bug.violates}: {result.violated}"
        print(f"{bug.name:<46} {bug.profile:<20} {said:<34} {steps or '-':>5} {seconds:>6.1f}", file=out, flush=True)
        if result.path is not None and (story or page is not None):
            told = story_of(bug, result.path)
            if story:
                print(f"\n{as_text(told)}", file=out, flush=True)
            if page is not None:
                try:
                    page.write_text(render(told, None), encoding="utf-8")
                except OSError as error:
                    raise NoAnswer(f"{page} cannot be written: {error.strerror or error}") from None
                print(f"The page is in {page}.", file=out)
    missed = [row["name"] for row in rows if not row["caught"]]
    print(f"{len(rows) - len(missed)} of {len(rows)} caught", file=out)
    if as_json:
        print(json.dumps({"verdict": "invalid" if missed else "valid", "mutants": rows}))
    raise typer.Exit(ExitCode.INVALID if missed else ExitCode.VALID)


def model_of(bug: SpecificationBug) -> Constants:
    """The model in which the bug shows."""
    constants: Constants = profiles.find(bug.profile).ci
    return constants._replace(**bug.bounds)


def hunt(bug: SpecificationBug) -> Result:
    """Explore the model with the bug in the specification, until a property breaks."""
    with planted(bug.bug):
        return explore(raft, model_of(bug))


def story_of(bug: SpecificationBug, path: Path) -> Story:
    """The story of what ``hunt`` found, told by the specification that has the bug."""
    from model_checks.counterexamples.narrative import tell

    with planted(bug.bug):
        return tell(raft, model_of(bug), path, f"{bug.profile} (planted bug: {bug.name})")
