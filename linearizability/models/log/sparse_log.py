"""Models a log with gaps between its positions (``sparse-log``); see ``log.sparse``.

    append  message                         -> its position, greater than all before, or null if it is not known
    read    {"from": k, "limit": l} or null -> pairs [position, message] from position k on, at most l of them; or
                                               {"messages": [pairs], "as_of": n}: the log had reached index n

For an append of unknown position, the search tries positions up to the greatest number in the history plus the number
of operations; all greater ones are equivalent.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias

from linearizability.fast_check import Contradiction, FastResult, Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome, by_call, rewrite
from linearizability.log.claims import NO_POSITION, Append, Claims, Flaw, key_of
from linearizability.log.content_conflicts import ContentConflict, by_return
from linearizability.log.contradictions import ANOMALIES, explain_bounds_conflict
from linearizability.log.length_monitor import LengthBounds, LogLengths
from linearizability.log.operations import is_window, messages_read, window_of
from linearizability.log.solver import BoundsConflict, Solution, order_of, solve
from linearizability.log.sparse import PLACEHOLDER, Gap, Window, by_rank
from linearizability.model import WHOLE, Model
from linearizability.models.initial_value_matching import match_values, require_initial
from linearizability.models.log import EMPTY, Entries
from linearizability.subclass_overrides import built_in
from linearizability.values import literal
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Verdict

METHOD = "sparse log"

State: TypeAlias = tuple[int, Entries]
"""The index that the log has reached, and the messages with their positions."""


@built_in
class SparseLog(Model[State]):
    name = "sparse-log"
    is_monitored_as_recorded = True

    def init(self) -> State:
        return (0, EMPTY)

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, list | tuple) and all(
            isinstance(p, list | tuple) and len(p) == 2 for p in initial
        )
        require_initial(is_valid, "a sparse log", initial, "Give a list of pairs [position, message]")
        return [(("append", message), position) for position, message in initial]

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        index, messages = state
        f, value, highest = input
        if f == "append":
            positions = [output] if type(output) is int else range(index + 1, max(highest, index + 1) + 1)
            for position in positions:
                if position > index:
                    yield (position, Entries(messages, (position, key_of(value))))
            return
        if output is UNKNOWN:
            yield state
            return

        start, limit = window_of(value)
        pairs, as_of = messages_read(output)
        shown = [(position, key_of(message)) for position, message in pairs]
        skipped = messages.count_below((start,))  # a pair at ``start`` is greater than this tuple
        if messages.window(skipped + 1, limit) == shown and (as_of is None or as_of >= index):
            yield (max(index, as_of or 0), messages)  # entries that are not messages advance the index, too

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        for op in operations:
            _validate(op)
        highest = max(map(_highest_position, operations), default=0)
        return {WHOLE: [rewrite(op, (*op.input, highest + len(operations)), op.output) for op in operations]}

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        reported = _parse_operations(operations)
        if reported is None:
            return None
        appends, windows = reported
        tick()
        claims = by_rank(appends, windows)
        found = solve(claims) if isinstance(claims, Claims) else claims
        if found is None:
            return None
        if isinstance(found, Solution):
            return FastResult(Verdict.VALID, METHOD, _with_positions(order_of(found), windows))
        return FastResult(Verdict.INVALID, METHOD, contradiction=_contradiction(found, appends, windows))

    def new_monitor(self) -> Monitor:
        return LogLengths(_length_bounds, self.describe_operation)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        reported = _parse_operations(operations)
        claims = None if reported is None else by_rank(*reported)
        return {"ranks of the messages": claims} if isinstance(claims, Claims) else {}

    def describe_operation(self, operation: Operation) -> str:
        return super().describe_operation(replace(operation, input=operation.input[:2]))

    def describe_state(self, state: State) -> str:
        return f"a log up to position {state[0]}: {state[1]!r}"

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] != "append" or type(output) is int

    def is_read_only(self, input: Any) -> bool:
        return False  # a read may reveal that the index has grown


def _length_bounds(op: Operation) -> Mapping[Hashable, LengthBounds]:
    """Return the bounds that a reply puts on the last message's position. May raise ``HistoryError``."""
    _validate(replace(op, input=op.input[:2]))
    if op.input[0] == "append":
        return {WHOLE: LengthBounds(op.output - 1, op.output)} if type(op.output) is int else {}
    window = _read_window(op)
    last = window.shown[-1][0] if window.shown else 0
    is_truncated = len(window.shown) >= window.limit
    return {WHOLE: LengthBounds(at_least=last) if is_truncated else LengthBounds(max(last, window.start - 1), last)}


def _parse_operations(operations: Sequence[Operation]) -> tuple[list[Append], list[Window]] | None:
    """Return the appends and the ranges that reads saw, in call order, or None if the fast check does not apply."""
    appends: list[Append] = []
    windows: list[Window] = []
    for op in operations:
        f, value, *_ = op.input
        if f == "append":
            if op.outcome is not Outcome.OK and (op.ret is not None or op.output is not UNKNOWN):
                return None
            appends.append(Append(op, key_of(value), op.output if type(op.output) is int else NO_POSITION))
        elif op.outcome is Outcome.OK:
            windows.append(Window(op, 1, 0, ()) if op.output is UNKNOWN else _read_window(op))
    return appends, windows


