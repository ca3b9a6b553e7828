"""Reports: one HTML file with the result of a check, for people who did not run it.

    from linearizability import check, formats, models
    from linearizability.report import write_report

    model, history = models.find("log"), formats.read("history.jsonl")
    write_report(Path("report.html"), model, history, check(model, history.operations))

``write_report`` is the page of a check, ``contradiction_text`` its contradiction for a terminal. The page loads
nothing, works from disk, and the same history and verdict give the same bytes.

How it is made: ``recording`` puts a history into words, lanes and groups; a report for a particular system, such as
the chat, has a subclass. ``page`` has the sections of this page and ``document`` the frame, the charts and the
contradiction of every page; ``rows``, ``drawing``, ``narrow`` and ``plain_text`` show the few operations that cannot
all be true, ``reproduction`` makes a history of them, ``steps`` lists an order up to there; ``staircase`` is the
length of a log over time; ``census`` counts violations and ``headline`` names them;
``bands`` pairs faults and leaders; ``tables`` count; ``payload`` packs what the scripts in
``assets/`` draw. ``text``, ``clock``, ``marks`` and ``palette`` are its words and signs."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from linearizability.history import History
from linearizability.model import Model
from linearizability.report import page
from linearizability.report.contradiction import as_text
from linearizability.report.formatting import clock_of
from linearizability.report.html_document import write_whole
from linearizability.verdict import Result

__all__ = ["contradiction_text", "write_report"]


def write_report(
    target: Path, model: Model[Any], history: History, result: Result, command: str = "telegraft check"
) -> None:
    """Write the page of ``result``, the verdict of checking ``history`` against ``model``.

    ``command`` runs the check from a shell, with all arguments but the file and ``--model``. The page appears whole or
    not at all. Raises ``OSError``.
    """
    write_whole(target, page.render(model, history, result, command))


def contradiction_text(model: Model[Any], history: History, result: Result) -> list[str]:
    """The operations that cannot all be true, drawn for a terminal: lines; [] if the result names none."""
    return as_text(page.rows_of(model, result), clock_of(history))
