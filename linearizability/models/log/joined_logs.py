"""Models several logs with an atomic read across them (``joined-logs``).

It adds one operation to ``logs``: ``sizes [names]`` returns ``{name: length}`` at a single instant. So the history
cannot be partitioned. The fast check decides each log separately and then combines them (``log.multi_log``). It applies
if there are no predicates and no acknowledged appends of unknown position.

The solver fills the holes of a log with its lost appends in call order. These have no return, so no other assignment
lets any hole be written earlier, and the choice needs no regard for the other logs.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias

from linearizability.fast_check import Contradiction, FastResult, Monitor
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, by_call, by_end, rewrite
from linearizability.log.check import check_log
from linearizability.log.claims import Claims
from linearizability.log.length_monitor import LengthBounds, LogLengths
from linearizability.log.multi_log import Chain, Statement, order_of
from linearizability.log.operations import claims_of, messages_read, validate, window_of
from linearizability.log.solver import Solution, solve
from linearizability.message import prefixed
from linearizability.model import Model
from linearizability.models.log import EMPTY, Entries, Log, Logs
from linearizability.subclass_overrides import built_in
from linearizability.values import literal, sorted_for_display
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Verdict

METHOD = "product of logs"

State: TypeAlias = frozenset[tuple[Hashable, Entries]]
"""The logs that are not empty, by name."""

MAX_NAMED_OPERATIONS = 6

SINGLE_LOG = Log()


@built_in
class JoinedLogs(Model[State]):
    name = "joined-logs"
    is_monitored_as_recorded = True

    def init(self) -> State:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return Logs().match_initial(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        return Logs().beginning(initial, operations)

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        f, value = input
        logs = dict(state)
        if f == "sizes":
            if output is UNKNOWN or all(logs.get(name, EMPTY).length == output[name] for name in value):
                yield state
            return
        name, inner = value
        for after in SINGLE_LOG.step(logs.get(name, EMPTY), (f, inner), output):
            yield frozenset({**logs, name: after}.items()) if after.length else state

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        for op in operations:
            _validate(op)
        return super().partition(operations)

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] != "append" or type(output) is int

    def is_read_only(self, input: Any) -> bool:
        return input[0] == "sizes" or SINGLE_LOG.is_read_only(input)

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        if f == "sizes":
            return "sizes, reply unknown" if operation.output is UNKNOWN else f"sizes {literal(operation.output)}"
        return f"{value[0]}: {SINGLE_LOG.describe_operation(replace(operation, input=(f, value[1])))}"

    def describe_state(self, state: State) -> str:
        return ", ".join(f"{name}: {entries!r}" for name, entries in sorted_for_display(state)) or "all logs empty"

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        parts = _projections(operations)
        recorded = {op.index: op for op in operations}
        appends: dict[Hashable, list[Operation]] = {}
        statements: list[Statement] = []
        for name, projected in parts.items():
            claims = claims_of(projected, tick)
            if claims is None or claims.predicates or claims.presences or claims.conditional:
                return None
            found = solve(claims)
            if found is None:
                return None
            if not isinstance(found, Solution):
                return _earliest_log_violation(parts, recorded, tick)
            if _has_unlocated(claims, found):
                return None
            appends[name] = [append.op for append in found.order]
            statements += [Statement(name, observation) for observation in found.observations]
        order = order_of(appends, statements)
        if isinstance(order, Chain):
            return FastResult(Verdict.INVALID, METHOD, contradiction=_contradiction(order, recorded))
        return FastResult(Verdict.VALID, METHOD, [recorded[op.index] for op in order])

    def new_monitor(self) -> Monitor:
        return LogLengths(_length_bounds, self.describe_operation)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        found = {name: claims_of(own, lambda: None) for name, own in _projections(operations).items()}
        return {f"log {literal(name)}": claims for name, claims in found.items() if claims is not None}


def _length_bounds(op: Operation) -> Mapping[Hashable, LengthBounds]:
    """Return the bounds that a reply puts on each log's length. May raise ``HistoryError``."""
    _validate(op)
    f, value = op.input
    output = op.output
    if f == "sizes":
        return {name: LengthBounds(output[name], output[name]) for name in value}

    name, request = value
    if f == "append" and type(output) is int:
        return {name: LengthBounds(output - 1, output)}
    if f == "size" and type(output) is int:
        return {name: LengthBounds(output, output)}
    if f != "read":
        return {}

    start, limit = window_of(request)
    messages, as_of = messages_read(output)
    if as_of is not None:
        return {name: LengthBounds(as_of, as_of)}
    end = start - 1 + len(messages)
    at_least = end if messages else 0
    return {name: LengthBounds(end, at_least) if len(messages) < limit else LengthBounds(at_least=at_least)}


