"""The report of a load: the object that ``--json`` prints, and the table for people."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from rich.console import Console, Group
from rich.table import Table
from rich.text import Text

from harness.bench.load.results import LoadRun, Row, Step, rows_of
from harness.run.checker_process import Judgement
from linearizability.report.formatting import plural

FORMAT = 1

WIDTH = 200
"""Characters in a line that is printed to a file: enough for every table."""


class Report(msgspec.Struct, frozen=True):
    """All runs of one ``telegraft bench load``."""

    format: int
    at: datetime
    cluster: list[str]
    rows: list[Row]
    runs: list[LoadRun]
    check: Judgement | None = None  # of the history that ``--check`` recorded


def report_of(cluster: Sequence[str], runs: Sequence[LoadRun], check: Judgement | None = None) -> Report:
    """The report of these runs, made now."""
    return Report(FORMAT, datetime.now(UTC), list(cluster), rows_of(runs), list(runs), check)


def read_report(file: Path) -> Report:
    """The report that ``--json`` has written into this file. Raises ``UnusableReport``."""
    try:
        report = msgspec.json.decode(file.read_bytes(), type=Report)
    except OSError as error:
        raise UnusableReport(f"{file} cannot be read: {error.strerror}") from error
    except msgspec.MsgspecError as error:
        raise UnusableReport(f"{file} is not what `telegraft bench load --json` prints: {error}") from error
    if report.format != FORMAT:
        raise UnusableReport(f"{file} has format {report.format}, and this version reads {FORMAT}: measure again")
    return report


class UnusableReport(Exception):
    """A file does not hold the report of a load; the message names it."""


def table_of(*columns: str) -> Table:
    """An empty table; the workload and remarks, which have no title, stand at the left of their columns."""
    table = Table(box=None, pad_edge=False)
    for column in columns:
        table.add_column(
            column, justify="left" if column in ("workload", "") else "right", no_wrap=column == "workload"
        )
    return table


def show(rows: Group) -> None:
    """Print a table and its remarks. In a file or a pipe, nothing is cut to the width of a terminal."""
    console = Console(highlight=False)
    if not console.is_terminal:
        console.width = max(console.width, WIDTH)
    console.print(rows)


def shown(report: Report) -> Group:
    """The rows as a table, with remarks below."""
    table = table_of(
        "workload",
        "clients",
        "per second",
        "p50 ms",
        "p90",
        "p99",
        "p99.9",
        "leader µs",
        "follower µs",
        "",
    )
    for row in report.rows:
        times = [number(ms) for ms in (row.p50_ms, row.p90_ms, row.p99_ms, row.p999_ms)]
        cpu = ["?" if us is None else f"{us:,.0f}" for us in (row.leader_cpu_us, row.follower_cpu_us)]
        table.add_row(load_words(row), str(row.clients), f"{row.per_s:,.0f}", *times, *cpu, errors_words(row))
    return Group(table, *map(Text, remarks(report)))


def remarks(report: Report) -> list[str]:
    """The verdict on the history, doubts about the figures, and the costs of tokens and of log-ins."""
    said = [f"{load_words(row)}, {plural(row.clients, 'client')}: {row.doubt}." for row in report.rows if row.doubt]
    said += token_costs(report.rows) + log_in_costs(report.rows)
    if report.check is not None:
        said.insert(0, f"The history of a short load is {report.check.verdict}: {report.check.reason}.")
    return said


def token_costs(rows: Sequence[Row]) -> list[str]:
    """The cost of a token for the leader, for each load that was measured with and without."""
    without = {(row.clients, row.rate): row.leader_cpu_us for row in rows if row.workload == "send"}
    said = []
    for row in rows:
        before_us, with_us = without.get((row.clients, row.rate)), row.leader_cpu_us
        if row.workload == "send-token" and before_us and with_us:
            change = with_us / before_us - 1
            said.append(f"{plural(row.clients, 'client')}: a message with a token costs the leader {change:+.0%} time.")
    return said


def log_in_costs(rows: Sequence[Row]) -> list[str]:
    """What log-ins do to messages, for each load that was measured with and without."""
    without = {(row.clients, row.rate): row for row in rows if row.workload == "send" and row.p50_ms}
    return [
        f"{plural(row.clients, 'client')}: beside log-ins of {number(row.log_in_ms)} ms, a message takes "
        f"{row.p50_ms / alone.p50_ms:.2f} times as long (p50), and {row.p99_ms / alone.p99_ms:.2f} times (p99)."
        for row in rows
        if row.log_in_ms is not None and (alone := without.get((row.clients, row.rate))) is not None
    ]


def compared(before: Report, after: Report) -> Group:
    """The loads that both have, side by side."""
    then = {(row.workload, row.clients, row.rate): row for row in before.rows}
    both = [(then[key], row) for row in after.rows if (key := (row.workload, row.clients, row.rate)) in then]
    if not both:
        said = [
            f"{name}: " + "; ".join(f"{load_words(row)}, {plural(row.clients, 'client')}" for row in report.rows)
            for name, report in (("A", before), ("B", after))
        ]
        return Group(*map(Text, ["The two have no load in common: workload, clients and rate have to agree.", *said]))
    table = table_of(
        "workload",
        "clients",
        "A per s",
        "B per s",
        "B / A",
        "A p50 ms",
        "B",
        "A p99 ms",
        "B",
        "A leader µs",
        "B",
    )
    for old, new in both:
        ratio = f"{new.per_s / old.per_s:.2f}" if old.per_s else "?"
        times = [number(ms) for ms in (old.p50_ms, new.p50_ms, old.p99_ms, new.p99_ms)]
        cpu = ["?" if us is None else f"{us:,.0f}" for us in (old.leader_cpu_us, new.leader_cpu_us)]
        rates = (f"{old.per_s:,.0f}", f"{new.per_s:,.0f}")
        table.add_row(load_words(new), str(new.clients), *rates, ratio, *times, *cpu)
    doubts = [row.doubt for pair in both for row in pair if row.doubt]
    return Group(table, *([Text(f"Measure again: {doubts[0]}.")] if doubts else []))


def load_words(row: Row | Step) -> str:
    """``send``, or ``send at 100/s``."""
    return f"{row.workload} at {row.rate:g}/s" if row.rate else row.workload


def errors_words(row: Row) -> str:
    """The errors by kind, in words; empty if there were none."""
    found = {**row.errors, **({"not sent in time": row.late} if row.late else {})}
    return ", ".join(f"{count:,} {kind}" for kind, count in found.items())


def number(ms: float) -> str:
    """Milliseconds in three digits."""
    return f"{ms:,.0f}" if ms >= 100 else f"{ms:.1f}" if ms >= 10 else f"{ms:.2f}"
