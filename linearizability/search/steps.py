"""Calls a model's ``step`` for the search: interns states and operations, caches results, and validates them.

Theory of operation
-------------------
Each distinct state gets a number and each distinct (input, output) pair a *class*, so a repeated step costs one
dictionary lookup. Operations share a class only if no model can distinguish them (``values.class_key``). The deadline
is checked before each call of ``step`` and after each state that it yields.

``step`` must return a collection of states, and two mistakes look like one: a string, and Porcupine's ``(ok, state)``
pair, which would make every reply legal. Either can be intended (a flipped coin is in ``(False, True)``), so a result
is rejected only if it cannot be:

* A boolean is not a state if the other states are numbers or collections, unless the request or reply contains one.
* If every step of the order found returns such a pair, and reading them as ``(ok, state)`` forbids that order, the
  model is rejected, unless some state is a boolean or None. In that case there is a warning.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, TypeGuard

from linearizability.history import UNKNOWN, Operation
from linearizability.model import Model, ModelError
from linearizability.overrides import can_look_ahead
from linearizability.values import PLAIN, class_key


class UnhashableState(ModelError):
    """A model's state cannot be hashed. ``check`` then restarts with a wrapper that can hash it."""

    def __init__(self, model: Model[Any], state: Any) -> None:
        super().__init__(
            f"model {model.name or type(model).__name__!r} has the state {state!r}, which cannot be hashed. Make it a "
            "value, such as a tuple, a frozenset or a frozen dataclass, or wrap the model in "
            "linearizability.model_wrappers.CopyingModel"
        )


class Steps:
    """The interned states and operation classes of one partition, and a cache of the steps between them.

    ``table[class][state]`` is the tuple of next states, and ``compute`` fills in missing entries. ``tick`` may raise to
    end the search.
    """

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        self.model = model
        self.tick = tick
        self.states: list[Hashable] = []
        self.table: list[dict[int, tuple[int, ...]]] = []
        self._number_of_state: dict[Hashable, int] = {}
        self._number_of_class: dict[Hashable, int] = {}
        self.read_only: list[bool] = []
        self._requests: list[Hashable] = []
        self._examples: list[Operation] = []
        self._prepares: dict[tuple[int, int], bool] = {}

    def initial(self) -> int:
        """Return the number of the model's initial state."""
        return self.number(self.model.init())

    def number(self, state: Hashable) -> int:
        """Return the number of a state, assigning a new one if needed."""
        try:
            found = self._number_of_state.setdefault(state, len(self.states))
        except TypeError:
            raise UnhashableState(self.model, state) from None
        if found == len(self.states):
            self.states.append(state)
        return found

    def class_of(self, op: Operation) -> int:
        """Return the class of an operation, assigning a new one if needed."""
        input, output = op.input, op.output
        asked = class_key(input)
        key = (asked, output if type(output) in PLAIN else class_key(output))
        found = self._number_of_class.setdefault(key, len(self.table))
        if found == len(self.table):
            self.table.append({})
            self.read_only.append(self.model.only_reads(input, output))
            self._requests.append(asked)
            self._examples.append(op)
        return found

    def prepares(self, unknown: int, other: int) -> bool:
        """Return the cached result of ``Model.prepares`` for two classes."""
        found = self._prepares.get((unknown, other))
        if found is None:
            is_declared = can_look_ahead(self.model, type(self.model).prepares)
            found = not is_declared or self.model.prepares(self._examples[unknown], self._examples[other])
            self._prepares[unknown, other] = found
        return found

    def stands_for(self, unknown: int, other: int) -> bool:
        """Return whether the first class is the second one's request without a reply, and so can replace it."""
        return self._requests[unknown] == self._requests[other] and self._examples[unknown].output is UNKNOWN

    def compute(self, class_number: int, state_number: int) -> tuple[int, ...]:
        """Call the model for one step and cache the result. Raise ``ModelError`` if a read-only one changes state."""
        self.tick()
        example = self._examples[class_number]
        input, output = example.input, example.output
        state = self.states[state_number]
        try:
            successors = self.model.step(state, input, output)
        except Exception as error:
            note_boolean_state(error, self.states[0], [state])
            raise
        answer: tuple[int, ...]
        if successors in ((), (state,)):  # most steps of most models
            answer = (state_number,) if successors else ()
        elif type(successors) is tuple and len(successors) == 1 and not self.read_only[class_number]:
            answer = (self.number(successors[0]),)
        else:
            validate_step_result(self.model, (self.states[0], state), input, output, successors)
            numbers: dict[int, None] = {}
            for successor in successors:
                self.tick()
                numbers[self.number(successor)] = None
            answer = tuple(numbers)
            if self.read_only[class_number] and answer not in ((), (state_number,)):
                raise ModelError(
                    f"model {self.model.name!r} declares {input!r} read-only, but with the output {output!r} it leads "
                    f"from {self.model.describe_state(state)} to another state. Make is_read_only return False for it"
                )
        self.table[class_number][state_number] = answer
        return answer


