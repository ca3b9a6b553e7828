"""The shortest path to a state, reconstructed from the levels of a search that keeps no predecessors.

Theory of operation
-------------------
A breadth-first search keeps its states level by level, and nothing else: a reference of eight bytes for each. A
predecessor of a state is in the level before it, and is found by expanding that level again, half by half: the half
that reaches the state is halved again. In the worst case, for a state on the last level, everything is expanded twice
more. That takes seconds, and only if there is a path to show. In return no search has to store predecessors.

All predecessors are found in this way. The path takes the one with the least content, and from there the least action
that leads to the next state. So the path is a function of its last state, whatever the order of the search or the
number of workers was.

Under symmetry the levels hold one state of each orbit. The path is then a sequence of orbits. ``walk`` follows it from
the beginning with real states: each is a successor of the one before that is in the next orbit.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from model_checks.explorer.fingerprint import content
from model_checks.explorer.result import Path
from model_checks.explorer.specification import Action
from model_checks.explorer.transition_system import Key, System

Shows = Callable[[Any, Any, Any], bool]
"""Whether a step (state, action, next state) shows the violation, or whatever else the path is for."""


def path_to(
    system: System,
    levels: Sequence[Collection[Key]],
    target: Key,
    action: Action | None = None,
    shows: Shows | None = None,
) -> Path:
    """The path to ``target``, which is in the last level; or, one step further, to the state after ``action``."""
    chain = [target]
    for level in reversed(levels[:-1]):
        chain.append(_least(system, _reaching(system, list(level), chain[-1])))
    return walk(system, chain[::-1], action, shows)


def _reaching(system: System, level: list[Key], target: Key) -> list[Key]:
    """The states of the level from which one step leads to the target's orbit."""
    found = system.expand(level)
    canonical = system.canonical(set().union(*found.values()))
    if target not in canonical:
        return []
    if len(level) == 1:
        return level
    half = len(level) // 2
    return _reaching(system, level[:half], target) + _reaching(system, level[half:], target)


def _least(system: System, keys: Sequence[Key]) -> Key:
    if not keys:
        raise AssertionError("a state was reached that no state of the level before leads to")
    return min(keys, key=lambda key: content(system.decode(key)))


def walk(system: System, chain: Sequence[Key], action: Action | None = None, shows: Shows | None = None) -> Path:
    """The behaviour that goes through the orbits of ``chain``, the first of which has an initial state. If ``action``
    is given, one more step follows: an action of the same name that leads into the same orbit as ``action`` does from
    the last state of ``chain``. If there are several, it is one for which ``shows`` is true."""
    start = [key for key in system.initial() if chain[0] in system.canonical({key})]
    key = _least(system, start)
    states, actions = [system.decode(key)], []
    for orbit in chain[1:]:
        options = [
            (content(step.action), step)
            for step in system.steps(key)
            if step.key is not None and orbit in system.canonical({step.key})
        ]
        step = min(options, key=lambda option: option[0])[1]
        key = step.key
        states.append(system.decode(key))
        actions.append(step.action)
    if action is not None:
        last = chain[-1]
        (goal,) = system.canonical({step.key for step in system.steps(last) if step.action == action})
        wanted = type(action), getattr(action, "name", action)
        options = [
            (content(step.action), step)
            for step in system.steps(key)
            if step.key is not None
            and (type(step.action), getattr(step.action, "name", step.action)) == wanted
            and goal in system.canonical({step.key})
        ]
        if shows is not None:
            options = [
                each for each in options if shows(states[-1], each[1].action, system.decode(each[1].key))
            ] or options
        step = min(options, key=lambda option: option[0])[1]
        states.append(system.decode(step.key))
        actions.append(step.action)
    return Path(tuple(states), tuple(actions))
