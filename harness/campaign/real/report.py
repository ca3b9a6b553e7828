"""Presents a campaign of real runs, as text and as report.html, with links to the reports of its runs."""

import os
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from linearizability.report import sections
from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import note, section, sentence, write_atomically
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.campaign import report
from telegraft.harness.campaign.campaign_verdict import SeedWithoutResult, load_summary
from telegraft.harness.campaign.console import failure_lines, labeled, total_lines
from telegraft.harness.campaign.real.family_table import table_html, table_lines
from telegraft.harness.campaign.real.summary import Reproduction, Summary
from telegraft.harness.campaign.real.unknown_seeds import grouped
from telegraft.harness.params.shape import format_parts
from telegraft.harness.report.crash_findings import covered_lines, finding_lines, wrapped
from telegraft.harness.report.crash_section import covered_section, crash_section
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.verdict.counts import restart_counts
from telegraft.harness.verdict.result_keys import CrashOutcome
from telegraft.impl.cli.portable_paths import portable

TIMES = "Times are those of the history. Planned times omit the nodes' start, and delays from load or slow recovery."

NO_SUCH_PROMISE = "If your system does not promise to survive that, these commands try the other families:"

COPYABLE = {
    "schedule": "Schedule file",
    "replay": "Replay it once",
    "retest": "Test a fix",
    "shrink": "Shrink it further",
}


def detail_lines(summary: Summary, *, report: bool) -> Iterator[str]:
    """Yield the lines below the verdict's notes: the counterexample, the seeds that are not valid, and the totals."""
    if summary.crash_findings:
        yield from (*map(wrapped, summary.crash_method), "", *finding_lines(summary.crash_findings))
    if example := summary.counterexample:
        yield example.shrinking
        is_listed = not _is_among_findings(example, summary)
        if is_listed:
            yield from ("", _heading(example), *(f"  {fault}" for fault in example.faults))
            yield from (*_new_detail(example, summary), *(f"  {call}" for call in example.contradiction))
        yield from (*([TIMES] if example.faults and is_listed else []), "")
        rows = {"shape": format_parts(example.shape), "schedule": example.schedule}
        rows |= {"replay": example.replay, "test a fix": example.retest}
        rows |= {"shrink": example.shrink, "its report": example.report}
        yield from (*labeled(rows), "")
    explained = {seed for finding in summary.crash_findings for seed in finding.seeds}
    if any(failure.seed not in explained for failure in summary.failures):
        yield from failure_lines(summary)
    if summary.other_families:
        yield from (NO_SUCH_PROMISE, *(f"  {command}" for command in summary.other_families), "")
    if not summary.families and (covered := covered_lines(_covered_calls(summary))):
        yield from (*map(wrapped, covered), "")
    for seeds, lost in _unknown_by_reason(summary):
        yield f"unknown: {seeds}: {lost.reason}\n  replay: {lost.replay}\n"
    if summary.unknown_control:
        yield "\n  ".join(summary.unknown_control) + "\n"
    for seed in summary.unfinished:
        yield f"Seed {seed} did not finish. Its logs are in {portable(summary.folders[seed])}/nodes\n"
    unknown = len(summary.without_result)
    verdicts = f"{summary.passed:,} valid, {summary.failed:,} invalid, {unknown} unknown"
    if summary.incomplete:
        verdicts += f", {len(summary.incomplete)} incomplete"
    rows = {
        "seeds": f"{summary.seeds:,} from {summary.first_seed}: {verdicts}",
        "faults": summary.describe_faults(f"{summary.faults:,}"),
        "restarts": restart_counts(summary.restarts) if summary.restarts else "",
        "operations": f"{summary.operations:,}",
        "time": f"{summary.duration_s:,.0f} s",
    }
    yield from total_lines(summary, rows, report=report)
    if summary.families:
        yield from ("", *table_lines(summary.families))


def _covered_calls(summary: Summary) -> CrashOutcome | None:
    if summary.verdict != "valid":
        return None
    return CrashOutcome(
        nodes=summary.crash_nodes,
        call_kinds=summary.crash_call_kinds,
        rare_calls=summary.crash_rare_calls,
        missed_updates=summary.crash_missed_updates,
    )


def _new_detail(example: Reproduction, summary: Summary) -> list[str]:
    """The verdict has stated the damage of the first failure. A shrunk run has its own."""
    is_stated = any(failure.detail == example.detail for failure in summary.failures[:1])
    return [] if is_stated else [example.detail]


def _is_among_findings(example: Reproduction, summary: Summary) -> bool:
    return any(example.seed in finding.seeds for finding in summary.crash_findings)


