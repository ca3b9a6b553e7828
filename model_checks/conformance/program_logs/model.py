"""A user's model as the check of a log needs it: its settings, its safety properties and the names of its actions."""

from collections.abc import Collection, Hashable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from linearizability.values.named_tuples import exact
from telegraft.model_checks.conformance.program_logs.log_audit import LogAudit
from telegraft.model_checks.conformance.program_logs.unnamed_classes import UnnamedClasses
from telegraft.model_checks.counterexamples.disabled_actions import Survey
from telegraft.model_checks.counterexamples.property_results import holds
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.callbacks import strict_properties
from telegraft.model_checks.explorer.notation import Vocabulary, action_name, suggestion
from telegraft.model_checks.explorer.snapshot import TOO_LARGE, snapshot
from telegraft.model_checks.explorer.specification import NamesActions
from telegraft.model_checks.explorer.transitions.transition_system import (
    MODEL_ERRORS,
    ExplorerError,
    all_initial_states,
)
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Property, Terminal

MAX_TRACE_STATES = 10_000
"""How many states may explain one position of a log, unless the model sets it. It bounds the work per line."""

MAX_SILENT_STEPS = 20
"""How many silent steps in a row are tried, unless the model sets it."""

SURVEYED_STATES = 2_000
"""How many states are searched for the actions and classes that a model has."""

CHARACTERS_PER_STEP = 200
"""A recorded step keeps its state in memory, so it counts once more for each multiple of this length of its text."""


class Calls:
    """The calls of a model that leave a trace in a ``LogModel``, up to a ``weight`` of ``max_steps`` steps."""

    def __init__(self, max_steps: int) -> None:
        self._max_steps = max_steps
        self.steps: list[tuple[Any, Any]] = []  # states and actions
        self.examples: dict[str, Any] = {}
        self.weight = 0
        self.is_complete = True

    def add_step(self, state: Any, action: Any, state_text: str) -> None:
        self.weight += 1 + len(state_text) // CHARACTERS_PER_STEP
        if self.weight <= self._max_steps and state_text != TOO_LARGE:
            self.steps.append((state, action))
        else:
            self.discard()

    def discard(self) -> None:
        self.is_complete = False


class LogModel:
    """Raises ``ExplorerError`` if the model has a wrong setting or no initial state."""

    def __init__(self, instance: ModelInstance) -> None:
        self.instance = instance
        self._specification = instance.specification
        self._constants = instance.constants
        self.properties = strict_properties(self._specification.properties(self._constants))
        initial = all_initial_states(self._specification, self._constants)
        self.audit = LogAudit(instance, self.properties, initial)  # before any other step can change a state in place

        self.initial = list({exact(state): state for state in initial}.values())
        if not self.initial:
            raise ExplorerError("the model has no initial state")

        self._invariants = [each for each in self.properties if isinstance(each, Always | EachServer | EachPair)]
        self._step_invariants = [each for each in self.properties if isinstance(each, EachStep | EachServerStep)]
        self._terminal = [each for each in self.properties if isinstance(each, Terminal)]

        self.declares_names = isinstance(self._specification, NamesActions)
        self.names: set[str] = set(self._specification.action_names(self._constants) if self.declares_names else ())
        self.examples: dict[str, Any] = {}  # the latest enabled action of each name
        self._class_changes = 0  # in ``examples``
        self._calls: Calls | None = None
        self.nearby: list[Any] = []
        survey = Survey()
        self.survey_error: BaseException | None = None
        try:
            survey.run(instance, self.initial, SURVEYED_STATES)
            self.nearby = survey.actions()
        except MODEL_ERRORS as error:  # raised later, unless a log leads to it, which shows how it comes about
            self.survey_error = error
        self.surveyed = survey.states
        self.is_surveyed = survey.is_complete
        self.unnamed = UnnamedClasses(instance, survey)
        self.stray_field: str | None = None  # the first in the current log; see ``stray_fields``
        self.learn(self.nearby)
        self.vocabulary = Vocabulary(self._specification, self.nearby)

        self.silent = self._silent_names()
        self.bounds_silence = hasattr(self._specification, "MAX_SILENT_STEPS")
        self.max_silent_steps = self._limit("MAX_SILENT_STEPS", MAX_SILENT_STEPS, minimum=0)
        self.max_states = self._limit("MAX_TRACE_STATES", MAX_TRACE_STATES, minimum=1)
        self.split_by = getattr(self._specification, "SPLIT_BY", None)

    def start_log(self) -> None:
        self.unnamed.start_log()
        self.stray_field = None

    def uncompared(self) -> list[str]:
        """Return a sentence for each thing that the current log has, and that its check has left open."""
        stray = [] if self.stray_field is None else [self.stray_field]
        return [*stray, *self.unnamed.gaps()]

    def learn(self, actions: Iterable[Any]) -> None:
        """Note that the model has these actions."""
        for action in actions:
            name = action_name(action)
            if name not in self.examples or type(action) is not type(self.examples[name]):
                self.names.add(name)
                self._class_changes += 1
            self.examples[name] = action
            if self._calls is not None:
                self._calls.examples[name] = action

    def revision(self) -> Hashable:
        """Return a value that changes with anything that may make the same lines take another course."""
        return self._class_changes, self.audit.merges

    @contextmanager
    def recording(self, calls: Calls) -> Iterator[None]:
        self._calls = calls
        try:
            yield
        finally:
            self._calls = None

    def replay(self, calls: Calls) -> None:
        """Have the effects of recorded calls. Only the steps that the audit samples are taken again."""
        self.examples.update(calls.examples)
        for state, action in calls.steps:
            self.audit.before_step(state, action)
            self.audit.after_call(state)

    def actions(self, state: Any) -> list[Any]:
        enabled = list(self._specification.actions(self._constants, state))
        self.audit.after_call(state)
        self.learn(enabled)
        return enabled

    def step(self, state: Any, action: Any) -> Any:
        if self._calls is None or not self._calls.is_complete:
            return self._step(state, action)

        text = snapshot(state)
        self._calls.add_step(state, action, text)
        after = self._step(state, action)

        # A replay would audit the changed state, which the step may not change again.
        if snapshot(state) != text:
            self._calls.discard()
        return after

    def _step(self, state: Any, action: Any) -> Any:
        self.audit.before_step(state, action)
        after = self._specification.step(self._constants, state, action)
        self.audit.after_call(state)
        return after

    def violated(self, before: Any, action: Any, state: Any) -> Property | None:
        """Return the first safety property that a step violates. An initial state has the action None."""
        checked: list[Property] = [*self._invariants]
        if action is not None:
            checked += self._step_invariants
        if self._terminal and not self.actions(state):
            checked += self._terminal
        first = next((each for each in checked if not holds(self._constants, each, before, action, state)), None)
        self.audit.after_call(before, state)
        return first

    def _silent_names(self) -> frozenset[str]:
        names = getattr(self._specification, "SILENT", ())
        if isinstance(names, str) or not isinstance(names, Collection) or not all(isinstance(n, str) for n in names):
            raise ExplorerError('SILENT must be a set of action names, such as {"Lose"}')

        unknown = sorted(set(names) - self.names)
        if unknown and self.declares_names:
            raise ExplorerError(f"SILENT has {unknown[0]}, which is no action: {suggestion(unknown[0], self.names)}")
        return frozenset(names)

    def _limit(self, name: str, default: int, minimum: int) -> int:
        value = getattr(self._specification, name, default)
        if type(value) is not int or value < minimum:
            raise ExplorerError(f"{name} is {value!r}; expected an integer of at least {minimum}")
        return value
