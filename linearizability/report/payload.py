"""The data that the browser draws from: one JSON object, columns instead of records.

Theory of operation
-------------------
A history of 100,000 operations has to load from disk in a moment, so each property of an operation is one array,
times are differences from the operation before, and words that repeat (kinds, groups, lanes, answers) are stored once.

The layout (``operations`` arrays have one element per operation, by time of call):

    tick_ns           nanoseconds per unit of time; 0: time counts lines or records
    unit              which of the two: "line" or "record"
    kind_slots        the colour of each kind
    start, end        times of the first and the last record
    kinds, outcomes, chats, lanes, answers     the values that the numbers below refer to
    operations        index, process, lane, call (difference), dur (-1: never ended), kind, outcome,
                      group (into chats; -1: none), asked (words), answer, and what a report adds
    faults, leaders   stretches of time; a fault's end is null while it never ended
    core              the operations that contradict each other, as positions
    where             how to find an operation in the recording: a phrase that its index completes
    stairs            the length of each log over time, see ``staircase``

A report may add more columns: the harness adds the messages that reads returned.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from linearizability.report import log_length_plot
from linearizability.report.formatting import visible
from linearizability.report.history_view import Recording
from linearizability.report.log_length_plot import Stairs
from linearizability.report.outcome_symbols import Ending
from linearizability.report.palette import family_slots, kind_slots, node_slots


def pack(
    recording: Recording, core: Collection[int], logs: Sequence[Stairs], more: Mapping[str, Sequence[Any]] | None = None
) -> dict[str, Any]:
    """The object described above, made of JSON types only.

    ``core`` are the indices of the operations that contradict each other, ``more`` are further columns.
    """
    kind_number = {kind: number for number, kind in enumerate(recording.kinds)}
    ending_number = {ending: number for number, ending in enumerate(Ending)}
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
        "outcomes": [ending.value for ending in Ending],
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
