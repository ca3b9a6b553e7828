"""A path as a sequence of states with a step between each two.

Theory of operation
-------------------
A lasso ends with an action that leads back to one of its states, or with None if it stays where it is for ever. To
describe a path, one state is needed before and one after each action. So the state to which a lasso returns is repeated
at the end, and an action that is None is no step.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from model_checks.explorer.result import Path


class Behaviour(NamedTuple):
    """``actions[k]`` leads from ``states[k]`` to ``states[k + 1]``: one state more than actions.

    ``loop`` as in ``Path``: the last state is ``states[loop]`` again. ``stays`` if it stays there because nothing that
    must happen can: then ``loop`` is the last state itself.
    """

    states: tuple[Any, ...]
    actions: tuple[Any, ...]
    loop: int | None
    stays: bool

    def step_to(self, number: int) -> tuple[Any, Any, Any]:
        """The state before, the action and the state of this number. Nothing leads to state 0: its action is None."""
        return self.states[max(number - 1, 0)], self.actions[number - 1] if number else None, self.states[number]


def behaviour(path: Path) -> Behaviour:
    if path.loop is None:
        return Behaviour(path.states, path.actions, None, False)
    if path.actions[-1] is None:
        return Behaviour(path.states, path.actions[:-1], path.loop, True)
    return Behaviour((*path.states, path.states[path.loop]), path.actions, path.loop, False)
