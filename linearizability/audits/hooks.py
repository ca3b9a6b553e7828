"""Finds the hooks of a model that rule out a valid order, by repeating a search without them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from linearizability.contracts.subclass_overrides import own_methods
from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.search.just_in_time import UNLIMITED_MOVES, Search
from linearizability.search.step_cache import UnhashableState
from linearizability.search.witness import replay_error
from linearizability.verdict import Verdict

# The configurations for one search. Finding the order of a valid history usually takes two or three per operation.
MIN_BUDGET = 500
BUDGET_PER_OPERATION = 5
MAX_BUDGET = 50_000


class _WithoutHooks(Model[Any]):
    def __init__(self, model: Model[Any]) -> None:
        self._model = model

    def init(self) -> Any:
        return self._model.init()

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]:
        return self._model.step(state, input, output)


class _WithReads(_WithoutHooks):
    def only_reads(self, input: Any, output: Any) -> bool:
        return self._model.only_reads(input, output)


class _WithLookahead(_WithoutHooks):
    def leads_to(self, state: Any, read: Operation) -> bool:
        return self._model.leads_to(state, read)

    def rescues(self, other: Operation, read: Operation) -> bool:
        return self._model.rescues(other, read)

    def may_rescue(self, input: Any) -> bool:
        return self._model.may_rescue(input)

    def is_expected(self, input: Any) -> bool:
        return self._model.is_expected(input)


class _WithPrepares(_WithoutHooks):
    def prepares(self, unknown: Operation, other: Operation) -> bool:
        return self._model.prepares(unknown, other)


GROUPS = {
    _WithReads: ("is_read_only", "only_reads"),
    _WithLookahead: ("leads_to", "rescues", "may_rescue", "is_expected"),
    _WithPrepares: ("prepares",),
}
"""The hooks that work together, by the variant of a model that has only those."""

HOOKS = (*(name for names in GROUPS.values() for name in names), "accesses")


def wrong_hooks(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> list[str]:
    """Return the hooks of which one made the search reject a valid partition; none if that cannot be shown quickly."""
    suspects = own_methods(model, HOOKS)
    if not suspects or not is_valid_without_hooks(model, operations, limits):
        return []

    for variant, names in GROUPS.items():
        own = [name for name in names if name in suspects]
        if own and _verdict(variant(model), operations, limits) is Verdict.INVALID:
            return own
    return suspects


def is_valid_without_hooks(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> bool:
    """Return whether a short search finds an order with only ``init`` and ``step``."""
    return len(operations) < MAX_BUDGET and _verdict(_WithoutHooks(model), operations, limits) is Verdict.VALID


def _verdict(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> Verdict:
    budget = min(MIN_BUDGET + BUDGET_PER_OPERATION * len(operations), MAX_BUDGET)
    try:
        search = Search(model, operations, limits.for_subtask(budget))
        search.run(UNLIMITED_MOVES)
        if search.verdict is Verdict.VALID and replay_error(model, operations, search.order(), limits.tick):
            return Verdict.UNKNOWN
    except UnhashableState:
        return _verdict(CopyingModel(model), operations, limits)
    except Exception:  # a limit, or a step that the hooks spare the model, such as a read without a reply
        return Verdict.UNKNOWN
    return search.verdict
