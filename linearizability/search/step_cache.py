"""Calls a model's ``step`` for the search: interns states and operations, caches results, and validates them.

Theory of operation
-------------------
Each distinct state gets a number and each distinct (input, output) pair a *class*, so a repeated step costs one
dictionary lookup. Operations share a class only if no model can distinguish them (``values.class_key``). The deadline
is checked before each call of ``step`` and after each state that it yields.

``step`` must return a collection of states, and two mistakes look like one: a string, and Porcupine's ``(ok, state)``
pair, which would make every reply legal. A string of several characters is always rejected. A pair can be intended (a
coin flip has the states ``(False, True)``), so it is rejected only in these cases:

* A boolean is not a state if the other states are numbers or collections, unless the request or reply contains one.
* Every step of the order found returns such a pair, and reading them as ``(ok, state)`` forbids that order.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, TypeGuard

from linearizability.history import READ, UNKNOWN, Operation
from linearizability.model import Model, ModelError, name_of
from linearizability.search.state_table import StateTable, is_unchanged
from linearizability.subclass_overrides import has_built_in_states, is_valid_for_step
from linearizability.values import PLAIN, class_key
from linearizability.values.maps import MAP_TYPES


class UnhashableState(ModelError):
    """A model's state cannot be hashed. ``check`` then restarts with a wrapper that can hash it."""

    def __init__(self, model: Model[Any], state: Any) -> None:
        super().__init__(
            f"model {name_of(model)!r} has the state {state!r}, which cannot be hashed. Make it a "
            "value, such as a tuple, a frozenset or a frozen dataclass, or wrap the model in "
            "linearizability.model_wrappers.CopyingModel"
        )


class Steps:
    """Caches a model's state transitions. States and classes of identical operations get numbers.

    ``table[class][state]`` is the tuple of next states, and ``compute`` fills in missing entries. ``tick`` may raise to
    end the search.
    """

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        self.model = model
        self.tick = tick
        self._state_table = StateTable(is_built_in=has_built_in_states(model))
        self.states = self._state_table.states
        self.table: list[dict[int, tuple[int, ...]]] = []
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
            return self._state_table.number(state)
        except TypeError:
            raise UnhashableState(self.model, state) from None

    def class_of(self, op: Operation) -> int:
        """Return the id shared by all operations with this input and output, assigning a new one if needed."""
        input = op.input
        output = op.output
        reply = output if type(output) in PLAIN else class_key(output)
        key: tuple[Hashable, ...]
        if input is READ:
            key = ("read", None, reply)
        elif type(input) is tuple and len(input) == 2 and type(input[0]) is str:  # a flat key is faster
            f, value = input
            if value is output:
                key = (f, reply, reply)
            else:
                key = (f, value if type(value) in PLAIN else class_key(value), reply)
        else:
            key = (class_key(input), reply)

        number = self._number_of_class.get(key)
        if number is None:
            number = self._number_of_class[key] = len(self.table)
            self.table.append({})
            self.read_only.append(self.model.only_reads(input, output))
            self._requests.append(key[:-1])
            self._examples.append(op)
        return number

    def prepares(self, unknown: int, other: int) -> bool:
        """Return whether operations with class id ``unknown`` may enable those of ``other`` (``Model.prepares``)."""
        found = self._prepares.get((unknown, other))
        if found is None:
            is_declared = is_valid_for_step(self.model, type(self.model).prepares)
            found = not is_declared or self.model.prepares(self._examples[unknown], self._examples[other])
            self._prepares[unknown, other] = found
        return found

    def can_replace(self, unknown: int, other: int) -> bool:
        """Return whether operation class ``unknown`` has the same request as class ``other``, and no known reply."""
        return self._requests[unknown] == self._requests[other] and self._examples[unknown].output is UNKNOWN

    def after(self, class_number: int, state_number: int) -> tuple[int, ...]:
        """Return the numbers of the states that an operation (given by class id) leads to from a state; cached."""
        successors = self.table[class_number].get(state_number)
        return self.compute(class_number, state_number) if successors is None else successors

    def compute(self, class_number: int, state_number: int) -> tuple[int, ...]:
        """Call ``model.step`` and cache the next states. Raise ``ModelError`` if a read changes the state."""
        self.tick()
        example = self._examples[class_number]
        input = example.input
        output = example.output
        state = self.states[state_number]
        try:
            successors: Any = self.model.step(state, input, output)
        except Exception as error:
            note_boolean_state(error, self.states[0], [state])
            raise

        result: tuple[int, ...]
        count = len(successors) if type(successors) is tuple or type(successors) is list else None
        if count == 0:  # most steps of most models
            result = ()
        elif count == 1 and successors[0] is state:
            result = (state_number,)
        elif count == 1 and not self.read_only[class_number]:
            result = (self.number(successors[0]),)
        else:
            validate_step_result(self.model, (self.states[0], state), input, output, successors)
            numbers: dict[int, None] = {}
            for successor in successors:
                self.tick()
                # A read may return its state in another form, such as a plain tuple for a named one.
                is_kept = self.read_only[class_number] and is_unchanged(state, successor)
                numbers[state_number if is_kept else self.number(successor)] = None
            result = tuple(numbers)
            if self.read_only[class_number] and result not in ((), (state_number,)):
                raise ModelError(
                    f"model {name_of(self.model)!r} declares {input!r} read-only, but with the output {output!r} it "
                    f"leads from {self.model.describe_state(state)} to another state. "
                    "Make is_read_only and only_reads return False for it"
                )

        self.table[class_number][state_number] = result
        return result


