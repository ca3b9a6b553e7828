"""Finds the final reads of an eventually consistent object: those that must reflect every acknowledged add.

The checker cannot know how long a system needs to converge, so the recorder says when it has. Reads recorded as
``final-read`` are final. In a history without any, the last answered read is final, if it was called after
every acknowledged add had returned. Without an answered final read after the last acknowledged add, a lost add looks
like a slow one, so the verdict cannot be valid.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import ticking
from linearizability.models.operation_parsing import parse_request

EVENTUAL_CONSISTENCY = "eventual consistency"

FINAL_READ = "final-read"

NO_FINAL_READ = (
    "no final read was answered after the last acknowledged add, so lost adds cannot be told from slow ones. "
    "Stop the adds, wait until the system has converged, and read once more"
)

ASSUMED_FINAL = (
    "no read is recorded as final-read, so the last one was taken as final and all others were allowed to be stale. "
    "Record each read that follows convergence as final-read; Maelstrom's :final? is ignored"
)


class AddsAndReads(NamedTuple):
    """All ``adds`` and the answered ``reads``, in call order, and the indices of the ``final`` reads. ``is_complete``
    means that one of those was called after every acknowledged add had returned, and ``is_assumed`` that it was not
    recorded as final."""

    adds: list[Operation]
    reads: list[Operation]
    final: set[int]
    is_complete: bool
    is_assumed: bool


def as_plain_read(op: Operation) -> Operation:
    """Rename a final read to a read. Raise ``HistoryError`` for an operation that is neither an add nor a read."""
    f, value = parse_request(op.input, ("add", "read", FINAL_READ), op.index)
    return replace(op, input=("read", value)) if f == FINAL_READ else op


def adds_and_reads(
    operations: Sequence[Operation], normalize: Callable[[Operation], Operation], tick: Callable[[], None]
) -> AddsAndReads:
    """Split a history in call order. ``normalize`` validates and rewrites an add or a read."""
    adds = []
    reads = []
    for op in map(normalize, map(as_plain_read, ticking(operations, tick))):
        if op.input[0] == "add":
            adds.append(op)
        elif op.outcome is OK and op.output is not UNKNOWN:
            reads.append(op)
            tick()  # a read may be long
    last_ack = max(map(returned_at, (op for op in adds if op.outcome is OK)), default=-math.inf)
    marked = {op.index for op in operations if op.input[0] == FINAL_READ}
    final = marked or {op.index for op in reads[-1:] if op.call > last_ack}
    is_complete = any(op.index in final and op.call > last_ack for op in reads)
    return AddsAndReads(adds, reads, final, is_complete, is_assumed=is_complete and not marked)


def returned_at(op: Operation) -> float:
    """Return the instant by which an operation had certainly happened: infinity unless it is ok."""
    return op.ret if op.outcome is OK and op.ret is not None else math.inf
