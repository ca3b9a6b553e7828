"""Models registers that are read and written in atomic transactions. All start as null.

The input is ``("txn", steps)``, or has any other name. The steps ``["r", key, null]`` and ``["w", key, value]`` run in
order; ``"read"`` and ``"write"`` are synonyms. The output repeats the steps with the values read, or is null if those
are unknown. An aborted transaction is a ``fail``. Each group of registers that transactions connect is a partition.

If every value that was read names its writer, the checker of isolation levels decides a partition. Otherwise the search
does. For other levels than strict serializability, see ``register_transactions``.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, TypeAlias

from linearizability.fast_check import Contradiction, FastResult, Monitor
from linearizability.history import OK, UNKNOWN, Operation, Order, Process, rewrite
from linearizability.message import sentences, without_period
from linearizability.model import INITIAL, WHOLE, Accessed, Model, TrustedPartitions, outcome_suffix
from linearizability.models.initial_value_matching import match_keys, match_values, require_initial
from linearizability.models.register.access import Access
from linearizability.models.register.last_writes_monitor import LastWrites
from linearizability.models.transactions.dependency_graph.findings import analyze
from linearizability.models.transactions.isolation import decide, level_advice, violation_headline
from linearizability.models.transactions.levels import DEFAULT_LEVEL, LEVELS, SERIALIZABLE, STRONG
from linearizability.models.transactions.register_inference import AmbiguousRead, RegisterInference
from linearizability.models.transactions.register_steps import normalize, parse_steps
from linearizability.subclass_overrides import built_in
from linearizability.values import literal, sorted_for_display
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Verdict

Values: TypeAlias = frozenset[tuple[Hashable, Hashable]]
"""The registers that are not null, with their values."""

METHOD = "dependency graph"


@built_in
class MultiRegister(Model[Values]):
    name = "multi-register"

    def init(self) -> Values:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        requests = (op.input[1] for op in operations if type(op.input) is tuple and len(op.input) == 2)
        keys = (key for value in requests for _, key, _ in parse_steps(value) or ())
        return match_keys(match_values(initial, operations), keys)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(
            isinstance(initial, MAP_TYPES), "a multi-register", initial, "Give an object: a value for each key"
        )
        return [(("txn", [["w", key, value]]), None) for key, value in initial.items()]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        group: dict[Hashable, Hashable] = {}

        def root(key: Hashable) -> Hashable:
            while group.setdefault(key, key) != key:
                group[key] = group[group[key]]
                key = group[key]
            return key

        rewritten = []
        for op in map(normalize, operations):
            steps = op.input[1]
            if not steps:
                continue
            first = root(steps[0][1])
            for _, key, _ in steps:
                if group.get(key) != first:
                    group[root(key)] = first
            rewritten.append(op)

        roots = {key: root(key) for key in group}
        if len(set(roots.values())) == 1:
            return TrustedPartitions({first: rewritten})
        parts = TrustedPartitions()
        for op in rewritten:
            parts.setdefault(roots[op.input[1][0][1]], []).append(op)
        return parts

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        """Use a single partition, because a later transaction may connect any registers."""
        return {WHOLE: normalize(operation)}

    def step(self, state: Values, input: Any, output: Any) -> Iterable[Values]:
        values = dict(state)
        seen = iter(() if output is UNKNOWN else output)
        for f, key, value in input[1]:
            if f == "w":
                values[key] = value
            elif output is not UNKNOWN and next(seen) != values.get(key):
                return ()
        return (frozenset((key, value) for key, value in values.items() if value is not None),)

    def observes(self, input: Any, output: Any) -> bool:
        return any(f == "r" for f, _, _ in input[1])

    def is_read_only(self, input: Any) -> bool:
        return all(f == "r" for f, _, _ in input[1])

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        if any(op.outcome is not OK and op.output is not UNKNOWN for op in operations):
            return None  # its reads count if it happened

        # Linearizability knows no sessions: calls of one process that share an instant are concurrent.
        infer = partial(RegisterInference, operations, STRONG, tick, has_sessions=False)
        level = LEVELS[DEFAULT_LEVEL]
        try:
            decision = decide(analyze(infer, level, finds_weakest=False), level, operations)
        except AmbiguousRead:
            return None

        if decision.verdict is not Verdict.INVALID:
            return FastResult(decision.verdict, METHOD, decision.order or (), is_replayed=True)
        first = decision.examples[0]
        words = sentences(violation_headline(level, first), without_period(first.message))
        contradiction = Contradiction(first.core, words, first.anomaly, is_minimal=False, example=first)
        return FastResult(Verdict.INVALID, METHOD, contradiction=contradiction)

    def order_advice(self, known: Order) -> str:
        return level_advice(SERIALIZABLE, known)

    def new_monitor(self) -> Monitor:
        return LastWrites(_accesses, None, self.describe_operation)

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        written = _written(unknown)
        rewritten = _written(other)
        seen = _observed(other)
        if any(written.get(key, value) != value for key, value in seen.items()):
            return False  # ``other`` would have read what ``unknown`` wrote
        if written.keys() & seen.keys():
            return True
        is_overwritten = written.keys() <= rewritten.keys()
        return not is_overwritten and bool(rewritten.keys() & (written.keys() | _observed(unknown).keys()))

    def accesses(self, operation: Operation) -> Accessed:
        seen = _observed(operation)
        if not self.step(frozenset(seen.items()), operation.input, operation.output):
            seen[operation.input[1][0][1]] = object()  # it contradicts itself, so it needs a value that nobody writes
        return seen, _written(operation)

    def excerpt(self, core: Sequence[Operation], operations: Sequence[Operation]) -> Sequence[Operation]:
        """Drop the reads of what other transactions wrote, and read initial values as null."""
        indices = {op.index for op in core}
        outside = (normalize(op) for op in operations if op.index not in indices)
        writers = {(key, value): op.process for op in outside for f, key, value in op.input[1] if f == "w"}
        return [_without_foreign_reads(op, writers) for op in core]

    def describe_operation(self, operation: Operation) -> str:
        seen = iter(() if operation.output is UNKNOWN else operation.output)
        text = [
            f"write {literal(key)} {literal(value)}"
            if f == "w"
            else f"read {literal(key)}: {literal(next(seen, UNKNOWN))}"
            for f, key, value in operation.input[1]
        ]
        return ", ".join(text) + outcome_suffix(operation)

    def describe_state(self, state: Values) -> str:
        text = ", ".join(f"{literal(key)}: {literal(value)}" for key, value in sorted_for_display(state))
        return text or "null in all registers"

    def describe_partition(self, label: Hashable) -> str:
        return f"the registers connected to {literal(label)}"


def _without_foreign_reads(op: Operation, writers: Mapping[tuple[Hashable, Any], Process]) -> Operation:
    """Return a recorded transaction without its reads of the values that have one of these ``writers``."""
    parsed = normalize(op)
    if parsed.output is UNKNOWN:
        return op

    values = iter(parsed.output)
    request = []
    reply = []
    for (f, key, _), sent, answered in zip(parsed.input[1], op.input[1], op.output, strict=True):
        writer = writers.get((key, next(values))) if f == "r" else None
        if writer is None or writer == INITIAL:
            request.append([f, *sent[1:]])
            reply.append([f, answered[1], None if writer == INITIAL else answered[2]])
    return rewrite(op, (op.input[0], request), reply)


def _accesses(op: Operation) -> dict[Hashable, Access]:
    seen = _observed(op)
    written = _written(op)
    return {key: Access(seen.get(key, UNKNOWN), written.get(key, UNKNOWN)) for _, key, _ in op.input[1]}


def _written(op: Operation) -> dict[Hashable, Any]:
    """Return the final value of each register that a transaction writes."""
    return {key: value for f, key, value in op.input[1] if f == "w"}


def _observed(op: Operation) -> dict[Hashable, Any]:
    """Return the value that each register had before the transaction, where the reply reveals it."""
    found: dict[Hashable, Any] = {}
    reported = iter(() if op.output is UNKNOWN else op.output)
    for f, key, _ in op.input[1]:
        value = next(reported, UNKNOWN) if f == "r" else UNKNOWN
        found.setdefault(key, value)
    return {key: value for key, value in found.items() if value is not UNKNOWN}
