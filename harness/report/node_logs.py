"""Renders the report section that shows the nodes' logs around the time of a violation, one column per node.

It covers the operations that prove the violation and the faults during them, since a write is often lost only when a
fault heals. Lines that differ only in numbers are shown once; if there are still too many, the rarest are kept.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

from linearizability.history import Operation
from linearizability.shared_output.formatting import NS_PER_S, count, plural, shortened
from linearizability.shared_output.html_document import note, section
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.cluster import log_timestamps
from telegraft.harness.cluster.log_entries import ANSI_COLOR, format_line
from telegraft.harness.cluster.log_errors import MAX_COLUMNS, NUMBER
from telegraft.harness.cluster.log_reading import read_from
from telegraft.harness.cluster.log_timestamps import Growth
from telegraft.harness.cluster.topology import node_label, short_name
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.harness.saved_runs.saved_verdict import ReportError

MARGIN_NS = 1_000_000_000
"""The time shown before and after the operations and their faults."""

MAX_LINES = 16
"""Maximum lines per node, so that three nodes fill a screen or two."""

MAX_READ_BYTES = 1 << 20
"""Maximum bytes read per log and interval, since some systems log every request."""


@dataclass(frozen=True, order=True)
class Line:
    """A line of a node's log. ``similar`` counts the other lines that differ from it only in numbers."""

    at: int
    offset: int
    text: str
    similar: int = 0


def node_logs(run: RecordedRun) -> Html:
    """Render the "Node logs" section, if operations prove a violation and something was logged then."""
    try:
        logs = log_timestamps.read(run.folder / "nodes") if run.core else {}
    except ValueError as error:
        raise ReportError(f"{error}. Remove the file; it is optional.") from error
    spans = intervals(run)
    names = run.verdict.node_names
    lines_by_node: dict[int, list[Line]] = {}
    for node, growth in sorted(logs.items()):
        path = run.folder / "nodes" / f"{short_name(node, names)}.log"
        lines_by_node[node] = [line for span in spans for line in read_lines(path, growth, span)]
    if not any(lines_by_node.values()):
        return EMPTY
    kept = {node: select_lines(run, lines) for node, lines in lines_by_node.items()}
    hidden = sum(map(len, lines_by_node.values())) - sum(1 + line.similar for lines in kept.values() for line in lines)
    times = " and ".join(f"from {_seconds(max(begin, 0))} to {_seconds(end)}" for begin, end in spans)
    text = (
        f"Log lines {times}, around the contradiction and its faults. Times are when the harness read each line, about "
        f"{log_timestamps.POLL_S:g} s after it was written. Lines that differ only in numbers are shown once."
    )
    if hidden:
        text += f" {plural(hidden, 'frequent line is', 'frequent lines are')} omitted."
    return section("node-logs", "Node logs", note(text) + _table(kept, events_in(run, spans), names))


def intervals(run: RecordedRun) -> list[tuple[int, int]]:
    """Return the sorted, disjoint time intervals around the operations that prove a violation and concurrent faults."""
    moments = [_times(op, run) for op in run.core]
    if (stopped_s := run.verdict.processing_stopped_s) is not None:
        at = run.ticks(round(stopped_s * NS_PER_S))
        moments.append((at, at + MARGIN_NS))

    spans: list[tuple[int, int]] = []
    for begin, end in moments:
        around = [fault for fault in run.faults if fault.start <= end and fault.end_or(run.end) >= begin]
        begin = min([begin, *(fault.start for fault in around)]) - MARGIN_NS
        end = max([end, *(fault.end_or(run.end) for fault in around)]) + MARGIN_NS
        spans.append((begin, end))
    merged: list[tuple[int, int]] = []
    for begin, end in sorted(spans):
        if merged and begin <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((begin, end))
    return merged


