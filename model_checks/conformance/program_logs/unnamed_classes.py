"""Tells which classes a log has left open, since a program that has the wrong one would go unnoticed."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable
from enum import Enum
from typing import Any

from telegraft.model_checks.conformance.program_logs.logged_step import json_text
from telegraft.model_checks.conformance.program_logs.similar_classes import SimilarClasses
from telegraft.model_checks.conformance.program_logs.values import ANY, CLASS, Unnamed, class_names
from telegraft.model_checks.counterexamples.disabled_actions import Survey
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.notation import action_name, field_names

MAX_SPELLINGS = 10_000
"""How many combinations of a class and its logged fields are kept per log."""


class UnnamedClasses:
    """Collects the logged values that may fit several classes. One instance serves all logs of a model, in turn."""

    def __init__(self, instance: ModelInstance, survey: Survey) -> None:
        self._instance = instance
        self._survey = survey
        self._examples: dict[Hashable, tuple[Any, Any]] = {}  # the first action and state with each class or member
        self._in_this_log: set[Unnamed] = set()
        self._similar: SimilarClasses | None = None  # None if there are new examples

        classes = {(action_name(action), class_names(type(action))) for action in survey.offered}
        counts = Counter(name for name, _ in classes)
        self.shared_names = {name for name, count in counts.items() if count > 1}  # of actions with several classes

    def note(self, found: Iterable[Unnamed], action: Any, state: Any) -> None:
        for unnamed in found:
            if unnamed in self._in_this_log or len(self._in_this_log) == MAX_SPELLINGS:
                continue
            self._in_this_log.add(unnamed)

            # Classes that a function defines anew at each call count once.
            key = (class_names(unnamed.kind), unnamed.member)
            if key not in self._examples:
                self._examples[key] = (action, state)
                self._similar = None

    def start_log(self) -> None:
        self._in_this_log.clear()

    def gaps(self) -> list[str]:
        """Return a sentence for each class whose logged values also fit another."""
        if not self._in_this_log:
            return []
        similar = self._similar = self._similar or self._compare_classes()

        rivals: dict[type, set[type]] = defaultdict(set)
        for unnamed in self._in_this_log:
            rivals[unnamed.kind] |= similar.also_fitting(unnamed)
        return sorted({_gap(similar, kind, others) for kind, others in rivals.items() if others})

    def _compare_classes(self) -> SimilarClasses:
        states = [*self._survey.states, *(state for _, state in self._examples.values())]
        actions = [*self._survey.offered, *(action for action, _ in self._examples.values())]
        similar = SimilarClasses(states, actions)
        if self._survey.is_complete:
            return similar

        # In a large model, ``Aborted`` may first occur far from the start, and never in the log of a wrong program.
        for kind in _classes_of(self._instance.specification):
            fields = None if type.__subclasses__(kind) else field_names(kind)
            if fields is not None and not isinstance(self._instance.constants, kind):
                similar.assume_anywhere(kind, fields)
        return similar


def _classes_of(specification: Any) -> list[type]:
    """Return the classes of a model's file, and those inside them."""
    found: dict[type, None] = {}
    scopes = [specification]
    for scope in scopes:  # grows while it is read
        for member in list(getattr(scope, "__dict__", {}).values()):
            if isinstance(member, type) and member not in found:
                found[member] = None
                scopes.append(member)
    return list(found)


def _gap(similar: SimilarClasses, kind: type, rivals: Iterable[type]) -> str:
    name = similar.name_of(kind)
    others = " or ".join(sorted(set(map(similar.name_of, rivals))))
    example = f"{name}.{next(iter(kind)).name}" if issubclass(kind, Enum) else {CLASS: name}
    return (
        f"a class was not compared: where the model has {name}, the log also fits {others}; "
        f"name the class in the log, as in {json_text(example)}, or write {json_text(ANY)} in its place"
    )
