"""Renders the report of a campaign: its verdict, counterexample, failures by property, coverage and faults."""

from collections.abc import Callable, Mapping, Sequence

from linearizability.report import sections
from linearizability.shared_output.formatting import count, duration, plural
from linearizability.shared_output.html_document import Column, asset, document, note, section, stylesheet, table
from linearizability.shared_output.markup import EMPTY, NEWLINE, Html, html
from telegraft.harness.campaign.campaign_verdict import BaseSummary, seed_name
from telegraft.harness.verdict.result import without_images

FAILURES_SHOWN = 10
"""Per property; verdict.json lists more."""

type SeedLink = Callable[[str, int], Html]
"""Returns a text as HTML, which links to the report of a seed if there is one."""


def render(
    summary: BaseSummary,
    kind: str,
    brand: str,
    time: tuple[str, float],
    own_sections: Html,
    own_coverage: Html = EMPTY,
    *,
    warnings: Sequence[str] = (),
    more_facts: Sequence[tuple[str, str]] = (),
    more_style: str = "",
    link: SeedLink = lambda text, seed: html(t"{text}"),
) -> str:
    """Return the report as one HTML document. ``time`` is a label and seconds; ``own_sections`` follows the banner."""
    parts = [
        _banner(summary, time, warnings, more_facts),
        own_sections,
        _failures(summary, link),
        _coverage(summary, own_coverage),
    ]
    faults = without_images(summary.faults_by_kind) if summary.has_crash_images else summary.faults_by_kind
    if faults or not summary.has_crash_images:
        parts.append(section("faults", "Faults", _counts("kind", faults) or note("No fault was injected.")))
    return document(
        f"{summary.verdict} – {kind} – Telegraft",
        f"Telegraft, {brand}",
        NEWLINE.join(filter(None, parts)),
        footer="Generated from the run’s verdict.json.",
        style=stylesheet("report.css") + more_style,
        script=asset("copy.js"),
    )


def _banner(
    summary: BaseSummary, time: tuple[str, float], warnings: Sequence[str], more_facts: Sequence[tuple[str, str]]
) -> Html:
    headline = {
        "valid": f"Valid: {plural(summary.passed, 'seed')} passed, despite {summary.describe_survived()}.",
        "invalid": f"Violation: {', '.join(summary.failures_by_property)}.",
        "unknown": "Unknown: the campaign was inconclusive.",
    }[summary.verdict]
    facts = [
        ("seeds", count(summary.seeds)),
        ("failed", count(summary.failed)),
        ("faults", summary.describe_faults(count(summary.faults))),
        *more_facts,
        ("operations", count(summary.operations)),
        (time[0], duration(time[1] * 1e9)),
        ("CPU time", duration(summary.cpu_s * 1e9)),
        *([("injected bug", summary.bug)] if summary.bug else []),
    ]
    repeat = html(t'<p class="more">Repeat the campaign:</p>') + sections.copyable("", "repeat", summary.replay)
    return sections.banner(summary.verdict, headline, [summary.statement()], facts, repeat, warnings)


def _failures(summary: BaseSummary, link: SeedLink) -> Html:
    body = EMPTY
    for name, total in summary.failures_by_property.items():
        shown = [failure for failure in summary.failures if failure.property == name][:FAILURES_SHOWN]
        body += html(t"<h3>{name}: {plural(total, 'seed')}</h3>")
        for failure in shown:
            seed = link(f"Seed {seed_name(failure.seed, failure.variant)}", failure.seed)
            body += html(t'<p class="reason"><b>{seed}:</b> {failure.detail}</p>')
        body += html(t'<p class="note">Replay the first: <code>{shown[0].replay}</code></p>')
    return section("failures", "Failures by property", body)


def _coverage(summary: BaseSummary, more: Html) -> Html:
    missing = [event for event, times in summary.coverage.items() if not times]
    body = EMPTY
    if summary.coverage:
        heading = f"{len(summary.coverage) - len(missing)} of {len(summary.coverage)} required events occurred"
        state = " open" if missing and not summary.failures else ""  # a failure ends a campaign early
        counts = _counts("rarest first", summary.coverage)
        body = html(t"<details{state}><summary>{heading}</summary>{counts}</details>")
    if summary.other_events:
        body += html(t"<details><summary>Other events</summary>{_counts('event', summary.other_events)}</details>")
    return section("coverage", "Coverage", body, more)


def _counts(heading: str, counts: Mapping[str, int]) -> Html:
    """Return a table of counts in ascending order, or ``EMPTY`` if there are none."""
    ascending = sorted(counts.items(), key=lambda item: (item[1], item[0]))
    rows = [[name, count(times) if times else "✗ never"] for name, times in ascending]
    return table([Column(heading, "words"), Column("count", "n nowrap")], rows) if rows else EMPTY
