"""Writes the report of a simulated campaign."""

from itertools import groupby
from pathlib import Path

from msgspec.structs import replace

from linearizability.report import sections
from linearizability.shared_output.html_document import note, section, write_atomically
from linearizability.shared_output.markup import EMPTY, Html, block, html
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
    example = _counterexample(summary.counterexample) if summary.counterexample else EMPTY
    code = _code_coverage(summary.code) if summary.code else EMPTY
    time = ("simulated", summary.simulated_s)
    return report.render(
        summary,
        "simulation",
        "deterministic simulation",
        time,
        own_sections=example + _retired(summary),
        own_coverage=code,
        more_style=sequence_diagram.style(),
    )


def _retired(summary: Summary) -> Html:
    omissions = summary.omissions()
    return section("retired", "Retired workloads and checks", note(f"{omissions}.")) if omissions else EMPTY


def _code_coverage(code: CodeCoverage) -> Html:
    """Return the totals, and the code that never ran, with a paragraph for each file."""
    listing = EMPTY
    for path, gaps in groupby(code.never_reached, key=lambda gap: gap.path):
        by_function = groupby(gaps, key=lambda gap: gap.function)
        places = [f"{function} {', '.join(map(_lines, inside))}" for function, inside in by_function]
        listing += html(t'<p class="reason"><b>{path}:</b> {"; ".join(places)}</p>')

    legend = note("These functions and lines never ran. An asterisk marks an exception handler.")
    return html(t"<details><summary>{code.describe()}</summary>{legend}{listing}</details>")


def _lines(gap: Gap) -> str:
    lines = str(gap.first_line) if gap.first_line == gap.last_line else f"{gap.first_line}–{gap.last_line}"
    return f"{lines}*" if gap.is_handler else lines


def _counterexample(example: Counterexample) -> Html:
    body = as_html(example)
    if example.shrinking:
        body = note(example.shrinking) + body
    if traceback := example.failure.traceback:
        body += html(t"<details open><summary>Traceback</summary><pre>{block(traceback)}</pre></details>")
    return section("reproduction", "Counterexample", body + sections.copyable("replay", "replay", example.replay))
