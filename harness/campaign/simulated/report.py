"""Writes the report of a simulated campaign."""

from __future__ import annotations

from pathlib import Path

from harness.campaign import report
from harness.campaign.seeds import load_summary
from harness.campaign.simulated.campaign import Summary
from harness.campaign.simulated.counterexample import Counterexample, as_html
from linearizability.report import sections
from linearizability.report.html_document import (
    block,
    note,
    section,
    write_atomically,
)


def write_report(folder: Path) -> Path:
    """Write a campaign's report.html from its verdict.json, and return its path. Raises ``NotARunFolder``."""
    write_atomically(folder / "report.html", render(load_summary(folder, Summary)))
    return folder / "report.html"


def render(summary: Summary) -> str:
    """Return the report as one HTML document."""
    example = _counterexample(summary.counterexample) if summary.counterexample else ""
    return report.render(summary, "simulation", "deterministic simulation", ("simulated", summary.simulated_s), example)


def _counterexample(example: Counterexample) -> str:
    html = as_html(example)
    if example.shrinking:
        html = note(example.shrinking) + html
    if example.failure.traceback:
        html += f"<details open><summary>Traceback</summary><pre>{block(example.failure.traceback)}</pre></details>"
    return section("reproduction", "Counterexample", html + sections.copyable("replay", "replay", example.replay))