def _with_positions(order: Sequence[Operation], windows: Sequence[Window]) -> list[Operation]:
    """Return ``order`` without placeholder operations, and with missing append positions taken from reads."""
    seen = {message: position for window in windows for position, message in window.shown}
    located = []
    for op in order:
        if op.index == PLACEHOLDER:
            continue
        if op.input[0] == "append" and type(op.output) is not int:
            op = rewrite(op, op.input, seen[key_of(op.input[1])])
        located.append(op)
    return located


def _contradiction(violation: Any, appends: Sequence[Append], windows: Sequence[Window]) -> Contradiction | None:
    """Convert the solver's finding to a ``Contradiction``, or return None to use the generic explanation."""

    def first_reporter(position: int, message: Hashable) -> Operation | None:
        reporters = [a.op for a in appends if (a.position, a.message) == (position, message)]
        reporters += [w.op for w in windows if (position, message) in w.shown]
        return min(reporters, key=by_return, default=None)

    def in_call_order(one: Operation, other: Operation | None) -> tuple[Operation, ...]:
        pair = {op.index: op for op in (one, other) if op is not None}
        return tuple(sorted(pair.values(), key=by_call))

    if isinstance(violation, Gap):
        op = violation.window.op
        text = f"operation {op.index} shows no message at {violation.position}, where {literal(violation.message)} is"
        return Contradiction(
            in_call_order(op, first_reporter(violation.position, violation.message)), text, "gap", is_minimal=False
        )

    if isinstance(violation, Flaw):
        text = f"operation {violation.op.index} got an impossible reply: {violation.words}"
        return Contradiction((violation.op,), text, "impossible-reply")

    if isinstance(violation, ContentConflict):
        text = f"operation {violation.op.index} has {literal(violation.message)} at position {violation.position}"
        other = None
        if violation.kind == "diverged":
            other = first_reporter(violation.position, violation.other)
            text = f"{text}, where {literal(violation.other)} is"
        elif violation.kind == "duplicate":
            other = first_reporter(violation.elsewhere, violation.message)
            text = f"{text}, and it is at {violation.elsewhere}"
        return Contradiction(in_call_order(violation.op, other), text, violation.kind, is_minimal=False)

    if isinstance(violation, BoundsConflict):
        core, anomaly, _, is_minimal = explain_bounds_conflict(violation)
        if all(op.input[0] == "read" or type(op.output) is int for op in core):
            numbers = " and ".join(str(op.index) for op in core)
            return Contradiction(core, f"operations {numbers}: {ANOMALIES[anomaly]}", anomaly, is_minimal=is_minimal)
    return None


def _read_window(op: Operation) -> Window:
    """Return the range that a read with a known reply requested, and the messages that it saw."""
    pairs, as_of = messages_read(op.output)
    return Window(op, *window_of(op.input[1]), [(position, key_of(message)) for position, message in pairs], as_of)


def _highest_position(op: Operation) -> int:
    """Return the greatest position that an operation mentions."""
    if op.input[0] == "append":
        return op.output if type(op.output) is int else 0
    if op.output is UNKNOWN:
        return 0
    start, _ = window_of(op.input[1])
    pairs, as_of = messages_read(op.output)
    return max(start, as_of or 0, *[position for position, _ in pairs])


def _validate(op: Operation) -> None:
    """Raise ``HistoryError`` for an invalid operation."""
    input = op.input
    output = op.output
    if not isinstance(input, tuple) or len(input) != 2 or input[0] not in ("append", "read"):
        raise HistoryError.by(op.index, "is not supported by a sparse log", advice="Expected append and read")

    f, value = input
    if f == "append":
        is_valid = output is UNKNOWN or output is None or (type(output) is int and output > 0)
    else:
        is_valid = _is_read_request(value) and _is_read_reply(output)
    if not is_valid:
        raise HistoryError.at(
            op.index,
            f"{f} {literal(value)} has the reply {literal(output)}",
            advice='An append returns a position or null. A read takes null or {"from": k, "limit": l}, and '
            "returns pairs [position, message], optionally with as_of",
        )


def _is_read_request(value: Any) -> bool:
    if value is None:
        return True
    if not is_window(value):
        return False

    start = value.get("from", 1)
    if type(start) is not int or start < 1:
        return False
    limit = value.get("limit")
    return limit is None or (type(limit) is int and limit >= 0)


def _is_read_reply(output: Any) -> bool:
    if output is UNKNOWN:
        return True

    pairs, as_of = (output.get("messages"), output.get("as_of")) if isinstance(output, MAP_TYPES) else (output, None)
    if not isinstance(pairs, list | tuple):
        return False
    for pair in pairs:
        if not isinstance(pair, list | tuple) or len(pair) != 2 or type(pair[0]) is not int or pair[0] < 1:
            return False
    return as_of is None or (type(as_of) is int and as_of >= 0)
