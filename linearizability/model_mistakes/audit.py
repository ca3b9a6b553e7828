"""Tests the methods that a user wrote, so that a mistake in a model does not pass for a verdict.

The replay of a valid order uses only ``init`` and ``step``, so no hook can make a history valid. ``partition`` can, by
dropping operations. Any other verdict relies on ``step`` being pure (``purity``) and on the hooks (``hooks``).

A proven mistake raises ``ModelError``. A likely one that could have caused the verdict is a *doubt*, which makes that
unknown. One that cannot have caused it gets a warning. Every test is bounded, so it can miss a mistake.
"""

from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from inspect import isroutine
from typing import Any

from linearizability.history import OK, Operation, by_call, without_reply
from linearizability.limits import Limits
from linearizability.model import Model, ModelError, name_of
from linearizability.model_mistakes import hooks, purity
from linearizability.search import Engine
from linearizability.subclass_overrides import VERSION_HOOKS, looks_ahead, own_methods, version_hooks
from linearizability.values import name_operation
from linearizability.verdict import Verdict

PORCUPINE_NAMES = {
    "Partition": "partition",
    "DescribeOperation": "describe_operation",
    "DescribeState": "describe_state",
}


class Audit:
    """The tests of one check. Create it before the model's first step."""

    def __init__(self, model: Model[Any], limits: Limits) -> None:
        self.warnings: list[str] = []
        self.doubts: list[str] = []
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

    def check_partitions(
        self, operations: Sequence[Operation], parts: Sequence[Sequence[Operation]], invalid: Sequence[Operation] | None
    ) -> int:
        """Test what ``partition`` has dropped or moved, and return the number of operations that are in no part.

        ``invalid`` is the part that has no order, if there is one.
        """
        model = self._model
        if not own_methods(model, ["partition"]):
            return 0

        method = f"the partition method of model {name_of(model)!r}"
        kept = {op.index: op for part in parts for op in part[:]}  # a copy can be read after the deadline
        dropped = [op for op in operations if op.index not in kept]
        if not all(op.outcome is not OK and self._only_reads(op) for op in dropped):
            first = next((op for op in dropped if op.outcome is OK), dropped[0])
            named = name_operation(first, lambda op: Model.describe_operation(model, op))  # it was not rewritten
            self.warnings.append(f"{method} drops {len(dropped):,} of {len(operations):,} operations, such as {named}")

        if invalid is None:
            is_decisive = any(op.outcome is OK for op in dropped)
        else:
            is_decisive = self._may_explain(dropped, operations, invalid[:])
        if is_decisive:
            advice = "Put each call into a partition, or remove it from the history"
            self.doubts.append(f"{method} drops calls that could change the verdict. {advice}")

        # A wider interval can only hide a violation, and a narrower one only cause it.
        for op in operations:
            moved = kept.get(op.index, op)
            if not (_is_within(moved, op) if invalid is None else _is_within(op, moved)):
                advice = "Keep them, or change them in the history"
                self.doubts.append(f"{method} changes the times or the outcome of operation {op.index}. {advice}")
                break
        return len(dropped)

    def _may_explain(
        self, dropped: Sequence[Operation], recorded: Sequence[Operation], invalid: Sequence[Operation]
    ) -> bool:
        """Return whether the ``invalid`` part might have an order if any of the ``dropped`` calls could take effect."""
        updates = [without_reply(op) for op in dropped if not self._only_reads(op)]
        if not updates:
            return False

        inputs = {op.index: op.input for op in recorded}
        if any(inputs.get(op.index, op.input) is not op.input for op in invalid):  # ``step`` expects another form
            return True
        relaxed = sorted([*invalid, *updates], key=by_call)
        return hooks.without_hooks(self._model, relaxed, self._limits).verdict is not Verdict.INVALID

    def _only_reads(self, op: Operation) -> bool:
        with suppress(Exception):  # the model may expect its own form of the input
            return self._model.only_reads(op.input, op.output)
        return False

    def check_search(self, operations: Sequence[Operation], search: Engine) -> None:
        """Test the methods on which a search relied that did not end with a valid order."""
        model = self._model
        if own_methods(model, ["init", "step"]):
            replay = purity.watch_steps(model, operations[:], search, self._limits)
            self.doubts += replay.doubts.values()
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
        """Raise ``ModelError`` if a changed state has stopped the search. It may also be a cache."""
        copied = hooks.with_copied_states(self._model, self._initial_copy, operations, self._limits)
        gets_further = copied.explained > search.explained and not looks_ahead(self._model)
        if gets_further or copied.verdict is Verdict.VALID:
            raise ModelError(self._describe_change(which))
        if copied.verdict is not Verdict.INVALID:
            advice = "If it only fills a cache, make that a cached_property"
            self.doubts.append(f"{self._describe_change(which)}. {advice}")

    def check_rejection(self, operations: Sequence[Operation], method: str) -> None:
        """Doubt the verdict if ``method`` rejected operations that ``step`` allows. Either may be wrong."""
        model = self._model
        if not own_methods(model, [method]):
            return

        with suppress(Exception):  # such a model may have no usable ``step``
            parts = model.partition(operations).values() if method == "fast_whole" else [operations]
            if all(hooks.without_hooks(model, part, self._limits).verdict is Verdict.VALID for part in parts):
                self.doubts.append(
                    f"the {method} of model {name_of(model)!r} rejects operations for which its step allows an order. "
                    "Correct the one that is wrong"
                )


def _is_within(inner: Operation, outer: Operation) -> bool:
    """Return whether ``outer`` may take effect whenever ``inner`` may, and may be left out if ``inner`` may."""
    if outer.outcome is OK and inner.outcome is not OK:
        return False
    ends_in_time = outer.ret is None or (inner.ret is not None and inner.ret <= outer.ret)
    return outer.call <= inner.call and ends_in_time
