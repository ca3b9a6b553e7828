"""Packs a history into the JSON object from which the browser draws the charts.

To load 100,000 operations quickly, the layout is columnar, times are delta-encoded, and repeated strings are interned:

    tick_ns           nanoseconds per tick; 0 if time counts a ``unit``, "line" or "record"
    start, end        times of the first and the last record
    kinds, outcomes, chats, lanes, answers     the strings that the columns refer to
    kind_slots        the color of each kind
    operations        columns, by call time: index, process, lane, call (delta), dur (-1: never ended), kind, outcome,
                      group (into chats; -1: none), asked, answer, and any that the caller adds
    faults, leaders   intervals; the end of a fault that never ended is null
    core              positions of the contradicting operations
    where             a phrase that, followed by an index, locates an operation in the history file
    stairs            the length of each log over time; see ``log_length_plot``
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from linearizability.report import log_length_plot
from linearizability.report.formatting import visible
from linearizability.report.history_view import HistoryView
from linearizability.report.log_length_plot import Stairs
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.palette import family_slots, kind_slots, node_slots


def pack(
    recording: HistoryView,
    core: Collection[int],
    logs: Sequence[Stairs],
    more: Mapping[str, Sequence[Any]] | None = None,
) -> dict[str, Any]:
    """Return the chart data. ``core`` holds the indices of the contradicting operations, and ``more`` extra columns."""
    kind_number = {kind: number for number, kind in enumerate(recording.kinds)}
    ending_number = {ending: number for number, ending in enumerate(DisplayOutcome)}
    answers: dict[str, int] = {}  # numbered as they first occur
    names = ("index", "process", "lane", "call", "dur", "kind", "outcome", "group", "asked", "answer")
    rows: list[tuple[Any, ...]] = []
    last = recording.origin
    for op in recording.operations:
        until = recording.until(op)
        rows.append(
            (
                op.index,
                op.process,
                recording.lane_of[op.process],
                op.call - last,
                -1 if until is None else until - op.call,
                kind_number[recording.kind(op)],
                ending_number[recording.ending(op)],
                recording.group_of.get(op.index, -1),
                recording.asked(op),
                answers.setdefault(recording.answered(op), len(answers)),
            )
        )
        last = op.call
    columns = zip(*rows, strict=True) if rows else [()] * len(names)
    position_of = {op.index: position for position, op in enumerate(recording.operations)}
    families = family_slots(fault.family for fault in recording.faults)
    nodes = node_slots(leader.node for leader in recording.leaders)
    return {
        "tick_ns": recording.clock.tick_ns,
        "unit": recording.clock.unit,
        "start": recording.ticks(recording.start),
        "end": recording.ticks(recording.end),
        "kinds": [visible(kind) for kind in recording.kinds],
        "kind_slots": kind_slots(len(recording.kinds)),
        "outcomes": [ending.value for ending in DisplayOutcome],
        "chats": list(recording.groups),
        "lanes": list(recording.lanes),
        "answers": list(answers),
        "operations": {name: list(column) for name, column in zip(names, columns, strict=True)}
        | {name: list(values) for name, values in (more or {}).items()},
        "faults": [
            {
                "family": visible(fault.family),
                "slot": families[fault.family],
                "kind": visible(fault.kind),
                "nodes": [visible(node) for node in fault.nodes],
                "words": visible(fault.description),
                "start": fault.start,
                "end": fault.end,
            }
            for fault in recording.faults
        ],
        "leaders": [
            {
                "node": visible(leader.node),
                "slot": nodes[leader.node],
                "term": leader.term,
                "start": leader.start,
                "end": leader.end,
            }
            for leader in recording.leaders
        ],
        "core": [position_of[index] for index in core],
        "where": recording.where,
        "stairs": log_length_plot.packed(logs, position_of, recording.ticks),
    }
