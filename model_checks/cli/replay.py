"""``telegraft model replay``: a path is run again, checked state by state, judged anew, and told."""

from __future__ import annotations

import json
import sys
from pathlib import Path as File
from typing import TYPE_CHECKING, Annotated, Any

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import ExitCode
from model_checks.cli.exit_codes import NoAnswer
from model_checks.cli.options import PathArgument

if TYPE_CHECKING:
    from model_checks.counterexamples.narrative import Story
    from model_checks.counterexamples.subject import Subject

OutOption = Annotated[
    File | None, typer.Option("--out", metavar="PAGE.html", help="Also write the story as a page.", show_default=False)
]


def replay(file: PathArgument, out: OutOption = None, as_json: JsonOption = False) -> None:
    """Run a path again, and tell it. Exit code: 0 no property is violated on it, 1 one is, 2 the file does not fit."""
    from model_checks.cli.input_files import read_path
    from model_checks.counterexamples.narrative import tell
    from model_checks.counterexamples.page import render
    from model_checks.counterexamples.path_file import dumps
    from model_checks.counterexamples.text import as_text, headlines

    subject, path = read_path(file)
    story = tell(subject.specification, subject.constants, path, subject.profile)
    if out is not None:
        try:
            out.write_text(render(story, dumps(subject, path)), encoding="utf-8")
        except OSError as error:
            raise NoAnswer(f"{out} cannot be written: {error.strerror or error}") from None
    if as_json:
        print(json.dumps(report(subject, story, out)))
        print("\n".join(headlines(story)), file=sys.stderr)
    else:
        print(as_text(story), end="")
    if out is not None:
        print(f"The page is in {out}.", file=sys.stderr)
    raise typer.Exit(ExitCode.INVALID if story.violated else ExitCode.VALID)


def report(subject: Subject, story: Story, out: File | None) -> dict[str, Any]:
    """The object that ``--json`` prints."""
    from model_checks.counterexamples.notation import fields_of, text_of

    return {
        "verdict": "invalid" if story.violated else "valid",
        "profile": subject.profile,
        "specification": subject.specification_name(),
        "constants": {name: text_of(value) for name, value in (fields_of(subject.constants) or {}).items()},
        "steps": [step.text for step in story.steps],
        "loop": story.path.loop,
        "properties": [
            {
                "name": status.checked.name,
                "kind": status.kind,
                "source": status.checked.source,
                "standing": str(status.standing),
                "since": status.since,
                "missed": status.missed,
            }
            for status in story.statuses
        ],
        "page": None if out is None else str(out),
    }
