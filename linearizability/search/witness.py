"""Replays an order to verify it independently of the search that found it.

The replay checks the definition of linearizability directly, with the model's ``step`` and the recorded intervals:
every ok operation appears once, no operation appears twice, real-time order is respected, and every reply is legal.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from linearizability.history import Operation, Outcome
from linearizability.model import Model
from linearizability.search.step_cache import note_boolean_state


def replay_error(
    model: Model[Any], operations: Sequence[Operation], order: Sequence[Operation], tick: Callable[[], None]
) -> str | None:
    """Return why ``order`` is not a linearization of ``operations``, or None if it is one.

    ``tick`` is called before each step and may raise to end the replay.
    """
    return _membership_error(operations, order) or _real_time_error(order) or _model_error(model, order, tick)


def _membership_error(operations: Sequence[Operation], order: Sequence[Operation]) -> str | None:
    placed = {op.index for op in order}
    if len(placed) != len(order):
        return "an operation takes effect twice"
    known = {op.index for op in operations}
    if not placed <= known:
        return "an operation takes effect that is not in the history"
    for op in operations:
        if op.outcome is Outcome.OK and op.index not in placed:
            return f"operation {op.index} is ok but never takes effect"
    return None


def _real_time_error(order: Sequence[Operation]) -> str | None:
    earliest_return_after: int | None = None
    for op in reversed(order):
        if earliest_return_after is not None and earliest_return_after < op.call:
            return f"operation {op.index} takes effect before one that had returned when it was called"
        if op.ret is not None and (earliest_return_after is None or op.ret < earliest_return_after):
            earliest_return_after = op.ret
    return None


def _model_error(model: Model[Any], order: Sequence[Operation], tick: Callable[[], None]) -> str | None:
    initial = model.init()
    states = [initial]
    for op in order:
        tick()
        try:
            if len(states) == 1:
                states = list(model.step(states[0], op.input, op.output))
            else:
                states = [after for state in states for after in model.step(state, op.input, op.output)]
        except Exception as error:
            note_boolean_state(error, initial, states)
            raise
        if not states:
            return f"the model does not allow operation {op.index} at its position in the order"
        if len(states) > 1:
            states = list(dict.fromkeys(states))
    return None
