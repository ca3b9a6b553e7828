"""Reconstructs a shortest path from the levels of a breadth-first search, which stores no predecessors.

The predecessors of a state are found by expanding the previous level again, and only when there is a path to report.
The predecessor and action with the smallest encoding are chosen, so the path does not depend on search order or on the
number of workers.

Under symmetry the levels hold orbit representatives, and ``path_through_orbits`` turns the sequence of orbits into real
states.
"""

from collections.abc import Callable, Sequence
from typing import Any

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.encoding import has_encoding, order_key
from telegraft.model_checks.explorer.notation import action_name, text_of
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.specification import Action
from telegraft.model_checks.explorer.transitions.transition_system import Key, Successor, System

UNREPEATABLE = "no step leads to a visited state again; `step` must always give the same result, without a NaN"

StepPredicate = Callable[[Any, Any, Any], bool]
"""Tests whether a step (state, action, next state) demonstrates the violation or witness."""


def chain_to(system: System, levels: Sequence[list[Key]], target: Key) -> list[Key]:
    """Return the states on a shortest path from an initial state to ``target``. Under symmetry reduction, a step may
    lead to a permutation of the next listed state instead of that state itself."""
    depth = next(n for n, level in enumerate(levels) if target in level)
    chain = [target]
    for level in reversed(levels[:depth]):
        after = chain[-1]
        before = system.predecessors(level, after) or [key for key in level if _steps_to_a_copy(system, key, after)]
        chain.append(smallest(system, before))
    return chain[::-1]


def smallest(system: System, keys: Sequence[Key]) -> Key:
    """Return the key of the state with the smallest ``order_key``, as a deterministic choice among states."""
    if not keys:
        raise AssertionError(UNREPEATABLE)
    return min(keys, key=lambda key: order_key(system.decode(key)))


def _steps_into(system: System, key: Key, orbit: Key) -> list[Successor]:
    """Return the steps from state ``key`` to state ``orbit`` or any permutation of it, in a deterministic order."""
    steps = [step for step in system.steps(key) if step.bound is None and orbit in system.canonical({step.key})]
    return sorted(steps or _steps_to_a_copy(system, key, orbit), key=lambda step: order_key(step.action))


def _steps_to_a_copy(system: System, key: Key, target: Key) -> list[Successor]:
    """A step that creates an object without ``__eq__`` gives no equal state again, but one that looks the same."""
    state = system.decode(target)
    if has_encoding(state):
        return []
    text = text_of(state)
    return [step for step in system.steps(key) if step.bound is None and text_of(system.decode(step.key)) == text]


def path_through_orbits(
    system: System, chain: Sequence[Key], action: Action | None = None, shows: StepPredicate | None = None
) -> Path:
    """Return a real path from an initial state whose states equal those of ``chain`` up to symmetry.

    If ``action`` is given, append a step whose result is symmetric to that of ``action`` at the end of ``chain``.
    Prefer one that satisfies the predicate ``shows``, and then one with the same name.
    """
    start = [key for key in system.initial() if chain[0] in system.canonical({key})]
    key = smallest(system, start)
    states = [system.decode(key)]
    actions = []
    for orbit in chain[1:]:
        steps = _steps_into(system, key, orbit)
        if not steps:
            raise AssertionError(UNREPEATABLE)
        step = steps[0]
        key = step.key
        states.append(system.decode(key))
        actions.append(step.action)
    if action is not None:
        last = chain[-1]
        (goal,) = system.canonical({step.key for step in system.steps(last) if exact(step.action) == exact(action)})
        options = _steps_into(system, key, goal)
        options.sort(key=lambda step: action_name(step.action) != action_name(action))
        preferred = (step for step in options if shows and shows(states[-1], step.action, system.decode(step.key)))
        step = next(preferred, options[0])
        states.append(system.decode(step.key))
        actions.append(step.action)
    return Path(tuple(states), tuple(actions))
