"""Renders the tables of a run report: operations, faults by family, coverage requirements and parameters."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping
from typing import Any

from harness.report.data import RecordedRun
from linearizability.report import outcome_symbols, sections
from linearizability.report.formatting import count, duration, escaped
from linearizability.report.history_view import ENDINGS
from linearizability.report.palette import family_slots


def operations(run: RecordedRun) -> str:
    """Render operations by type and outcome with their latencies, and faults by family."""
    warning = (
        '<p class="warning">The counts in verdict.json are not those of history.jsonl, which are shown here: '
        "one of the two files has been changed or replaced.</p>"
        if differs_from_verdict(run)
        else ""
    )
    counted = sections.operations_table(run)
    return f'{warning}<div class="side-by-side"><div>{counted}</div><div>{families(run)}</div></div>{sanity(run)}'


def differs_from_verdict(run: RecordedRun) -> bool:
    """Return whether the operation counts in verdict.json disagree with the history."""
    counted = Counter((op.input[0], str(ENDINGS[op.outcome])) for op in run.operations)
    claimed = Counter(
        {(kind, ending): number for kind, row in run.verdict.operations.items() for ending, number in row}
    )
    return claimed.total() > 0 and +counted != +claimed


def families(run: RecordedRun) -> str:
    """Render the count and the total duration of each fault family."""
    present = {fault.family for fault in run.faults} | set(run.verdict.faults)
    if not present:
        return '<p class="note">No fault was injected.</p>'
    slots = family_slots(present)
    rows = []
    for family in sorted(present):
        mine = [fault for fault in run.faults if fault.family == family]
        lasted = sum(fault.until(run.end) - fault.start for fault in mine)
        rows.append(
            '<tr><th scope="row" class="nowrap">'
            f"{outcome_symbols.swatch(f'fault-{slots[family]}')}{escaped(family)}</th>"
            f'<td class="n">{count(len(mine))}</td><td class="n">{duration(lasted) if mine else "–"}</td></tr>'
        )
    return (
        '<table><thead><tr class="groups"><th></th><th></th><th></th></tr><tr><th scope="col">fault family</th>'
        '<th class="n" scope="col">times</th><th class="n" scope="col">in all</th></tr></thead>'
        f"<tbody>{''.join(rows)}</tbody></table>"
    )


def sanity(run: RecordedRun) -> str:
    """Render the coverage requirements, collapsed if all are met."""
    if not run.verdict.sanity:
        return ""
    missing = [row for row in run.verdict.sanity if not row.ok]
    rows = "".join(
        f'<tr><th scope="row">{escaped(row.name)}</th><td class="n">{row.required:,}</td>'
        f'<td class="n">{row.observed:,}</td><td>{"✓" if row.ok else "✗ too few"}</td></tr>'
        for row in run.verdict.sanity
    )
    summary = f"{len(missing)} missing" if missing else "all of it was seen"
    return (
        f'<details class="sanity"{" open" if missing else ""}><summary>What a run must have seen to prove anything: '
        f'{summary}</summary><div class="scroll"><table><thead><tr><th scope="col"></th>'
        '<th class="n" scope="col">at least</th><th class="n" scope="col">seen</th><th></th></tr></thead>'
        f"<tbody>{rows}</tbody></table></div></details>"
    )


def params(values: Mapping[str, Any]) -> str:
    """Render the run's parameters, collapsed."""
    if not values:
        return ""
    rows = "".join(
        f'<tr><th scope="row">{escaped(str(key))}</th><td class="words mono">{escaped(plain(value))}</td></tr>'
        for key, value in values.items()
    )
    return (
        '<section id="parameters"><details><summary>Parameters of the run (params.json)</summary>'
        f'<div class="scroll"><table><tbody>{rows}</tbody></table></div></details></section>'
    )


def plain(value: object) -> str:
    """Return a string unchanged and any other value as JSON."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
