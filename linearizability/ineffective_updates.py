"""Detects a run in which the system refused or ignored every update.

Such a history is linearizable, since reads of the initial value contradict nothing. It says nothing about the system,
though, so it must not pass as a test.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from linearizability.history import OK, Operation
from linearizability.model import INITIAL, Model
from linearizability.trials import without_reply

MIN_UPDATES = 10
"""Fewer updates may all be lost by chance, or belong to an example of what a failed update means."""

CONDITIONAL = ("cas", "txn")
"""The names of requests that may or may not be updates."""


def ineffective_reason(model: Model[Any], recorded: Sequence[Operation], orders: Iterable[Sequence[Operation]]) -> str:
    """Return why a linearizable history proves nothing, or "". ``orders`` are the valid orders of its partitions."""
    if sum(op.outcome is not OK for op in recorded) < MIN_UPDATES:  # spares most histories the replay
        return ""
    if any(_has_effect(model, order) for order in orders):
        return ""

    reads = {_name(op) for op in recorded if op.outcome is OK and op.process is not INITIAL}.difference(CONDITIONAL)
    updates = sum(op.outcome is not OK and _name(op) not in reads and is_update(model, op) for op in recorded)
    if updates < MIN_UPDATES:
        return ""
    return (
        f"nothing to check: none of {updates:,} updates was acknowledged or seen by a read. "
        "Find out why the system accepts none"
    )


def is_update(model: Model[Any], op: Operation) -> bool:
    """Return whether a recorded request is one that the model understands and that can change the state."""
    try:
        parts = model.partition([without_reply(op)])
        return any(not model.is_read_only(projected.input) for part in parts.values() for projected in part)
    except Exception:  # the check itself never shows the model a failed request, so it need not expect this one
        return False


def _has_effect(model: Model[Any], order: Sequence[Operation]) -> bool:
    """Return whether a client's update was acknowledged, or a reply is impossible in the initial state."""
    states = {model.init()}
    for op in order:
        if op.outcome is not OK:
            continue
        if op.process is not INITIAL and not model.only_reads(op.input, op.output):
            return True
        states = {after for state in states for after in model.step(state, op.input, op.output)}
        if not states:
            return True
    return False


def _name(op: Operation) -> Any:
    """Return the name of a request, or None if the model has inputs of its own form."""
    return op.input[0] if type(op.input) is tuple and op.input and type(op.input[0]) is str else None
