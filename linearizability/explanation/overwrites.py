"""Shortens the history of a register, whose value after a write does not depend on anything before it."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation, Outcome
from linearizability.model import Model
from linearizability.subclass_overrides import built_in_name

REGISTERS = ("register", "cas-register", "kv", "map")
"""The models in which each partition is one register."""

RECENT_OPERATIONS = 200
"""The least number of operations that ``recent_past`` keeps: many times the number of concurrent calls."""


def is_overwrite(model: Model[Any], op: Operation) -> bool:
    """Return whether ``op``, as recorded or partitioned, certainly replaced the whole state of its partition."""
    return op.outcome is OK and built_in_name(model) in REGISTERS and op.input[0] in ("write", "put")


def recent_past(model: Model[Any], operations: Sequence[Operation], last: Operation) -> Sequence[Operation]:
    """Return a partition from a write well before ``last`` on, or ``operations`` itself if there is no such write.

    If the result is invalid, so is the partition. ``operations`` must be in call order.
    """
    if built_in_name(model) not in REGISTERS:
        return operations
    earlier = [op for op in operations if op.call < last.call][:-RECENT_OPERATIONS]
    write = next((op for op in reversed(earlier) if op.precedes(last) and is_overwrite(model, op)), None)
    if write is None:
        return operations

    recent = []
    for op in operations:
        if op.ret is not None and op.ret < write.call:
            continue
        if write.precedes(op):
            recent.append(op)
        else:  # its reply may show a value from before the write
            recent.append(replace(op, output=UNKNOWN, outcome=OK if op is write else Outcome.UNKNOWN))
    return recent
