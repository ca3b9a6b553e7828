"""A story as plain text, to be read aloud.

Theory of operation
-------------------
The text begins with the violated property and its source. Then come the whole first state and the steps: each with its
number, its server and its action, and below only the messages and the changes. A lasso ends by saying where it returns
to. Nothing depends on the width of a terminal: a long value makes a long line.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from linearizability.report.formatting import visible
from model_checks.counterexamples.narrative import Step, Story
from model_checks.counterexamples.notation import brief_of, fields_of, text_of, told_fields_of
from model_checks.counterexamples.property_results import Standing, Status
from spec.language import Eventually

INDENT = 6


def as_text(story: Story) -> str:
    """The whole story; ends with a line end."""
    lines = [
        *opening(story),
        f"{story.name} with {constants_text(story.constants)}",
        "",
        "  0  in the beginning",
        *(" " * INDENT + line for line in state_lines(story.path.states[0])),
    ]
    for step in story.steps:
        lines += ["", *_step_lines(story, step)]
    if ending(story):
        lines += ["", f"     {ending(story)}"]
    lines += ["", *(status_text(status) for status in story.statuses)]
    return "\n".join(lines) + "\n"


def headlines(story: Story) -> list[str]:
    """A sentence for each violated property, or one that says that there is none."""
    if not story.violated:
        count = len(story.steps)
        return [f"No property is violated in {'this 1 step' if count == 1 else f'these {count} steps'}."]
    return [_violation(status) for status in story.violated]


def opening(story: Story) -> list[str]:
    """The headlines, and under each violated property what is wrong."""
    if not story.violated:
        return headlines(story)
    return [line for status in story.violated for line in (_violation(status), *missed_lines(status))]


def missed_lines(status: Status) -> list[str]:
    return [f"  {visible(status.missed)}"] if status.missed else []


def _violation(status: Status) -> str:
    name, source = status.checked.name, status.checked.source
    if isinstance(status.checked, Eventually):
        since = "from the beginning" if status.since == 0 else f"since step {status.since}"
        return f"Violated: {name} ({source}). It is required {since}, and never happens."
    if status.since == 0:
        return f"Violated: {name} ({source}), in the beginning."
    return f"Violated: {name} ({source}), at step {status.since}."


def constants_text(constants: Any) -> str:
    """``servers=2, lossy=True``; defaults are left out."""
    fields = told_fields_of(constants)
    if fields is None:
        return text_of(constants)
    return ", ".join(f"{name}={brief_of(value)}" for name, value in fields.items()) or "everything at its default"


def ending(story: Story) -> str:
    """How a lasso continues; empty for a path that just ends."""
    if story.path.loop is None:
        return ""
    if story.path.stays:
        return "... and so it stays for ever: nothing that must happen can."
    where = "the beginning" if story.path.loop == 0 else f"step {story.path.loop}"
    return f"... and from there back to {where}, for ever."


def _step_lines(story: Story, step: Step) -> Iterator[str]:
    yield f"{step.number:>3}  {step.headline()}"
    margin = " " * INDENT
    for arrow in step.arrows:
        yield margin + arrow.text()
    for change in step.changes:
        yield margin + change.text()
    if not step.arrows and not step.changes:
        yield margin + "(nothing changes)"
    for name in step.violated:
        yield f"{margin}violates {name}"
    for name in step.reached:
        yield f"{margin}reaches {name}"


def status_text(status: Status) -> str:
    """``always     MutualExclusion: violated at step 5``."""
    return f"{status.kind:<10} {status.checked.name}: {status.standing}{status_when(status)}"


def status_when(status: Status) -> str:
    """`` at step 5``, or the step since which the property is required; empty if there is none."""
    if status.since is None or status.standing in (Standing.HOLDS, Standing.NOT_REACHED):
        return ""
    if isinstance(status.checked, Eventually):
        return ", required from the beginning" if status.since == 0 else f", required since step {status.since}"
    return " in the beginning" if status.since == 0 else f" at step {status.since}"


def state_lines(value: Any, name: str = "") -> list[str]:
    """A state, with a line for each record of servers and each other field: ``servers[2]: role=IDLE, log=()``. Fields
    at their defaults are left out."""
    fields = fields_of(value)
    if fields is None:
        return [f"{name}: {brief_of(value)}" if name else brief_of(value)]
    lines: list[str] = []
    for field, inner in fields.items():
        if isinstance(inner, tuple) and fields_of(inner) is None and inner and fields_of(inner[0]) is not None:
            lines += [f"{field}[{position}]: {_record(element)}" for position, element in enumerate(inner, 1)]
        else:
            lines.append(f"{field}: {brief_of(inner)}")
    return lines


def _record(value: Any) -> str:
    fields = told_fields_of(value)
    return ", ".join(f"{name}={brief_of(held)}" for name, held in fields.items()) if fields else brief_of(value)
