"""Compares the steps of a model's ``groups``, which a search takes, with those of ``actions`` and ``step``.

A small model is compared in every state. For a large one, that would cost more than the groups save. But a group's
steps depend only on the values of its parts, so a wrong one shows in any state with those values. The sample therefore
has each state in which the parts of some group have new values. A group that lacks a part which its actions use may be
right in that state, and wrong in others. For those, the sample also has a fixed share of all states.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import islice
from typing import Any

from model_checks.counterexamples.notation import action_text
from model_checks.counterexamples.snapshot import snapshot
from model_checks.explorer.audit.mistake import Mistake
from model_checks.explorer.audit.probe import MODEL_ERRORS
from model_checks.explorer.compiled_steps import GroupedSystem
from model_checks.explorer.search_base import Observer, Sample
from model_checks.explorer.specification import Grouped, State
from model_checks.explorer.transition_system import DeadlineCheck, Successor, all_initial_states, no_deadline

SMALL_MODEL_STATES = 20_000
STATES_PER_SAMPLE = 256

MAX_STEPS = 100_000
STATES_PER_FURTHER_STEP = 16
"""Beyond ``MAX_STEPS``, the comparison gets a small share of a search."""

WRONG_GROUPS = "groups"
ADVICE = "correct the groups, or search with --direct"

ONLY_SAMPLED = "the groups were compared with `actions` and `step` only in a sample of the states"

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


def wrong_steps_in(system: GroupedSystem, state: State) -> Mistake | None:
    """Return a mistake if the groups and the plain functions differ in this state."""
    key = system.encode(state)
    return _wrong_steps(system, key, system.steps(key))


def _wrong_steps(system: GroupedSystem, key: int, steps: Iterable[Successor]) -> Mistake | None:
    state = system.decode(key)
    grouped = set()
    for action, after, _ in steps:
        if after is None:
            grouped.add((action, BEYOND))
        else:
            grouped.add((action, state if after == key else system.decode(after)))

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
        self._first: list[int] = []  # all states of a small model
        self._with_new_parts: list[int] = []
        system.on_miss = self._with_new_parts.append
        self._compared: set[int] = set()
        self._level = 0
        self._states = 0
        self._steps = 0

    def expanded(self, keys: Collection[int], names: Iterable[str], check: DeadlineCheck = no_deadline) -> None:
        self._first += islice(keys, SMALL_MODEL_STATES - len(self._first))
        regular = islice(keys, -self._states % STATES_PER_SAMPLE, None, STATES_PER_SAMPLE)
        chosen = dict.fromkeys([*self._with_new_parts, *regular])
        self._with_new_parts.clear()
        self._states += len(keys)
        self._level += 1

        for key in () if self.samples else chosen:
            check()
            if self._steps > MAX_STEPS + self._states // STATES_PER_FURTHER_STEP:
                return
            self._compare(key)

    def compare_all(self, distinct: int) -> bool:
        """After a search of that many states, compare each of them if they are few. Return whether all were."""
        if distinct > len(self._first):
            return False
        for key in self._first:
            if not self.samples:
                self._compare(key)
        return len(self._compared) >= distinct

    def _compare(self, key: int) -> None:
        steps = self._system.steps(key)
        self._steps += len(steps) + 1
        if self._states <= SMALL_MODEL_STATES:
            self._compared.add(key)
        if _wrong_steps(self._system, key, steps):
            state = self._system.decode(key)
            self.add(WRONG_GROUPS, Sample(self._level, snapshot(state), state))
