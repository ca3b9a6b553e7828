"""Writes the report section that shows the nodes' logs around a contradiction, one column per node.

It covers the contradicting operations and the faults during them, since a write is often lost only when a fault heals.
Lines that differ only in numbers are shown once, and of the rest the rarest are kept.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

from harness.cluster import log_timestamps
from harness.cluster.log_timestamps import Growth
from harness.report.data import RecordedRun, ReportError
from harness.report.tables import plain
from linearizability.history import Operation
from linearizability.report.formatting import NS_PER_S, count, escaped, plural, shortened
from linearizability.report.html_document import section

AROUND_NS = 1_000_000_000
"""The time shown before and after the operations and their faults."""

LINES = 16
"""Maximum lines per node, so that three nodes fill a screen or two."""

COLUMNS = 280
"""Maximum line width, since some systems log entire requests."""

READ_BYTES = 1 << 20
"""Maximum bytes read per log and interval, since some systems log every request."""

NUMBER = re.compile(r"\w*\d\w*")
COLOUR = re.compile(r"\x1b\[[0-9;]*m")

MESSAGES = ("msg", "message", "event")
TIMES = ("ts", "time", "timestamp")
"""The names of the message and of the time in lines that are JSON objects."""


@dataclass(frozen=True, order=True)
class Line:
    """A line of a log. ``alike``: further lines that differ from it only in numbers."""

    at: int
    offset: int
    text: str
    alike: int = 0


def node_logs(run: RecordedRun) -> str:
    """Render the section, or return "" if there is no contradiction or no log line at that time."""
    try:
        logs = log_timestamps.read(run.folder / "nodes") if run.core else {}
    except ValueError as error:
        raise ReportError(f"{error}. Remove the file: the report can do without it.") from error
    spans = intervals(run)
    found: dict[int, list[Line]] = {}
    for node, growth in sorted(logs.items()):
        path = run.folder / "nodes" / f"{node}.log"
        found[node] = [line for span in spans for line in lines_of(path, growth, span)]
    if not any(found.values()):
        return ""
    kept = {node: chosen(run, lines) for node, lines in found.items()}
    hidden = sum(map(len, found.values())) - sum(1 + line.alike for lines in kept.values() for line in lines)
    times = " and ".join(f"from {_seconds(max(begin, 0))} to {_seconds(end)}" for begin, end in spans)
    words = (
        f"What the nodes wrote {times}: around the operations of the contradiction, and the faults during them. A line "
        f"is shown with the time at which the harness saw it, some {log_timestamps.POLL_S:g} s after it was written. "
        "Lines "
        "that differ only in numbers are shown once."
    )
    if hidden:
        words += f" {plural(hidden, 'more line')} of frequent kinds {'is' if hidden == 1 else 'are'} left out."
    return section(
        "node-logs", "The nodes’ logs at that time", f'<p class="note">{words}</p>{_table(kept, events_in(run, spans))}'
    )


def intervals(run: RecordedRun) -> list[tuple[int, int]]:
    """Return the sorted, non-overlapping time intervals to show."""
    found: list[tuple[int, int]] = []
    for op in run.core:
        begin, end = _times(op, run)
        around = [fault for fault in run.faults if fault.start <= end and fault.until(run.end) >= begin]
        begin = min([begin, *(fault.start for fault in around)]) - AROUND_NS
        end = max([end, *(fault.until(run.end) for fault in around)]) + AROUND_NS
        found.append((begin, end))
    merged: list[tuple[int, int]] = []
    for begin, end in sorted(found):
        if merged and begin <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((begin, end))
    return merged


def lines_of(path: Path, growth: Growth, span: tuple[int, int]) -> Iterator[Line]:
    """Yield the log lines that were written in this interval."""
    first, last = (growth.size_at(at) for at in span)
    try:
        with path.open("rb") as log:
            log.seek(max(first - 1, 0))
            content = log.read(min(last - first, READ_BYTES) + min(first, 1))
    except OSError:  # the folder was copied without it
        return
    offset = first
    if first:  # skip a partial first line, using the preceding byte
        cut = 1 if content[:1] == b"\n" else content.find(b"\n") + 1 or len(content)
        offset, content = first - 1 + cut, content[cut:]
    for line in content.splitlines(keepends=True):
        text = format_line(COLOUR.sub("", line.decode(errors="replace")).expandtabs(4).strip())
        if text:
            yield Line(growth.written_at(offset), offset, text)
        offset += len(line)


def format_line(line: str) -> str:
    """Format a JSON log line as its message and its other fields except the time. Return other lines unchanged."""
    try:
        record = json.loads(line) if line.startswith("{") else None
    except ValueError:
        return line
    if not isinstance(record, dict):
        return line
    message = next((plain(record.pop(name)) for name in MESSAGES if name in record), "")
    fields = (f"{name}={plain(value)}" for name, value in record.items() if name not in TIMES)
    return " ".join([message, *fields]).strip()


def chosen(run: RecordedRun, lines: Iterable[Line]) -> list[Line]:
    """Select the rarest line patterns, each represented by the line closest in time to the contradiction."""
    instants = [at for op in run.core for at in _times(op, run)]

    def distance(line: Line) -> int:
        return min(abs(line.at - at) for at in instants)

    kinds: dict[str, list[Line]] = {}
    for line in lines:
        kinds.setdefault(NUMBER.sub("0", line.text), []).append(line)
    nearest = [(len(alike), min(alike, key=distance)) for alike in kinds.values()]
    nearest.sort(key=lambda one: (one[0], distance(one[1])))
    return sorted(replace(line, alike=times - 1) for times, line in nearest[:LINES])


def events_in(run: RecordedRun, spans: Sequence[tuple[int, int]]) -> list[tuple[int, str]]:
    """Return the time and description of each operation, fault and leader change in these intervals."""
    found: list[tuple[int, str]] = []
    for op in run.core:
        begin, end = _times(op, run)
        node = run.noted(op, "node")
        asked = f"#{op.index} {op.input[0]}"
        found.append((begin, f"{asked} is asked"))
        found.append((end, f"{asked} has ended" + (f", answered by node {node}" if node is not None else "")))
    for fault in run.faults:
        found.append((fault.start, fault.words))
        if fault.end is not None:
            found.append((fault.end, f"healed: {fault.words}"))
    found += [(leader.start, leader.words) for leader in run.leaders]
    return sorted((at, words) for at, words in found if any(begin <= at <= end for begin, end in spans))


def _times(op: Operation, run: RecordedRun) -> tuple[int, int]:
    """Return when the operation was invoked, and when it completed or its client gave up."""
    until = run.until(op)
    return op.call, op.call if until is None else until


def _table(kept: Mapping[int, Sequence[Line]], events: Sequence[tuple[int, str]]) -> str:
    """Render one column of log lines per node, with events as full-width rows."""
    heads = "".join(f'<th scope="col">node {node}</th>' for node in kept)
    # A line was written before it was seen, so it precedes an event with the same time.
    told = [(line.at, False, node, line) for node, lines in kept.items() for line in lines]
    told += [(at, True, 0, Line(at, 0, words)) for at, words in events]
    rows = ""
    for is_event, group in groupby(sorted(told), key=lambda one: one[1]):
        column: dict[int, str] = defaultdict(str)
        for _, _, node, line in group:
            column[node] += _paragraph(line)
        if is_event:
            rows += f'<tr class="event"><td colspan="{len(kept)}">{column[0]}</td></tr>'
        else:
            cells = "".join(f'<td data-name="node {node}">{column[node]}</td>' for node in kept)
            rows += f"<tr>{cells}</tr>"
    table = f"<table><thead><tr>{heads}</tr></thead><tbody>{rows}</tbody></table>"
    return f'<div class="scroll logs" tabindex="0">{table}</div>'


def _paragraph(line: Line) -> str:
    alike = f" <i>and {count(line.alike)} like it</i>" if line.alike else ""
    return f"<p><b>{_seconds(line.at)}</b> {escaped(shortened(line.text, COLUMNS))}{alike}</p>"


def _seconds(at: int) -> str:
    return f"{at / NS_PER_S:.2f} s"