class CachingSteps(Steps):
    """``Steps`` that also caches classes by operation, for explanations, which search the same operations often."""

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        super().__init__(model, tick)
        self._classes: dict[int, int] = {}
        self._met: list[Operation] = []  # kept alive so that their ``id`` is not reused

    def class_of(self, op: Operation) -> int:
        found = self._classes.get(id(op))
        if found is None:
            found = self._classes[id(op)] = Steps.class_of(self, op)
            self._met.append(op)
        return found


# --- validation of step results ------------------------------------------------------------------------------------

ADVICE = "Return a list of the states that are possible afterwards: [state], or [] if the reply is impossible"

NUMBERS_AND_COLLECTIONS = frozenset({int, float, tuple, list, dict, set, frozenset})


def validate_step_result(model: Model[Any], known: Sequence[Any], input: Any, output: Any, answer: Any) -> None:
    """Raise ``ModelError`` if a result of ``step`` cannot be a collection of states like those in ``known``."""
    if not isinstance(answer, Iterable):
        raise _invalid_result(model, input, answer, "which is not a collection of states")
    if isinstance(answer, str | bytes) and len(answer) > 1:
        if any(isinstance(state, str | bytes) and len(state) != 1 for state in known):
            raise _invalid_result(model, input, answer, "which is not a collection of states")
        _warn(model, "a string, and each of its characters counts as a possible state")
    if (
        _is_pair(answer)
        and NUMBERS_AND_COLLECTIONS.issuperset(map(type, (*known, answer[1])))
        and not _contains_boolean((input, output))
    ):
        raise _invalid_result(model, input, answer, "which looks like (ok, state)")


def note_boolean_state(error: Exception, initial: Any, states: Iterable[Any]) -> None:
    """Add a hint to an error from ``step`` if it was given a boolean state and the initial state is not one."""
    if type(initial) is not bool and any(type(state) is bool for state in states):
        error.add_note(f"The step received a boolean that it had returned; it may be the ok of (ok, state). {ADVICE}")


def reject_ok_state_pairs(model: Model[Any], order: Sequence[Operation]) -> None:
    """Raise ``ModelError`` if the model allows an order only because it returns (ok, state); warn if unsure."""
    state = model.init()
    states = [state]
    denied: tuple[Any, Any] | None = None
    for op in order:
        answer = model.step(state, op.input, op.output)
        if not _is_pair(answer):
            return
        is_allowed, state = answer
        states.append(state)
        if not is_allowed and denied is None:
            denied = op.input, answer
    if denied is None:
        return
    if not any(state is None or type(state) is bool for state in states):
        raise _invalid_result(model, *denied, "and a pair at every other step: that looks like (ok, state)")
    _warn(model, "a pair like (ok, state) at every step, and both count as possible states")


def _is_pair(answer: object) -> TypeGuard[tuple[bool, Any]]:
    return type(answer) is tuple and len(answer) == 2 and type(answer[0]) is bool


def _contains_boolean(value: Any) -> bool:
    if isinstance(value, dict):
        return any(map(_contains_boolean, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_contains_boolean, value))
    return type(value) is bool


def _invalid_result(model: Model[Any], input: Any, answer: Any, why: str) -> ModelError:
    name = model.name or type(model).__name__
    return ModelError(f"the step of model {name!r} returned {answer!r} for {input!r}, {why}. {ADVICE}")


def _warn(model: Model[Any], what: str) -> None:
    name = model.name or type(model).__name__
    warnings.warn(f"the step of model {name!r} returns {what}. {ADVICE}", stacklevel=2)
