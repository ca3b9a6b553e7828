"""Searches a user's model, with an audit before, during and after the search.

A mistake in the model does not end the search, because a violation whose path can be replayed is still one.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass, replace
from itertools import batched, chain, filterfalse, islice
from operator import ne
from typing import Any

from telegraft.model_checks.explorer.audit.asymmetry import ADVICE, SymmetryCheck
from telegraft.model_checks.explorer.audit.exception_path import with_path
from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.model_audit import IN_PLACE, SURVEYED_STEPS, Audit, changed_in_place
from telegraft.model_checks.explorer.audit.probe import Probe
from telegraft.model_checks.explorer.audit.sampler import ASYMMETRY, IMAGES_PER_ORBIT, Sampler
from telegraft.model_checks.explorer.audit.wrong_groups import (
    WRONG_GROUPS,
    GroupComparison,
    lost_initial_state,
    lost_part,
    wrong_steps_in,
)
from telegraft.model_checks.explorer.derived_functions import is_derived
from telegraft.model_checks.explorer.named_tuples import (
    ClassesMerged,
    confusable_classes,
    refuse_to_merge,
    unwatched,
    watching,
    watching_states,
)
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.result import Path, to_behavior
from telegraft.model_checks.explorer.search.bounded_memory import require_fingerprints
from telegraft.model_checks.explorer.search.breadth_first import BreadthFirst
from telegraft.model_checks.explorer.search.search_base import BaseSearch
from telegraft.model_checks.explorer.search.search_plan import SearchPlan
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.transitions.compiled_steps import GroupedSystem
from telegraft.model_checks.explorer.transitions.direct_system import DirectSystem, ExactSystem
from telegraft.model_checks.explorer.transitions.transition_system import (
    MODEL_ERRORS,
    ExplorerError,
    System,
    all_initial_states,
    initial_states,
)
from telegraft.spec.language import Property

MAX_ERRATIC_STATES = 50_000
"""A step that stores the time or a random number makes new states forever."""

REPLAYS = 10

SAMPLED_IMAGES = 50_000
SAMPLED_LEVELS = 50
SAMPLES_PER_LEVEL = 16

HASHED_AT_ONCE = 1024
HASHED_DEPTH = 8
"""A limit, because the fields of a class with its own ``__hash__`` may form a cycle."""


def _has_stale_hash(values: Sequence[Any]) -> bool:
    """Return whether a tuple or map in the values hashes unlike its copy. Both keep their first hash, hiding a change.

    All stored states pass through here, so each depth is handled by built-in functions.
    """
    for _ in range(HASHED_DEPTH):
        tuples = list(filter(tuple.__instancecheck__, values))
        if any(map(ne, map(tuple.__hash__, tuples), map(hash, map(tuple, map(tuple.__iter__, tuples))))):
            return True

        maps = list(filter(frozendict.__instancecheck__, values))
        if any(map(ne, map(frozendict.__hash__, maps), map(hash, map(frozendict, map(frozendict.items, maps))))):
            return True

        parts = list(chain.from_iterable(map(tuple.__iter__, tuples)))
        parts += chain.from_iterable(map(frozendict.values, maps))
        for kind in filter(is_dataclass, set(map(type, values))):
            if kind.__hash__ is not object.__hash__:
                names = [field.name for field in fields(kind) if (field.compare if field.hash is None else field.hash)]
                parts += (getattr(value, name) for value in values if type(value) is kind for name in names)
        values = parts
    return False


class AuditedSearch:
    """One search. ``audit`` has its mistakes afterward."""

    def __init__(
        self, specification: Any, constants: Any, properties: Sequence[Property], plan: SearchPlan, *, symmetry: bool
    ) -> None:
        self._specification = specification
        self._constants = constants
        self._properties = properties
        self._plan = replace(plan, on_progress=unwatched(plan.on_progress))
        self._symmetry = symmetry
        self._probe = Probe(specification, constants, properties)
        self._initial_texts: set[str] = set()  # before the search could change a state in place
        self.audit = Audit(self._probe, lambda: plan.clock.is_over)

    def run(self, system: System, declared: Iterable[Property]) -> BaseSearch:
        """Return the finished search. ``declared`` are the properties as the model yields them."""
        audit = self.audit
        audit.start(declared, system.initial() if isinstance(system, DirectSystem) else [])
        if self._plan.limits.memory_bytes is not None:
            require_fingerprints(audit.examined)
        if audit.is_erratic:
            max_states = min(self._plan.limits.max_states or MAX_ERRATIC_STATES, MAX_ERRATIC_STATES)
            self._plan = replace(self._plan, workers=1, limits=replace(self._plan.limits, max_states=max_states))

        search, error = self._search_with_classes_apart(system)
        self._examine_groups(search)
        self._examine_samples(search)
        if error is None:
            self._require_distinct_actions(search)

        if error is not None:
            self._examine_stored_states(search)
            self._explain(error, search)
        elif self._may_be_caused_by_a_mistake(search):
            search.withdraw_violation()
        elif search.path is not None and (audit.mistakes or self._symmetry):
            self._confirm(search, search.path)
        elif search.violated is None and search.stopped is None:
            audit.go_deeper()
            self._examine_stored_states(search)
        return search

    def _search_with_classes_apart(self, system: System) -> tuple[BaseSearch, BaseException | None]:
        with suppress(ClassesMerged), watching_states(self.audit.classes, self.audit.action_classes(), refuse_to_merge):
            if self.audit.classes:
                initial_states(self._specification, self._constants)  # the system has merged them unwatched
            outcome = self._search(system)
            # A step may have imported more.
            if confusable_classes(self._specification, self._constants) <= self.audit.classes:
                return outcome
        self.audit.classes = confusable_classes(self._specification, self._constants)
        with watching(self.audit.classes, lambda one, other: True):  # so that the sampler finds them prepared
            return self._search(ExactSystem(self._specification, self._constants, symmetry=self._symmetry))

    def _search(self, system: System) -> tuple[BaseSearch, BaseException | None]:
        search = self._plan.prepare(system, self._properties)
        if isinstance(system, DirectSystem):
            search.observer = Sampler(system, self.audit)
        elif isinstance(system, GroupedSystem):
            search.observer = GroupComparison(system)

        # An object that a step changes in place is usually shared with an initial state.
        initial = [(snapshot(state), state) for state in map(system.decode, system.initial()[:SURVEYED_STEPS])]
        self._initial_texts = {text for text, _ in initial}
        try:
            self._plan.run(search)
        except ExplorerError, MemoryError:
            raise
        except MODEL_ERRORS as error:
            return search, error
        finally:
            for text, state in initial:
                self.audit.note("erratic", changed_in_place("a step", text, state))
        return search, None

    def _examine_groups(self, search: BaseSearch) -> None:
        system = search.system
        if not isinstance(system, GroupedSystem) or not isinstance(search.observer, GroupComparison):
            return
        with suppress(*MODEL_ERRORS):
            self.audit.note(WRONG_GROUPS, lost_initial_state(system))
        with suppress(*MODEL_ERRORS):
            self.audit.note(WRONG_GROUPS, search.observer.mistake())

            path = search.path or search.deadlock
            inside = [state for state in (path.states if path else ()) if self._is_inside(state)]
            if mistake := next(filter(None, (wrong_steps_in(system, system.encode(state)) for state in inside)), None):
                self.audit.note(WRONG_GROUPS, mistake)
                if path and path.loop is not None:  # a missing step may be what makes the loop fair
                    search.withdraw_violation()

    def _is_inside(self, state: Any) -> bool:
        return self._specification.within(self._constants, state) is None

    def _require_distinct_actions(self, search: BaseSearch) -> None:
        """A search takes both of two steps with the same action, but a saved path or a log could name neither."""
        if is_derived(self._specification.actions):
            for state in (*self.audit.examined, *(search.path.states[:-1] if search.path else ())):
                self._specification.actions(self._constants, state)

    def _examine_samples(self, search: BaseSearch) -> None:
        samples = search.observer.samples
        for occasion in sorted(samples.keys() - {WRONG_GROUPS}):
            self.audit.examine(samples[occasion].state)
        if isinstance(search, BreadthFirst) and isinstance(search.system, GroupedSystem):  # which has no ``Sampler``
            for level in search.levels[-SAMPLED_LEVELS:]:
                for key in sorted(level)[:: len(level) // SAMPLES_PER_LEVEL + 1]:
                    self.audit.examine(search.system.decode(key))
                    with suppress(*MODEL_ERRORS):
                        self.audit.note(WRONG_GROUPS, lost_part(search.system, key))
        if self._symmetry:
            self._examine_symmetry(search)

    def _examine_stored_states(self, search: BaseSearch) -> None:
        """A set cannot find a member whose hash has changed. That reveals a change in place outside the sample."""
        if not isinstance(search, BreadthFirst) or not isinstance(search.system, DirectSystem):
            return
        with suppress(*MODEL_ERRORS):
            changed = list(filterfalse(search.seen.__contains__, search.seen))
            for keys in filter(_has_stale_hash, batched(search.seen, HASHED_AT_ONCE, strict=False)):
                changed += (key for key in keys if _has_stale_hash([key]))
            if text := min(map(snapshot, map(search.system.decode, changed)), default=""):
                self.audit.note("erratic", Mistake(f"a step {IN_PLACE}", (f"after: {text}",), is_erratic=True))

    def _examine_symmetry(self, search: BaseSearch) -> None:
        samples = search.observer.samples
        system = search.system
        if not isinstance(system, DirectSystem):
            system = ExactSystem(self._specification, self._constants, symmetry=True)
        if system.orbits is None:
            return
        check = SymmetryCheck(system, system.orbits, self._probe)
        if ASYMMETRY in samples:
            self.audit.note(ASYMMETRY, check.examine(samples[ASYMMETRY].state))
        for index, finding in search.checker.reached.items():
            self.audit.note("goal", check.in_goal(self._properties[index].name, search.system.decode(finding.key)))

        if system is not search.system:  # no sampler saw the search
            for number, key in enumerate(map(system.encode, self.audit.examined)):
                self.audit.note(ASYMMETRY, check.in_steps(key, check.some_images(key, IMAGES_PER_ORBIT, number)))
            for state in islice(reversed(self.audit.examined), SAMPLED_IMAGES // len(system.orbits.permutations)):
                key = system.encode(state)
                self.audit.note(ASYMMETRY, check.in_invariants(key, system.orbits.images(key)))

    def _explain(self, error: BaseException, search: BaseSearch) -> None:
        """Raise the error, unless a mistake accounts for it. With one, the path to a state cannot always be found."""
        if not self.audit.is_erratic and (located := with_path(error, search, self._plan, self._probe)):
            raise located
        if not self.audit.mistakes:
            raise error
        search.withdraw_violation()

    def _may_be_caused_by_a_mistake(self, search: BaseSearch) -> bool:
        if search.violated is None:
            return False
        return any(self._properties[search.violated].name in each.may_violate for each in self.audit.mistakes)

    def _confirm(self, search: BaseSearch, path: Path) -> None:
        with suppress(*MODEL_ERRORS):
            if all(self._replays(search.system, path) for _ in range(REPLAYS if self.audit.is_erratic else 1)):
                return
        if not self.audit.mistakes:
            reason = f"a property is violated only in a permutation of a reachable state; {ADVICE}"
            self.audit.note(ASYMMETRY, Mistake(reason, (f"state: {snapshot(path.states[-1])}",)))
        search.withdraw_violation()

    def _replays(self, system: System, path: Path) -> bool:
        """Return whether the path's actions lead from a new initial state to its states, and to a violation."""
        model = self._specification
        constants = self._constants
        behavior = to_behavior(path)
        initial = all_initial_states(model, constants) or map(system.decode, system.initial())
        states = [state for state in initial if state == path.states[0]]
        if not states and not self._symmetry and snapshot(path.states[0]) in self._initial_texts:
            states = [path.states[0]]  # a random ``initial`` has returned it before
        states = [min(states, key=lambda state: snapshot(state) != snapshot(path.states[0]))]
        for action, expected in zip(behavior.actions, behavior.states[1:], strict=True):
            if action_text(action) not in map(action_text, model.actions(constants, states[-1])):
                return False
            states.append(model.step(constants, states[-1], action))
            if states[-1] != expected:
                return False
        return path.loop is not None or any(map(self._violates, states[-2:]))

    def _violates(self, state: Any) -> bool:
        """If a property keeps data in a global variable, the audit's own calls may have made it false."""
        earlier = self.audit.examined.get(state) if self.audit.is_erratic else None
        return bool(self._probe.answers(state).violated and (earlier is None or earlier.answers.violated))
