"""The longest time without a successful write: the cost of an operator's work for clients that write meanwhile.

Taken from the recorded history, after the run: the replies to all writes that were done and not rejected, of all
clients. With constant load from several clients, a gap that is much longer than the mean time between two writes is one
in which no client could write.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from harness.chat.oracle.commands import QUERIES
from linearizability import Outcome
from linearizability.formats import jsonl

NS_PER_S = 1_000_000_000


def successful_writes(history: Path) -> list[float]:
    """The times at which writes were answered, in seconds since the start of the run, ascending."""
    return sorted(
        op.ret / NS_PER_S
        for op in jsonl.read(history).operations
        if op.outcome is Outcome.OK and op.ret is not None
        if op.input[0] not in QUERIES and op.output["type"] != "rejected"
    )


def longest_gap_s(writes: Sequence[float], begin_s: float, end_s: float) -> float:
    """The longest stretch between ``begin_s`` and ``end_s`` without a write. ``writes`` are ascending."""
    inside = writes[bisect_left(writes, begin_s) : bisect_right(writes, end_s)]
    return max(after - before for before, after in pairwise([begin_s, *inside, end_s]))
