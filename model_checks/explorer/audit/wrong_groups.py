"""Compares the steps of a model's ``groups``, which a search takes, with those of ``actions`` and ``step``.

Comparing every state would cost more than the groups save. But a group's steps depend only on the values of its parts,
so a wrong one shows in any state with those values. The sample therefore has the first states, and then each state
in which the parts of some group have new values. A group that lacks a part which its actions use may be right in that
state, and wrong in others. For those, the sample also has a fixed share of all states.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import islice
from typing import Any

from model_checks.counterexamples.notation import action_text
from model_checks.explorer.audit.mistake import Mistake, snapshot
from model_checks.explorer.audit.probe import MODEL_ERRORS
from model_checks.explorer.compiled_steps import GroupedSystem
from model_checks.explorer.search_base import Observer, Sample
from model_checks.explorer.specification import Grouped
from model_checks.explorer.transition_system import DeadlineCheck, all_initial_states, no_deadline

FIRST_STATES = 2000
STATES_PER_SAMPLE = 256

MAX_STEPS = 100_000
STATES_PER_FURTHER_STEP = 16
"""Beyond ``MAX_STEPS``, the comparison gets a small share of a search."""

WRONG_GROUPS = "groups"
ADVICE = "correct the groups, or search with --direct"

FUNCTIONS = [name for name in vars(Grouped) if not name.startswith("_")]

BEYOND = object()
"""Stands for the result of a step that exceeds a bound."""


def unused_groups(specification: Any) -> str | None:
    """Return a warning if a model has only some of the functions that groups need."""
    missing = [name for name in FUNCTIONS if not hasattr(specification, name)]
    if missing and hasattr(specification, "group_steps"):
        return f"the groups were not used, because the model does not define {', '.join(missing)}"
    return None


def lost_initial_state(system: GroupedSystem) -> Mistake | None:
    model = system.specification
    for state in all_initial_states(model, system.constants):
        joined = model.join(system.constants, model.split(system.constants, state))
        if joined != state:
            evidence = (f"state: {snapshot(state)}", f"after both: {snapshot(joined)}")
            return Mistake(f"`join` does not undo `split`; {ADVICE}", evidence)
    return None


def wrong_steps(system: GroupedSystem, key: int) -> Mistake | None:
    """Return a mistake if the groups and the plain functions differ in this state."""
    state = system.decode(key)
    grouped = {
        (action, system.decode(after) if after is not None else BEYOND) for action, after, _ in system.steps(key)
    }
    try:
        plain = _plain_steps(system.specification, system.constants, state)
    except MODEL_ERRORS as error:
        differences = [f"`actions` and `step` raise {type(error).__name__}: {error}"]
    else:
        differences = _first("only with `step`", plain - grouped) + _first("only in the groups", grouped - plain)
    if not differences:
        return None
    reason = f"the steps of the groups differ from those of `actions` and `step`; {ADVICE}"
    return Mistake(reason, (f"state: {snapshot(state)}", *differences))


def _plain_steps(model: Any, constants: Any, state: Any) -> set[tuple[Any, Any]]:
    steps = ((action, model.step(constants, state, action)) for action in model.actions(constants, state))
    return {(action, after if model.within(constants, after) is None else BEYOND) for action, after in steps}


def _first(side: str, steps: set[tuple[Any, Any]]) -> list[str]:
    lines = [
        f"{side}: {action_text(action)} " + ("exceeds a bound" if after is BEYOND else f"leads to {snapshot(after)}")
        for action, after in steps
    ]
    return sorted(lines)[:1]


class GroupSampler(Observer):
    """Observes the search of a grouped system, and keeps a state of the first level in which the groups are wrong."""

    def __init__(self, system: GroupedSystem) -> None:
        super().__init__()
        self._system = system
        self._with_new_parts: list[int] = []
        system.on_miss = self._with_new_parts.append
        self._level = 0
        self._states = 0
        self._steps = 0

    def expanded(self, keys: Collection[int], names: Iterable[str], check: DeadlineCheck = no_deadline) -> None:
        first = islice(keys, max(FIRST_STATES - self._states, 0))
        regular = islice(keys, -self._states % STATES_PER_SAMPLE, None, STATES_PER_SAMPLE)
        chosen = dict.fromkeys([*first, *self._with_new_parts, *regular])
        self._with_new_parts.clear()
        self._states += len(keys)
        self._level += 1
        if not self.samples:
            self._compare(chosen, check)

    def _compare(self, keys: Iterable[int], check: DeadlineCheck) -> None:
        system = self._system
        for key in keys:
            check()
            if self._steps > MAX_STEPS + self._states // STATES_PER_FURTHER_STEP:
                return
            self._steps += len(system.steps(key)) + 1
            if wrong_steps(system, key):
                state = system.decode(key)
                self.add(WRONG_GROUPS, Sample(self._level, snapshot(state), state))
