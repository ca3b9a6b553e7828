"""Repeats a command's result after a long explanation, so that the last screen says what happened."""

import math
import os

MAX_ROWS = 20
COLUMNS = 80
"""A result must fit into this much of a terminal."""

MAX_SENTENCE_CHARS = 5 * COLUMNS


def closing_lines(
    printed: str, verdict: str, reason: str = "", report: str | os.PathLike[str] | None = None
) -> list[str]:
    """Return the lines to add to ``printed``, which begins with the verdict. There are none if it fits the screen."""
    rows = sum(max(1, math.ceil(len(line) / COLUMNS)) for line in printed.splitlines())
    if rows <= MAX_ROWS:
        return []

    lines = ["", _shortened(verdict)]
    if reason:
        lines.append(_shortened(reason))
    if report:
        lines.append(f"report: {os.fspath(report)}")
    return lines


def with_closing_lines(text: str, report: str | os.PathLike[str] | None = None) -> str:
    """Complete a text whose first line has both the verdict and its reason."""
    verdict = text.partition("\n")[0]
    return "\n".join([text, *closing_lines(text, verdict, report=report)])


def _shortened(text: str) -> str:
    start = text.partition("\n")[0][:MAX_SENTENCE_CHARS]
    return text if start == text else f"{start} ..."
