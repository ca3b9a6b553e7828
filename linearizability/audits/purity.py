"""Tests that a model's ``step`` is a pure function, and that it allows for lost replies.

The search returns to earlier states and caches results. A step that changes its state, or that keeps data in the model,
therefore makes it reject correct histories. This module repeats the steps of the order that got furthest, and watches
them.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import Enum
from functools import cached_property
from itertools import chain, islice
from types import ModuleType
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model, ModelError, name_of
from linearizability.search import Engine
from linearizability.verdict import Verdict

WATCHED_STEPS = 100
"""So many steps are watched at each end of an order."""

MAX_PARTS = 1_000
"""The parts of a state that are compared, the outermost first."""

MAX_STATES = 16
"""The replay of a nondeterministic model ends at more states than this."""

SCALARS = (str, bytes, int, type(None))


class ImpureStep(ModelError):
    """A model's ``step`` has a side effect, or depends on more than its arguments."""


def contents(state: Any) -> list[object]:
    """Return a list that changes when ``state`` is changed in place."""
    found: list[object] = []
    seen = {}  # keeps the parts alive, so that no id is reused
    todo = deque([state])
    while todo and len(found) < MAX_PARTS:
        part = todo.popleft()
        if isinstance(part, SCALARS):
            found.append(part)
        elif id(part) not in seen:
            seen[id(part)] = part
            found.append(type(part))
            todo.extend(islice(_parts_of(part), MAX_PARTS))
    return found


def _parts_of(value: Any) -> Iterable[Any]:
    """Return what determines a value. A class with its own equality decides that itself, and may keep caches."""
    if isinstance(value, dict):
        return chain([len(value)], chain.from_iterable(value.items()))
    if isinstance(value, tuple | list | set | frozenset | deque | bytearray):
        return chain([len(value)], value)
    if callable(value) or isinstance(value, Enum | ModuleType | Model):
        return [id(value)]
    if dataclasses.is_dataclass(value):
        return [getattr(value, field.name, None) for field in dataclasses.fields(value) if field.compare]

    kind: Any = type(value)
    if kind.__eq__ is not object.__eq__:
        with suppress(TypeError):
            return [hash(value)]
    slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ())]
    names = [*getattr(value, "__dict__", ()), *slots]
    return [getattr(value, name, None) for name in names if not isinstance(getattr(kind, name, None), cached_property)]


def changed_state_error(model: Model[Any], which: str) -> ImpureStep:
    return ImpureStep(
        f"the step of model {name_of(model)!r} changed {which} in place, but the search returns to earlier states. "
        "Return a new state, such as a tuple or a frozen dataclass"
    )


def check_steps(model: Model[Any], operations: Sequence[Operation], search: Engine, limits: Limits) -> list[str]:
    """Raise ``ModelError`` if ``step`` is seen to be impure, and otherwise return the warnings about it."""
    furthest = search.furthest()
    if furthest is not None:
        order = [*furthest.order, furthest.unexplained]
    elif search.verdict is Verdict.VALID:  # the order failed its replay
        order = search.order()
    else:
        order = [op for op in operations if op.outcome is OK]

    replay = _WatchedReplay(model, operations, limits)
    try:
        replay.run(order, proven=len(furthest.order) if furthest is not None and furthest.states else 0)
    except ImpureStep:
        raise
    except Exception:  # a limit, or a step that the search never took
        pass
    return replay.warnings


class _WatchedReplay:
    def __init__(self, model: Model[Any], operations: Sequence[Operation], limits: Limits) -> None:
        self.warnings: list[str] = []
        self._model = model
        self._limits = limits
        self._lost_kinds = {_kind(op) for op in operations if op.output is UNKNOWN}

    def run(self, order: Sequence[Operation], proven: int) -> None:
        """Replay ``order``, of which the search found the first ``proven`` steps legal."""
        states = [self._model.init()]
        for place, op in enumerate(order):
            if place < WATCHED_STEPS or place >= len(order) - WATCHED_STEPS:
                states = [after for state in states for after in self._watched_step(state, op, order[-1])]
            else:
                states = [after for state in states for after in self._step(state, op.input, op.output)]

            states = list(dict.fromkeys(states))
            if not states and place < proven:
                raise self._inconsistency(op)
            if not 0 < len(states) <= MAX_STATES:
                return

    def _watched_step(self, state: Any, op: Operation, probe: Operation) -> list[Any]:
        """Take a step, which must change neither ``state`` nor whether ``probe`` is legal in it."""
        before = contents(state)
        was_legal = self._is_legal(state, probe)
        successors = self._step(state, op.input, op.output)
        if contents(state) != before:
            raise changed_state_error(self._model, f"its state, of type {type(state).__name__},")
        if self._is_legal(state, probe) != was_legal:
            raise self._inconsistency(probe)

        if _kind(op) in self._lost_kinds and not self.warnings and _changes(state, successors):
            with suppress(Exception):
                self._check_lost_reply(state, op)
        return successors

    def _check_lost_reply(self, state: Any, op: Operation) -> None:
        if not _changes(state, self._step(state, op.input, UNKNOWN)):
            self.warnings.append(
                f"the step of model {name_of(self._model)!r} lets operation {op.index} change the state, but not if "
                "its output is UNKNOWN. A call without a reply may have taken effect, so the verdict may be wrong"
            )

    def _is_legal(self, state: Any, op: Operation) -> bool:
        try:
            return bool(self._step(state, op.input, op.output))
        except Exhausted:
            raise
        except Exception:  # a model need not expect every call in every state
            return False

    def _step(self, state: Any, input: Any, output: Any) -> list[Any]:
        successors = []
        self._limits.tick()
        for after in self._model.step(state, input, output):
            self._limits.tick()
            successors.append(after)
        return successors

    def _inconsistency(self, op: Operation) -> ImpureStep:
        return ImpureStep(
            f"the step of model {name_of(self._model)!r} both allowed and refused operation {op.index} in the same "
            "state. Keep all data in the state, compare all of it in ==, and change neither input nor output"
        )


def _changes(state: Any, successors: Sequence[Any]) -> bool:
    return any(after != state for after in successors)


def _kind(op: Operation) -> object:
    """Return the name of an operation's request, or else its type."""
    input = op.input
    return input[0] if type(input) is tuple and input and isinstance(input[0], str) else type(input)
