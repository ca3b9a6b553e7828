"""Finds the write of a value that an impossible reply shows with another type, such as "6" for 6.

To the model, nobody wrote that value, so the contradiction has only the read.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, Operation, by_end
from linearizability.message import sentences
from linearizability.model import Model
from linearizability.root_causes.failing_part import conflict_of, failing_part
from linearizability.vacuity import is_update
from linearizability.values import (
    ByContent,
    Keyword,
    as_integer,
    describe_request,
    literal,
    reference,
    shorten,
    value_key,
)
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result

TYPE_NAMES: dict[type, str] = {
    int: "number",
    float: "number",
    bool: "boolean",
    str: "string",
    bytes: "bytes",
    Keyword: "keyword",
}


def name_other_type(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    """Return the invalid ``result`` with such a write as its source, if its last reply has a value of another type."""
    conflict = {op.index for op in conflict_of(result)}
    part = list(failing_part(model, operations, result)) if conflict and not result.sources else []
    reply = max((op for op in part if op.index in conflict and op.outcome is OK), key=by_end, default=None)
    if reply is None:
        return result

    unsent = {_text(leaf): leaf for leaf in _leaves(reply.output)}
    for leaf in _leaves(reply.input):  # such as its key
        unsent.pop(_text(leaf), None)
    earlier = (op for op in part if unsent and op.call <= (reply.ret or 0))
    similar = [(op, leaf) for op in earlier for leaf in _leaves(op.input) if _text(leaf) in unsent]
    sent = {value_key(leaf) for _, leaf in similar}
    for write, written in reversed(similar):
        shown = unsent[_text(written)]
        if value_key(shown) not in sent and is_update(model, write):
            sentence = (
                f"The types differ: operation {reply.index} returned {_describe(shown)}, "
                f"but {reference(write)} ({shorten(describe_request(write))}) has {_describe(written)}"
            )
            return replace(result.with_reason(sentences(result.message, sentence)), sources=_sources(result, write))
    return result


def _sources(result: Result, write: Operation) -> tuple[Operation, ...]:
    """Return the write as the model has rewritten it, unless the contradiction already has it."""
    if any(op.index == write.index for op in result.core):
        return ()
    return tuple(op for op in result.invalid_partition if op.index == write.index)


def _describe(leaf: Any) -> str:
    return f"the {TYPE_NAMES[type(leaf)]} {shorten(literal(leaf))}"


def _leaves(value: Any) -> Iterator[Any]:
    todo = [value]
    while todo:
        value = todo.pop()
        if type(value) in TYPE_NAMES:
            yield value
        elif isinstance(value, ByContent):
            todo.append(value.value)
        elif isinstance(value, MAP_TYPES):
            todo.extend(value.values())
        elif isinstance(value, list | tuple):
            todo.extend(value)
        elif isinstance(value, set | frozenset):
            todo.extend(sorted(value, key=repr))


def _text(leaf: Any) -> str:
    if isinstance(leaf, bytes):
        return leaf.decode(errors="replace")
    if isinstance(leaf, Keyword):
        return leaf.name
    return leaf if isinstance(leaf, str) else literal(as_integer(leaf))
