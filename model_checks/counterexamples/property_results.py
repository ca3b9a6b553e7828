"""Which properties a path satisfies, violates and reaches, judged after every step.

Theory of operation
-------------------
The explorer judges properties as fast as it can; this module judges one path as plainly as it can, by the definitions
of ``spec.language`` alone. So a story does not repeat the explorer's verdict, but judges the path again.

A lasso is an infinite behaviour, and only a lasso can violate a liveness property. It does if the property is required
from some state on and satisfied nowhere after that, and if the loop is fair: every class of fair actions is taken in
the loop, or disabled somewhere in it. On a finite path such a property is satisfied or open.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Any, NamedTuple

from model_checks.counterexamples.behavior import Behaviour
from model_checks.counterexamples.violation_details import holds, missed
from spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    Property,
    Sometimes,
    SometimesStep,
)


class Standing(StrEnum):
    """How a property stands on a path."""

    HOLDS = "holds"  # an invariant so far, or a liveness property that is satisfied
    VIOLATED = "violated"
    REACHED = "reached"
    NOT_REACHED = "not reached"
    OPEN = "open"  # a liveness property that is required and not satisfied yet


class Status(NamedTuple):
    """A property and how it stands. ``since`` is the step that first violated or reached it; 0 is the beginning.
    ``missed``: what is wrong there, in words, if it is violated."""

    checked: Property
    standing: Standing
    since: int | None = None
    missed: str = ""

    @property
    def kind(self) -> str:
        return KINDS[type(self.checked)]


KINDS: dict[type, str] = {
    Always: "always",
    EachServer: "always",
    EachPair: "always",
    EachStep: "each step",
    EachServerStep: "each step",
    Sometimes: "sometimes",
    SometimesStep: "sometimes",
    Eventually: "eventually",
}


def judge(specification: Any, constants: Any, path: Behaviour) -> list[Status]:
    """How every property stands at the end of the path."""
    found = [_status(specification, constants, checked, path) for checked in specification.properties(constants)]
    return [
        status._replace(missed=missed(specification, constants, status.checked, path, status.since))
        if status.standing is Standing.VIOLATED
        else status
        for status in found
    ]


def _status(specification: Any, constants: Any, checked: Property, path: Behaviour) -> Status:
    if isinstance(checked, Eventually):
        return _liveness(specification, constants, checked, path)
    wanted = isinstance(checked, Sometimes | SometimesStep)
    begins_at = 1 if isinstance(checked, EachStep | EachServerStep | SometimesStep) else 0
    for number in range(begins_at, len(path.states)):
        if holds(constants, checked, *path.step_to(number)) is wanted:
            return Status(checked, Standing.REACHED if wanted else Standing.VIOLATED, number)
    return Status(checked, Standing.NOT_REACHED if wanted else Standing.HOLDS)


def _liveness(specification: Any, constants: Any, checked: Eventually, path: Behaviour) -> Status:
    owed: int | None = None
    for number, state in enumerate(path.states):
        if checked.holds(constants, state):
            owed = None
        elif owed is None and checked.after(constants, state):
            owed = number
    if owed is None:
        return Status(checked, Standing.HOLDS)
    if path.loop is None:
        return Status(checked, Standing.OPEN, owed)
    kept = any(checked.holds(constants, state) for state in path.states[path.loop :])
    if kept or not is_fair(specification, constants, checked, path):
        return Status(checked, Standing.OPEN, owed)
    return Status(checked, Standing.VIOLATED, owed)


def is_fair(specification: Any, constants: Any, checked: Eventually, path: Behaviour) -> bool:
    """Whether the loop of a lasso is weakly fair to every class of the property."""
    loop = path.loop
    assert loop is not None, "only a lasso has a loop"
    taken = {checked.fair(constants, action) for action in path.actions[loop:]}
    enabled = [
        {checked.fair(constants, action) for action in specification.actions(constants, state)}
        for state in path.states[loop:]
    ]
    owed_always = set.intersection(*enabled) if enabled else set()
    return owed_always - {None} <= taken


def broken(statuses: Sequence[Status]) -> list[Status]:
    return [status for status in statuses if status.standing is Standing.VIOLATED]
