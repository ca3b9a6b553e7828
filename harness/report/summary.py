"""Prints the summary of a run. The report has the details and the tables.

A summary has these parts, in this order: one sentence with the verdict, its explanation, every doubt and warning, one
line on what was checked, the next step, and the totals with the commands to copy.
"""

import shlex
from collections.abc import Iterable, Iterator
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

from rich.console import Console, Group, RenderableType
from rich.segment import Segment, Segments
from rich.table import Table
from rich.text import Text

from linearizability.shared_output.closing_lines import closing_lines
from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import sentence
from telegraft.harness.cluster.topology import node_label
from telegraft.harness.message import Message
from telegraft.harness.params.shape import format_parts
from telegraft.harness.report import violation_headline
from telegraft.harness.report.crash_findings import (
    ShownFinding,
    cluster_recovery,
    covered_lines,
    finding_lines,
    findings_of,
    method_notes,
    shown_findings,
    valid_outcome,
    wrapped,
)
from telegraft.harness.report.scope import has_history, scope_of
from telegraft.harness.verdict.counts import (
    crash_facts,
    operation_outcomes,
    operation_totals,
    restart_counts,
    survived,
    totals_sentence,
    with_outcomes,
)
from telegraft.harness.verdict.doubts import (
    AllNodesExited,
    FaultsMissed,
    HistoryUndecided,
    Interrupted,
    NodeCrashed,
    TooFew,
)
from telegraft.harness.verdict.hints import (
    AdapterWorks,
    CoverMore,
    FaultsEndedEarly,
    FaultsLeftOut,
    FaultsNotTried,
    FurtherSearch,
    MachineBusy,
    RateLimited,
    RequestsDoubled,
)
from telegraft.harness.verdict.remarks import NO_COMMAND, Command, Doubt
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import PhaseOutcome
from telegraft.harness.verdict.violations import InvalidHistory

WORDS = {"valid": ("VALID", "bold green"), "invalid": ("INVALID", "bold red"), "unknown": ("UNKNOWN", "bold yellow")}

NOTES_SHOWN = 6
FILES_SHOWN = 12


class Opening(NamedTuple):
    """The first lines of a summary. ``title`` is the verdict in one sentence."""

    title: str
    explanation: list[str]
    warnings: list[str]


def headline(result: Result, command: Command) -> list[str]:
    """Return the opening lines of a run's summary: the verdict in one sentence, its explanation, and the warnings."""
    title, explanation, warnings = _opening(result, command)
    return [title, *explanation, *map(_as_warning, warnings)]


def _opening(result: Result, command: Command) -> Opening:
    warnings = result.warnings
    if result.verdict == "valid":
        first, *lines = _valid_opening(result)
        warnings = [*_missed_faults(result, command), *warnings]
    elif result.verdict == "invalid":
        first, *lines = violation_headline.opening(result, command)
    else:
        first, *lines = _unknown_opening(result, command)

    word, _ = WORDS[result.verdict]
    return Opening(f"{word}  {sentence(first)}", [str(line) for line in lines if line], warnings)


def _as_warning(text: str) -> str:
    return f"warning: {text}"


def _valid_opening(result: Result) -> list[str]:
    """Of the reason, only what neither the first sentence nor the scope says follows."""
    return [_valid_sentence(result), result.outlined(result.reason).details]


def _valid_sentence(result: Result) -> str:
    if result.crash_images and result.crash_images.nodes > 1:
        return cluster_recovery(result.crash_images, has_history=has_history(result))
    if result.crash_images:
        return f"the node recovered from {survived(result.crash_images, ' in its file calls')}"
    if result.adapter and result.adapter.headline:
        return result.outlined(result.adapter.headline).summary

    operations = plural(operation_totals(result.operations.values())["all"], "operation")
    tested = result.fault_totals["tested"]
    faults = f"under {plural(tested, 'fault')}" if tested else "without faults"
    outcome = f"showed no violation of {result.guarantee}" if result.guarantee else "behaved like one correct server"
    return f"{operations} {faults} {outcome}"


def _missed_faults(result: Result, command: Command) -> list[str]:
    """Describe the faults that a valid run was asked for, and did not test."""
    return result.hint_sentences(command, FaultsMissed, FaultsLeftOut)


