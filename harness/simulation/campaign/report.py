"""Writes the report of a simulated campaign."""

from itertools import groupby
from pathlib import Path

from msgspec.structs import replace

from linearizability.report import sections
from linearizability.shared_output.formatting import escaped
from linearizability.shared_output.html_document import (
    block,
    note,
    section,
    write_atomically,
)
from telegraft.harness.campaign import report
from telegraft.harness.campaign.campaign_verdict import load_summary
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.simulation.campaign.campaign import Summary
from telegraft.harness.simulation.campaign.counterexample import Counterexample, as_html
from telegraft.harness.simulation.code_coverage import CodeCoverage, Gap
from telegraft.model_checks.counterexamples import sequence_diagram


def write_report(folder: Path) -> Path:
    """Write a campaign's report.html from its verdict.json, and return its path. Raises ``NotARunFolder``."""
    summary = load_summary(folder, Summary)
    relocation = Relocation(summary.run_dir, folder)
    summary.move(relocation)
    if example := summary.counterexample:
        summary.counterexample = replace(example, replay=relocation.command(example.replay))
    write_atomically(folder / "report.html", render(summary))
    return folder / "report.html"


def render(summary: Summary) -> str:
    """Return the report as one HTML document."""
    example = _counterexample(summary.counterexample) if summary.counterexample else ""
    code = _code_coverage(summary.code) if summary.code else ""
    time = ("simulated", summary.simulated_s)
    return report.render(
        summary,
        "simulation",
        "deterministic simulation",
        time,
        sections_html=example + _retired(summary),
        coverage_html=code,
        more_style=sequence_diagram.style(),
    )


def _retired(summary: Summary) -> str:
    omissions = summary.omissions()
    return section("retired", "Retired workloads and checks", note(f"{omissions}.")) if omissions else ""


def _code_coverage(code: CodeCoverage) -> str:
    """Return the totals, and the code that never ran, with a paragraph for each file."""
    listing = ""
    for path, gaps in groupby(code.never_reached, key=lambda gap: gap.path):
        by_function = groupby(gaps, key=lambda gap: gap.function)
        places = [f"{function} {', '.join(map(_lines, inside))}" for function, inside in by_function]
        listing += f'<p class="reason"><b>{escaped(path)}:</b> {escaped("; ".join(places))}</p>'

    legend = note("These functions and lines never ran. An asterisk marks an exception handler.")
    return f"<details><summary>{code.describe()}</summary>{legend}{listing}</details>"


def _lines(gap: Gap) -> str:
    lines = str(gap.first_line) if gap.first_line == gap.last_line else f"{gap.first_line}–{gap.last_line}"
    return f"{lines}*" if gap.is_handler else lines


def _counterexample(example: Counterexample) -> str:
    html = as_html(example)
    if example.shrinking:
        html = note(example.shrinking) + html
    if example.failure.traceback:
        html += f"<details open><summary>Traceback</summary><pre>{block(example.failure.traceback)}</pre></details>"
    return section("reproduction", "Counterexample", html + sections.copyable("replay", "replay", example.replay))
