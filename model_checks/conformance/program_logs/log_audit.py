"""Extends the audit of a model to the states of a log, which lie far beyond the model's first ones."""

from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Any

from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.model_audit import audit_model
from telegraft.model_checks.explorer.named_tuples import watching
from telegraft.model_checks.explorer.notation import action_name
from telegraft.spec.language import Property

FIRST_USES = 50
USES_BETWEEN_SAMPLES = 97
"""The first steps of each action are examined, and then a regular sample. A prime does not follow a log's period."""

MAX_SAMPLED_STEPS = 5000
MAX_SAMPLED_STATES = 500


class LogAudit:
    """Chooses what the audit examines, and decides which verdicts its findings undermine."""

    def __init__(self, instance: ModelInstance, properties: Sequence[Property], initial: Sequence[Any]) -> None:
        self.findings = audit_model(instance.specification, instance.constants, properties, initial)
        self._uses: Counter[str] = Counter()
        self._steps_left = MAX_SAMPLED_STEPS
        self._states_left = MAX_SAMPLED_STATES
        self.merges = 0  # comparisons that found named tuples of different classes equal
        self._examined_merges = 0

    def watching(self) -> AbstractContextManager[None]:
        return watching(self.findings.classes, self._count_merge)

    def before_step(self, state: Any, action: Any) -> None:
        name = action_name(action)
        self._uses[name] += 1
        uses = self._uses[name]
        if uses.bit_count() == 1:
            self._sample_state(state)
        if self._steps_left and (uses <= FIRST_USES or uses % USES_BETWEEN_SAMPLES == 0):
            self._steps_left -= 1
            self.findings.examine_step(state, action)

    def after_call(self, *states: Any) -> None:
        """Examine the states that a function of the model was given, if it has merged two classes."""
        if self.merges > self._examined_merges:
            for state in states:
                self._sample_state(state)
            self._examined_merges = self.merges

    def against_valid(self) -> list[Mistake]:
        """Return the mistakes that may have hidden a problem. A behavior that fits is one, whatever states equal it."""
        return [each for each in self.findings.mistakes if each != self.findings.found("equal")]

    def against_invalid(self, violated: str | None) -> list[Mistake]:
        """Return the mistakes that may have caused the violation of a property, or else the rejection of a line.

        Properties that share a loop variable test too little, but what they find is real. So is a violation in a model
        that only merges states.
        """
        findings = self.findings
        is_before_any_step = not self._uses
        has_merged = self.merges or (is_before_any_step and findings.found("merged"))
        if (violated is not None or is_before_any_step) and not has_merged and not findings.is_erratic:
            candidates = [each for each in findings.mistakes if each == findings.found("discarded") or each.may_violate]
        else:
            candidates = [each for each in findings.mistakes if each != findings.found("loop")]
        return [each for each in candidates if violated is None or violated in (each.may_violate or [violated])]

    def _sample_state(self, state: Any) -> None:
        if self._states_left:
            self._states_left -= 1
            self.findings.examine(state)

    def _count_merge(self, one: Any, other: Any) -> bool:
        self.merges += 1
        return True
