"""The initial value of a history that is still being written, partition by partition."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from linearizability.history import Operation
from linearizability.model import Model, beginning_of, whole_of


class Beginnings:
    """``initial`` is as for ``check``."""

    def __init__(self, model: Model[Any], initial: Any) -> None:
        self._model = model
        self._initial = initial
        self._requests: Sequence[tuple[Any, Any]] = []  # of the last time: for most models they are always the same
        self._by_label: dict[Hashable, list[Operation]] = {}

    def of(self, label: Hashable, first: Operation) -> list[Operation]:
        """The operations that lead to the initial value of a partition, of which this is the first operation."""
        requests = [] if self._initial is None else self._model.beginning(self._initial, [first])
        if requests != self._requests or self._is_of_another(label):
            self._requests, self._by_label = requests, {}
            for op in beginning_of(self._model, self._initial, [first]):
                for own, projected in (self._model.projections(op) or {}).items():
                    self._by_label.setdefault(own, []).append(projected)
        if label != whole_of(label):
            return self._by_label.get(label, [])
        # A whole object starts with all of its parts, such as the elements of a set.
        parts = (part for own, part in self._by_label.items() if whole_of(own) == label)
        return sorted((op for part in parts for op in part), key=lambda op: op.index)

    def _is_of_another(self, label: Hashable) -> bool:
        """Whether the operations are those of a single other partition: keys such as 1 and true look the same."""
        return len(self._by_label) == 1 and label not in self._by_label
