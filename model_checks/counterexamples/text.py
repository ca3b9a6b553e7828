"""Formats a trace as plain text: the violated properties, the initial state, and each step's messages and changes.

The output does not depend on the terminal width. The parameter name ``trace`` is part of the public API.
``_failure_sentence`` and ``_counterexample_lines`` are for ``telegraft model check``, and are not part of it.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from linearizability.shared_output.formatting import plural, visible
from telegraft.model_checks.counterexamples.annotated_trace import Step, Trace
from telegraft.model_checks.counterexamples.property_results import Outcome, Status
from telegraft.model_checks.explorer.notation import brief_text, fields_of, non_default_fields, text_of
from telegraft.spec.language import Eventually, EventuallyAlways, Terminal

INDENT = " " * 6


def as_text(trace: Trace) -> str:
    """Return the full trace as text, ending with a newline."""
    lines = [
        *opening(trace),
        f"{trace.name} with {constants_text(trace.constants)}",
        "",
        *path_lines(trace),
        "",
        *(status_text(status) for status in trace.statuses),
    ]
    return "\n".join(lines) + "\n"


def path_lines(trace: Trace) -> list[str]:
    """Return the first state and the steps of a trace."""
    lines = [f"  0  {trace.origin}", *(INDENT + line for line in state_lines(trace.path.states[0]))]
    for step in trace.steps:
        lines += ["", f"{step.number:>3}  {step.headline()}", *(INDENT + line for line in _step_lines(step))]
    if ending(trace):
        lines += ["", f"     {ending(trace)}"]
    return lines


def headlines(trace: Trace) -> list[str]:
    """Return one sentence per violated property, or one stating that there is none."""
    if not trace.violated:
        count = len(trace.steps)
        return [f"No property is violated in {'this 1 step' if count == 1 else f'these {count} steps'}."]
    return [_violation(status) for status in trace.violated]


def opening(trace: Trace) -> list[str]:
    """Return the first lines of a trace: one headline per violated property, each followed by its details."""
    if trace.conclusion is not None:
        return list(trace.conclusion.lines)
    if not trace.violated:
        return headlines(trace)
    return [line for status in trace.violated for line in (_violation(status), *missed_lines(status))]


def _failure_sentence(trace: Trace, status: Status) -> str:
    """Say which property fails and when, such as ``"agreement" fails after 7 steps``."""
    fails = f'"{status.checked.name}" fails'
    steps = plural(len(trace.steps), "step")
    if trace.path.loop is not None:
        shown = f", shown in {steps}" if trace.steps else " that stays in the initial state"
        return f"{fails} on an infinite path{shown}"
    if isinstance(status.checked, Terminal):
        fails += " in a deadlock"
    return f"{fails} after {steps}" if trace.steps else f"{fails} in the initial state"


def _counterexample_lines(trace: Trace, status: Status) -> list[str]:
    """Return what follows the ``_failure_sentence`` of a property, without naming that property again."""
    lines = [sentence] if (sentence := _liveness_sentence(status)) else []
    lines += missed_lines(status)
    if status.checked.source:
        lines.append(f"The property's source: {status.checked.source}")
    for other in trace.violated:
        if other is not status:
            lines += [_violation(other), *missed_lines(other)]

    name = status.checked.name
    steps = (replace(step, violated=tuple(each for each in step.violated if each != name)) for step in trace.steps)
    lines += ["", *path_lines(replace(trace, steps=tuple(steps)))]

    # A user's model indexes its tuples from 0, so that the step of process 1 would seem to change process 2.
    if any(isinstance(hop, int) for step in trace.steps for change in step.changes for hop in change.where):
        lines += ["", "Positions in brackets count from 1, so [1] is Python's [0]."]
    return lines


def missed_lines(status: Status) -> list[str]:
    return [f"  {visible(status.details)}"] if status.details else []


def _violation(status: Status) -> str:
    name = status.checked.name
    source = status.checked.source
    if sentence := _liveness_sentence(status):
        return f"Violated: {name} ({source}). {sentence}"
    if status.since == 0:
        return f"Violated: {name} ({source}), in the initial state."
    return f"Violated: {name} ({source}), at step {status.since}."


def _liveness_sentence(status: Status) -> str:
    """Say how a liveness property is violated. Return "" for any other."""
    if isinstance(status.checked, Eventually):
        since = "from the beginning" if status.since == 0 else f"since step {status.since}"
        return f"It is required {since}, and never happens."
    if isinstance(status.checked, EventuallyAlways):
        return f"It is false {_at(status.since)}, and that state recurs forever."
    return ""


def constants_text(constants: Any) -> str:
    """Format constants as ``servers=2, lossy=True``, omitting defaults."""
    fields = non_default_fields(constants)
    if fields is None:
        return text_of(constants)
    return ", ".join(f"{name}={brief_text(value)}" for name, value in fields.items()) or "all defaults"


def ending(trace: Trace) -> str:
    """Return a sentence that says how a looping path repeats forever, or "" for a finite path."""
    if trace.path.loop is None:
        return ""
    if trace.path.stutters:
        return "... and it stutters here forever: no fair action is enabled."
    where = "the beginning" if trace.path.loop == 0 else f"step {trace.path.loop}"
    return f"... and from there back to {where}, forever."


def _step_lines(step: Step) -> Iterator[str]:
    yield from (arrow.text() for arrow in step.arrows)
    yield from (change.text() for change in step.changes)
    if not step.arrows and not step.changes:
        yield "(nothing changes)"
    yield from (f"violates {name}" for name in step.violated)
    yield from (f"reaches {name}" for name in step.reached)


def status_text(status: Status) -> str:
    """Format a property's status as ``always     MutualExclusion: violated at step 5``."""
    when = " on this path" if status.outcome in (Outcome.NOT_REACHED, Outcome.NOT_EVALUATED) else status_when(status)
    return f"{status.kind:<10} {status.checked.name}: {status.outcome}{when}"


def status_when(status: Status) -> str:
    """Return the text that says at which step a property's outcome was decided, such as `` at step 5``, or ""."""
    if status.since is None or status.outcome in (Outcome.HOLDS, Outcome.NOT_REACHED):
        return ""
    if isinstance(status.checked, Eventually):
        return ", required from the beginning" if status.since == 0 else f", required since step {status.since}"
    if isinstance(status.checked, EventuallyAlways):
        return f", false {_at(status.since)} on every round of the loop"
    return f" {_at(status.since)}"


def _at(number: int | None) -> str:
    return "in the initial state" if number == 0 else f"at step {number}"


def state_lines(value: Any, name: str = "") -> list[str]:
    """Format a state with one line per server and per other field, omitting the servers' default values."""
    fields = fields_of(value)
    if fields is None:
        return [f"{name}: {brief_text(value)}" if name else brief_text(value)]
    lines: list[str] = []
    for field, inner in fields.items():
        if isinstance(inner, tuple) and fields_of(inner) is None and inner and fields_of(inner[0]) is not None:
            lines += [f"{field}[{position}]: {_record(element)}" for position, element in enumerate(inner, 1)]
        else:
            lines.append(f"{field}: {brief_text(inner)}")
    return lines


def _record(value: Any) -> str:
    fields = non_default_fields(value)
    return ", ".join(f"{name}={brief_text(held)}" for name, held in fields.items()) if fields else brief_text(value)
