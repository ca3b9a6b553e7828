"""Repeats a search without a model's hooks, or with copies of its states, to see whether those change the outcome."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from copy import deepcopy
from itertools import count
from typing import Any, NamedTuple

from linearizability.history import Operation
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.model_wrappers import CopyingModel
from linearizability.search.just_in_time import Search
from linearizability.search.step_cache import Steps, UnhashableState
from linearizability.subclass_overrides import own_methods
from linearizability.verdict import Verdict

# The configurations for one search. Finding the order of a valid history usually takes two or three per operation.
MIN_BUDGET = 500
BUDGET_PER_OPERATION = 5
MAX_BUDGET = 20_000

STEPS_PER_CONFIGURATION = 10
MOVES_WITHOUT_PROGRESS = 5_000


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


class _Isolated(_WithoutHooks):
    """Gives each step its own copy of the state."""

    def __init__(self, model: Model[Any], initial: Any) -> None:
        super().__init__(model)
        self._initial = initial

    def init(self) -> Any:
        return self._initial

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]:
        return self._model.step(deepcopy(state), input, output)


class Reached(NamedTuple):
    """The outcome of a short search, with the operations of its best order."""

    verdict: Verdict
    explained: int = 0
    order: Sequence[Operation] = ()


def wrong_hooks(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> list[str]:
    """Return the hooks of which one rejects a valid part of a partition; none if that cannot be shown quickly."""
    suspects = own_methods(model, HOOKS)
    if not suspects:
        return []

    plain = without_hooks(model, operations, limits)
    for variant, names in GROUPS.items():
        own = [name for name in names if name in suspects]
        if own and _search(variant(model), plain.order, limits).verdict is Verdict.INVALID:
            return own
    return suspects if plain.verdict is Verdict.VALID else []


def without_hooks(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> Reached:
    """Search briefly with only ``init`` and ``step``."""
    return _search(_WithoutHooks(model), operations, limits)


def with_copied_states(model: Model[Any], initial: Any, operations: Sequence[Operation], limits: Limits) -> Reached:
    """Search briefly from the state ``initial``, such that no step can change a state."""
    return _search(_Isolated(model, initial), operations, limits)


def _search(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> Reached:
    budget = min(MIN_BUDGET + BUDGET_PER_OPERATION * len(operations), MAX_BUDGET)
    steps = count()

    def tick() -> None:
        limits.tick()
        if next(steps) > STEPS_PER_CONFIGURATION * budget:
            raise Exhausted("the budget for testing the model was spent")

    try:
        search = Search(model, operations, limits.for_subtask(budget), Steps(model, tick))
        with suppress(Exhausted):
            explained = -1
            while search.explained > explained:  # it gives up once it is stuck
                explained = search.explained
                search.run(MOVES_WITHOUT_PROGRESS)
        furthest = search.furthest()
    except UnhashableState:
        return _search(CopyingModel(model), operations, limits)
    except Exception:  # a step that the hooks spare the model, such as a read without a reply
        return Reached(Verdict.UNKNOWN)
    return Reached(search.verdict, search.explained, furthest.order if furthest else search.order())