def read_lines(path: Path, growth: Growth, span: tuple[int, int]) -> Iterator[Line]:
    """Yield the log lines that were written in this interval."""
    first, last = (growth.size_at(at) for at in span)
    start = max(first - 1, 0)  # the preceding byte shows whether a line begins
    try:
        piece = read_from(path, start, min(last - first, MAX_READ_BYTES) + first - start)
    except OSError:  # the folder was copied without it
        return

    offset = piece.start
    content = piece.data[: max(last - offset, 0)]  # the log may have lost the start of the interval, or all of it
    if first:
        partial_line = content.find(b"\n") + 1 or len(content)
        offset += partial_line
        content = content[partial_line:]

    for line in content.splitlines(keepends=True):
        text = format_line(ANSI_COLOR.sub("", line.decode(errors="replace")).expandtabs(4).strip())
        if text:
            yield Line(growth.written_at(offset), offset, text)
        offset += len(line)


def select_lines(run: RecordedRun, lines: Iterable[Line]) -> list[Line]:
    """Choose the log lines to show: of lines that differ only in numbers, the one nearest in time to the violation.

    If more than ``MAX_LINES`` remain, prefer those with the fewest similar lines.
    """
    instants = [at for op in run.core for at in _times(op, run)]

    def distance(line: Line) -> int:
        return min(abs(line.at - at) for at in instants)

    by_pattern: dict[str, list[Line]] = {}
    for line in lines:
        by_pattern.setdefault(NUMBER.sub("0", line.text), []).append(line)
    nearest = [(len(similar), min(similar, key=distance)) for similar in by_pattern.values()]
    nearest.sort(key=lambda one: (one[0], distance(one[1])))
    return sorted(replace(line, similar=times - 1) for times, line in nearest[:MAX_LINES])


def events_in(run: RecordedRun, spans: Sequence[tuple[int, int]]) -> list[tuple[int, str]]:
    """Return the time and description of each operation, fault and leader change in these intervals."""
    found: list[tuple[int, str]] = []
    for op in run.core:
        begin, end = _times(op, run)
        node = run.completion_field(op, "node")
        name = f"#{op.index} {op.input[0]}"
        found.append((begin, f"{name} is called"))
        found.append((end, f"{name} ends" + (f", answered by node {node}" if node is not None else "")))
    for fault in run.faults:
        found.append((fault.start, fault.label))
        if fault.end is not None:
            found.append((fault.end, f"healed: {fault.label}"))
    found += [(leader.start, leader.label) for leader in run.leaders]
    return sorted((at, text) for at, text in found if any(begin <= at <= end for begin, end in spans))


def _times(op: Operation, run: RecordedRun) -> tuple[int, int]:
    """Return when the operation was invoked, and when it completed or its client gave up."""
    until = run.end_time(op)
    return op.call, op.call if until is None else until


def _table(kept: Mapping[int, Sequence[Line]], events: Sequence[tuple[int, str]], names: Mapping[int, str]) -> Html:
    """Render one column of log lines per node, with events as full-width rows."""
    labels = {node: node_label(node, names) for node in kept}
    heads = html(t'<th scope="col">{labels[node]}</th>' for node in kept)
    # A line was written before it was seen, so it precedes an event with the same time.
    entries = [(line.at, False, node, line) for node, lines in kept.items() for line in lines]
    entries += [(at, True, 0, Line(at, 0, text)) for at, text in events]
    rows = EMPTY
    for is_event, group in groupby(sorted(entries), key=lambda one: one[1]):
        column = defaultdict[int, Html](html)
        for _, _, node, line in group:
            column[node] += _paragraph(line)
        if is_event:
            rows += html(t'<tr class="event"><td colspan="{len(kept)}">{column[0]}</td></tr>')
        else:
            cells = html(t'<td data-name="{labels[node]}">{column[node]}</td>' for node in kept)
            rows += html(t"<tr>{cells}</tr>")
    table = t"<table><thead><tr>{heads}</tr></thead><tbody>{rows}</tbody></table>"
    return html(t'<div class="scroll logs" tabindex="0">{table}</div>')


def _paragraph(line: Line) -> Html:
    similar = t" <i>and {count(line.similar)} similar</i>" if line.similar else EMPTY
    return html(t"<p><b>{_seconds(line.at)}</b> {shortened(line.text, MAX_COLUMNS)}{similar}</p>")


def _seconds(at: int) -> str:
    return f"{at / NS_PER_S:.2f} s"
