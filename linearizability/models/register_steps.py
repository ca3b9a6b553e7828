"""Parses transactions on registers, for ``multi_register`` and ``register_transactions``."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, TypeAlias

from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.models.operation_parsing import invalid_value, is_word, parse_request, reject_reply
from linearizability.values import PLAIN, Keyword, as_key, as_value

Step: TypeAlias = tuple[str, Hashable, Any]

SYNONYMS = {"r": "read", "w": "write"}

ADVICE = 'Give a list of steps: ["r", key, null] reads a register, ["w", key, value] writes it'

SEQUENCES = (list, tuple)


def parse_steps(value: Any) -> list[Step] | None:
    """Parse the steps of a transaction. Return None if they are invalid."""
    if not isinstance(value, SEQUENCES):
        return None
    steps: list[Step] = []
    for step in value:
        if not isinstance(step, SEQUENCES):
            return None
        if len(step) == 3:
            function, key, argument = step
        elif len(step) == 2 and _function(step[0]) == "r":
            function, key = step
            argument = None
        else:
            return None

        # The common forms need no call, which halves the time for a long history.
        if type(function) is Keyword:
            function = function.name
        if function != "r" and function != "w" and (function := _function(function)) is None:
            return None
        if type(key) is not int:
            key = as_key(key)
        if type(argument) not in PLAIN:
            argument = as_value(argument)
        steps.append((function, key, argument))
    return steps


def _function(name: Any) -> str | None:
    return next((short for short, long in SYNONYMS.items() if is_word(name, short) or is_word(name, long)), None)


def normalize(op: Operation) -> Operation:
    """Rewrite the output to the tuple of values read. Raise ``HistoryError`` for an invalid operation."""
    f, value = parse_request(op.input, ("txn",), op.index)
    steps = parse_steps(value)
    if steps is None:
        raise invalid_value(op, ADVICE)

    output: Any = UNKNOWN
    if op.output is not None and op.output is not UNKNOWN:
        output = _values_read(op.output, steps)
        if output is UNKNOWN:
            reject_reply(op, 'null, and the same steps with the values that were read, as in ["r", key, value]')

    request = tuple([step if step[0] == "w" or step[2] is None else ("r", step[1], None) for step in steps])
    return rewrite(op, (f, request), output)


def _values_read(reply: Any, request: Sequence[Step]) -> Any:
    """Return the values read, or ``UNKNOWN`` unless the reply lists the requested steps.

    A write repeats its value, or has null.
    """
    reported = parse_steps(reply)
    if reported is None or len(reported) != len(request):
        return UNKNOWN
    values = []
    for (function, key, value), sent, recorded in zip(reported, request, reply, strict=True):
        if function != sent[0] or key != sent[1] or len(recorded) != 3:
            return UNKNOWN
        if function == "r":
            values.append(value)
        elif value is not None and value != sent[2]:
            return UNKNOWN
    return tuple(values)
