"""Parses transactions on registers, for ``multi_register`` and ``register_transactions``."""

from collections.abc import Hashable, Sequence
from typing import Any, TypeAlias

from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.models.operation_parsing import invalid_value, parse_request, reject_reply
from linearizability.values import PLAIN, Keyword, as_key, as_value, is_transaction

Step: TypeAlias = tuple[str, Hashable, Any]

FUNCTIONS = {"r": "r", "read": "r", "w": "w", "write": "w"}

ADVICE = 'Give a list of steps: ["r", key, null] reads a register, ["w", key, value] writes it'

SEQUENCES = (list, tuple)


def parse_steps(value: Any, *, is_request: bool = False) -> list[Step] | None:
    """Parse the steps of a transaction. Return None if they are invalid. The reads of a request have no value."""
    if not isinstance(value, SEQUENCES):
        return None
    steps: list[Step] = []
    for step in value:
        match step:
            case [function, key, argument]:
                pass
            case [function, key] if _function(function) == "r":
                argument = None
            case _:
                return None

        # The common forms need no call, which halves the time for a long history.
        if type(function) is Keyword:
            function = function.name
        if function != "r" and function != "w" and (function := _function(function)) is None:
            return None
        if type(key) is not int and type(key) is not str:
            key = as_key(key)
        if function == "r" and is_request:
            argument = None
        elif type(argument) not in PLAIN:
            argument = as_value(argument)
        steps.append((function, key, argument))
    return steps


def _function(name: Any) -> str | None:
    """Return "r" or "w" for a step's name, which is a string or a keyword in any case."""
    word = name.name if isinstance(name, Keyword) else name
    return FUNCTIONS.get(word.lower()) if isinstance(word, str) else None


def normalize(op: Operation) -> Operation:
    """Rewrite the output to the tuple of values read. Raise ``HistoryError`` for an invalid operation."""
    request = op.input
    is_pair = isinstance(request, tuple) and len(request) == 2
    steps = parse_steps(request[1], is_request=True) if is_pair else None
    if steps is None:
        if not is_transaction(request) or not is_pair:
            parse_request(request, ("txn",), op.index)  # raises the error that suggests another model
        raise invalid_value(op, ADVICE)

    output: Any = UNKNOWN
    if op.output is not None and op.output is not UNKNOWN:
        output = _values_read(op.output, steps)
        if output is UNKNOWN:
            reject_reply(op, 'null, and the same steps with the values that were read, as in ["r", key, value]')

    return rewrite(op, (request[0], tuple(steps)), output)


def _values_read(reply: Any, request: Sequence[Step]) -> Any:
    """Return the values read, or ``UNKNOWN`` unless the reply lists the requested steps.

    A write repeats its value, or has null.
    """
    if not isinstance(reply, SEQUENCES) or len(reply) != len(request):
        return UNKNOWN
    values = []
    for position, (sent_function, sent_key, written) in enumerate(request):
        match reply[position]:
            case [function, key, value]:
                pass
            case _:
                return UNKNOWN

        if type(function) is Keyword:
            function = function.name
        if function != sent_function and _function(function) != sent_function:
            return UNKNOWN
        if type(key) is not int and type(key) is not str:
            key = as_key(key)
        if key != sent_key:
            return UNKNOWN

        if type(value) not in PLAIN:
            value = as_value(value)
        if sent_function == "r":
            values.append(value)
        elif value is not None and value != written:
            return UNKNOWN
    return tuple(values)
