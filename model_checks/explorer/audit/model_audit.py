"""Tests what a search assumes about a model, and Python does not enforce.

A search assumes that states never change, that the model's functions depend only on their arguments, and that equal
states are interchangeable. A model that breaks one of these rules can seem valid after a fraction of its states.

Examining a state costs many times as much as visiting it, so the audit takes a sample: the first states, some long
paths, and those that ``audit.sampler`` picks during a search. Whatever could make a verdict wrong is a
``Mistake``. An exception of the model is left to the search, which may never get that far.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from linearizability.values.named_tuples import exact
from telegraft.model_checks.explorer.audit.counted_call import counted_call
from telegraft.model_checks.explorer.audit.discarded_results import discarded_result
from telegraft.model_checks.explorer.audit.equal_states import hold_same_data
from telegraft.model_checks.explorer.audit.loop_variables import late_binding
from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.probe import Answers, Probe, likeness
from telegraft.model_checks.explorer.audit.used_up_iterators import used_up_iterator
from telegraft.model_checks.explorer.encoding import has_encoding
from telegraft.model_checks.explorer.limits import never_interrupted
from telegraft.model_checks.explorer.named_tuples import confusable_classes, watching
from telegraft.model_checks.explorer.notation import action_name, action_text
from telegraft.model_checks.explorer.snapshot import TOO_LARGE, snapshot
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS, all_initial_states
from telegraft.spec.language import Property

SURVEYED_STEPS = 500
SURVEYED_CHARACTERS = 150_000
"""Large states end a survey earlier."""

REMEMBERED_STATES = 4000

REPEATS_OF_NEW_ACTION = 24
REPEATS_OF_RANDOM_STEP = 5000
MAX_REPEATS = 20_000
MAX_ACTION_NAMES = 50

REPEATED_INITIAL_STATES = 24
REPEATED_INITIAL_LINES = 200_000
"""``initial`` is called again until it has given this many states, or has run this many lines."""

REPEATS_OF_SLOW_INITIAL = 3

NOT_REPEATABLE = "make each choice an action of its own, and keep all that changes in the state"
IN_PLACE = "changes a state in place; build a new one from tuples, frozen sets and frozen dataclasses"
RANDOM_INITIAL = "return every initial state"
MERGED_CLASSES = "give each class a field with its name, or use frozen dataclasses"


class Examined(NamedTuple):
    state: Any
    text: str
    answers: Answers


def audit_model(specification: Any, constants: Any, properties: Sequence[Property], initial: Sequence[Any]) -> Audit:
    """Examine a model for the check of a log, to which the bounds of ``within`` do not apply."""
    audit = Audit(Probe(specification, constants, properties, is_bounded=False))
    audit.start(specification.properties(constants), initial)
    return audit


class Audit:
    """Collects the first mistake of each kind. Its methods raise none of the model's exceptions."""

    def __init__(self, probe: Probe, is_over: Callable[[], bool] = never_interrupted) -> None:
        self.probe = probe
        self.classes = confusable_classes(probe.specification, probe.constants)
        self.examined: dict[Any, Examined] = {}  # the first of all equal states
        self._is_over = is_over
        self._found: dict[str, Mistake] = {}
        self._queue: deque[Any] = deque()
        self._surveyed: set[tuple[str, Any]] = set()
        self._repeated_names: set[str] = set()
        self._repeats_left = MAX_REPEATS

    @property
    def mistakes(self) -> list[Mistake]:
        return list(self._found.values())

    @property
    def is_erratic(self) -> bool:
        return any(each.is_erratic for each in self.mistakes)

    def action_classes(self) -> set[type]:
        """Return the classes of the examined actions, except those that also occur in the examined states."""
        examined = self.examined.values()
        classes = {type(step.action) for each in examined for step in each.answers.steps}
        return {kind for kind in classes if not any(f"{kind.__name__}(" in each.text for each in examined)}

    def found(self, kind: str) -> Mistake | None:
        return self._found.get(kind)

    def note(self, kind: str, finding: Mistake | None) -> None:
        if finding is not None and not self.is_erratic:  # whatever else an erratic model shows is a consequence
            self._found.setdefault(kind, finding)

    def start(self, properties: Iterable[Property], known_initial: Sequence[Any]) -> None:
        """Examine the properties, as the model yields them, and the states nearest to the initial ones."""
        probe = self.probe
        with suppress(*MODEL_ERRORS):
            self.note("loop", late_binding(properties))
        with suppress(*MODEL_ERRORS):
            iterator = used_up_iterator(probe.specification, probe.constants, probe.properties, probe.namespaces)
            self.note("iterator", iterator)
        with suppress(*MODEL_ERRORS):
            self.note("discarded", discarded_result(probe.specification, probe.namespaces))
        with suppress(*MODEL_ERRORS):
            states = self._initial_states() or known_initial  # ``initial`` may return an iterator that is used up
            initial = [state for state in states if self._bound(state) is None]
            self._queue.extend(sorted(initial[:SURVEYED_STEPS], key=snapshot))
            self._survey(self._queue.popleft)
            self._repeat_states()
            if not self.mistakes:
                self.note("idle", self._idleness(initial))

    def go_deeper(self) -> None:
        """After a search, look at the earlier states again, and continue depth first."""
        with suppress(*MODEL_ERRORS):
            self._repeat_states()
            self._survey(self._queue.pop)

    def examine(self, state: Any) -> Answers:
        """Examine one state and all steps from it."""
        with suppress(*MODEL_ERRORS):
            text = snapshot(state)
            if text == TOO_LARGE and not has_encoding(state):
                reason = "a state is too large to be watched for changes in place, and may have mutable parts"
                self.note("size", Mistake(f"{reason}; build it from tuples, frozen sets and frozen dataclasses"))
                return Answers()

            whole_text = snapshot(state, uncompared=True)
            max_steps = 1 + SURVEYED_CHARACTERS // _size(text)
            taken = count()

            def after_step(action: Any) -> None:
                if next(taken) < max_steps:
                    self.note("erratic", changed_in_place(f"the step {action_text(action)}", text, state))

            # Record the answers before any repetition, which might use up a budget in a global variable.
            generator = self.probe.random_state()
            answers = self.probe.answers(state, after_step)
            draws = self.probe.random_state() != generator
            if (later_text := snapshot(state, uncompared=True)) != whole_text:
                reason = f"the model {IN_PLACE}, and keep a cache in a `functools.cached_property`"
                self.note("hidden", Mistake(reason, (f"before: {whole_text}", f"after: {later_text}")))

            for step in answers.steps[:max_steps]:
                self._repeat_step(state, step.action, step.after)
            for _ in range(self._extra_repeats(REPEATS_OF_RANDOM_STEP if draws else 0) // max(len(answers.steps), 1)):
                self._repeat(Examined(state, text, answers))

            self.note("merged", self.merged_classes(state))
            self._compare_with_equal_state(Examined(state, text, answers))
            return answers
        return Answers()

    def examine_step(self, state: Any, action: Any) -> None:
        """Test that a step leaves its state alone, and has one result."""
        with suppress(*MODEL_ERRORS):
            text = snapshot(state)
            first = self.probe.specification.step(self.probe.constants, state, action)
            self.note("erratic", changed_in_place(f"the step {action_text(action)}", text, state))
            self._repeat_step(state, action, first)

    def _repeat_step(self, state: Any, action: Any, first: Any) -> None:
        for _ in self._repeats(action):
            if self.is_erratic or self._is_over():
                return
            again = self.probe.specification.step(self.probe.constants, state, action)
            if exact(again) != exact(first) and likeness(again) != likeness(first):
                one, other = sorted(map(snapshot, (first, again)))
                reason = f"the step {action_text(action)} has different results in the same state; {NOT_REPEATABLE}"
                evidence = (f"state: {snapshot(state)}", f"one result: {one}", f"another: {other}")
                self.note("erratic", Mistake(reason, evidence, is_erratic=True))

    def merged_classes(self, state: Any) -> Mistake | None:
        """Return a mistake if the model's answers depend on two named tuples of different classes being equal."""
        if not self.classes:
            return None
        answers, pair = self._watch(lambda: self.probe.answers(state))
        if not pair:
            return None

        # Many such comparisons decide nothing, like those in sorting.
        with watching(self.classes, lambda one, other: False):
            differences = answers.differences(self.probe.answers(state))
        if differences is None:
            return None
        evidence = (f"state: {snapshot(state)}", f"in Python: {differences[0]}", f"if they differed: {differences[1]}")
        return Mistake(f"a set or a comparison in the model treats {pair} as equal; {MERGED_CLASSES}", evidence)

    def _watch[T](self, function: Callable[[], T]) -> tuple[T, str]:
        """Return a function's result, and two named tuples that it merged, as in "Ack(to=1) and Nack(to=1)", or ""."""
        pairs = set()

        def record(one: Any, other: Any) -> bool:
            pairs.add(" and ".join(sorted(map(snapshot, (one, other)))))
            return True

        with watching(self.classes, record):
            result = function()
        return result, min(pairs, default="")

    def _initial_states(self) -> list[Any]:
        specification = self.probe.specification
        constants = self.probe.constants
        generator = self.probe.random_state()
        states, pair = self._watch(lambda: all_initial_states(specification, constants))
        if self.probe.random_state() != generator:
            self.note("erratic", Mistake(f"`initial` draws random numbers; {RANDOM_INITIAL}", is_erratic=True))
        self.note("erratic", self._other_initial_states(states))
        if pair:
            with watching(self.classes, lambda one, other: False):
                if set(all_initial_states(specification, constants)) != set(states):
                    self.note("merged", Mistake(f"`initial` treats {pair} as equal; {MERGED_CLASSES}"))
        return states

    def _other_initial_states(self, states: list[Any]) -> Mistake | None:
        """Chance has more sources than the generators that the probe knows."""
        initial = partial(all_initial_states, self.probe.specification, self.probe.constants)
        lines_per_call = 0
        for repeats, _ in enumerate(range(0, REPEATED_INITIAL_STATES, max(len(states), 1))):
            is_spent = repeats * lines_per_call >= REPEATED_INITIAL_LINES and repeats >= REPEATS_OF_SLOW_INITIAL
            if is_spent or self.is_erratic or self._is_over():
                break
            if repeats:  # counting is slow to start, because Python instruments every function on the stack
                again = initial()
            else:
                again, lines_per_call = counted_call(initial, REPEATED_INITIAL_LINES)
            if again != states and (changed := set(map(snapshot, again)) ^ set(map(snapshot, states))):
                reason = f"`initial` gives other states when it is called again; {RANDOM_INITIAL}"
                return Mistake(reason, (f"only in one call: {min(changed)}",), is_erratic=True)
        return None

    def _bound(self, state: Any) -> Any:
        """A survey stays within the bounds even for a log, because a property may be very slow far beyond them."""
        return self.probe.specification.within(self.probe.constants, state)

    def _survey(self, take: Callable[[], Any]) -> None:
        steps = 0
        characters = 0
        while self._queue and steps < SURVEYED_STEPS and characters < SURVEYED_CHARACTERS:
            if self.is_erratic or self._is_over():
                return
            state = take()
            text = snapshot(state, uncompared=True)
            if (text, state) in self._surveyed:
                continue
            self._surveyed.add((text, state))

            answers = self.examine(state)
            cost = max(len(answers.steps), 1)
            steps += cost
            characters += cost * _size(text)
            if not answers.violated:
                ordered = sorted(answers.steps, key=lambda step: action_text(step.action))
                self._queue.extend(step.after for step in ordered if self._bound(step.after) is None)

    def _repeats(self, action: Any) -> Iterator[int]:
        """Yield once for each repetition of a step. If the first draws a random number, a second result may be rare."""
        generator = self.probe.random_state()
        yield 0
        name = action_name(action)
        if self.probe.random_state() != generator:
            yield from range(self._extra_repeats(REPEATS_OF_RANDOM_STEP))
        elif name not in self._repeated_names and len(self._repeated_names) < MAX_ACTION_NAMES:
            self._repeated_names.add(name)
            yield from range(REPEATS_OF_NEW_ACTION)

    def _extra_repeats(self, wanted: int) -> int:
        granted = min(wanted, self._repeats_left)
        self._repeats_left -= granted
        return granted

    def _repeat_states(self) -> None:
        """Ask about each examined state again. Later steps may have changed a global, or an object that it shares."""
        for examined in self.examined.values():
            self._repeat(examined)

    def _repeat(self, examined: Examined) -> None:
        """Test that a state, and the model's answers about it, are still the same."""
        if self.is_erratic or self._is_over():
            return
        state, text, answers = examined
        self.note("erratic", changed_in_place("a later step", text, state))
        if differences := answers.differences(self.probe.answers(state)):
            reason = f"the model gives different results for the same state; {NOT_REPEATABLE}"
            evidence = (f"state: {text}", f"at first: {differences[0]}", f"later: {differences[1]}")
            self.note("erratic", Mistake(reason, evidence, is_erratic=True))

    def _compare_with_equal_state(self, new: Examined) -> None:
        """A search visits only one of two equal states, such as (1,) and (True,)."""
        known, pair = self._watch(lambda: self.examined.get(new.state))
        if known is None and len(self.examined) < REMEMBERED_STATES:
            self.examined[new.state] = new
        if known is None or pair:
            return

        one = snapshot(known.state, uncompared=True)
        other = snapshot(new.state, uncompared=True)
        if one == other:
            return
        if not _is_alike(known.answers, new.answers) and (differences := known.answers.differences(new.answers)):
            reason = "two states are equal in Python, but the model tells them apart; let `==` compare all that matters"
            self.note("unequal", Mistake(reason, (f"in {one}: {differences[0]}", f"in {other}: {differences[1]}")))
        elif not hold_same_data(known.state, new.state):
            reason = "two states with different data are equal in Python, so only one is checked; let `==` compare all"
            self.note("equal", Mistake(f"{reason} fields, or remove the others", (f"one: {one}", f"other: {other}")))

    def _idleness(self, initial: list[Any]) -> Mistake | None:
        example = None
        for state in initial:
            answers = self.probe.answers(state)
            if self._is_over() or answers.failures or any(exact(each.after) != exact(state) for each in answers.steps):
                return None
            if any(snapshot(each.after) != snapshot(state) for each in answers.steps):
                return None  # as from 0 to False
            if answers.steps and example is None:
                example = (
                    f"{min(action_text(each.action) for each in answers.steps)} returns {snapshot(state)} as it is"
                )
        if example is None:
            return None
        reason = "no step changes the state; `step` must return the new state, such as the result of `_replace`"
        return Mistake(reason, (example,), hides_states=False)


def changed_in_place(culprit: str, earlier_text: str, state: Any) -> Mistake | None:
    text = snapshot(state)
    if text == earlier_text:
        return None
    return Mistake(f"{culprit} {IN_PLACE}", (f"before: {earlier_text}", f"after: {text}"), is_erratic=True)


def _is_alike(one: Answers, other: Answers) -> bool:
    """Return whether a search learns the same from either of two equal states."""
    if one.violated != other.violated:
        return False
    if any(step.bound is not None for step in (*one.steps, *other.steps)):
        return True  # a bound may count in a field that is not compared
    return {step.after for step in one.steps} == {step.after for step in other.steps}


def _size(text: str) -> int:
    """Return what a state with this snapshot takes from a survey's budget."""
    return SURVEYED_CHARACTERS if text == TOO_LARGE else len(text)
