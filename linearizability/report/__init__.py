"""Writes the result of a check as a self-contained HTML report, or as text for a terminal.

    from linearizability import check, formats, models
    from linearizability.report import write_report

    model, history = models.find("log"), formats.read("history.jsonl")
    write_report(Path("report.html"), model, history, check(model, history.operations + history.failed))

Every check imports ``headline``, so this file imports the other modules only on use.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from linearizability.history import History
from linearizability.model import Model
from linearizability.recording_mistakes.recorded_keys import with_recorded_keys
from linearizability.verdict import Result
lazy from linearizability.recording_mistakes.repeated_keys import without_repeated_keys
lazy from linearizability.report import page
lazy from linearizability.report.contradiction import contradiction_lines
lazy from linearizability.shared_output.formatting import clock_of
lazy from linearizability.shared_output.html_document import write_atomically

__all__ = ["contradiction_text", "write_report"]


def write_report(
    target: Path | str,
    model: Model[Any],
    history: History,
    result: Result,
    command: str = "telegraft check",
    *,
    notes: Sequence[str] = (),
) -> None:
    """Atomically write the report of ``result``, the verdict on ``history``. Raises ``OSError``.

    ``command`` is the check command, without the file and ``--model``, that the report shows for reproducing it. The
    options that select ``model`` are added. ``notes`` are sentences to show beside the verdict.
    """
    model = with_recorded_keys(model, (*history.operations, *history.failed))
    history = without_repeated_keys(model, history)
    target = Path(target)
    write_atomically(target, page.render(model, history, result, command, notes=notes, folder=target.parent))


def contradiction_text(model: Model[Any], history: History, result: Result) -> list[str]:
    """Return the lines that draw the contradicting operations in a terminal; [] if there are none."""
    return contradiction_lines(page.rows_of(model, result), clock_of(history))