def _unknown_opening(result: Result, command: Command) -> list[str]:
    title = "the run is inconclusive"
    smoke_test = result.adapter
    if smoke_test and smoke_test.headline and (not smoke_test.works or result.history_verdict == "unknown"):
        title = smoke_test.headline
    reason = result.outlined(result.reason_for(command))
    return [f"{title}: {reason.summary}" if reason.summary else title, reason.details, result.failed_control]


def headline_text(result: Result, command: Command) -> str:
    """Return the verdict and its reason as one line, for CI reports. It has what the terminal leaves to the report."""
    title, lines, warnings = _opening(result, command)
    if result.verdict == "valid":
        lines = [str(result.reason_for(command)), *result.hint_sentences(command, FaultsNotTried, FurtherSearch)]
        warnings = result.warnings  # the reason has the hints
    return " ".join(map(sentence, filter(None, [title, *lines, *map(_as_warning, warnings)])))


def details_text(result: Result) -> str:
    """Return the evidence and the totals, for CI reports."""
    lines = [*result.contradiction, *result.evidence, *covered_lines(valid_outcome(result))]
    if findings := shown_findings(result):
        lines += [*map(wrapped, method_notes(result, metadata.version("telegraft"))), "", *finding_lines(findings)]
    lines += map(sentence, [*result.doubts[1:], *result.hint_sentences(NO_COMMAND, RequestsDoubled, MachineBusy)])
    return "\n".join([*lines, scope_of(result).line(), totals_sentence(result), f"Run folder: {result.run_dir}"])


def summary(result: Result, command: Command, replayed: Result | None = None) -> Group:
    """Render a result for the terminal, up to its totals. ``replayed`` is the recorded run that it repeats."""
    title, explanation, warnings = _opening(result, command)
    parts: list[RenderableType] = [_with_colored_verdict(title, result)]
    parts += [Text(_as_sentence(line)) for line in explanation]
    parts += _evidence(result)
    parts += map(Text, _not_repeated(result, replayed))
    parts += map(Text, _other_doubts(result, command))
    parts += [Text(_as_warning(warning)) for warning in warnings]
    parts += [Text(sentence(hint)) for hint in _hints(result, command)]
    parts += map(Text, covered_lines(valid_outcome(result)))
    parts.append(Text(scope_of(result).line()))
    next_steps = [f"Next: {next_step(result, command)}.", *result.hint_sentences(command, FurtherSearch)]
    parts.append(_unbroken(" ".join(next_steps)))

    if result.phases is not None:
        parts += [Text(""), phases_table(result.phases)]
    parts += [Text(""), facts_table(result, command)]
    return Group(*parts)


def _as_sentence(text: str) -> str:
    """Like ``sentence``, but a quoted log gets no period."""
    if "\n" not in text and not text.startswith(" "):
        return sentence(text)
    return text[:1].upper() + text[1:]


def _evidence(result: Result) -> Iterator[RenderableType]:
    first = result.violation if result.verdict == "invalid" else None
    if first and result.core and not (isinstance(first, InvalidHistory) and first.names_operations):
        named = ", ".join(f"#{index}" for index in result.core)
        noun = "operation" if len(result.core) == 1 else "operations"
        yield Text(f"The contradiction: {noun} {named} of the history.")
    elif result.core and result.contradiction:
        yield Text("The contradiction:")
    elif result.failed_control and result.contradiction:
        yield Text("The calls of that client:")
    elif result.evidence:
        yield Text("The evidence:")
    if result.core or result.failed_control:
        yield from (Text(f"  {line}") for line in result.contradiction)
    yield from (Text(f"  {line}") for line in result.evidence)
    if details := violation_headline.details(result):
        yield Text(sentence(details), "dim")
    if findings := "\n".join(finding_lines(_findings_below_headline(result), is_brief=True)):
        yield Segments([Segment(f"\n{findings}\n")])  # unwrapped, so that its commands can be copied


def _findings_below_headline(result: Result) -> list[ShownFinding]:
    """The headline has stated the damage of the finding that leads the verdict."""
    shown = shown_findings(result)
    for finding, listed in zip(findings_of(result), shown, strict=True):
        if finding.violation == result.violation:
            listed.reason = ""
    return shown


def _not_repeated(result: Result, replayed: Result | None) -> list[str]:
    """Say what a valid replay of an invalid run shows, since its reader may take it for proof of a fix."""
    if replayed is None or replayed.verdict != "invalid" or result.verdict != "valid":
        return []
    violation = replayed.violation.title
    return [
        f"The violation of the recorded run ({violation}) did not recur.",
        "A replay repeats the faults but not the timing, so replay it several times before you trust a fix.",
    ]


