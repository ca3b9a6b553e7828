"""Cuts the transactions of an anomaly loose from the rest of their history.

Removing transactions together with what they wrote never adds an anomaly.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence

from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.models.transactions.steps import APPEND, READ, function_of, is_answered, request_of
from linearizability.values import as_key


def list_excerpt(core: Sequence[Operation], operations: Sequence[Operation]) -> list[Operation]:
    """Return the ``core`` without the elements that the other ``operations`` appended."""
    foreign = _appended(operations) - _appended(core)
    return [_with_elements(op, lambda element: element not in foreign) for op in core]


def lists_alone(core: Sequence[Operation]) -> list[Operation]:
    """Return the ``core`` with only its own elements. Unlike ``list_excerpt``, this also drops garbage."""
    own = _appended(core)
    return [_with_elements(op, own.__contains__) for op in core]


def registers_alone(core: Sequence[Operation], initial: Mapping[Hashable, Hashable]) -> list[Operation]:
    """Return normalized transactions with only their reads of initial values and of each other's writes."""
    own = {(key, value) for op in core for function, key, value in op.input[1] if function == "w"}

    def alone(op: Operation) -> Operation:
        values = iter(op.output)
        steps = []
        output = []
        for step in op.input[1]:
            function, key, _ = step
            if function == READ:
                value = next(values)
                if (key, value) not in own and value != initial.get(key):
                    continue
                output.append(value)
            steps.append(step)
        return rewrite(op, (op.input[0], tuple(steps)), tuple(output))

    return [op if op.output is UNKNOWN else alone(op) for op in core]


def _appended(operations: Sequence[Operation]) -> set[tuple[Hashable, Hashable]]:
    steps = (step for op in operations for step in request_of(op))
    return {(as_key(step[1]), as_key(step[2])) for step in steps if function_of(step[0]) == APPEND}


def _with_elements(op: Operation, is_kept: Callable[[tuple[Hashable, Hashable]], bool]) -> Operation:
    request = []
    reply = []
    for function, name, *value in op.output if is_answered(op) else request_of(op):
        if function_of(function) == APPEND:
            request.append([APPEND, name, *value])
            reply.append(request[-1])
        else:
            elements = (value[0] or ()) if is_answered(op) else ()
            request.append([READ, name, None])
            reply.append([READ, name, [each for each in elements if is_kept((as_key(name), as_key(each)))]])
    return rewrite(op, (op.input[0], request), reply if is_answered(op) else UNKNOWN)
