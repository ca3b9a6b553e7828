"""Presents the operations that contradict each other, as rows for the report and as text for a terminal."""

from __future__ import annotations

from harness.report.data import RecordedRun
from linearizability.history import Operation
from linearizability.report import contradiction as text_format
from linearizability.report.contradiction import Row
from linearizability.report.outcome_symbols import Ending


def rows(run: RecordedRun) -> list[Row]:
    """The operations that verdict.json names."""
    notes = run.core_notes()
    return [_row(run, op, notes.get(op.index, "")) for op in run.core]


def _row(run: RecordedRun, op: Operation, note: str) -> Row:
    lane, node = run.lanes[run.lane_of[op.process]], run.noted(op, "node")
    is_open = run.ending(op) is Ending.UNKNOWN  # it may happen at any later time, whenever its client gave up
    return Row(
        index=op.index,
        name=lane,
        who=f"#{op.index} · {lane} · {op.input[0]}" + (f" · node {node}" if node is not None else ""),
        asked=run.asked(op),
        answered=run.answered(op),
        call=run.ticks(op.call),
        end=None if is_open or op.ret is None else run.ticks(op.ret),
        ending=run.ending(op),
        gave_up=run.until(op) if is_open else None,
        note=note,
    )


def as_text(run: RecordedRun) -> str:
    """The contradiction for a terminal or a log; empty when the verdict names no operations."""
    if not run.core:
        return ""
    lines = text_format.as_text(rows(run))
    if run.verdict.reason:
        lines += ["", run.with_names(run.verdict.reason)]
    return "\n".join(lines) + "\n"
