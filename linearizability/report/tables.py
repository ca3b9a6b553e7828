"""The tables of a page: operations by kind and ending with their latencies, and every fault.

Quantiles are nearest-rank: every number is the latency of an operation that exists. They are taken over answered
operations; the time that a client waited before it gave up says more about its patience than about the system, and is
drawn in the latency plot instead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from math import ceil

from linearizability.report import outcome_symbols
from linearizability.report.fault_intervals import Fault
from linearizability.report.formatting import count, escaped
from linearizability.report.history_view import Recording
from linearizability.report.outcome_symbols import Ending
from linearizability.report.palette import family_slots, kind_slots
from linearizability.report.time_format import Clock

QUANTILES = (0.50, 0.95, 0.99, 1.00)
"""The quantiles of Jepsen's latency plots, which readers of such reports know."""

FAULTS_LISTED = 1000
"""Rows in the table of faults: beyond, the strips show them better."""


def quantile(ascending: Sequence[int], share: float) -> int | None:
    """The smallest value that at least ``share`` of the values do not exceed; None if there are no values."""
    return ascending[max(0, ceil(share * len(ascending)) - 1)] if ascending else None


def operations(recording: Recording) -> str:
    """Operations by kind and ending, with the latencies of those answered."""
    if not recording.operations:
        return '<p class="note">No operation was recorded.</p>'
    endings: dict[str | None, Counter[Ending]] = {kind: Counter() for kind in (*recording.kinds, None)}  # None: all
    latencies: dict[str | None, list[int]] = {kind: [] for kind in endings}
    for op in recording.operations:
        kind, ending = recording.kind(op), recording.ending(op)
        is_answered = ending in (Ending.OK, Ending.REJECTED) and op.ret is not None
        for counted in (kind, None):
            endings[counted][ending] += 1
            if is_answered:
                latencies[counted].append((op.ret or 0) - op.call)

    def row(kind: str | None, sample: str, style: str = "") -> str:
        numbers = [endings[kind].total(), *(endings[kind][ending] for ending in recording.endings)]
        ascending, name = sorted(latencies[kind]), "all" if kind is None else escaped(kind)
        cells = "".join(f'<td class="n{"" if number else " zero"}">{count(number)}</td>' for number in numbers)
        for share in QUANTILES:
            ticks = quantile(ascending, share)
            lasted = "–" if ticks is None else recording.clock.duration(ticks)
            cells += f'<td class="n{" gap" if share == QUANTILES[0] else ""}">{lasted}</td>'
        return f'<tr class="{style}"><th scope="row" class="nowrap">{sample}{name}</th>{cells}</tr>'

    slots = zip(recording.kinds, kind_slots(len(recording.kinds)), strict=True)
    body = "".join(row(kind, outcome_symbols.colour(f"kind-{slot}")) for kind, slot in slots) + row(None, "", "total")
    heads = "".join(f'<th class="n" scope="col">{outcome_symbols.bar(e)}{e.value}</th>' for e in recording.endings)
    return (
        '<div class="scroll"><table><thead>'
        f'<tr class="groups"><th></th><th colspan="{len(recording.endings) + 1}"></th>'
        '<th class="gap" colspan="4">latency of answered operations</th></tr>'
        f'<tr><th scope="col">kind</th><th class="n" scope="col">all</th>{heads}'
        '<th class="n gap" scope="col">p50</th><th class="n" scope="col">p95</th><th class="n" scope="col">p99</th>'
        f'<th class="n" scope="col">max</th></tr></thead><tbody>{body}</tbody></table></div>'
    )


def faults(recording: Recording) -> str:
    """Every fault with its times."""
    found = recording.faults
    if not found:
        return '<p class="note">No fault was injected in this run.</p>'
    slots, end = family_slots(fault.family for fault in found), recording.ticks(recording.end)
    rows = "".join(_fault(fault, slots[fault.family], end, recording.clock) for fault in found[:FAULTS_LISTED])
    more = f'<p class="note">and {count(len(found) - FAULTS_LISTED)} more</p>' if len(found) > FAULTS_LISTED else ""
    return (
        '<div class="scroll"><table class="long"><thead><tr><th scope="col">family</th><th scope="col">kind</th>'
        '<th scope="col">nodes</th><th class="n" scope="col">from</th><th class="n" scope="col">until</th>'
        '<th class="n" scope="col">lasted</th><th scope="col">what was done</th></tr></thead>'
        f"<tbody>{rows}</tbody></table></div>{more}"
    )


def _fault(fault: Fault, slot: int, recording_end: int, clock: Clock) -> str:
    until = "end of the run" if fault.end is None else clock.instant(fault.end)
    lasted = fault.until(recording_end) - fault.start
    return (
        f'<tr><td class="nowrap">{outcome_symbols.colour(f"fault-{slot}")}{escaped(fault.family)}</td>'
        f'<td class="nowrap">{escaped(fault.kind)}</td><td>{escaped(", ".join(fault.nodes))}</td>'
        f'<td class="n">{clock.instant(fault.start)}</td><td class="n">{until}</td>'
        f'<td class="n">{clock.duration(lasted)}</td><td class="words">{escaped(fault.description)}</td></tr>'
    )
