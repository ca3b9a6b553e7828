"""Formats load results as terminal tables, as a comparison of two reports, and as an HTML page with plots."""

import math
from collections.abc import Sequence

from linearizability.shared_output import html_document
from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import Column, document, note, section, stylesheet
from linearizability.shared_output.line_plot import Axis, Line, figure, linear_axis, log_axis
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.bench.framework import TEXT_COLUMNS, Table, figure_table, format_number
from telegraft.harness.bench.load import targets
from telegraft.harness.bench.load.results import MAIN_SYSTEM, LoadRun, Report, Row, load_label, workload_label

PERCENTILES = ((0.0, "0"), (0.5, "50%"), (0.9, "90%"), (0.99, "99%"), (0.999, "99.9%"), (0.9999, "99.99%"))
"""The ticks of the latency plot's x axis."""


def results_tables(report: Report) -> list[Table]:
    """Return each system's medians by load, with the verdict, warnings and derived costs as notes."""
    latencies = ("p50\nms", "p90\nms", "p99\nms", "p99.9\nms")
    cpu_times = ("leader\nµs", "follower\nµs", "generator\nµs", "left\nms", "timers\nms")
    headings = ("workload", "clients", "per\nsecond", *latencies, *cpu_times, "errors")

    tables = []
    for system, rows in report.systems.items():
        notes = [f"{load_label(row)}: {row.doubt}." for row in rows if row.doubt]
        notes += token_costs(rows) + login_costs(rows)
        if system == MAIN_SYSTEM and report.check is not None:
            notes.insert(0, f"The history of a short load is {report.check.verdict}: {report.check.reason}.")
        tables.append(Table(headings, [_cells(row) for row in rows], notes, title=system if report.others else ""))
    return tables


def _cells(row: Row) -> list[str]:
    label = workload_label(row)
    latencies = row.p50_ms, row.p90_ms, row.p99_ms, row.p999_ms
    cpu_times = row.leader_cpu_us, row.follower_cpu_us, row.generator_cpu_us, row.leftover_ms, row.timers_ms
    errors = row.errors | ({"not sent in time": row.late} if row.late else {})
    listed = ", ".join(f"{count:,} {kind}" for kind, count in errors.items())
    return [label, str(row.clients), f"{row.per_s:,.0f}", *map(format_number, latencies + cpu_times), listed]


def token_costs(rows: Sequence[Row]) -> list[str]:
    """Describe the leader's extra CPU time for token authentication, for loads measured with and without it."""
    without = {(row.clients, row.rate): row.leader_cpu_us for row in rows if row.workload == "send"}
    sentences = []
    for row in rows:
        before_us = without.get((row.clients, row.rate))
        if row.workload == "send-token" and row.leader_cpu_us and before_us:
            increase = row.leader_cpu_us / before_us - 1
            clients = plural(row.clients, "client")
            sentences.append(f"{clients}: a message with a token costs the leader {increase:+.0%} CPU time.")
    return sentences


def login_costs(rows: Sequence[Row]) -> list[str]:
    """Describe the effect of concurrent logins on latency, for loads measured with and without them."""
    without = {(row.clients, row.rate): row for row in rows if row.workload == "send" and row.p50_ms}
    return [
        f"{plural(row.clients, 'client')}: during logins of {format_number(row.log_in_ms)} ms, a message takes "
        f"{row.p50_ms / alone.p50_ms:.2f} times as long (p50), and {row.p99_ms / alone.p99_ms:.2f} times (p99)."
        for row in rows
        if row.log_in_ms is not None and (alone := without.get((row.clients, row.rate))) is not None
    ]


def comparison_table(before: Report, after: Report) -> Table:
    """Return the loads that both reports contain, side by side."""
    earlier = {(row.workload, row.clients, row.rate): row for row in before.rows}
    both = [(earlier[key], row) for row in after.rows if (key := (row.workload, row.clients, row.rate)) in earlier]
    if not both:
        loads = [f"{name}: {'; '.join(map(load_label, report.rows))}" for name, report in (("A", before), ("B", after))]
        return Table((), (), ["The reports have no load in common; workload, clients and rate must match.", *loads])
    headings = ("A per s", "B per s", "B / A", "A p50 ms", "B", "A p99 ms", "B", "A leader µs", "B")
    rows = []
    for old, new in both:
        rates = f"{old.per_s:,.0f}", f"{new.per_s:,.0f}", f"{new.per_s / old.per_s:.2f}" if old.per_s else "?"
        times = old.p50_ms, new.p50_ms, old.p99_ms, new.p99_ms, old.leader_cpu_us, new.leader_cpu_us
        rows.append([workload_label(new), str(new.clients), *rates, *map(format_number, times)])
    warnings = [f"Measure again: {row.doubt}." for pair in both for row in pair if row.doubt]
    return Table(("workload", "clients", *headings), rows, warnings[:1])


