"""Packs a history into the JSON object from which the browser draws the charts.

To load 100,000 operations quickly, the layout is columnar, times are delta-encoded, and repeated strings are interned:

    tick_ns           nanoseconds per tick; 0 if time counts a ``unit``, "line" or "record"
    start, end        times of the first and the last record
    kinds, outcomes, groups, lanes, responses  the strings that the columns refer to
    kind_colors       the color of each kind
    operations        columns, by call time: index, process, lane, call (delta), dur (-1: never ended), kind, outcome,
                      group (into groups; -1: none), request, response, and any that the caller adds
    whole             the requests and responses that those columns abbreviate; see ``whole_values``
    faults, leaders   intervals; the end of a fault that never ended is null
    core              positions of the contradicting operations
    location          a phrase that, followed by an index, locates an operation in the history file
    logs              the length of each log over time; see ``log_length_plot``
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from linearizability.history import OK
from linearizability.report import log_length_plot
from linearizability.report.history_view import HistoryView
from linearizability.report.log_length_plot import LogPlot
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.whole_values import Abbreviated, pack_whole
from linearizability.shared_output.formatting import visible


def pack(
    view: HistoryView,
    core: Collection[int],
    logs: Sequence[LogPlot],
    extra_columns: Mapping[str, Sequence[Any]] | None = None,
) -> dict[str, Any]:
    """Return the JSON data for a history's charts. ``core`` holds the indices of the contradicting operations."""
    kind_number = {kind: number for number, kind in enumerate(view.kinds)}
    outcome_number = {outcome: number for number, outcome in enumerate(DisplayOutcome)}
    responses: dict[str, int] = {}  # numbered as they first occur

    names = ("index", "process", "lane", "call", "dur", "kind", "outcome", "group", "request", "response")
    rows: list[tuple[Any, ...]] = []
    abbreviated = []
    last = view.origin
    for position, op in enumerate(view.operations):
        end = view.end_time(op)
        request = view.request_text(op)
        response = view.response_text(op)
        is_response_cut = "…" in response and op.outcome is OK
        if "…" in request or is_response_cut:
            abbreviated.append(Abbreviated(position, op, "…" in request, is_response_cut))
        rows.append(
            (
                op.index,
                op.process,
                view.lane_of[op.process],
                op.call - last,
                -1 if end is None else end - op.call,
                kind_number[view.kind(op)],
                outcome_number[view.outcome(op)],
                view.group_of.get(op.index, -1),
                request,
                responses.setdefault(response, len(responses)),
            )
        )
        last = op.call

    columns = zip(*rows, strict=True) if rows else [()] * len(names)
    operations = {name: list(column) for name, column in zip(names, columns, strict=True)}
    for name, values in (extra_columns or {}).items():
        operations[name] = list(values)

    position_of = {op.index: position for position, op in enumerate(view.operations)}
    marked = [position_of[index] for index in core if index in position_of]  # an initial value has no position
    return {
        "tick_ns": view.clock.tick_ns,
        "unit": view.clock.unit,
        "start": view.ticks(view.start),
        "end": view.ticks(view.end),
        "kinds": [visible(kind) for kind in view.kinds],
        "kind_colors": list(view.kind_colors.values()),
        "outcomes": [*DisplayOutcome],
        "groups": list(view.groups),
        "lanes": list(view.lanes),
        "responses": list(responses),
        "operations": operations,
        "whole": pack_whole(abbreviated, set(marked)),
        "faults": [
            {
                "family": visible(fault.family),
                "color": view.family_colors[fault.family],
                "kind": visible(fault.kind),
                "nodes": visible(", ".join(fault.nodes)),
                "description": visible(fault.description),
                "start": fault.start,
                "end": fault.end,
            }
            for fault in view.faults
        ],
        "leaders": [
            asdict(leader) | {"node": visible(leader.node), "color": view.node_colors[leader.node]}
            for leader in view.leaders
        ],
        "core": marked,
        "location": view.location_prefix,
        "logs": log_length_plot.encode_plots(logs, position_of, view.ticks),
    }
