"""Writes the report of a fault-injection run: one self-contained HTML file, the same bytes for the same run."""

from __future__ import annotations

from pathlib import Path

from linearizability.shared_output.html_document import write_atomically
from telegraft.harness.report.page import contradiction_as_text, render
from telegraft.harness.report.recorded_run import ReportError, read_run

__all__ = ["ReportError", "contradiction_text", "write_report"]


def write_report(run_dir: Path) -> Path:
    """Atomically write ``run_dir/report.html`` and return its path. Raises ``ReportError``."""
    target = run_dir / "report.html"
    text = render(read_run(run_dir))
    try:
        write_atomically(target, text)
    except OSError as error:
        raise ReportError(f"{target} cannot be written: {error.strerror}.") from error
    return target


def contradiction_text(run_dir: Path) -> str:
    """Return the operations that prove a run's violation as plain text, or "" if none. Raises ``ReportError``."""
    return contradiction_as_text(read_run(run_dir))
