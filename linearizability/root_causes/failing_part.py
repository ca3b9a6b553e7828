"""Selects the recorded operations that the explanation of a violation needs, without splitting the history again."""

from collections.abc import Iterator, Sequence
from typing import Any

from linearizability.history import FAIL, Operation
from linearizability.key_places import ABSENT
from linearizability.model import Model
from linearizability.models.keyed import place_of
from linearizability.subclass_overrides import built_in_name
from linearizability.verdict import Result

COLLECTIONS = ("queue", "stack", "priority-queue", "unordered-queue", "bounded-queue")
"""The models whose partitions are periods in the life of one object."""


def conflict_of(result: Result) -> tuple[Operation, ...]:
    """Return the operations that an invalid result blames; none if it could not locate the violation."""
    if result.core or result.offending is None:
        return result.core
    return (result.offending,)


def failing_part(model: Model[Any], operations: Sequence[Operation], result: Result) -> Iterator[Operation]:
    """Yield the ``operations`` that may concern the object that ``result`` blames, in the order given.

    These are the invalid partition, and the failed operations on its key. If the result has no partition, the key alone
    decides. In a model without keys, or one that orders them all, every operation may concern it.
    """
    place = None if model.orders_all_keys else place_of(model)
    blamed = {op.index for op in conflict_of(result) or result.invalid_partition[:1]}
    example = next((op for op in operations if op.index in blamed), None) if place else None
    key = place.key_of(example) if place and example else ABSENT

    is_exact = bool(result.invalid_partition) and built_in_name(model) not in COLLECTIONS
    members = {op.index for op in result.invalid_partition}
    for op in operations:
        if is_exact and op.outcome is not FAIL:
            if op.index in members:
                yield op
        elif place is None or key is ABSENT or place.key_of(op) == key:
            yield op
