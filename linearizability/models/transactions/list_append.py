"""The model ``list-append``: transactions on lists, checked against an isolation level."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from typing import Any, TypeAlias

from linearizability.history import UNKNOWN, Operation
from linearizability.models.transactions.excerpts import list_excerpt
from linearizability.models.transactions.isolation import IsolationModel, decide_level
from linearizability.models.transactions.labels import list_label
from linearizability.models.transactions.list_inference import ListInference
from linearizability.models.transactions.steps import APPEND, function_of, request_of
from linearizability.values import as_key
from linearizability.verdict import Decision

Lists: TypeAlias = frozenset[tuple[Hashable, tuple[Hashable, ...]]]


class ListAppend(IsolationModel[Lists]):
    """Lists by key, all empty at first. ``step`` executes a transaction alone; ``decide`` checks ``level``."""

    name = "list-append"

    def init(self) -> Lists:
        return frozenset()

    def step(self, state: Lists, input: Any, output: Any) -> Iterable[Lists]:
        lists = dict(state)
        for function, name, *value in input[1] if output is UNKNOWN else output:
            current = lists.get(as_key(name), ())
            if function_of(function) == APPEND:
                lists[as_key(name)] = (*current, as_key(value[0]))
            elif output is not UNKNOWN and tuple(map(as_key, value[0] or ())) != current:
                return []
        return [frozenset(lists.items())]

    def observes(self, input: Any, output: Any) -> bool:
        return any(function_of(step[0]) != APPEND for step in request_of(Operation(0, 0, 0, 0, input)))

    def describe_operation(self, operation: Operation) -> str:
        return list_label(operation)

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        return decide_level(self.level, operations, partial(ListInference, operations, self.level.form, tick))

    def excerpt(self, core: Sequence[Operation], operations: Sequence[Operation]) -> Sequence[Operation]:
        return list_excerpt(core, operations)
