"""Models a log that only the members of a group may write to (``group-log``).

    join     [user, id]             -> position, or {"refused": n}: the user was a member when the log had n entries
    leave    [user, id]             -> position, or {"refused": n}: the user was not a member
    append   [user, id]             -> position, or {"refused": n}: the user was not a member
    is_member  user                 -> true or false, or {"holds": bool, "as_of": n}
    members  null                   -> the list of members, in any order, or {"members": [...], "as_of": n}
    size     null                   -> the number of entries

Every entry has a unique ``id``. A refusal may omit the length: ``{"refused": null}``.

Membership is a function of the log's length, so each reply about members is a predicate that holds in certain ranges of
lengths (``log.solver``). A reply with ``as_of`` fixes the length and needs no search. The fast check applies
if every entry's position is known; a write of unknown outcome leaves the history to the search.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation, Predicate, Range
from linearizability.log.length_monitor import LengthBounds, LogLengths
from linearizability.log.solver import Change, Solution, order_of, ranges_where, solve
from linearizability.model import NO_REPLY, WHOLE, Model
from linearizability.models.initial_value_matching import require_initial
from linearizability.subclass_overrides import built_in
from linearizability.values import literal
from linearizability.verdict import Verdict

METHOD = "group log"

WRITES = ("join", "leave", "append")
NAMES = (*WRITES, "is_member", "members", "size")


class State(NamedTuple):
    length: int
    members: frozenset[str]


@built_in
class GroupLog(Model[State]):
    name = "group-log"
    is_monitored_as_recorded = True

    def init(self) -> State:
        return State(0, frozenset())

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, list | tuple) and all(
            isinstance(e, list | tuple) and len(e) == 3 for e in initial
        )
        require_initial(is_valid, "the log of a group", initial, "Give a list of entries [f, user, id]")
        return [((f, [user, id]), position) for position, (f, user, id) in enumerate(initial, 1)]

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        f, value = input
        length, members = state
        if f in WRITES:
            user = value[0]
            is_allowed = (user in members) != (f == "join")
            if not is_allowed:
                refused = isinstance(output, dict) and output["refused"] in (None, length)
                return (state,) if refused or output is UNKNOWN else ()
            if isinstance(output, dict) or (type(output) is int and output != length + 1):
                return ()
            if f == "join":
                members = members | {user}
            elif f == "leave":
                members = members - {user}
            return (State(length + 1, members),)

        reported, as_of = _parse_reply(f, output)
        if as_of is not None and as_of != length:
            return ()
        if reported is UNKNOWN:
            return (state,)
        if f == "size":
            return (state,) if reported == length else ()
        if f == "is_member":
            return (state,) if reported is (value in members) else ()
        return (state,) if len(reported) == len(members) and frozenset(reported) == members else ()

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        for op in operations:
            _validate(op)
        return {WHOLE: operations}

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        output = operation.output
        if f in WRITES:
            request = f"{f} {literal(value[1])} by {literal(value[0])}"
        else:
            request = f if value is None else f"{f} {literal(value)}"
        return f"{request}: {NO_REPLY[operation.outcome] if output is UNKNOWN else literal(output)}"

    def describe_state(self, state: State) -> str:
        return f"a log of {state.length}, with the members {sorted(state.members)}"

    def new_monitor(self) -> Monitor:
        return LogLengths(_length_bounds, self.describe_operation)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        claims = _claims(operations)
        return {} if claims is None else {WHOLE: claims}

    def observes(self, input: Any, output: Any) -> bool:
        return True  # every write depends on the members

    def is_read_only(self, input: Any) -> bool:
        return input[0] not in WRITES

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        tick()
        claims = _claims(operations)
        found = None if claims is None else solve(claims)
        if found is None:
            return None
        if not isinstance(found, Solution):
            return FastResult(Verdict.INVALID, METHOD)
        return FastResult(Verdict.VALID, METHOD, order_of(found))


def _parse_reply(f: str, output: Any) -> tuple[Any, int | None]:
    """Return the content of a read's reply, and its ``as_of`` length or None."""
    if isinstance(output, dict):
        return output["holds" if f == "is_member" else "members"], output["as_of"]
    return output, None


def _length_bounds(op: Operation) -> Mapping[Hashable, LengthBounds]:
    """Return the bounds that a reply puts on the log's length. May raise ``HistoryError``."""
    _validate(op)
    f = op.input[0]
    output = op.output
    if f in WRITES and type(output) is int:
        return {WHOLE: LengthBounds(output - 1, output)}
    length = output if f == "size" else None
    if isinstance(output, dict):
        length = output["refused" if f in WRITES else "as_of"]
    return {} if length is None else {WHOLE: LengthBounds(length, length)}


