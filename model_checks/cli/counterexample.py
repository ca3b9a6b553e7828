"""The output of `telegraft model check` for a path that it found: the story, and on request the file and the page."""

from __future__ import annotations

from pathlib import Path as File
from typing import Any

from model_checks.counterexamples.narrative import tell
from model_checks.counterexamples.page import render
from model_checks.counterexamples.path_file import dumps
from model_checks.counterexamples.subject import Subject
from model_checks.counterexamples.text import as_text
from model_checks.explorer.result import Path


def counterexample(
    profile: str,
    specification: Any,
    constants: Any,
    path: Path,
    *,
    save: File | None = None,
    page: File | None = None,
) -> tuple[list[str], list[str]]:
    """Return the lines of the story, with what to do next, and a list of write errors. Writes the file and the page if
    they are asked for. An error does not suppress the story: the search may have taken hours to find it."""
    subject = Subject(profile, specification, constants)
    story = tell(specification, constants, path, profile)
    lines = as_text(story).splitlines()
    kept = dumps(subject, path)
    problems = []
    if page is not None:
        if problem := unwritten(page, render(story, kept)):
            problems.append(problem)
        else:
            lines.append(f"The page is in {page}.")
    if save is None:
        lines.append("With --save FILE the path is kept, for `telegraft model replay`, `why` and `explore --path`.")
    elif problem := unwritten(save, kept):
        problems.append(problem)
    else:
        lines.append(f"The path is in {save}: telegraft model replay {save}")
    return lines, problems


def unwritten(file: File, text: str) -> str:
    """Write the text into the file. Returns the error message; "" if there was none."""
    try:
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        return f"{file} cannot be written: {error.strerror or error}"
    return ""
