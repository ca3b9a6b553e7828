"""Finds the final reads of an eventually consistent object: those that must reflect every acknowledged add.

The checker cannot know how long a system needs to converge, so the recorder says when it has. Reads recorded as
``final-read`` or marked ``:final?`` are final. In a history without any, the last answered read is final, if it was
called after every acknowledged add had returned.

A lost add looks like a slow one until a read reflects it. So a valid verdict needs *closing* reads that reflect every
acknowledged add: the final reads or, if none is marked, the last read, whenever it was called. Reads that overlap
an unmarked last read must not be stale either, since it is chance which of them was called last.

Each node that was asked for a final read must have answered one.
"""

import math
from collections.abc import Callable, Hashable, Sequence
from typing import NamedTuple

from linearizability.formats.fields import FINAL_READ, NODE
from linearizability.history import OK, UNKNOWN, Operation, rewrite
from linearizability.limits import ticking
from linearizability.message import sentences
from linearizability.model import INITIAL
from linearizability.models.operation_parsing import parse_request
from linearizability.values import as_key
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Decision
from linearizability.wording import no_decision

EVENTUAL_CONSISTENCY = "eventual consistency"

STALE = "stale-read"

NO_FINAL_READ = sentences(
    "no final read was answered after the last acknowledged add, so lost adds cannot be told from slow ones",
    "Stop the adds, wait until the system has converged, and read once more",
)

ASSUMED_FINAL = (
    "no read is marked as final, so the last one was taken as final and all others were allowed to be stale. "
    "Record each read that follows convergence as final-read, or mark it with :final?"
)

NOT_CONVERGED = sentences(
    "no read is marked as final, and of the concurrent reads at the end some lack acknowledged adds, which may be lost "
    "or slow",
    "Wait until the system has converged, and record the reads after that as final-read or with :final?",
)

ONLY_SEEN = "no add was acknowledged, so the verdict rests on adds that only a read has shown"


class AddsAndReads(NamedTuple):
    """All ``adds`` and the answered ``reads``, in call order, and the indices of the ``final`` reads among them.
    ``marked`` is the number of reads, answered or not, that were recorded as final."""

    adds: list[Operation]
    reads: list[Operation]
    final: set[int]
    marked: int
    unanswered: Sequence[Operation] = ()  # those of the marked reads that got no reply

    def final_reads(self) -> list[Operation]:
        return [read for read in self.reads if read.index in self.final]

    def closing_reads(self) -> list[Operation]:
        return self.final_reads() if self.marked else self.reads[-1:]

    def beside_last_read(self) -> list[Operation]:
        """Return the reads that could as well have been taken as final: they overlap the last, and follow all adds."""
        if self.marked or not self.final:
            return []
        *earlier, last = self.reads
        last_ack = _last_acknowledgment(self.adds)
        return [read for read in earlier if read.call > last_ack and not read.precedes(last)]

    def has_only_initial_value(self) -> bool:
        """Return whether the reads are all there is to check, against an initial value."""
        return bool(self.adds) and all(op.process is INITIAL for op in self.adds)

    def coverage_warnings(self) -> tuple[str, ...]:
        """Return what a valid verdict does not cover."""
        return () if any(op.outcome is OK for op in self.adds) else (ONLY_SEEN,)

    def silent_nodes(self) -> Decision | None:
        """Return the unknown verdict if a node that was asked for a final read has answered none."""
        answered = {node for read in self.final_reads() for node in (("process", read.process), _node_of(read))}
        silent = [read for read in self.unanswered if _node_of(read) not in answered]
        if not silent:
            return None
        fault = (
            f"only {len(self.final):,} of {self.marked:,} final reads were answered, so the node of operation "
            f"{silent[0].index} was not checked for lost adds"
        )
        advice = f"Repeat each final read until it is answered, by the same process or with the same field {NODE!r}"
        return no_decision(fault, advice)


def _node_of(read: Operation) -> Hashable:
    """Return the node that a read went to, as a field of its records or of its last value names it; or its process."""
    details = read.details or {}
    completion = details.get("value")
    node = details.get(NODE, completion.get(NODE) if isinstance(completion, MAP_TYPES) else None)
    return ("process", read.process) if node is None else (NODE, as_key(node))


def as_plain_read(op: Operation, adds: tuple[str, ...] = ("add",)) -> Operation:
    """Rename a final read to a read. Raise ``HistoryError`` for an operation that is no read and none of ``adds``."""
    f, value = parse_request(op.input, (*adds, "read", FINAL_READ), op.index)
    return rewrite(op, ("read", value), op.output) if f == FINAL_READ else op


def adds_and_reads(
    operations: Sequence[Operation], normalize: Callable[[Operation], Operation], tick: Callable[[], None]
) -> AddsAndReads:
    """Split a history in call order. ``normalize`` validates an operation, and rewrites it to an add or a read."""
    adds = []
    reads = []
    marked = set()
    unanswered = []
    for recorded in ticking(operations, tick):
        op = normalize(recorded)
        if op.input[0] == "add":
            adds.append(op)
            continue
        if recorded.is_final or recorded.input[0] == FINAL_READ:
            marked.add(op.index)
        if op.outcome is OK and op.output is not UNKNOWN:
            reads.append(op)
            tick()  # a read may be long
        elif op.index in marked:
            unanswered.append(op)

    if marked:
        final = marked.intersection(op.index for op in reads)
    else:
        final = {op.index for op in reads[-1:] if op.call > _last_acknowledgment(adds)}
    return AddsAndReads(adds, reads, final, len(marked), unanswered)


def _last_acknowledgment(adds: Sequence[Operation]) -> float:
    return max((returned_at(op) for op in adds if op.outcome is OK), default=-math.inf)


def returned_at(op: Operation) -> float:
    """Return the instant by which an operation had certainly happened: infinity unless it is ok."""
    return op.ret if op.outcome is OK and op.ret is not None else math.inf
