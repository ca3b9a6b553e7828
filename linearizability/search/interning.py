"""Small integers for states and operations, which the search compares instead of values.

Theory of operation
-------------------
The search visits the same state and asks for the same step very many times. Every distinct state gets a number when
it first appears, every distinct (input, output) a *class*, and the answer of ``model.step`` for a pair of numbers is
kept: a step then costs one look-up in a dictionary.

Two operations are of one class only if no model can tell them apart, which plain equality does not ensure: see
``values.class_key``.

All calls of the model's ``step`` come through here, so this is also where the clock is read: before each call, and
after each further state that it yields, so that a model that yields many cannot overrun the deadline unnoticed.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any

from linearizability.history import UNKNOWN, Operation
from linearizability.model import Model, ModelError
from linearizability.overrides import can_look_ahead
from linearizability.search.step_validation import note_truth_value, require_states
from linearizability.values import PLAIN, class_key


class UnhashableState(ModelError):
    """A state that cannot be hashed. ``check`` starts over with a wrapper around the model that can hash such states
    (``wrapped``)."""

    def __init__(self, model: Model[Any], state: Any) -> None:
        super().__init__(
            f"model {model.name or type(model).__name__!r} has the state {state!r}, which cannot be hashed. Make it a "
            "value, such as a tuple, a frozenset or a frozen dataclass, or wrap the model: wrapped.Copying(model)"
        )


class Steps:
    """The states and operation classes of one partition, by number, and the steps between them, memoised.

    ``table[class][state]`` is the tuple of the next states; ``compute`` fills in missing entries. ``read_only[class]``
    tells whether the model declares it read-only. ``tick`` is called before each call of the model and after each
    further state that it yields; it may raise to end the search.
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
        """The number of the model's initial state."""
        return self.number(self.model.init())

    def number(self, state: Hashable) -> int:
        """The number of this state, a new one if it was never seen."""
        try:
            found = self._number_of_state.setdefault(state, len(self.states))
        except TypeError:
            raise UnhashableState(self.model, state) from None
        if found == len(self.states):
            self.states.append(state)
        return found

    def class_of(self, op: Operation) -> int:
        """The class of this operation. ``compute`` verifies at every step that a read-only one changes nothing."""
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
        """``Model.prepares`` for two classes."""
        found = self._prepares.get((unknown, other))
        if found is None:
            is_told = can_look_ahead(self.model, type(self.model).prepares)
            found = not is_told or self.model.prepares(self._examples[unknown], self._examples[other])
            self._prepares[unknown, other] = found
        return found

    def stands_for(self, unknown: int, other: int) -> bool:
        """Whether the first class is the same request as the second, without a reply: then it can always take the
        place of the second."""
        return self._requests[unknown] == self._requests[other] and self._examples[unknown].output is UNKNOWN

    def compute(self, class_number: int, state_number: int) -> tuple[int, ...]:
        """Ask the model for one step and keep the answer.

        Raises ``ModelError`` if an operation that the model declares read-only changes the state.
        """
        self.tick()
        example = self._examples[class_number]
        input, output = example.input, example.output
        state = self.states[state_number]
        try:
            successors = self.model.step(state, input, output)
        except Exception as error:
            note_truth_value(error, self.states[0], [state])
            raise
        answer: tuple[int, ...]
        if successors in ((), (state,)):  # most steps of most models
            answer = (state_number,) if successors else ()
        elif type(successors) is tuple and len(successors) == 1 and not self.read_only[class_number]:
            answer = (self.number(successors[0]),)
        else:
            require_states(self.model, (self.states[0], state), input, output, successors)
            numbers: dict[int, None] = {}
            for successor in successors:
                self.tick()
                numbers[self.number(successor)] = None
            answer = tuple(numbers)
            if self.read_only[class_number] and answer not in ((), (state_number,)):
                raise ModelError(
                    f"model {self.model.name!r} declares {input!r} read-only, but with the output {output!r} it leads "
                    f"from {self.model.describe_state(state)} to another state. Let is_read_only return False for it"
                )
        self.table[class_number][state_number] = answer
        return answer


class KnownSteps(Steps):
    """For an explanation, whose searches meet the same operations again and again."""

    def __init__(self, model: Model[Any], tick: Callable[[], None]) -> None:
        super().__init__(model, tick)
        self._classes: dict[int, int] = {}
        self._met: list[Operation] = []  # kept alive, so that no other one gets the same ``id``

    def class_of(self, op: Operation) -> int:
        found = self._classes.get(id(op))
        if found is None:
            found = self._classes[id(op)] = Steps.class_of(self, op)
            self._met.append(op)
        return found
