"""Cuts the transactions of a list-append anomaly loose from the rest of their history, for a short reproduction."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from linearizability.history import UNKNOWN, Operation, by_call, rewrite
from linearizability.transactions.steps import APPEND, READ, function_of, group_by_key, is_answered, request_of
from linearizability.values import as_key


def list_excerpt(core: Sequence[Operation], operations: Sequence[Operation]) -> list[Operation]:
    """Return the ``core`` with only its own elements, and the reads that show the order of those.

    Removing transactions together with their elements never adds an anomaly.
    """
    keys = group_by_key(operations, lambda: None)
    indices = {op.index for op in core}
    foreign: dict[Hashable, set[Hashable]] = {}  # by key, the elements of other transactions
    witnesses: dict[int, list[Any]] = {}  # by transaction, its reads that show an order
    for name in dict.fromkeys(as_key(step[1]) for op in core for step in request_of(op)):
        key = keys[name]
        foreign[name] = {element for element, writer in key.writers.items() if operations[writer].index not in indices}
        if key.reads and len(foreign[name]) < len(key.writers):
            reader, _, _, step = max(key.reads, key=lambda read: len(read[1]))
            if operations[reader].index not in indices:
                witnesses.setdefault(reader, []).append(operations[reader].output[step])

    excerpt = [_with_steps(op, op.output if is_answered(op) else request_of(op), foreign) for op in core]
    excerpt += [_with_steps(operations[reader], reads, foreign) for reader, reads in witnesses.items()]
    return sorted(excerpt, key=by_call)


def _with_steps(op: Operation, steps: Sequence[Any], foreign: dict[Hashable, set[Hashable]]) -> Operation:
    request = []
    reply = []
    for function, name, *value in steps:
        if function_of(function) == APPEND:
            request.append([APPEND, name, *value])
            reply.append(request[-1])
        else:
            elements = (value[0] or ()) if is_answered(op) else ()
            request.append([READ, name, None])
            reply.append([READ, name, [each for each in elements if as_key(each) not in foreign[as_key(name)]]])
    return rewrite(op, (op.input[0], request), reply if is_answered(op) else UNKNOWN)
