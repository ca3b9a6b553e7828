"""Writes the report of a fault-injection run: one self-contained HTML file, the same bytes for the same run."""

from __future__ import annotations

from pathlib import Path

from harness.report.data import ReportError, read_run
from harness.report.page import contradiction_as_text, render
from linearizability.report.html_document import write_atomically

__all__ = ["ReportError", "contradiction_text", "write_report"]


def write_report(run_dir: Path) -> Path:
    """Write ``run_dir/report.html`` and return its path.

    The file appears whole or not at all. Raises ``ReportError`` when the folder cannot be read as a run, or the file
    cannot be written.
    """
    target = run_dir / "report.html"
    text = render(read_run(run_dir))
    try:
        write_atomically(target, text)
    except OSError as error:
        raise ReportError(f"{target} cannot be written: {error.strerror}.") from error
    return target


def contradiction_text(run_dir: Path) -> str:
    """The contradiction of a run as plain text; empty when the verdict names no operations. Raises ``ReportError``."""
    return contradiction_as_text(read_run(run_dir))