def _projections(operations: Sequence[Operation]) -> dict[Hashable, list[Operation]]:
    """Return the operations on each log, in the form of the model ``log``."""
    parts: dict[Hashable, list[Operation]] = {}
    for op in operations:
        f, value = op.input
        if f != "sizes":
            parts.setdefault(value[0], []).append(rewrite(op, (f, value[1]), op.output))
            continue
        for name in value:
            reported = op.output if op.output is UNKNOWN else op.output[name]
            parts.setdefault(name, []).append(rewrite(op, ("size", None), reported))
    return parts


def _has_unlocated(claims: Claims, found: Solution) -> bool:
    """Return whether the solution contains an acknowledged append whose position no reply reveals."""
    unreported = {a.message for a in found.order if not a.position and a.op.outcome is OK}
    if not unreported:
        return False
    return not unreported <= {message for observation in claims.observations for message in observation.shown}


def _earliest_log_violation(
    parts: Mapping[Hashable, Sequence[Operation]], recorded: Mapping[int, Operation], tick: Callable[[], None]
) -> FastResult | None:
    """Check each log alone, and return the result of the one that became invalid first."""

    def by_time(result: FastResult) -> tuple[bool, tuple[int, ...]]:
        offending = (result.contradiction or result).offending
        return offending is None, () if offending is None else by_end(offending)

    results = (_single_log_violation(name, projected, recorded, tick) for name, projected in parts.items())
    return min((each for each in results if each and each.verdict is Verdict.INVALID), key=by_time, default=None)


def _single_log_violation(
    name: Hashable, projected: Sequence[Operation], recorded: Mapping[int, Operation], tick: Callable[[], None]
) -> FastResult | None:
    """Check the log ``name`` alone, and return the result with its contradiction citing the original operations."""
    result = check_log(projected, tick)
    if result is None or result.contradiction is None:
        return result
    reported = result.contradiction
    core = tuple(recorded[op.index] for op in reported.operations)
    offending = None if reported.offending is None else recorded[reported.offending.index]
    text = prefixed(f"in log {literal(name)}: ", reported.words)
    return replace(result, contradiction=replace(reported, operations=core, offending=offending, words=text))


def _contradiction(chain: Chain, recorded: Mapping[int, Operation]) -> Contradiction:
    operations = [recorded[op.index] for op in chain.operations]
    core = [op for n, op in enumerate(operations) if chain.is_cycle or not _is_inner_append(operations, n)]
    numbers = ", ".join(str(op.index) for op in core[:MAX_NAMED_OPERATIONS])
    if chain.is_cycle:
        text = f"operations {numbers} must each precede the next, and the last before the first"
    else:
        text = f"operations {numbers} must each precede the next, yet the last had returned before the first"
    return Contradiction(tuple(sorted(core, key=by_call)), text, "torn-read", is_minimal=False)


def _is_inner_append(operations: Sequence[Operation], n: int) -> bool:
    """Return whether operation ``n`` and both of its neighbors in the list are appends to the same log."""
    if n in (0, len(operations) - 1):
        return False
    before, here, after = (op.input for op in operations[n - 1 : n + 2])
    return all(f == "append" for f, _ in (before, here, after)) and before[1][0] == here[1][0] == after[1][0]


def _validate(op: Operation) -> None:
    """Raise ``HistoryError`` for an invalid operation."""
    input = op.input
    output = op.output
    if isinstance(input, tuple) and len(input) == 2 and input[0] == "sizes":
        if not _is_valid_sizes(input[1], output):
            raise HistoryError.at(
                op.index,
                f"sizes {literal(input[1])} has the reply {literal(output)}",
                advice="Give a list of names, and as the reply an object with the length of each",
            )
        return

    if not isinstance(input, tuple) or len(input) != 2 or not isinstance(input[1], list | tuple) or len(input[1]) != 2:
        raise HistoryError.at(op.index, literal(input), advice="Give the value [name of the log, value], or sizes")
    if not isinstance(input[1][0], str):
        raise HistoryError.at(op.index, f"invalid log name {literal(input[1][0])}", advice="Names are strings")
    validate(rewrite(op, (input[0], input[1][1]), output))


def _is_valid_sizes(names: Any, output: Any) -> bool:
    if not isinstance(names, list | tuple) or not all(isinstance(name, str) for name in names):
        return False
    if output is UNKNOWN:
        return True
    return isinstance(output, MAP_TYPES) and all(type(output.get(name)) is int for name in names)