def _claims(operations: Sequence[Operation]) -> Claims | None:
    """Return what the replies imply about the log's length, or None unless every entry has a known position."""
    members = _Members.of(operations)
    if members is None:
        return None
    claims = Claims()
    for op in operations:
        f, value = op.input
        output = op.output
        if f in WRITES:
            if type(output) is int:
                claims.appends.append(Append(op, value[1], output))
                if not members.may_write(f, value[0], output):
                    # The user was not allowed to write there: true at no length.
                    claims.predicates.append(Predicate(op, f"{f} at {output} by {value[0]} was allowed", ()))
            elif isinstance(output, dict):
                ranges = members.ranges(value[0], f == "join")
                _add_claim(claims, op, output["refused"], ranges, f"{f} by {value[0]} was refused")
        elif op.outcome is Outcome.OK:
            reported, as_of = _parse_reply(f, output)
            if reported is UNKNOWN:
                claims.observations.append(Observation(op, 0, NO_BOUND))
            elif f == "size":
                claims.observations.append(Observation(op, reported, reported))
            elif f == "is_member":
                text = f"{value} is {'a' if reported else 'not a'} member"
                _add_claim(claims, op, as_of, members.ranges(value, reported), text)
            else:
                _add_claim(claims, op, as_of, members.ranges_with(reported), f"the members are {sorted(reported)}")
    return claims


def _add_claim(claims: Claims, op: Operation, length: int | None, ranges: Sequence[Range], text: str) -> None:
    """Record that an operation saw a log length in ``ranges``, or exactly ``length`` if its reply gave a length."""
    if length is not None and any(r.least <= length <= r.most for r in ranges):
        claims.observations.append(Observation(op, length, length))
    else:
        claims.predicates.append(Predicate(op, text, tuple(ranges) if length is None else ()))


class _Members:
    """The members at each length of the log."""

    def __init__(self, entries: Mapping[int, tuple[str, str]]) -> None:
        self._changes: dict[str, list[Change]] = {}
        self._sets: list[tuple[int, frozenset[str]]] = [(0, frozenset())]
        for position in sorted(entries):
            f, user = entries[position]
            if f == "append":
                continue
            self._changes.setdefault(user, []).append(Change(position, f == "join"))
            now = self._sets[-1][1]
            self._sets.append((position, now | {user} if f == "join" else now - {user}))

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> _Members | None:
        """Build the membership history; None if a write's outcome is unknown, or positions are missing or repeated."""
        writes = [op for op in operations if op.input[0] in WRITES]
        if len({op.input[1][1] for op in writes}) < len(writes) or any(op.outcome is not Outcome.OK for op in writes):
            return None
        accepted = [op for op in writes if not isinstance(op.output, dict)]
        entries = {op.output: (op.input[0], op.input[1][0]) for op in accepted if type(op.output) is int}
        return cls(entries) if len(accepted) == len(entries) == max([0, *entries]) else None

    def ranges(self, user: str, wanted: bool) -> tuple[Range, ...]:
        return ranges_where(self._changes.get(user, ()), wanted)

    def ranges_with(self, listed: Collection[str]) -> tuple[Range, ...]:
        wanted = frozenset(listed)
        if len(wanted) < len(listed):  # nobody is a member twice
            return ()
        ends = [position for position, _ in self._sets[1:]] + [NO_BOUND + 1]
        pairs = zip(self._sets, ends, strict=True)
        return tuple(Range(since, until - 1) for (since, members), until in pairs if members == wanted)

    def may_write(self, f: str, user: str, position: int) -> bool:
        """Return whether the user's membership just before ``position`` allowed the write."""
        is_member = any(r.least <= position - 1 <= r.most for r in self.ranges(user, True))
        return is_member != (f == "join")


def _validate(op: Operation) -> None:
    """Raise ``HistoryError`` for an invalid operation."""
    input = op.input
    output = op.output
    if not isinstance(input, tuple) or len(input) != 2 or input[0] not in NAMES:
        is_valid = False
    elif input[0] in WRITES:
        is_valid = _is_valid_write(input[1], output)
    else:
        is_valid = _is_valid_read(input[0], input[1], output)

    if not is_valid:
        raise HistoryError(
            f"operation {op.index}: {literal(input)} with the reply {literal(output)} is not supported by this model",
            advice=f"Expected {', '.join(NAMES)}; users and ids are strings. The first three have the value "
            '[user, id], and return a position or {"refused": length}',
        )


def _is_valid_write(value: Any, output: Any) -> bool:
    if not isinstance(value, list | tuple) or len(value) != 2:
        return False
    user, message = value
    if not isinstance(user, str) or not isinstance(message, str):
        return False

    if isinstance(output, dict):
        return "refused" in output and _is_length(output["refused"])
    if type(output) is int:
        return output > 0
    return output is UNKNOWN or output is None


def _is_valid_read(f: str, value: Any, output: Any) -> bool:
    if f == "is_member" and not isinstance(value, str):
        return False
    if output is UNKNOWN:
        return True
    if f == "size":
        return type(output) is int

    reported = output
    if isinstance(output, dict):
        if type(output.get("as_of")) is not int:
            return False
        reported = output.get("holds" if f == "is_member" else "members")
    if f == "is_member":
        return type(reported) is bool
    return isinstance(reported, list | tuple | frozenset) and all(isinstance(user, str) for user in reported)


def _is_length(value: Any) -> bool:
    return value is None or (type(value) is int and value >= 0)
