"""The partitions of a history that grows, each checked in the cheapest way that it allows.

Theory of operation
-------------------
1. *All orders* (``growing``): the configurations of all orders that explain the history so far are kept, and only new
   events are added. The cost of a reply does not depend on the length of the history. This needs replies that leave few
   states possible.
2. *An excerpt* (``excerpt``): where the model can tell what new replies can contradict, only that is checked as it
   grows.
3. *One order* (``continued``): the end of an order that is known is looked for again. Only if there is none the whole
   partition is checked.

The first and the third way are open to models with ``projections``, the second to those with ``about``. The history of
a model that has neither is checked again and again.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.checker import name_of
from linearizability.explanation import Violation, of_state, place
from linearizability.history import Operation, Outcome
from linearizability.inheritance import about_of
from linearizability.limits import Limits
from linearizability.model import WHOLE, Model, whole_of
from linearizability.model_wrappers import Held
from linearizability.online.excerpt import Excerpt
from linearizability.online.incremental_check import Growing
from linearizability.online.initial_state import Beginnings
from linearizability.online.order_extension import Continued
from linearizability.verdict import PartitionResult, Result, Verdict


class Parts:
    """``meanwhile`` is the clock of every search, and may ``tell`` more; ``bounded`` stands for ``check``.

    ``where`` is the label of the partition in which no order was found. ``of_whole`` is the verdict with its reason, if
    that took a check of the whole history.
    """

    def __init__(
        self,
        model: Model[Any],
        initial: Any,
        beginnings: Beginnings,
        meanwhile: Callable[[], float],
        bounded: Callable[..., Result],
    ) -> None:
        self.where: Hashable = WHOLE
        self.of_whole: Result | None = None
        self._model, self._initial, self._beginnings = model, initial, beginnings
        self._meanwhile, self._bounded = meanwhile, bounded
        self._waiting: list[Operation] = []
        self._is_split = True  # by ``Model.projections``
        self._starts_whole: dict[Hashable, bool] = {}  # for each object: whether its first operation was on all of it
        self._joined: set[Hashable] = set()  # the objects whose partitions have become one
        self._labels: dict[int, Iterable[Hashable]] = {}  # the partitions of the open operations
        self._parts: dict[Hashable, Growing | Excerpt | Continued | None] = {}  # None: to be made from the history
        self._changed: dict[Hashable, None] = {}  # the partitions with news, in their order
        self._violated: Growing | Excerpt | Continued | None = None

    def tell(self, op: Operation) -> None:
        """An operation is called, or has ended. It waits for ``catch_up``."""
        self._waiting.append(op)

    def catch_up(self) -> None:
        """Hand on what has waited. No partition may be in the middle of a search."""
        waiting, self._waiting = self._waiting, []
        for op in waiting:
            self._hand_on(op)

    def _hand_on(self, op: Operation) -> None:
        """Tell the partitions of an operation."""
        labels = self._labels.pop(op.index, ())
        if op.outcome is Outcome.FAIL:  # the model is not asked about it
            labels = (whole if (whole := whole_of(label)) in self._joined else label for label in labels)
            projected = dict.fromkeys((WHOLE,) if WHOLE in self._parts else labels, op)
        else:
            projected = self._projected(op)
        if op.outcome is Outcome.PENDING:
            self._labels[op.index] = tuple(projected)
        for label, own in projected.items():
            self._changed[label] = None
            if label not in self._parts:
                self._parts[label] = Growing(self._model, self._beginnings.of(label, op), self._meanwhile)
            part = self._parts[label]
            if part is not None:
                part.tell(op if isinstance(part, Excerpt) else own)

    def _projected(self, op: Operation) -> dict[Hashable, Operation]:
        """What an operation says in each partition."""
        found = self._model.projections(op) if self._is_split else None
        if found is None:
            if self._is_split:
                self._is_split = False
                self._parts = {WHOLE: None}
            return {WHOLE: op}
        if not found:
            return {}
        whole = whole_of(next(iter(found)))
        if whole not in self._joined and self._starts_whole.setdefault(whole, whole in found) != (whole in found):
            self._joined.add(whole)
            self._parts = {label: part for label, part in self._parts.items() if whole_of(label) != whole}
            self._parts[whole] = None
        return {whole: next(iter(found.values()))} if whole in self._joined else dict(found)

    def is_any_violated(self, settled: Callable[[], Sequence[Operation]]) -> bool:
        """Check the partitions with news. ``settled`` gives all operations that were told so far."""
        changed, self._changed = self._changed, {}
        return any(self.is_violated(label, settled) for label in changed)

    def is_violated(self, label: Hashable, settled: Callable[[], Sequence[Operation]]) -> bool:
        """Check one partition."""
        if label not in self._parts:
            return False  # it was joined with others
        part = self._parts[label]
        if isinstance(part, Growing):
            try:
                is_violated = part.is_violated()
            except Exception:  # too many orders, or the model fails, which the check tells better
                part = None
        if part is None:
            self._parts[label] = None
            self.catch_up()  # what is recorded has all of it
            if label not in self._parts:
                return False
            part = self._parts[label] = self._made(label, settled())
        if isinstance(part, Excerpt):
            is_whole = part.is_whole and label == WHOLE
            found = self._check(part.operations(), explain=is_whole)
            is_violated = found.verdict is Verdict.INVALID
            if is_violated and is_whole:
                self.of_whole = found
            if found.verdict is Verdict.VALID:
                part.checked()
        elif isinstance(part, Continued):
            is_violated = part.is_violated()
        if is_violated:
            self.where, self._violated = label, part
        return is_violated

    def _made(self, label: Hashable, settled: Sequence[Operation]) -> Excerpt | Continued:
        """The partition with all operations so far, for the second or the third way."""
        operations = Limits(self._meanwhile, math.inf, max_bytes=None).watched(settled)  # it is read on meanwhile
        own = {op.index: projected[label] for op in operations if label in (projected := self._projected(op))}
        # Initial values are never left out of an excerpt, because it does not show whether they are still inside.
        has_values = self._initial is None and all(about_of(self._model, op) is not None for op in operations)
        if has_values or not self._is_split:
            excerpt = Excerpt(self._model, is_whole=not has_values)
            for op in operations:
                if op.index in own:
                    excerpt.tell(op)
            return excerpt
        first = next((op for op in operations if op.index in own), None)
        continued = Continued(self._model, label, self._bounded)
        for op in (
            *(self._beginnings.of(label, first) if first is not None else ()),
            *own.values(),
        ):
            continued.tell(op)
        return continued

    def _check(self, operations: Sequence[Operation], **options: Any) -> Result:
        return self._bounded(self._model, operations, initial=self._initial, **options)

    def verdict(self, count: int) -> Result | None:
        """That of the partition in which no order was found, for a history of ``count`` operations."""
        violated = self._violated
        if isinstance(violated, Growing):
            return self._story(violated, count)
        if violated is None:
            return None
        found = violated.result if isinstance(violated, Continued) else self._check(violated.operations())
        return replace(found, operations=count) if found is not None and found.verdict is Verdict.INVALID else None

    def _story(self, violated: Growing, count: int) -> Result:
        """The verdict and its reason without a check of the whole history: what the violated partition remembers."""
        began_s = time.monotonic()
        before, operations = violated.story()
        where = place(self._model, self.where)
        found = of_state(self._model, before, Violation(operations, where, before.offending, None, 0, False))
        part = PartitionResult(
            self.where, Verdict.INVALID, violated.count, 0, 0, 0, offending=before.offending, method="growing"
        )
        return Result(
            Verdict.INVALID,
            name_of(self._model),
            count,
            time.monotonic() - began_s,
            partitions=(part,),
            core=found.core,
            core_is_minimal=found.core_is_minimal,
            core_is_of_state=found.core_is_of_state,
            anomaly=found.anomaly,
            reason=found.words,
            explained_order=before.order,
            states=tuple(state.value if type(state) is Held else state for state in before.states),
        )
