"""Models a generator of unique identifiers.

The input is ``("generate", anything)``, and the output any JSON value except null and false. Order does not matter, so
the check looks for two equal replies.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import UNKNOWN, HistoryError, Operation, Order, Outcome, rewrite
from linearizability.limits import ticking
from linearizability.model import WHOLE, Model
from linearizability.models.initial_value_matching import match_values, require_initial
from linearizability.models.operation_parsing import parse_request
from linearizability.subclass_overrides import built_in
from linearizability.values import as_value, literal
from linearizability.verdict import Verdict

Issued: TypeAlias = frozenset[Hashable]


@built_in
class UniqueIds(Model[Issued]):
    """Models an identifier generator. The state is the set of identifiers generated so far."""

    name = "unique-ids"
    needs_order = Order.NONE

    def init(self) -> Issued:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, list | tuple)
        require_initial(is_valid, "unique-ids", initial, "Give the list of the identifiers in use")
        return [(("generate", None), identifier) for identifier in initial]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_normalize(op) for op in operations]}

    def about(self, operation: Operation) -> tuple[Hashable, int]:
        return as_value(operation.output), 0

    def step(self, state: Issued, input: Any, output: Any) -> Iterable[Issued]:
        if output is UNKNOWN:
            return (state,)  # an unseen identifier conflicts with none
        return () if output in state else (state | {output},)

    def observes(self, input: Any, output: Any) -> bool:
        return True

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        first: dict[Hashable, Operation] = {}
        for op in ticking(operations, tick):
            if op.outcome is not Outcome.OK or op.output is UNKNOWN:
                continue
            before = first.setdefault(op.output, op)
            if before is not op:
                text = f"the identifier {literal(op.output)} was issued twice"
                return FastResult(Verdict.INVALID, self.name, contradiction=Contradiction((before, op), text))
        certain = [op for op in operations if op.outcome is Outcome.OK]
        return FastResult(Verdict.VALID, self.name, certain, is_replayed=True)

    def describe_operation(self, operation: Operation) -> str:
        return "generate, reply unknown" if operation.output is UNKNOWN else f"generate {literal(operation.output)}"


def _normalize(op: Operation) -> Operation:
    f, _ = parse_request(op.input, ("generate",), op.index)
    if (op.output is None or op.output is False) and op.outcome is Outcome.OK:
        raise HistoryError.by(op.index, "got no identifier", advice="Record the type fail if there was none")
    return rewrite(op, (f, None), as_value(op.output))
