"""The inputs of a trace: a specification with its constants, and one behavior of it."""

from __future__ import annotations

from types import ModuleType
from typing import Any, NamedTuple

from model_checks.explorer.result import Path
from telegraft.compat import released_name


class ModelInstance(NamedTuple):
    """A specification with its constants, and the name of the profile that they come from."""

    profile: str
    specification: Any
    constants: Any

    def specification_name(self) -> str:
        """Return the name stored in path files: the released name of the module, or of the object's class."""
        if isinstance(self.specification, ModuleType):
            return released_name(self.specification.__name__)
        kind = type(self.specification)
        return f"{released_name(kind.__module__)}.{kind.__qualname__}"


class Behavior(NamedTuple):
    """A path with its loop unrolled once, so that ``actions[k]`` always leads from ``states[k]`` to ``states[k + 1]``.

    In a lasso, the last state repeats ``states[loop]``. If ``stays``, the behavior stutters in its last state forever.
    """

    states: tuple[Any, ...]
    actions: tuple[Any, ...]
    loop: int | None
    stays: bool

    def step_to(self, number: int) -> tuple[Any, Any, Any]:
        """Return (previous state, action, state) for a step number. Step 0 has the action None."""
        return self.states[max(number - 1, 0)], self.actions[number - 1] if number else None, self.states[number]


def to_behavior(path: Path) -> Behavior:
    """Convert an explorer path, repeating the state that a lasso returns to and dropping a stuttering step."""
    if path.loop is None:
        return Behavior(path.states, path.actions, None, False)
    if path.actions[-1] is None:
        return Behavior(path.states, path.actions[:-1], path.loop, True)
    return Behavior((*path.states, path.states[path.loop]), path.actions, path.loop, False)
