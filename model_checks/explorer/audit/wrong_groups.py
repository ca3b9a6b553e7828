"""Compares a model's ``groups``, which a search takes, with the plain functions that say the same a second time.

A group that lacks a part which its actions use may be wrong in a single state, so the comparison covers all of them. It
costs about as much as a search without groups. A model avoids that by omitting those functions.
"""

from collections.abc import Collection, Iterable
from typing import Any

from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.derived_functions import is_derived
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.search.search_base import Observer, Sample
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.specification import Action, State
from telegraft.model_checks.explorer.transitions.compiled_steps import GroupedSystem
from telegraft.model_checks.explorer.transitions.transition_system import (
    MODEL_ERRORS,
    DeadlineCheck,
    all_initial_states,
    no_deadline,
)

WRONG_GROUPS = "groups"
ADVICE = "correct the groups, or search with --direct"

Steps = set[tuple[Action, State, bool]]
"""Each action with its result, and whether that exceeds a bound."""


def lost_initial_state(system: GroupedSystem) -> Mistake | None:
    model = system.specification
    for state in all_initial_states(model, system.constants):
        joined = model.join(system.constants, model.split(system.constants, state))
        if joined != state:
            evidence = (f"state: {snapshot(state)}", f"after both: {snapshot(joined)}")
            return Mistake(f"`join` does not undo `split`; {ADVICE}", evidence)
    return None


def lost_part(system: GroupedSystem, key: int) -> Mistake | None:
    """Return a mistake if the state of these parts has others when it is split."""
    state = system.decode(key)
    if system.encode(state) == key:
        return None
    parts = tuple(system.part(position, key) for position in range(system.positions))
    evidence = (f"parts: {snapshot(parts)}", f"joined: {snapshot(state)}")
    return Mistake("`split` does not undo `join`; keep every part in the state", evidence)


def wrong_steps_in(system: GroupedSystem, key: int) -> Mistake | None:
    """Return a mistake if the groups and the plain functions differ in this state."""
    state = system.decode(key)
    grouped: Steps = set()
    for action, after, _ in system.steps(key):
        if after is not None:
            grouped.add((action, state if after == key else system.decode(after), False))
    system.report_cuts([key], lambda _, action, after: grouped.add((action, system.decode(after), True)))

    try:
        plain = _plain_steps(system.specification, system.constants, state)
    except MODEL_ERRORS as error:
        differences = [f"`actions` and `step` raise {type(error).__name__}: {error}"]
    else:
        if plain == grouped:
            return None
        differences = _first("only with `step`", plain - grouped) + _first("only in the groups", grouped - plain)

    reason = f"the steps of the groups differ from those of `actions` and `step`; {ADVICE}"
    if is_derived(system.specification.step):
        reason = "the steps of the groups differ when they are taken one by one; omit `within`, and check `join`"
    return Mistake(reason, (f"state: {snapshot(state)}", *differences))


def _plain_steps(model: Any, constants: Any, state: Any) -> Steps:
    steps = ((action, model.step(constants, state, action)) for action in model.actions(constants, state))
    return {(action, after, model.within(constants, after) is not None) for action, after in steps}


def _first(side: str, steps: Steps) -> list[str]:
    lines = [
        f"{side}: {action_text(action)} {'exceeds a bound, in' if is_cut else 'leads to'} {snapshot(after)}"
        for action, after, is_cut in steps
    ]
    return sorted(lines)[:1]


def wrong_bound_in(system: GroupedSystem, state: State) -> Mistake | None:
    """Return a mistake if ``within`` and ``part_within`` disagree about a state."""
    model = system.specification
    constants = system.constants
    whole = model.within(constants, state)
    parts = enumerate(model.split(constants, state))
    bounds = (model.part_within(constants, position, part) for position, part in parts)
    by_parts = next((bound for bound in bounds if bound is not None), None)
    if (whole is None) == (by_parts is None):
        return None
    evidence = (f"state: {snapshot(state)}", f"within: {whole}", f"part_within: {by_parts}")
    return Mistake("`within` and `part_within` disagree; correct `part_within`, and omit `within`", evidence)


class GroupComparison(Observer):
    """Observes the search of a grouped system, and keeps a state of the first level in which the groups are wrong."""

    def __init__(self, system: GroupedSystem) -> None:
        super().__init__()
        self._system = system
        self._level = 0

    def expanded(self, keys: Collection[int], names: Iterable[str], check: DeadlineCheck = no_deadline) -> None:
        self._level += 1
        model = self._system.specification
        if self.samples:
            return
        if not is_derived(model.step):
            self._compare_steps(keys, check)
        elif not is_derived(model.within):
            self._compare_bounds(keys, check)

    def mistake(self) -> Mistake | None:
        """After the search, describe the difference that any of its workers has found."""
        if WRONG_GROUPS not in self.samples:
            return None
        state = self.samples[WRONG_GROUPS].state
        if is_derived(self._system.specification.step):
            mistake = wrong_bound_in(self._system, state)
        else:
            mistake = wrong_steps_in(self._system, self._system.encode(state))
        return mistake or Mistake(f"the groups were wrong in a state; {ADVICE}", (f"state: {snapshot(state)}",))

    def _compare_steps(self, keys: Collection[int], check: DeadlineCheck) -> None:
        for key in keys:
            check()
            if wrong_steps_in(self._system, key):
                self._keep(key)

    def _compare_bounds(self, keys: Collection[int], check: DeadlineCheck) -> None:
        within = self._system.specification.within
        constants = self._system.constants
        decode = self._system.decode
        check()
        for key in keys:
            if within(constants, decode(key)) is not None:
                self._keep(key)

        beyond: set[int] = set()
        self._system.report_cuts(keys, lambda key, action, after: beyond.add(after))
        for key in beyond:
            if within(constants, decode(key)) is None:
                self._keep(key)

    def _keep(self, key: int) -> None:
        state = self._system.decode(key)
        self.add(WRONG_GROUPS, Sample(self._level, snapshot(state), state))
