"""The report of a fault-injection run: one HTML file that explains the run to people who did not watch it.

``write_report(run_dir)`` reads ``history.jsonl``, ``verdict.json``, ``params.json`` and the nodes' logs of a run folder
and writes ``report.html`` beside them; ``contradiction_text(run_dir)`` is the same contradiction for a terminal. The
page loads nothing, works from disk, and the same inputs give the same bytes. Neither function judges: the verdict is
the checker's.

How it is made: ``data`` reads the folder, ``words`` puts operations into sentences, ``contradiction`` has the few
operations that cannot all be true, ``violation`` the headline, ``node_logs`` what the nodes wrote meanwhile,
``next_steps`` says where to look for the cause, ``tables`` and ``page`` write the rest of the document, ``payload``
packs what the scripts draw. All else is that of ``linearizability.report``.
"""

from __future__ import annotations

from pathlib import Path

from harness.report.contradiction import as_text
from harness.report.data import ReportError, read_run
from harness.report.page import render
from linearizability.report.html_document import write_whole

__all__ = ["ReportError", "contradiction_text", "write_report"]


def write_report(run_dir: Path) -> Path:
    """Write ``run_dir/report.html`` and return its path.

    The file appears whole or not at all. Raises ``ReportError`` when the folder cannot be read as a run, or the file
    cannot be written.
    """
    target = run_dir / "report.html"
    text = render(read_run(run_dir))
    try:
        write_whole(target, text)
    except OSError as error:
        raise ReportError(f"{target} cannot be written: {error.strerror}.") from error
    return target


def contradiction_text(run_dir: Path) -> str:
    """The contradiction of a run as plain text; empty when the verdict names no operations. Raises ``ReportError``."""
    return as_text(read_run(run_dir))
