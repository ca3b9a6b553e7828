"""The test oracle: checks linearizability by brute force.

It tries every order that respects real time, with and without each uncertain operation, and every choice of the model.
It skips only a repeat of the same remaining operations from the same state.
"""

import math
from collections.abc import Sequence
from typing import Any

from linearizability.history import Operation, Outcome
from linearizability.model import Model
from linearizability.subclass_overrides import has_built_in_states
from linearizability.values.named_tuples import exact


def explainable(model: Model[Any], operations: Sequence[Operation]) -> bool:
    """Whether some order of the certain and some of the uncertain operations is allowed by the model and the clock."""
    left = tuple(op for op in operations if op.outcome is not Outcome.FAIL)
    todo, met = [(left, model.init())], set()
    is_built_in = has_built_in_states(model)
    while todo:
        left, state = todo.pop()
        tried = tuple(op.index for op in left), (type(state), state) if is_built_in else exact(state)
        if tried in met:
            continue
        met.add(tried)
        if all(op.outcome is not Outcome.OK for op in left):
            return True
        first_return = min((op.ret for op in left if op.ret is not None), default=math.inf)
        for place, op in enumerate(left):
            rest = left[:place] + left[place + 1 :]
            if op.outcome is not Outcome.OK:  # it may never happen
                todo.append((rest, state))
            if op.call <= first_return:
                todo.extend((rest, after) for after in model.step(state, op.input, op.output))
    return False


def all_partitions_explainable(model: Model[Any], operations: Sequence[Operation]) -> bool:
    return all(explainable(model, part) for part in model.partition(operations).values())
