"""Wraps models: forwards their methods, makes their states hashable, and validates inherited fast checks."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any

from linearizability.fast_check import FastCheck, FastResult, Monitor, decided
from linearizability.history import Operation, Order
from linearizability.model import Accessed, Model, name_of
from linearizability.search.step_cache import reject_ok_state_pairs, validate_step_result
from linearizability.search.witness import replay_error
from linearizability.subclass_overrides import (
    VERSION_HOOKS,
    about_of,
    accesses_of,
    built_in_wrapper,
    fast_whole_of,
    is_invalidated,
    is_valid_for_step,
    monitor_of,
    online_of,
)
from linearizability.values import ByContent
from linearizability.values.named_tuples import SCALARS
from linearizability.verdict import Decision, Verdict


@built_in_wrapper
class ModelWrapper(Model[Any]):
    """Forwards every method to ``model``. A subclass overrides what it changes."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.name = name_of(model)
        self.guarantee = model.guarantee
        self.needs_order = model.needs_order
        self.orders_all_keys = model.orders_all_keys
        self.names_failed_writes = model.names_failed_writes
        self.reads_fields = model.reads_fields
        self._knows_reads = is_valid_for_step(model, type(model).observes)
        self._no_lookahead = not is_valid_for_step(model, type(model).leads_to)

    def init(self) -> Any:
        return self.model.init()

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]:
        return self.model.step(state, input, output)

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        return self.model.decide(operations, tick)

    def order_advice(self, known: Order) -> str:
        return self.model.order_advice(known)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return self.model.partition(operations)

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation] | None:
        return self.model.projections(operation)

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        return about_of(self.model, operation)

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return self.model.match_initial(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        return self.model.beginning(initial, operations)

    def is_read_only(self, input: Any) -> bool:
        return self.model.is_read_only(input)

    def only_reads(self, input: Any, output: Any) -> bool:
        return self.model.only_reads(input, output)

    def observes(self, input: Any, output: Any) -> bool | None:
        return self.model.observes(input, output) if self._knows_reads else None

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return fast_whole_of(self.model)(operations, tick)

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return fast_check_of(self.model)(operations, tick)

    def online(self) -> Monitor | None:
        return online_of(self.model)

    def new_monitor(self) -> Monitor | None:
        return monitor_of(self.model)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Any]:
        return self.model.logs(operations)

    def reply_version(self, input: Any, output: Any) -> int | None:
        return self.model.reply_version(input, output)

    def state_version(self, state: Any) -> int:
        return self.model.state_version(state)

    def leads_to(self, state: Any, read: Operation) -> bool:
        return self._no_lookahead or self.model.leads_to(state, read)

    def rescues(self, other: Operation, read: Operation) -> bool:
        return self.model.rescues(other, read)

    def may_rescue(self, input: Any) -> bool:
        return self.model.may_rescue(input)

    def is_expected(self, input: Any) -> bool:
        return self.model.is_expected(input)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        return not is_valid_for_step(self.model, type(self.model).prepares) or self.model.prepares(unknown, other)

    def accesses(self, operation: Operation) -> Accessed | None:
        return accesses_of(self.model, operation)

    def describe_operation(self, operation: Operation) -> str:
        return self.model.describe_operation(operation)

    def describe_state(self, state: Any) -> str:
        return self.model.describe_state(state)

    def describe_partition(self, label: Hashable) -> str:
        return self.model.describe_partition(label)

    def explanation_model(self) -> Model[Any] | None:
        return self.model.explanation_model()

    def explain(self, core: Sequence[Operation]) -> str | None:
        return self.model.explain(core)

    def classify(self, core: Sequence[Operation]) -> str | None:
        return self.model.classify(core)


PARTITION_METHODS = (
    *("init", "step", "is_read_only", "only_reads", "fast_check", "prepares", "accesses"),
    *("leads_to", "rescues", "may_rescue", "is_expected", "describe_state"),
)
"""The methods that the fast check, the search and the replay of one partition call."""


def partition_model(model: Model[Any]) -> Model[Any]:
    """Return the model without the wrappers that only forward ``PARTITION_METHODS``, to save a call in each step."""
    names = (*PARTITION_METHODS, *VERSION_HOOKS)
    while isinstance(model, ModelWrapper) and all(_is_forwarded(model, name) for name in names):
        model = model.model
    return model


def _is_forwarded(wrapper: ModelWrapper, name: str) -> bool:
    return getattr(type(wrapper), name) is getattr(ModelWrapper, name) and name not in vars(wrapper)


class HashableState(ByContent):
    """Wraps an unhashable state, so that it is hashed and compared by content."""


@built_in_wrapper
class CopyingModel(ModelWrapper):
    """Adapts a model with unhashable states. Each step gets a copy of the state, which it may modify."""

    def init(self) -> Hashable:
        return _hashable(deepcopy(self.model.init()))

    def step(self, state: Hashable, input: Any, output: Any) -> Iterable[Hashable]:
        given = _copy(state)
        answer = self.model.step(given, input, output)
        validate_step_result(self.model, (given,), input, output, answer)
        held = map(_hashable, answer)
        return tuple(held) if type(answer) is tuple else list(held)  # ``reject_ok_state_pairs`` inspects tuples

    def state_version(self, state: Hashable) -> int:
        return self.model.state_version(_copy(state))

    def leads_to(self, state: Hashable, read: Operation) -> bool:
        return self._no_lookahead or self.model.leads_to(_copy(state), read)

    def describe_state(self, state: Hashable) -> str:
        return self.model.describe_state(_copy(state))

    def explanation_model(self) -> Model[Any] | None:
        variant = self.model.explanation_model()
        return None if variant is None else CopyingModel(variant)


def _hashable(state: Any) -> Hashable:
    try:
        hash(state)
    except TypeError:
        return HashableState(state)
    return state  # type: ignore[no-any-return]


def _copy(state: Any) -> Any:
    return _deep_copy(state.value, {}) if type(state) is HashableState else state


def _deep_copy(value: Any, copies: dict[int, Any]) -> Any:
    """Do what ``deepcopy`` does, but several times as fast for the dicts, lists and scalars of most states."""
    kind = type(value)
    is_plain = kind is list or (kind is dict and SCALARS.issuperset(map(type, value)))
    if not is_plain or id(value) in copies:
        return deepcopy(value, copies)

    copy = copies[id(value)] = value.copy()
    for place, part in enumerate(value) if kind is list else value.items():
        if type(part) not in SCALARS:
            copy[place] = _deep_copy(part, copies)
    return copy


def fast_check_of(model: Model[Any]) -> FastCheck:
    """Return the model's fast check. If a subclass changed the rules that it assumes (see ``subclass_overrides``), only
    its valid verdicts are used, and only if their order passes a replay."""

    def replayed(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = model.fast_check(operations, tick)
        if found is None or found.verdict is not Verdict.VALID or replay_error(model, operations, found.order, tick):
            return None
        reject_ok_state_pairs(model, found.order)
        return replace(found, is_replayed=True)

    if is_invalidated(model, type(model).fast_check):
        return replayed
    return lambda operations, tick: decided(model.fast_check(operations, tick))