def _other_doubts(result: Result, command: Command) -> list[str]:
    """Return a line for each doubt that the reason does not contain, under a heading.

    A run that ended before its first operation misses every minimum. Those doubts need no fix of their own, so they
    have a separate heading.
    """
    has_operations = operation_totals(result.operations.values())["all"] > 0
    others: list[str | Message] = [] if result.coded_doubts else list(result.doubts)
    implied: list[str | Message] = []
    for doubt in _doubts_beside_reason(result):
        is_implied = not has_operations and isinstance(doubt, FaultsMissed | HistoryUndecided | TooFew)
        (implied if is_implied else others).append(doubt.message(command))

    return [
        *_listed("Other doubts:", _briefs(others, result)),
        *_listed("These follow, because no operation ran:", _briefs(implied, result)),
    ]


def _doubts_beside_reason(result: Result) -> list[Doubt]:
    """The first doubt is the reason. If all nodes have exited, it includes the crash of one."""
    if result.verdict != "unknown" or not result.coded_doubts:
        return result.coded_doubts
    first, *others = result.coded_doubts
    return [doubt for doubt in others if doubt != first and not _includes_crash(first, doubt)]


def _includes_crash(first: Doubt, other: Doubt) -> bool:
    return isinstance(first, AllNodesExited) and isinstance(other, NodeCrashed) and first.detail == other.detail


def _briefs(texts: Iterable[str | Message], result: Result) -> list[str]:
    return [brief for text in texts if (brief := result.outlined(text).brief)]


def _listed(heading: str, doubts: list[str]) -> list[str]:
    return [heading, *(f"  - {doubt}" for doubt in doubts)] if doubts else []


def _hints(result: Result, command: Command) -> list[str]:
    """Return the hints that may explain a verdict. The others are only in the report."""
    # A smoke test lists its successes first.
    successes = sum(isinstance(hint, AdapterWorks) for hint in result.coded_hints)
    hints = result.adapter.hints[successes:] if result.adapter else []
    if result.verdict == "unknown":
        hints += result.hint_sentences(command, FaultsEndedEarly, MachineBusy)
    return hints


def next_step(result: Result, command: Command) -> str:
    """Say what to do after this verdict."""
    if any(isinstance(doubt, Interrupted) for doubt in result.coded_doubts):
        return "run it again"
    if result.verdict == "unknown":
        return "fix what is named above, and run again. The nodes' logs are in nodes/ of the run folder"
    if result.verdict == "invalid":
        quoted = shlex.quote(result.run_dir)
        report = "read the report" if result.report else f"write the report with `telegraft harness report {quoted}`"
        has_choice = result.fault_totals["all"] > 1 or result.active_faults or result.violation.faults
        can_shrink = has_choice and result.can_shrink
        shrink = f". To find the faults that matter, use `telegraft harness shrink {quoted}`" if can_shrink else ""
        return f"{report}; it shows where to look{shrink}"

    if result.adapter and result.adapter.go_on:
        return "run it with faults, using the command below"
    if result.crash_images and result.crash_images.nodes > 1:
        return "try other seeds to cover more file calls. To find races, run a campaign with the default faults"
    if result.crash_images:
        return "try other seeds or a longer --duration to cover more file calls"
    if advice := FaultsNotTried(families=result.faults_not_tried).advice(command):
        return f"to find a missing fsync, {advice}"
    if result.phases is not None:
        return "see the report for each phase's timeline, or try another --seed"
    advice = CoverMore().sentence(command).removesuffix(".")
    return advice[0].lower() + advice[1:]


def _unbroken(line: str) -> Text:
    """Leave the wrapping of a line to the terminal, so that a script gets all of it, and its commands can be copied."""
    return Text(line, no_wrap=True, overflow="ignore")


def _with_colored_verdict(line: str, result: Result) -> Text:
    word, style = WORDS[result.verdict]
    text = _unbroken(line)
    if line.startswith(word):
        text.stylize(style, 0, len(word))
    return text


