"""Tests the methods that a user wrote, so that a mistake in a model does not pass for a verdict.

The replay of a valid order uses only ``init`` and ``step``, so no hook can make a history valid. ``partition`` can, by
dropping operations. Any other verdict relies on ``step`` being pure (``purity``) and on the hooks (``hooks``).

A proven mistake raises ``ModelError``. What a model may have intended gets a warning. Every test is bounded, so it can
miss a mistake.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from inspect import isroutine
from operator import attrgetter
from typing import Any

from linearizability.audits import hooks, purity
from linearizability.contracts.subclass_overrides import VERSION_HOOKS, looks_ahead, own_methods, version_hooks
from linearizability.history import OK, Operation
from linearizability.limits import Limits
from linearizability.model import Model, ModelError, name_of
from linearizability.search import Engine
from linearizability.values import name_operation
from linearizability.verdict import Verdict

PORCUPINE_NAMES = {
    "Partition": "partition",
    "DescribeOperation": "describe_operation",
    "DescribeState": "describe_state",
}


_interval = attrgetter("call", "ret", "outcome")


class Audit:
    """The tests of one check. Create it before the model's first step."""

    def __init__(self, model: Model[Any], limits: Limits) -> None:
        self.warnings: list[str] = []
        self._model = model
        self._limits = limits
        self._initial = None
        self._initial_copy = None
        with suppress(Exception):  # the check reports that, if it needs a state
            self._initial = model.init()
            self._initial_copy = deepcopy(self._initial)
        self._initial_contents = purity.contents(self._initial)

        for name, ours in PORCUPINE_NAMES.items():
            if isroutine(getattr(model, name, None)) and not own_methods(model, [ours]):
                self.warnings.append(f"the method {name} of model {name_of(model)!r} is not called. Name it {ours}")

        defined = version_hooks(model)
        if len(defined) == 1:
            (missing,) = set(VERSION_HOOKS).difference(defined)
            self.warnings.append(
                f"the {defined[0]} of model {name_of(model)!r} is not used without {missing}. Define both, or rename "
                "the method if it has another purpose"
            )

    def check_valid(self, parts: Sequence[Sequence[Operation]]) -> None:
        """Raise ``ModelError`` if a partition was valid only because another had changed the initial state."""
        if purity.contents(self._initial) == self._initial_contents or self._initial_copy is None:
            return
        for part in parts:
            if hooks.with_copied_states(self._model, self._initial_copy, part, self._limits).verdict is Verdict.INVALID:
                raise ModelError(self._describe_change("the state that init returns"))

    def _describe_change(self, which: str) -> str:
        return (
            f"the step of model {name_of(self._model)!r} changed {which} in place, but the search returns to earlier "
            "states. Return a new state, such as a tuple or a frozen dataclass"
        )

    def count_dropped(self, operations: Sequence[Operation], parts: Sequence[Sequence[Operation]]) -> int:
        """Return the number of operations that are in none of ``parts``, and warn of dropped or moved ones."""
        model = self._model
        if not own_methods(model, ["partition"]):
            return 0

        kept = {op.index: op for part in parts for op in part[:]}  # a copy can be read after the deadline
        dropped = [op for op in operations if op.index not in kept]
        if not all(map(self._is_lost_read, dropped)):
            first = next((op for op in dropped if op.outcome is OK), dropped[0])
            named = name_operation(first, lambda op: Model.describe_operation(model, op))  # it was not rewritten
            self.warnings.append(
                f"the partition method of model {name_of(model)!r} drops {len(dropped):,} of {len(operations):,} "
                f"operations, such as {named}. They were not checked, and explain no other reply"
            )

        moved = (op for op in operations if op.outcome is OK and _interval(kept.get(op.index, op)) != _interval(op))
        if changed := next(moved, None):
            self.warnings.append(
                f"the partition method of model {name_of(model)!r} changes the times or the outcome of operation "
                f"{changed.index}. The verdict is about the changed history"
            )
        return len(dropped)

    def _is_lost_read(self, op: Operation) -> bool:
        with suppress(Exception):  # the model may expect its own form of the input
            return op.outcome is not OK and self._model.only_reads(op.input, op.output)
        return False

    def check_search(self, operations: Sequence[Operation], search: Engine) -> None:
        """Test the methods on which a search relied that did not end with a valid order."""
        model = self._model
        if own_methods(model, ["init", "step"]):
            replay = purity.watch_steps(model, operations[:], search, self._limits)
            self.warnings += replay.warnings.values()
            if replay.changed_type:
                self._check_change(f"its state, of type {replay.changed_type},", operations, search)
            if replay.inconsistent is not None:
                raise ModelError(
                    f"the step of model {name_of(model)!r} both allowed and refused operation "
                    f"{replay.inconsistent.index} in the same state. Keep all data in the state, compare all of it in "
                    "==, and change neither the state, the input nor the output in place"
                )
        if search.verdict is Verdict.INVALID and (wrong := hooks.wrong_hooks(model, operations, self._limits)):
            raise ModelError(
                f"the step of model {name_of(model)!r} allows an order of the operations, but its "
                f"{' or '.join(wrong)} ruled that order out. Correct that method, or remove it"
            )

    def _check_change(self, which: str, operations: Sequence[Operation], search: Engine) -> None:
        """Raise ``ModelError`` if a changed state has stopped the search. Otherwise warn: it may only be a cache."""
        copied = hooks.with_copied_states(self._model, self._initial_copy, operations, self._limits)
        gets_further = copied.explained > search.explained and not looks_ahead(self._model)
        if gets_further or copied.verdict is Verdict.VALID:
            raise ModelError(self._describe_change(which))
        self.warnings.append(f"{self._describe_change(which)}. If it only fills a cache, ignore this")

    def check_rejection(self, operations: Sequence[Operation], method: str) -> None:
        """Warn if ``method`` rejected operations that ``step`` allows. Either may be wrong, and the former is final."""
        model = self._model
        if not own_methods(model, [method]):
            return

        with suppress(Exception):  # such a model may have no usable ``step``
            parts = model.partition(operations).values() if method == "fast_whole" else [operations]
            if all(hooks.without_hooks(model, part, self._limits).verdict is Verdict.VALID for part in parts):
                self.warnings.append(
                    f"the {method} of model {name_of(model)!r} rejects operations for which its step allows an order. "
                    "One of these methods is wrong, so the verdict may be too"
                )
