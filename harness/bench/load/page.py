"""The page of a load: one file that loads nothing and runs nothing.

For each load it draws the run with the median throughput; its tables have the medians of all runs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from string import Template

from harness.bench.load.plot import SLOTS, Axis, Line, decades, drawn, linear
from harness.bench.load.report import Report, errors_words, load_words, number, remarks
from harness.bench.load.results import LoadRun, Step
from linearizability.report.formatting import escaped, plural
from linearizability.report.html_document import asset, section

SHARES = ((0.0, "0"), (0.5, "50 %"), (0.9, "90 %"), (0.99, "99 %"), (0.999, "99.9 %"), (0.9999, "99.99 %"))
"""The shares of all requests that label the axis below the times."""

_PAGE = Template("""<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="color-scheme" content="light dark">
<title>Load – Telegraft</title>
<style>
$style
.figures { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(100%, 400px), 1fr)); gap: 20px 32px; }
figure { margin: 0; min-width: 0; } figcaption { font-weight: 600; font-size: 14px; }
figure > svg { display: block; width: 100%; height: auto; } figure text { font: 12px var(--sans); fill: var(--soft); }
figure .grid { stroke: var(--line); } figure polyline { fill: none; stroke: currentColor; stroke-width: 1.8; }
figure g > :not(polyline), .names svg > * { fill: currentColor; }
.names { display: flex; flex-wrap: wrap; gap: 2px 16px; list-style: none; padding: 0; margin: 2px 0; }
.names { font-size: 13px; }
.scroll { margin-bottom: 14px; }
$lines
@media (max-width: 600px) { body { padding: 16px 12px 32px; } }
</style>
</head>
<body>
<header class="page-head"><p class="brand">Telegraft <span>under load</span></p><p class="run-name">$name</p></header>
<main>$main</main>
<footer><p>Made by <code>telegraft bench load</code>. This file is complete: it loads nothing.</p></footer>
</body>
</html>
""")


def render(report: Report) -> str:
    """The page as one HTML document."""
    shown = {step: median_run([run for run in report.runs if run.step == step]) for step in steps_of(report.runs)}
    main = section("results", "Results", results(report))
    for heading in dict.fromkeys(map(load_words, shown)):
        runs = [run for step, run in shown.items() if load_words(step) == heading]
        main += section("load-" + heading.partition(" ")[0], heading, f'<div class="figures">{figures(runs)}</div>')
    main += section("nodes", "Nodes", nodes(list(shown.values())))
    lines = "\n".join(f".line-{number} {{ color: var(--kind-{slot}); }}" for number, slot in enumerate(SLOTS))
    name = f"{report.at:%Y-%m-%d %H:%M} UTC, {', '.join(report.cluster)}"
    return _PAGE.substitute(style=asset("base.css") + asset("report.css"), lines=lines, name=escaped(name), main=main)


def steps_of(runs: Sequence[LoadRun]) -> list[Step]:
    return list(dict.fromkeys(run.step for run in runs))


def median_run(runs: Sequence[LoadRun]) -> LoadRun:
    """The run in the middle, by throughput."""
    return sorted(runs, key=lambda run: run.per_s)[len(runs) // 2]


def figures(runs: Sequence[LoadRun]) -> str:
    """The plots of one workload: a line for each number of clients, and one for each node."""
    answered = [run for run in runs if run.per_s]
    if not answered:
        return '<p class="note">No request was done.</p>'
    times = [Line(clients(run), [(share, ms) for share, ms in run.times_ms if told(run, share)]) for run in answered]
    over_time = [Line(clients(run), run.over_time) for run in answered if run.over_time]
    plots = [
        drawn(
            "Time within which this share was answered",
            times,
            Axis(SHARES, nines),
            decades([ms for line in times for _, ms in line.points if ms] or [1]),
            "ms",
        )
    ]
    if over_time:
        points = [point for line in over_time for point in line.points]
        seconds, rates = (linear(max(values)) for values in zip(*points, strict=True))
        plots.append(drawn("Throughput, by seconds of the run", over_time, seconds, rates, "per second"))
    used = [(node, run.step.clients, node.cpu_share) for run in answered for node in run.nodes if node.cpu_share]
    if used:
        ids = sorted({node.node_id for node, _, _ in used})
        cores = [Line(f"node {id_}", [(at, share) for node, at, share in used if node.node_id == id_]) for id_ in ids]
        counts = decades([at for _, at, _ in used])
        plots.append(drawn("Processor, by clients", cores, counts, linear(max(use[2] for use in used)), "cores"))
    return "".join(plots)


def clients(run: LoadRun) -> str:
    return plural(run.step.clients, "client")


def nines(share: float) -> float:
    """The place of a share on an axis on which 90 %, 99 % and 99.9 % are equally far apart."""
    return -math.log10(1 - share)


def told(run: LoadRun, share: float) -> bool:
    """Whether a run is long enough to tell the time of this share: at least one request took longer."""
    return share <= SHARES[-1][0] and run.per_s * run.seconds * (1 - share) >= 1


def results(report: Report) -> str:
    """The rows as a table, with remarks."""
    heads = ("clients", "per second", "p50 ms", "p90", "p99", "p99.9", "leader µs", "follower µs")
    body = ""
    for row in report.rows:
        cells = [f"{row.clients:,}", f"{row.per_s:,.0f}"]
        cells += [number(ms) for ms in (row.p50_ms, row.p90_ms, row.p99_ms, row.p999_ms)]
        cells += [unless_unknown(row.leader_cpu_us), unless_unknown(row.follower_cpu_us)]
        body += table_row(load_words(row), cells, errors_words(row))
    said = "".join(f'<p class="warning">{escaped(words)}</p>' for words in remarks(report))
    return table("workload", heads, "errors", body) + said


def nodes(runs: Sequence[LoadRun]) -> str:
    """The resources that each node used, as a table."""
    heads = ("clients", "node", "cores", "µs per request", "memory MB", "syncs per entry")
    body = ""
    for run in runs:
        for node in run.nodes:
            used = (node.cpu_share, node.cpu_us, node.memory_mb, node.syncs_per_commit)
            cells = [f"{run.step.clients:,}", str(node.node_id), *map(unless_unknown, used)]
            body += table_row(load_words(run.step), cells, "leader" if node.leads else "")
    return table("workload", heads, "", body)


def unless_unknown(figure: float | None) -> str:
    return "?" if figure is None else number(figure)


def table(first: str, heads: Sequence[str], last: str, body: str) -> str:
    numbers = "".join(f'<th class="n">{escaped(head)}</th>' for head in heads)
    head = f"<thead><tr><th>{escaped(first)}</th>{numbers}<th>{escaped(last)}</th></tr></thead>"
    return f'<div class="scroll"><table>{head}<tbody>{body}</tbody></table></div>'


def table_row(first: str, cells: Sequence[str], last: str) -> str:
    numbers = "".join(f'<td class="n">{escaped(cell)}</td>' for cell in cells)
    return f"<tr><th>{escaped(first)}</th>{numbers}<td>{escaped(last)}</td></tr>"
