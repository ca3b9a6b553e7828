"""Derives ``actions``, ``step`` and ``within`` for a model that defines its steps only through groups.

A search uses the groups themselves. Everything else that takes a model follows single steps, and calls these functions.
"""

import inspect
from collections.abc import Iterator
from types import ModuleType
from typing import Any

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.specification import Action, Grouped, Part, State
from telegraft.model_checks.explorer.transitions.compiled_steps import checked_group, steps_of_group
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec.language import Disabled, Group

GROUP_FUNCTIONS = [name for name in vars(Grouped) if not name.startswith("_")]

NOT_OFFERED = "one of the groups offers it"
"""The guard of every action, since ``group_steps`` names none."""


def missing_group_functions(specification: Any) -> list[str]:
    """Return what a model with ``group_steps`` lacks, so that its groups cannot be used."""
    if not hasattr(specification, "group_steps"):
        return []
    return [name for name in GROUP_FUNCTIONS if not hasattr(specification, name)]


def is_derived(function: Any) -> bool:
    return isinstance(getattr(function, "__self__", None), _FromGroups)


def with_derived_functions(specification: Any) -> Any:
    """Return the model itself if it omits nothing that its groups define, or else a copy with those functions."""
    omitted = [name for name in ("actions", "step", "within") if not hasattr(specification, name)]
    if not omitted or not hasattr(specification, "group_steps"):
        return specification
    if missing := missing_group_functions(specification):
        raise ExplorerError(f"the model does not define {', '.join(missing)}; groups need {', '.join(GROUP_FUNCTIONS)}")
    if ("actions" in omitted) != ("step" in omitted):
        raise ExplorerError(
            f"the model does not define {omitted[0]}; with groups, omit both actions and step, or neither"
        )

    completed = _as_module(specification)
    functions = _FromGroups(specification)
    for name in omitted:
        setattr(completed, name, getattr(functions, name))
    return completed


def _as_module(specification: Any) -> ModuleType:
    """Return a module with the members of a model, which may be any object. It stands in for the model's own module."""
    home = inspect.getmodule(specification if isinstance(specification, ModuleType) else type(specification))
    module = ModuleType(getattr(home, "__name__", ""))
    module.__file__ = getattr(home, "__file__", None)
    for name in dir(specification):
        if not name.startswith("__"):
            setattr(module, name, getattr(specification, name))
    return module


class _FromGroups:
    """No step is cached, so that the audit can repeat one."""

    def __init__(self, specification: Any) -> None:
        self._model = specification
        self._constants: Any = None
        self._groups: list[Group] = []  # for those constants
        self._offered_by: dict[Any, Group] = {}  # by action, in the latest call of ``actions``

    def actions(self, constants: Any, state: State) -> list[Action]:
        parts = tuple(self._model.split(constants, state))
        steps: dict[Any, tuple[Action, tuple[Part, ...]]] = {}
        offered_by = {}
        for group in self._checked_groups(constants, parts):
            for action, after in self._steps(constants, group, parts):
                key = exact(action)
                if key in steps and exact(steps[key][1]) != exact(after):
                    raise ExplorerError(
                        f"the groups give {action_text(action)} two results in the state {snapshot(state)}; "
                        "add an argument that tells them apart, such as the number of the group"
                    )
                steps[key] = (action, after)
                offered_by[key] = group
        self._offered_by = offered_by
        return [action for action, _ in steps.values()]

    def step(self, constants: Any, state: State, action: Action) -> Any:
        parts = tuple(self._model.split(constants, state))
        groups = self._checked_groups(constants, parts)
        key = exact(action)
        likely = self._offered_by.get(key)
        for group in groups if likely is None else (likely, *groups):
            for offered, after in self._steps(constants, group, parts):
                if offered == action and exact(offered) == key:
                    return self._model.join(constants, after)
        raise Disabled(NOT_OFFERED)

    def within(self, constants: Any, state: State) -> Any:
        parts = enumerate(self._model.split(constants, state))
        bounds = (self._model.part_within(constants, position, part) for position, part in parts)
        return next((bound for bound in bounds if bound is not None), None)

    def _checked_groups(self, constants: Any, parts: tuple[Part, ...]) -> list[Group]:
        if not self._groups or constants is not self._constants:
            self._groups = [checked_group(group, len(parts)) for group in self._model.groups(constants)]
            self._constants = constants
            self._offered_by = {}
        return self._groups

    def _steps(
        self, constants: Any, group: Group, parts: tuple[Part, ...]
    ) -> Iterator[tuple[Action, tuple[Part, ...]]]:
        """Yield each enabled action of a group, with all parts of the next state."""
        own_parts = tuple([parts[position] for position in group.parts])
        for action, changed in steps_of_group(self._model, constants, group, own_parts):
            after = list(parts)
            for position, part in zip(group.parts, changed, strict=True):
                after[position] = part
            yield action, tuple(after)