def phases_table(phases: list[PhaseOutcome]) -> Table:
    """Return a table of the phases of a scripted scenario: duration, longest gap between writes, and result."""
    table = Table(box=None, pad_edge=False)
    for column in ("phase", "seconds", "longest without a write", ""):
        table.add_column(column, justify="left" if column in {"phase", ""} else "right")
    for phase in phases:
        word = Text("passed", "green") if phase.passed else Text("FAILED", "bold red")
        table.add_row(phase.name, f"{phase.duration_s:.1f}", f"{phase.longest_write_gap_s:.2f} s", word)
    return table


def facts_table(result: Result, command: Command) -> Table:
    """Tabulate the system, the operations and the faults."""
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(style="dim", min_width=14)
    table.add_column(overflow="fold")
    outcomes = result.fault_outcomes
    counts = result.real_faults if result.crash_images else result.faults
    faults = ", ".join(with_outcomes(f"{name} {n}", outcomes.get(name, {})) for name, n in counts.items())
    if system := result.system:
        options = "".join(f" {name}={value}" for name, value in system.options.items())
        table.add_row("system", Text(f"{system.name}{options}, {system.version or 'version unknown'}"))
        if system.uncut:
            table.add_row("ports never cut", Text(", ".join(system.uncut)))
    if result.shape:
        table.add_row("workload shape", format_parts(result.shape))
    if result.bug:
        table.add_row("injected bug", result.bug)
    operations = operation_totals(result.operations.values())
    table.add_row("operations", f"{operations['all']:,} ({operation_outcomes(operations)})")
    for limit in result.hint_sentences(command, RateLimited):
        table.add_row("rate", Text(sentence(limit)))
    if result.crash_images:
        for label, text in crash_facts(result.crash_images).items():
            table.add_row(label, text)
    if faults or not result.crash_images:
        table.add_row("faults", faults or "none")
    for doubled in (hint for hint in result.coded_hints if isinstance(hint, RequestsDoubled)):
        table.add_row("copies sent", Text("\n".join(doubled.lines)))
    if result.restarts:
        table.add_row("restarts", Text(f"{restart_counts(result.restarts)}, apart from faults"))
    has_gaps = result.faults_missed or result.hint_sentences(command, FaultsLeftOut)
    if result.fault_notes and (result.verdict != "valid" or has_gaps):  # the reason may refer to them
        table.add_row("fault notes", _first_lines(_briefs(result.fault_notes, result), NOTES_SHOWN))
    if result.verdict == "invalid" and (others := [*result.crashes, *result.problems]):
        table.add_row("other problems", Text("\n".join(_briefs(dict.fromkeys(others), result))))
    names = result.node_names
    if files := [f"{node_label(file.node, names)}: {file.path} ({file.reason})" for file in result.unjudged_files]:
        table.add_row("not rolled back", _first_lines(files, FILES_SHOWN))
    return table


def _first_lines(texts: list[str], shown: int) -> Text:
    """Return the first few of these lines."""
    lines = texts[:shown]
    if len(texts) > shown:
        lines.append(f"and {len(texts) - shown} more in verdict.json")
    return Text("\n".join(lines))


def follow_up_rows(result: Result) -> dict[str, str]:
    """Return the summary's closing rows, by label: the commands to run next, and the paths of the run's files."""
    rows = {"with faults": result.adapter.go_on} if result.adapter and result.adapter.go_on else {}
    rows["replay"] = result.replay
    if result.report:
        return rows | {"report": str(Path(result.run_dir) / "report.html")}

    rows["run folder"] = result.run_dir
    if result.report_error:
        rows["no report"] = result.report_error
    return rows


def show(result: Result, command: Command, console: Console, replayed: Result | None = None) -> None:
    """Print the summary; paths and commands are not broken up on narrow terminals."""
    body = summary(result, command, replayed)
    follow_ups = follow_up_rows(result)
    # 16: as wide as the column above
    rows = [Text.assemble((f"{name:16}", "dim"), text) for name, text in follow_ups.items()]
    console.print(body, highlight=False, crop=False)
    console.print(*rows, sep="\n", soft_wrap=True)

    printed = "".join(segment.text for segment in console.render(Group(body, *rows)))
    title, lines, _ = _opening(result, command)
    has_short_title = result.verdict == "invalid" and result.violation.place
    reason = _as_sentence(lines[0]) if has_short_title and lines else ""
    report = follow_ups.get("report") or Path(result.run_dir, "verdict.json")
    for line in closing_lines(printed, title, reason, report):
        console.print(_with_colored_verdict(line, result), soft_wrap=True)