def _unknown_by_reason(summary: Summary) -> Iterator[tuple[str, SeedWithoutResult]]:
    """Yield the seeds with one cause, as text, with the first of them."""
    for first, *others in grouped(summary.without_result):
        alike = f" (likewise {', '.join(str(lost.seed) for lost in others)})" if others else ""
        yield f"seed {first.seed}{alike}", first


def _heading(example: Reproduction) -> str:
    options = "".join(f", {name}={value}" for name, value in example.options.items())
    if example.control_failed:
        return f"{example.property} with one client and no faults{options}:"
    faults = plural(len(example.faults), "fault")
    return f"{example.property} in a run planned for {example.duration_s:g} s with {faults}{options}:"


def _list(items: list[str]) -> Html:
    body = html(t"<li>{item}</li>" for item in items)
    return body and html(t'<ul class="reason">{body}</ul>')


def _outcomes(summary: Summary) -> dict[int, str]:
    """Say how each of the runs that are kept has ended."""
    outcomes = dict.fromkeys(summary.folders, "valid")
    outcomes |= {lost.seed: "unknown" for lost in summary.without_result}
    outcomes |= dict.fromkeys(summary.incomplete, "incomplete")
    outcomes |= dict.fromkeys(summary.unfinished, "did not finish")
    return outcomes | {failure.seed: f"✗ failed ({failure.property})" for failure in summary.failures}


def write_report(folder: Path) -> Path:
    """Write a campaign's report.html from its verdict.json, and return its path. Raises ``NotARunFolder``."""
    summary = load_summary(folder, Summary)
    summary.move(Relocation(summary.run_dir, folder))
    main = crash_section(summary.crash_findings, summary.crash_method) + covered_section(_covered_calls(summary))

    def link(text: str, run_dir: str) -> Html:
        target = os.path.relpath(Path(run_dir, "report.html"), summary.run_dir)
        return html(t'<a href="{quote(target)}">{text}</a>') if run_dir and (folder / target).exists() else EMPTY

    def seed_link(text: str, seed: int) -> Html:
        return link(text, summary.folders.get(seed, "")) or html(t"{text}")

    if example := summary.counterexample:
        body = html(t'<p class="reason">{example.shrinking}</p>')
        is_listed = not _is_among_findings(example, summary)
        if is_listed:
            body += html(t"<p>{_heading(example)}</p>{_list(example.faults)}")
            body += html(t'<p class="reason">{sentence(text)}</p>' for text in _new_detail(example, summary))
        body += _list(example.contradiction)
        body += html(t"<p>Workload shape: {format_parts(example.shape, ', ')}.</p>") if example.shape else EMPTY
        body += note(TIMES) if example.faults and is_listed else EMPTY
        body += html(t"<p>{link('Open this run’s report', example.folder)}</p>")
        for name, label in COPYABLE.items():  # headings, because captions are hidden on a phone
            if text := getattr(example, name):
                body += html(t"<h3>{label}</h3>{sections.copyable('', name, portable(text))}")
        main += section("reproduction", "Counterexample", body)

    if summary.families:
        commands = (sections.copyable("", f"other-{n}", command) for n, command in enumerate(summary.other_families))
        others = html(t"<p>{NO_SUCH_PROMISE}</p>{commands}") if summary.other_families else EMPTY
        families = section("families", "Families", table_html(summary.families) + others)
        main = main + families if summary.failures else families + main

    if lost := summary.without_result:
        body = html(
            t'<p class="reason"><b>{seed_link(seeds.capitalize(), run.seed)}:</b> {run.reason}</p>'
            for seeds, run in _unknown_by_reason(summary)
        )
        if control := summary.unknown_control:
            body += html(t'<p class="reason">{control[0]}</p>{_list(control[1:])}')
        main += section("unknown", f"Unknown: {plural(len(lost), 'seed')}", body)
    outcomes = _outcomes(summary)
    links = {seed: link(f"seed {seed}", run_dir) for seed, run_dir in sorted(summary.folders.items())}
    if items := [t"<li>{anchor}: {outcomes[seed]}</li>" for seed, anchor in links.items() if anchor]:
        main += section("runs", "Reports of single runs", t"<ul>{items}</ul>")

    brand = f"campaign on {Path(summary.system).name}"
    facts = [("restarts", restart_counts(summary.restarts))] if summary.restarts else []
    time = ("time", summary.duration_s)
    page = report.render(
        summary, "campaign", brand, time, main, warnings=summary.warnings, more_facts=facts, link=seed_link
    )
    write_atomically(folder / "report.html", page)
    return folder / "report.html"