def render(report: Report) -> str:
    """Return the HTML page: the medians of all runs, and plots and node usage of each load's median run."""
    median_runs = []
    for load in dict.fromkeys(run.step for run in report.runs):
        runs = sorted((run for run in report.runs if run.step == load), key=lambda run: run.per_s)
        median_runs.append(runs[len(runs) // 2])
    main = section("results", "Results", map(_html, results_tables(report)))
    if figures := targets.figures(report.systems):
        main += section("targets", "Targets", _html(figure_table(figures)))
    for heading in dict.fromkeys(workload_label(run.step) for run in median_runs):
        plots = _plots([run for run in median_runs if workload_label(run.step) == heading and run.per_s])
        main += section("load-" + heading.partition(" ")[0], heading, t'<div class="figures">{plots}</div>')
    main += section("nodes", "Nodes", _html(_nodes_table(median_runs)))
    name = f"{report.at:%Y-%m-%d %H:%M} UTC, {', '.join(report.cluster)}"
    footer = html(t"Generated by <code>telegraft bench load</code>.")
    style = stylesheet("report.css")
    return document("Load – Telegraft", "Telegraft, load test", main, name=name, footer=footer, style=style)


def _html(table: Table) -> Html:
    columns = [Column(heading.replace("\n", " "), "" if heading in TEXT_COLUMNS else "n") for heading in table.headings]
    notes = html(t'<p class="warning">{text}</p>' for text in table.notes if text)
    rows = [[str(cell).replace("\n ", ";") for cell in row] for row in table.rows]  # a figure has two lines
    title = html(t"<h3>{table.title}</h3>") if table.title else EMPTY
    return title + html_document.table(columns, rows) + notes


def _nodes_table(runs: Sequence[LoadRun]) -> Table:
    rows = []
    for run in runs:
        for node in run.nodes:
            used = map(format_number, (node.cpu_share, node.cpu_us, node.memory_mb, node.syncs_per_commit))
            role = "leader" if node.leads else ""
            rows.append([workload_label(run.step), f"{run.step.clients:,}", str(node.node_id), *used, role])
    return Table(("workload", "clients", "node", "cores", "CPU µs per request", "RSS MB", "fsyncs per entry", ""), rows)


def _plots(runs: Sequence[LoadRun]) -> Html:
    """Plot one workload's latency, throughput and CPU use."""
    if not runs:
        return note("No request succeeded.")
    return _latency_plot(runs) + _throughput_plot(runs) + _cpu_plot(runs)


def _latency_plot(runs: Sequence[LoadRun]) -> Html:
    lines = []
    times_ms = []
    for run in runs:
        requests = run.per_s * run.seconds
        # A percentile is meaningful only if at least one request took longer.
        points = [(q, ms) for q, ms in run.times_ms if q <= PERCENTILES[-1][0] and requests * (1 - q) >= 1]
        lines.append(Line(plural(run.step.clients, "client"), points))
        times_ms += [ms for _, ms in points if ms]

    percentiles = Axis(PERCENTILES, lambda q: -math.log10(1 - q))  # 90%, 99% and 99.9% are equally spaced
    return figure("Latency by percentile", lines, percentiles, log_axis(times_ms or [1], "ms"))


def _throughput_plot(runs: Sequence[LoadRun]) -> Html:
    lines = [Line(plural(run.step.clients, "client"), run.over_time) for run in runs if run.over_time]
    if not lines:
        return EMPTY
    points = [point for line in lines for point in line.points]
    seconds, rates = zip(*points, strict=True)
    return figure("Throughput", lines, linear_axis(max(seconds), "seconds"), linear_axis(max(rates), "per second"))


def _cpu_plot(runs: Sequence[LoadRun]) -> Html:
    by_node: dict[int, list[tuple[int, float]]] = {}
    for run in runs:
        for node in run.nodes:
            if node.cpu_share:
                by_node.setdefault(node.node_id, []).append((run.step.clients, node.cpu_share))
    if not by_node:
        return EMPTY

    lines = [Line(f"node {node_id}", by_node[node_id]) for node_id in sorted(by_node)]
    points = [point for line in lines for point in line.points]
    clients, cores = zip(*points, strict=True)
    return figure("CPU use", lines, log_axis(clients, "clients"), linear_axis(max(cores), "cores"))
