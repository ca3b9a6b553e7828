"""Describes a transaction on one line, with only the steps that an anomaly involves."""

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation
from linearizability.model import NO_REPLY, outcome_suffix
from linearizability.models.transactions.dependency_graph.inference import Cited
from linearizability.models.transactions.sentences import excerpt, show
from linearizability.models.transactions.steps import APPEND, function_of, is_answered, request_of
from linearizability.values import as_key

MAX_STEPS = 6
"""If a transaction has more steps on the cited keys, those that say nothing new about the cited values are omitted."""

MAX_POSITIONS = 8
"""The cited elements shown in one list. One element may be in it any number of times."""


class _Step(NamedTuple):
    key: Hashable
    is_write: bool
    cited_values: tuple[Any, ...]
    text: str


def list_label(op: Operation, cited: Cited | None = None) -> str:
    """Describe the steps of a transaction on the ``cited`` lists, or else all its steps."""
    recorded = op.output if is_answered(op) else request_of(op)
    steps = []
    for function, name, *rest in recorded:
        key = as_key(name)
        if cited is not None and key not in cited:
            continue

        wanted = cited[key] if cited else ()
        if function_of(function) == APPEND:
            element = as_key(rest[0])
            text = f"append {show(rest[0])} to {show(name)}"
            steps.append(_Step(key, True, (element,) if element in wanted else (), text))
        elif is_answered(op):
            values = rest[0] or ()
            positions = [at for at, element in enumerate(values) if as_key(element) in wanted][:MAX_POSITIONS]
            text = f"read {show(name)} -> {excerpt(values, *positions)}"
            steps.append(_Step(key, False, tuple((at, as_key(values[at])) for at in positions), text))
        else:
            steps.append(_Step(key, False, (), f"read {show(name)}"))

    shown = steps if cited is None else _informative(steps)
    return _joined(shown, len(recorded), "; ", "" if is_answered(op) else f" ({NO_REPLY[op.outcome]})")


def register_label(op: Operation, cited: Cited) -> str:
    """Describe the steps of a normalized transaction on the ``cited`` registers."""
    values_read = iter(() if op.output is UNKNOWN else op.output)
    steps = []
    for function, key, argument in op.input[1]:
        is_write = function == "w"
        value = argument if is_write else next(values_read, UNKNOWN)
        if key in cited:
            text = f"write {show(key)} {show(value)}" if is_write else f"read {show(key)}: {show(value)}"
            steps.append(_Step(key, is_write, (value,) if value in cited[key] else (), text))
    return _joined(_informative(steps), len(op.input[1]), ", ", outcome_suffix(op))


def _informative(steps: Sequence[_Step]) -> Sequence[_Step]:
    """Of many steps, keep the first and the last that read, or write, the same cited values of a key."""
    if len(steps) <= MAX_STEPS:
        return steps
    alike: dict[Hashable, list[int]] = {}
    for position, step in enumerate(steps):
        alike.setdefault((step.key, step.is_write, step.cited_values), []).append(position)
    kept = {position for positions in alike.values() for position in (positions[0], positions[-1])}
    return [steps[position] for position in sorted(kept)]


def _joined(shown: Sequence[_Step], total: int, separator: str, outcome: str) -> str:
    omitted = total - len(shown)
    noun = "step" if omitted == 1 else "steps"
    if not shown:
        return (f"{omitted:,} {noun} omitted" if omitted else "no steps") + outcome
    text = separator.join(step.text for step in shown) + outcome
    return f"{text} ({omitted:,} other {noun} omitted)" if omitted else text