class CachingSteps(Steps):
    """A transition cache that also remembers each operation's class id, for repeated searches of one history."""

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        super().__init__(model, tick)
        self._classes: dict[int, int] = {}
        self._operations: list[Operation] = []  # kept alive so that their ``id`` is not reused

    def class_of(self, op: Operation) -> int:
        found = self._classes.get(id(op))
        if found is None:
            found = self._classes[id(op)] = Steps.class_of(self, op)
            self._operations.append(op)
        return found


# --- validation of step results ------------------------------------------------------------------------------------

ADVICE = "Return a list of the states that are possible afterwards: [state], or [] if the reply is impossible"

NUMBERS_AND_COLLECTIONS = frozenset({int, float, tuple, list, *MAP_TYPES, set, frozenset})


def validate_step_result(model: Model[Any], known: Sequence[Any], input: Any, output: Any, result: Any) -> None:
    """Raise ``ModelError`` if a result of ``step`` cannot be a collection of states like those in ``known``."""
    if not isinstance(result, Iterable):
        raise _invalid_result(model, input, result, "which is not a collection of states")
    if isinstance(result, str | bytes) and len(result) > 1:
        raise _invalid_result(model, input, result, "which is not a collection of states")
    if (
        _is_pair(result)
        and NUMBERS_AND_COLLECTIONS.issuperset(map(type, (*known, result[1])))
        and not _contains_boolean((input, output))
    ):
        raise _invalid_result(model, input, result, "which looks like (ok, state)")


def note_boolean_state(error: Exception, initial: Any, states: Iterable[Any]) -> None:
    """Add a hint to an error from ``step`` if it was given a boolean state and the initial state is not one."""
    if type(initial) is not bool and any(type(state) is bool for state in states):
        error.add_note(f"The step received a boolean that it had returned; it may be the ok of (ok, state). {ADVICE}")


def reject_ok_state_pairs(model: Model[Any], order: Sequence[Operation]) -> None:
    """Raise ``ModelError`` if ``order`` may have passed only because ``step`` returns (ok, state)."""
    state = model.init()
    may_have_pairs = state is None or isinstance(state, tuple)
    rejected: tuple[Any, Any] | None = None
    for op in order:
        result = model.step(state, op.input, op.output)
        is_wrapped = type(result) is list and len(result) == 1 and not may_have_pairs
        pair = result[0] if is_wrapped else result  # type: ignore[index]
        if not _is_pair(pair):
            return
        is_allowed, state = pair
        if not is_allowed and rejected is None:
            rejected = op.input, result
    if rejected is not None:
        raise _invalid_result(model, *rejected, "and a pair at every other step: that looks like (ok, state)")


def _is_pair(result: object) -> TypeGuard[tuple[bool, Any]]:
    """A list of two booleans is the usual way to write a coin flip."""
    if type(result) is list:
        return len(result) == 2 and type(result[0]) is bool and type(result[1]) is not bool
    return type(result) is tuple and len(result) == 2 and type(result[0]) is bool


def _contains_boolean(value: Any) -> bool:
    if isinstance(value, MAP_TYPES):
        return any(map(_contains_boolean, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_contains_boolean, value))
    return type(value) is bool


def _invalid_result(model: Model[Any], input: Any, result: Any, why: str) -> ModelError:
    return ModelError(f"the step of model {name_of(model)!r} returned {result!r} for {input!r}, {why}. {ADVICE}")
