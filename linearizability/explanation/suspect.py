"""Describes where a search was stuck when it gave up, and what would let it decide.

A search reaches a wrong reply quickly, and spends its time on proving that no other order explains it. So the reply at
which it is stuck is often the bug. It is only a *suspect*, because the search has not tried every order.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from linearizability.explanation.explanation import format_state, hidden_difference
from linearizability.history import OK, Operation
from linearizability.model import WHOLE, Model
from linearizability.model_wrappers import HashableState
from linearizability.search import Engine
from linearizability.subclass_overrides import VERSION_HOOKS, ignored_version_hooks, own_methods, version_hooks
from linearizability.values import name_operation
from linearizability.verdict import Result
from linearizability.wording import with_progress

MIN_ATTEMPTS = 100
"""A search that has advanced within this many configurations is not stuck. It only ran out of time."""

SHOWN_STEPS = 5

VERSIONS_ADVICE = (
    "If every change raises a number that replies show, such as a length or a revision, define reply_version and "
    "state_version beside the model's step"
)

HOOKS = {
    "is_read_only": "is_read_only, for requests that change nothing",
    "leads_to": "leads_to, to drop states from which a later reply is impossible",
    "may_rescue": "may_rescue, if no update can undo that",
    "is_expected": "is_expected, if the replies to updates show the state too",
    "prepares": "prepares, to say which calls a lost one can affect",
    "partition": "partition, if there are independent objects",
}


def with_suspect(
    model: Model[Any], result: Result, operations: Sequence[Operation], search: Engine, *, has_version_fault: bool
) -> Result:
    """Add the suspect of the partition ``operations`` to an unknown result, if its search is stuck."""
    furthest = search.furthest()
    if furthest is None or furthest.attempts < MIN_ATTEMPTS:
        return result

    suspect = furthest.unexplained
    try:
        named = name_operation(suspect, model.describe_operation)
        states = [format_state(model, state) for state in furthest.states]
        difference = hidden_difference(model, suspect, furthest.states)
    except Exception as error:  # the result stands
        return with_progress(result, f"the model cannot describe that: {error!r}")

    lines = [f"suspect, not proven wrong: the search is stuck at {named}"]
    lines += [f"the order that got furthest leads to this state: {state}" for state in states]
    lines += difference
    lost = [op for op in operations if op.outcome is not OK and op.call <= (suspect.ret or 0)]
    lines.append(_advice(model, result, lost, has_version_fault))
    return replace(
        with_progress(result, lines=lines),
        suspect=suspect,
        explained_order=tuple(furthest.order),
        states=tuple(state.value if type(state) is HashableState else state for state in furthest.states),
    )


def _advice(model: Model[Any], result: Result, lost: Sequence[Operation], has_version_fault: bool) -> str:
    cause = "too many orders remain"
    if len(lost) > 1:
        cause += f", with {len(lost):,} earlier calls that have no reply"

    if has_version_fault:
        return f"{cause}. Versions could rule them out: correct the method that the warning names"
    if ignored := ignored_version_hooks(model):
        return (
            f"{cause}. The model overrides step, so it does not inherit {' and '.join(ignored)}. If the new step keeps "
            "their promise, define them again beside it. Otherwise try a longer deadline"
        )

    needless = own_methods(model, HOOKS)
    if not lost:
        needless.append("prepares")
    if any(part.label != WHOLE for part in result.partitions):
        needless.append("partition")
    missing = "; ".join(text for name, text in HOOKS.items() if name not in needless)

    has_own_step = bool(own_methods(model, ["step"]))
    if has_own_step and len(version_hooks(model)) < len(VERSION_HOOKS):
        otherwise = f"add: {missing}" if missing else "fewer clients per object"
        return f"{cause}. {VERSIONS_ADVICE}. Otherwise try a longer deadline, or {otherwise}"
    if has_own_step:
        cause += ". The model's versions have not decided it either"
    if not missing or not has_own_step:
        return f"{cause}. Use fewer clients per object, unique values, or a longer deadline"
    return f"{cause}. Try a longer deadline, or add to the model: {missing}"


def furthest_order_lines(model: Model[Any], order: Sequence[Operation], suspect: Operation) -> list[str]:
    """Return the last steps of the order that got furthest, and then the suspect, for a terminal."""
    lines = ["the order that got furthest:"]
    if len(order) > SHOWN_STEPS:
        lines.append(f"  ({len(order) - SHOWN_STEPS:,} earlier)")
    lines += [f"  {name_operation(op, model.describe_operation)}" for op in order[-SHOWN_STEPS:]]
    return [*lines, f"? {name_operation(suspect, model.describe_operation)}  <- suspect"]
