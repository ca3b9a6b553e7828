"""The operations of a run that cannot all be true, in the words of the chat."""

from __future__ import annotations

from collections.abc import Sequence

from harness.report.data import RecordedRun
from harness.report.operation_text import messages_of, request
from linearizability.history import Operation
from linearizability.report import contradiction as text_format
from linearizability.report.contradiction import Row
from linearizability.report.outcome_symbols import Ending


def rows(run: RecordedRun) -> list[Row]:
    """The operations that verdict.json names."""
    notes = _transactions(run.core)
    return [_row(run, op, notes.get(op.index, "")) for op in run.core]


def _transactions(core: Sequence[Operation]) -> dict[int, str]:
    """By operation, in words: the transaction that it asked for. For a read: the positions of those transactions that
    others asked for, or that stand at several positions."""
    own = {op.index: str(request(op)["txn_id"]) for op in core if request(op).get("txn_id")}
    asked = {(str(request(op).get("actor")), own[op.index]) for op in core if op.index in own}
    at: dict[int, dict[tuple[str, str], list[int]]] = {}
    for op in core:
        for item in messages_of(op):
            transaction = str(item.get("author")), str(item.get("txn_id"))
            at.setdefault(op.index, {}).setdefault(transaction, []).append(item.get("seq", 0))
    everywhere: dict[tuple[str, str], set[int]] = {}
    for positions in at.values():
        for transaction, seqs in positions.items():
            everywhere.setdefault(transaction, set()).update(seqs)
    told = {index: f"transaction {txn_id}" for index, txn_id in own.items()}
    for index, positions in at.items():
        told[index] = "; ".join(
            f"transaction {transaction[1]} at {' and '.join(map(str, seqs))}"
            for transaction, seqs in positions.items()
            if transaction in asked or len(everywhere[transaction]) > 1
        )
    return told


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
        lines += ["", run.names.put_into(run.verdict.reason)]
    return "\n".join(lines) + "\n"
