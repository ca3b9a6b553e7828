"""Validates the steps of transactions on lists and groups them by key.

A transaction is an operation whose value is a list of steps, ``["append", key, element]`` and ``["r", key, list]``. A
call may omit the list. The reply repeats the steps with the lists filled in. Within this package a transaction's number
is its position in the history, in call order.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from functools import cached_property
from math import inf
from typing import Any, NamedTuple, TypeAlias

from linearizability.history import OK, UNKNOWN, HistoryError, Operation
from linearizability.limits import ticking
from linearizability.values import Keyword, as_key, equal, literal, shorten
from linearizability.values.maps import MAP_TYPES

APPEND = "append"
READ = "r"

SEQUENCES = (list, tuple)

EXPECTED = 'Give a list of steps, such as [["append", "x", 1], ["r", "y", null]]'

Read: TypeAlias = tuple[int, Sequence[Any], int, int]
"""The reader, the list that it got, the number of entries that ``Key.writers`` had then, and the step's position."""


class Key:
    """The steps on one key, in the order of transactions and of their steps.

    ``writers`` maps each element to the transaction that appended it. ``list_inference`` sets ``order``, the longest
    list that was read, if all reads agree with it, and ``ordered_writers``, the writer of each of its elements.
    """

    def __init__(self, name: Hashable) -> None:
        self.name = name
        self.writers: dict[Hashable, int] = {}
        self.reads: list[Read] = []
        self.order: Sequence[Any] | None = None
        self.ordered_writers: list[int] = []

    @cached_property
    def full_lengths(self) -> dict[int, float]:
        """Return, by ascending writer, the length that a read needs to include all of its elements."""
        lengths = {element: length for length, element in enumerate(self.order or (), 1)}
        return {writer: lengths.get(element, inf) for element, writer in self.writers.items()}

    def count_seen(self, reader: int, values: Sequence[Any]) -> int:
        """Return the length of a prefix of ``order`` without the reader's own elements at its end."""
        seen = len(values)
        while seen and self.ordered_writers[seen - 1] == reader:
            seen -= 1
        return seen


class View(NamedTuple):
    """A read at position ``step`` of its transaction, which saw the first ``seen`` elements of others."""

    step: int
    key: Key
    seen: int


def request_of(op: Operation) -> Sequence[Any]:
    """Return the steps of a transaction's request, which the harness records in the field ``value``."""
    if type(op.input) is not tuple or len(op.input) != 2:
        raise _error(op, f"the input {_shown(op.input)} is not a pair", 'Give ("txn", steps)')
    steps = op.input[1]
    if type(steps) in MAP_TYPES:
        steps = steps.get("value", steps)
    if not isinstance(steps, SEQUENCES):
        raise _error(op, f"{op.input[0]} has the value {_shown(steps)}, which is not a transaction", EXPECTED)
    return steps


def function_of(name: Any) -> Any:
    """Return the name of a step as a string, also if it is an EDN keyword."""
    return name.name if type(name) is Keyword else name


def is_answered(op: Operation) -> bool:
    """Return whether the lists that a transaction read are known."""
    return op.outcome is OK and op.output is not UNKNOWN


def group_by_key(operations: Sequence[Operation], tick: Callable[[], None]) -> dict[Hashable, Key]:
    """Return the steps of all transactions by key. Raise ``HistoryError`` for a malformed step or a repeated append."""
    keys: dict[Hashable, Key] = {}
    for number, op in enumerate(ticking(operations, tick)):
        request = request_of(op)
        reply = _reply_of(op, request) if is_answered(op) else None
        for position, step in enumerate(request):
            match step:
                case [function, name, element]:
                    pass
                case _:
                    step = _complete_read(op, step)
                    function, name, element = step
            if type(function) is Keyword:
                function = function.name
            if type(name) is not int and type(name) is not str:
                name = as_key(name)
            key = keys.get(name) or keys.setdefault(name, Key(name))

            if function == APPEND:
                if type(element) is not int:
                    element = as_key(element)
                if element in key.writers:
                    raise _repeated_append(op, operations[key.writers[element]], key, element)
                key.writers[element] = number
                if reply is not None and reply[position] != step and not equal(reply[position], step):
                    raise _mismatch(op, step, reply[position])
            elif function != READ:
                raise _error(op, f"the step {_shown(step)} is neither append nor r", EXPECTED)
            elif reply is not None:
                match reply[position]:
                    case [its_function, its_name, values] if (its_function, its_name) == (step[0], step[1]):
                        pass
                    case answered:
                        raise _mismatch(op, step, answered)
                if values is None:
                    values = ()
                elif not isinstance(values, SEQUENCES):
                    fault = f"the read of key {literal(name)} returned {_shown(values)}, which is not a list"
                    raise _error(op, fault, "Record the whole list in its order, or null if it is empty")
                key.reads.append((number, values, len(key.writers), position))
    return keys


def views_by_reader(keys: Iterable[Key], readers: Collection[int]) -> dict[int, list[View]]:
    """Return what each of the ``readers`` saw of the keys that have an order, in the order of its steps."""
    views: defaultdict[int, list[View]] = defaultdict(list)
    for key in keys:
        for reader, values, _, step in key.reads if key.order is not None else ():
            if reader in readers:
                views[reader].append(View(step, key, key.count_seen(reader, values)))
    return {reader: sorted(views[reader]) for reader in sorted(views)}


def _complete_read(op: Operation, step: Any) -> tuple[Any, Any, None]:
    """Return a step that lacks its third value, which only a read may omit, with null for it."""
    if isinstance(step, SEQUENCES) and len(step) == 2 and function_of(step[0]) == READ:
        return step[0], step[1], None
    raise _error(op, f"the step {_shown(step)} is not a list of three values", EXPECTED)


def _reply_of(op: Operation, request: Sequence[Any]) -> Sequence[Any]:
    if isinstance(op.output, SEQUENCES) and len(op.output) == len(request):
        return op.output
    advice = "The ok record must repeat all steps of the call, with the lists that were read"
    raise _error(op, f"the reply {_shown(op.output)} does not match the call {_shown(request)}", advice)


def _mismatch(op: Operation, step: Any, got: Any) -> HistoryError:
    advice = "The ok record must repeat the steps of the call in the same order"
    return _error(op, f"the reply has {_shown(got)} where the call has {_shown(step)}", advice)


def _repeated_append(op: Operation, first: Operation, key: Key, element: Hashable) -> HistoryError:
    again = "twice" if first is op else f"as operation {first.index} did"
    advice = "Append each element to a key at most once; a retry of a failed transaction needs new elements"
    return _error(op, f"it appends {_shown(element)} to key {_shown(key.name)} {again}", advice)


def _shown(value: Any) -> str:
    return shorten(literal(value))


def _error(op: Operation, fault: str, advice: str) -> HistoryError:
    return HistoryError.at(op.index, fault, advice=advice)
