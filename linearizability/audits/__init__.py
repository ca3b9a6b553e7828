"""Tests the methods that a user wrote, so that a mistake in a model does not pass for a verdict.

The replay of a valid order uses only ``init`` and ``step``, so no hook can make a history valid. ``partition`` can, by
dropping operations. Any other verdict relies on ``step`` being pure (``purity``) and on the hooks (``hooks``).

A proven mistake raises ``ModelError``. What a model may have intended gets a warning. Every test is bounded, so it can
miss a mistake.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from linearizability.audits import hooks, purity
from linearizability.contracts.subclass_overrides import own_methods
from linearizability.history import OK, Operation
from linearizability.limits import Limits
from linearizability.model import Model, ModelError, name_of
from linearizability.search import Engine
from linearizability.values import name_operation
from linearizability.verdict import Verdict


class Audit:
    """The tests of one check. Create it before the model's first step."""

    def __init__(self, model: Model[Any], limits: Limits) -> None:
        self.warnings: list[str] = []
        self._model = model
        self._limits = limits
        self._initial = None
        with suppress(Exception):  # the check reports that, if it needs a state
            self._initial = model.init()
        self._initial_contents = purity.contents(self._initial)

    def check_initial_state(self) -> None:
        """Raise ``ModelError`` if ``init`` returns a shared object that has changed."""
        if purity.contents(self._initial) != self._initial_contents:
            raise purity.changed_state_error(self._model, "the state that init returns")

    def count_dropped(self, operations: Sequence[Operation], parts: Sequence[Sequence[Operation]]) -> int:
        """Return the number of operations that are in none of ``parts``, and warn if there are any."""
        model = self._model
        if not own_methods(model, ["partition"]):
            return 0

        kept = {op.index for part in parts for op in part[:]}  # a copy can be read after the deadline
        dropped = [op for op in operations if op.index not in kept]
        if dropped:
            first = next((op for op in dropped if op.outcome is OK), dropped[0])
            named = name_operation(first, lambda op: Model.describe_operation(model, op))  # it was not rewritten
            self.warnings.append(
                f"the partition method of model {name_of(model)!r} drops {len(dropped):,} of {len(operations):,} "
                f"operations, such as {named}. They were not checked, and explain no other reply"
            )
        return len(dropped)

    def check_search(self, operations: Sequence[Operation], search: Engine) -> None:
        """Test the methods on which a search relied that did not end with a valid order."""
        model = self._model
        if own_methods(model, ["init", "step"]):
            self.warnings += purity.check_steps(model, operations[:], search, self._limits)
        if search.verdict is Verdict.INVALID and (wrong := hooks.wrong_hooks(model, operations, self._limits)):
            raise ModelError(
                f"the step of model {name_of(model)!r} allows an order of the operations, but its "
                f"{' or '.join(wrong)} ruled that order out. Correct that method, or remove it"
            )

    def check_rejection(self, operations: Sequence[Operation], method: str) -> None:
        """Warn if ``method`` rejected operations that ``step`` allows. Either may be wrong, and the former is final."""
        model = self._model
        if not own_methods(model, [method]):
            return

        with suppress(Exception):  # such a model may have no usable ``step``
            parts = model.partition(operations).values() if method == "fast_whole" else [operations]
            if all(hooks.is_valid_without_hooks(model, part, self._limits) for part in parts):
                self.warnings.append(
                    f"the {method} of model {name_of(model)!r} rejects operations for which its step allows an order. "
                    "One of these methods is wrong, so the verdict may be too"
                )
