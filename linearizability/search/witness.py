"""Replays an order to verify it independently of the search that found it.

The replay checks the definition of linearizability directly, with the model's ``step`` and the recorded intervals:
every ok operation appears once, no operation appears twice, real-time order is respected, and every reply is legal.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

from linearizability.history import OK, Operation
from linearizability.model import Model
from linearizability.search.state_table import StateTable, distinct
from linearizability.search.step_cache import note_boolean_state
from linearizability.subclass_overrides import has_built_in_states, has_built_in_step, looks_ahead

MAX_STATES = 16
"""The states of a nondeterministic model multiply until a read tells them apart. More are replayed one at a time."""

BUILT_IN_STEPS_PER_TICK = 32
"""Most built-in steps take less time than reading the clock. A user's step may take any time."""


def replay_error(
    model: Model[Any], operations: Sequence[Operation], order: Sequence[Operation], tick: Callable[[], None]
) -> str | None:
    """Return why ``order`` is not a linearization of ``operations``, or None if it is one.

    ``tick`` is called before each step, or every few if they are built-in, and may raise to end the replay.
    """
    return order_error(operations, order) or _model_error(model, order, tick)


def order_error(operations: Sequence[Operation], order: Sequence[Operation]) -> str | None:
    """Return why ``order`` is no linearization under any model, or None."""
    return _membership_error(operations, order) or _real_time_error(order)


def _membership_error(operations: Sequence[Operation], order: Sequence[Operation]) -> str | None:
    placed = {op.index for op in order}
    if len(placed) != len(order):
        return "an operation takes effect twice"

    omitted = [op for op in operations if op.index not in placed]
    if len(operations) - len(omitted) != len(placed):  # the indices in a history are unique
        return "an operation takes effect that is not in the history"
    for op in omitted:
        if op.outcome is OK:
            return f"operation {op.index} is ok but never takes effect"
    return None


def _real_time_error(order: Sequence[Operation]) -> str | None:
    earliest_return_after = math.inf
    for op in reversed(order):
        if earliest_return_after < op.call:
            return f"operation {op.index} takes effect before one that had returned when it was called"
        if op.ret is not None and op.ret < earliest_return_after:
            earliest_return_after = op.ret
    return None


def _model_error(model: Model[Any], order: Sequence[Operation], tick: Callable[[], None]) -> str | None:
    steps_per_tick = BUILT_IN_STEPS_PER_TICK if has_built_in_step(model) else 1
    until_tick = 0
    initial = model.init()
    states: tuple[Any, ...] = (initial,)
    is_single = True
    for place, op in enumerate(order):
        if not until_tick:
            tick()
            until_tick = steps_per_tick
        until_tick -= 1

        try:
            if is_single:
                states = tuple(model.step(states[0], op.input, op.output))
            else:
                states = tuple([after for state in states for after in model.step(state, op.input, op.output)])
        except Exception as error:
            note_boolean_state(error, initial, states)
            raise
        is_single = len(states) == 1
        if not is_single:
            if not states:
                return f"the model does not allow operation {op.index} at its position in the order"
            states = tuple(distinct(states))
            if len(states) > MAX_STATES:
                return _depth_first_error(model, states, order[place + 1 :], tick)
    return None


def _depth_first_error(
    model: Model[Any], states: Sequence[Any], order: Sequence[Operation], tick: Callable[[], None]
) -> str | None:
    next_reads = _next_reads(model, order)
    untried = [(0, state) for state in states]
    table = StateTable(is_built_in=has_built_in_states(model))
    seen: set[tuple[int, int]] = set()
    while untried:
        place, state = untried.pop()
        if place == len(order):
            return None

        tick()
        visit = place, table.number(state)
        if visit in seen or (place in next_reads and not model.leads_to(state, next_reads[place])):
            continue
        seen.add(visit)
        op = order[place]
        untried += [(place + 1, after) for after in model.step(state, op.input, op.output)]
    return f"the model does not allow the order from operation {order[0].index} on"


def _next_reads(model: Model[Any], order: Sequence[Operation]) -> dict[int, Operation]:
    """Map places in ``order`` to the next read, where ``leads_to`` can tell whether a state is hopeless for it."""
    reads: dict[int, Operation] = {}
    if not looks_ahead(model):
        return reads
    for place, op in reversed(list(enumerate(order))):
        later = reads.get(place + 1)
        if op.outcome is OK and model.is_expected(op.input):
            reads[place] = op
        elif later is not None and not (model.may_rescue(op.input) and model.rescues(op, later)):
            reads[place] = later
    return reads
