"""Tests that a model's ``step`` is a pure function, and that it allows for lost replies.

The search returns to earlier states and caches results. A step that changes its state, or that keeps data in the model,
therefore makes it reject correct histories. This module repeats the steps of the order that got furthest, and watches
them.
"""

import dataclasses
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum
from functools import cached_property
from heapq import nsmallest
from itertools import chain, islice
from types import ModuleType
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model, name_of
from linearizability.search import Engine
from linearizability.search.state_table import distinct, is_unchanged
from linearizability.search.step_cache import Steps
from linearizability.subclass_overrides import looks_ahead
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Verdict

WATCHED_STEPS = 30
"""The number of steps to watch at each end of an order, and among the calls that it leaves out."""

MAX_PARTS = 1_000
"""The parts of a state that are compared, the outermost first."""

MAX_STATES = 16
"""The replay of a nondeterministic model ends at more states than this."""

LOST_ADVICE = "Return every state that any reply could leave"

SCALARS = (str, bytes, int, type(None))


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
            todo.extend(islice(_parts_of(part), max(0, MAX_PARTS - len(found) - len(todo))))
    return found


def _parts_of(value: Any) -> Iterable[Any]:
    """Return what determines a value. A class with its own equality decides that itself, and may keep caches."""
    if isinstance(value, MAP_TYPES):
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


def watch_steps(model: Model[Any], operations: Sequence[Operation], search: Engine, limits: Limits) -> WatchedReplay:
    """Repeat the steps of a search that has found no valid order, and return what was noticed."""
    replay = WatchedReplay(model, operations, limits)
    furthest = search.furthest()
    with suppress(Exception):  # a limit, or a step that the search never took
        if furthest is not None and furthest.states:
            states = replay.follow(furthest.order, furthest.unexplained, is_legal=True)
            is_refused = search.verdict is Verdict.INVALID and not looks_ahead(model)
            replay.probe_dead_end(states, furthest.order, furthest.unexplained, is_refused=is_refused)
        else:
            order = search.order() if search.verdict is Verdict.VALID else [op for op in operations if op.outcome is OK]
            replay.follow(order, order[-1], is_legal=False)
    return replay


class WatchedReplay:
    """``changed_type`` names a state that a step has changed. ``inconsistent`` was both allowed and refused in one."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation], limits: Limits) -> None:
        self.doubts: dict[str, str] = {}  # one for each kind of mistake
        self.changed_type = ""
        self.inconsistent: Operation | None = None
        self._model = model
        self._operations = operations
        self._limits = limits
        self._lost_kinds = {_kind(op) for op in operations if op.output is UNKNOWN}

    def follow(self, order: Sequence[Operation], probe: Operation, *, is_legal: bool) -> list[Any]:
        """Replay an order and return its last states, if they are few. ``is_legal`` means that the search found it."""
        cache = Steps(self._model, self._limits.tick)
        states = [self._model.init()]
        for place, op in enumerate(order):
            if place < WATCHED_STEPS or place >= len(order) - WATCHED_STEPS:
                states = [after for state in states for after in self._watched_step(state, op, probe)]
            else:
                numbers = [after for state in states for after in cache.after(cache.class_of(op), cache.number(state))]
                states = [cache.states[number] for number in numbers]

            states = distinct(states)
            if not states and is_legal:
                self.inconsistent = op
            if not 0 < len(states) <= MAX_STATES:
                return []
        return states

    def probe_dead_end(
        self, states: Sequence[Any], order: Sequence[Operation], stuck: Operation, *, is_refused: bool
    ) -> None:
        """Try the calls around ``stuck`` that ``order`` leaves out. ``is_refused`` means that no state allows it."""
        answered = {_kind(op) for op in self._operations if op.output is not UNKNOWN}
        taken = {op.index for op in order}
        others = [op for op in self._operations if op.index not in taken]
        nearest = nsmallest(WATCHED_STEPS, others, key=lambda op: abs(op.call - stuck.call))
        for state in states:
            if self._is_legal(state, stuck):
                self.inconsistent = stuck if is_refused else self.inconsistent
            elif self._is_legal(state, replace(stuck, input=_lenient(stuck.input), output=_lenient(stuck.output))):
                fault = f"refuses operation {stuck.index} only because a list never equals a tuple"
                self._doubt("sequence", f"{fault}. Convert one of them before you compare them")
            for op in nearest:
                with suppress(Exception):
                    is_allowed = bool(self._watched_step(state, op, stuck))
                    if not is_allowed and _kind(op) not in answered and not self._model.only_reads(op.input, op.output):
                        self._doubt("lost", f"refuses operation {op.index}, whose output is UNKNOWN. {LOST_ADVICE}")

    def _watched_step(self, state: Any, op: Operation, probe: Operation) -> list[Any]:
        """Take a step, which must change neither ``state`` nor whether ``probe`` is legal in it."""
        before = contents(state)
        was_legal = self._is_legal(state, probe)
        successors = self._step(state, op.input, op.output)
        if contents(state) != before:
            self.changed_type = type(state).__name__
        if self._is_legal(state, probe) != was_legal:
            self.inconsistent = probe

        if _kind(op) in self._lost_kinds and _changes(state, successors):
            with suppress(Exception):
                if not _changes(state, self._step(state, op.input, UNKNOWN)):
                    fault = f"lets operation {op.index} change the state, but not if its output is UNKNOWN"
                    self._doubt("lost", f"{fault}. {LOST_ADVICE}")
        return successors

    def _doubt(self, kind: str, text: str) -> None:
        self.doubts.setdefault(kind, f"the step of model {name_of(self._model)!r} {text}")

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


def _changes(state: Any, successors: Sequence[Any]) -> bool:
    return any(not is_unchanged(state, after) and contents(after) != contents(state) for after in successors)


class _Lenient:
    """Makes a list or a tuple equal to both types. Converting it instead would make it differ from its own type."""

    def __getitem__(self, place: Any) -> Any:
        part = super().__getitem__(place)  # type: ignore[misc]
        return _lenient(part) if type(place) is slice else part

    def __eq__(self: Any, other: object) -> bool:
        return isinstance(other, list | tuple) and list(self) == list(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self: Any) -> int:
        return hash(tuple(self))


class _LenientList(_Lenient, list[Any]):  # type: ignore[misc]
    pass


class _LenientTuple(_Lenient, tuple[Any, ...]):
    pass


def _lenient(value: Any) -> Any:
    if type(value) in MAP_TYPES:
        return type(value)({name: _lenient(field) for name, field in value.items()})
    if type(value) is list:
        return _LenientList(map(_lenient, value))
    return _LenientTuple(map(_lenient, value)) if type(value) is tuple else value


def _kind(op: Operation) -> object:
    """Return the name of an operation's request, or else its type."""
    input = op.input
    return input[0] if type(input) is tuple and input and isinstance(input[0], str) else type(input)
