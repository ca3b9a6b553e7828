"""Reconstructs a shortest path from the levels of a breadth-first search, which stores no predecessors.

The predecessors of a state are found by expanding the previous level again and bisecting it. At worst this expands
everything twice more, and only when there is a path to report. The predecessor and action with the smallest encoding
are chosen, so the path does not depend on search order or on the number of workers.

Under symmetry the levels hold orbit representatives, and ``walk`` turns the sequence of orbits into real states.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from model_checks.explorer.result import Path
from model_checks.explorer.specification import Action
from model_checks.explorer.transition_system import Key, System, canonical_bytes

StepPredicate = Callable[[Any, Any, Any], bool]
"""Tests whether a step (state, action, next state) demonstrates the violation or witness."""


def path_to(
    system: System,
    levels: Sequence[Collection[Key]],
    target: Key,
    action: Action | None = None,
    shows: StepPredicate | None = None,
) -> Path:
    """Return a path to ``target``, a state of the last level, extended by ``action`` if given."""
    chain = [target]
    for level in reversed(levels[:-1]):
        chain.append(_smallest(system, _predecessors(system, list(level), chain[-1])))
    return walk(system, chain[::-1], action, shows)


def _predecessors(system: System, level: list[Key], target: Key) -> list[Key]:
    """Return the states of the level that have a step into the target's orbit."""
    found = system.expand(level)
    canonical = system.canonical(set().union(*found.values()))
    if target not in canonical:
        return []
    if len(level) == 1:
        return level
    half = len(level) // 2
    return _predecessors(system, level[:half], target) + _predecessors(system, level[half:], target)


def _smallest(system: System, keys: Sequence[Key]) -> Key:
    if not keys:
        raise AssertionError("a visited state has no predecessor in the previous level")
    return min(keys, key=lambda key: canonical_bytes(system.decode(key)))


def walk(
    system: System, chain: Sequence[Key], action: Action | None = None, shows: StepPredicate | None = None
) -> Path:
    """Return a behavior that starts in an initial state and passes through the orbits of ``chain``.

    If ``action`` is given, append a step with the same name that leads to the same orbit as ``action`` does from the
    end of ``chain``, preferring one that satisfies ``shows``.
    """
    start = [key for key in system.initial() if chain[0] in system.canonical({key})]
    key = _smallest(system, start)
    states, actions = [system.decode(key)], []
    for orbit in chain[1:]:
        options = [
            (canonical_bytes(step.action), step)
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
            (canonical_bytes(step.action), step)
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
