"""Models a log that only the members of a group may write to (``group-log``).

    join     [user, id]             -> position, or {"refused": n}: the user was a member when the log had n entries
    leave    [user, id]             -> position, or {"refused": n}: the user was not a member
    append   [user, id]             -> position, or {"refused": n}: the user was not a member
    is_member  user                 -> true or false, or {"holds": bool, "as_of": n}
    members  null                   -> the list of members, in any order, or {"members": [...], "as_of": n}
    size     null                   -> the number of entries

Every entry has a unique ``id``. A refusal may omit the length: ``{"refused": null}``.

The fast check is ``log.membership``. It applies if every acknowledged write reports its position or its refusal.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.limits import ticking
from linearizability.log.claims import Append, Claims, Observation, deadline
from linearizability.log.diagnosis import prefix_through
from linearizability.log.length_monitor import LengthBounds, LogLengths
from linearizability.log.lost_writes import Effect
from linearizability.log.membership import ALL_USERS, Condition, GroupClaims, decide
from linearizability.model import NO_REPLY, WHOLE, Model
from linearizability.models.initial_value_matching import require_initial
from linearizability.shrinking import least
from linearizability.subclass_overrides import built_in
from linearizability.values import literal
from linearizability.values.maps import MAP_TYPES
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
                refused = isinstance(output, MAP_TYPES) and output["refused"] in (None, length)
                return (state,) if refused or output is UNKNOWN else ()
            if isinstance(output, MAP_TYPES) or (type(output) is int and output != length + 1):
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
        claims = group_claims(operations, lambda: None)
        return {} if claims is None else {WHOLE: claims.lengths}

    def observes(self, input: Any, output: Any) -> bool:
        return True  # every write depends on the members

    def is_read_only(self, input: Any) -> bool:
        return input[0] not in WRITES

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        claims = group_claims(operations, tick)
        if claims is None:
            return None
        verdict, order, _, suspect = decide(claims, tick)
        if verdict is Verdict.UNKNOWN:
            return None
        return FastResult(verdict, METHOD, order, offending=suspect and _first_impossible(operations, suspect, tick))


def _first_impossible(
    operations: Sequence[Operation], suspect: Operation, tick: Callable[[], None]
) -> Operation | None:
    """Return the operation at whose return an invalid history becomes invalid, or None if a prefix is undecided."""
    returns = sorted((op for op in operations if op.outcome is Outcome.OK), key=deadline)
    verdicts = set()

    def is_invalid(number: int) -> bool:
        claims = group_claims(prefix_through(operations, returns[number]), tick)
        verdict = Verdict.UNKNOWN if claims is None else decide(claims, tick).verdict
        verdicts.add(verdict)
        return verdict is Verdict.INVALID

    guess = next(number for number, op in enumerate(returns) if op is suspect)
    first = least(is_invalid, -1, len(returns) - 1, guesses=(guess, guess - 1))
    return None if Verdict.UNKNOWN in verdicts else returns[first]


def _parse_reply(f: str, output: Any) -> tuple[Any, int | None]:
    """Return the content of a read's reply, and its ``as_of`` length or None."""
    if isinstance(output, MAP_TYPES):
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
    if isinstance(output, MAP_TYPES):
        length = output["refused" if f in WRITES else "as_of"]
    return {} if length is None else {WHOLE: LengthBounds(length, length)}


class _Users(dict[str, int]):
    """Gives each user a bit of its own on first use."""

    def __missing__(self, name: str) -> int:
        bit = 1 << len(self)
        self[name] = bit
        return bit


def group_claims(operations: Sequence[Operation], tick: Callable[[], None]) -> GroupClaims | None:
    """Return what the replies of validated operations prove, or None if ``GroupClaims`` cannot express it."""
    claims = GroupClaims()
    users = _Users()
    for op in ticking(operations, tick):
        f, value = op.input
        output = op.output
        if f not in WRITES:
            if op.outcome is Outcome.OK:
                _claim_read(claims, op, users)
            continue

        user = users[value[0]]
        required = 0 if f == "join" else user
        if op.outcome is not Outcome.OK:
            if op.ret is not None or output is not UNKNOWN:
                return None
            claims.lengths.appends.append(Append(op, op.index))
            claims.lost.append((op, Effect(f, user)))
        elif type(output) is int:
            claims.lengths.appends.append(Append(op, op.index, output))
            claims.changed_at[output] = 0 if f == "append" else user
            claims.at_length.setdefault(output - 1, []).append(Condition(op, user, required))
        elif isinstance(output, MAP_TYPES):
            _claim_condition(claims, Condition(op, user, required ^ user), output["refused"])
        else:
            return None
    return claims


def _claim_read(claims: GroupClaims, op: Operation, users: _Users) -> None:
    f, value = op.input
    reported, as_of = _parse_reply(f, op.output)
    if reported is UNKNOWN:
        _claim_condition(claims, Condition(op, 0, 0), None)
    elif f == "size":
        claims.lengths.observations.append(Observation(op, reported, reported))
    elif f == "is_member":
        _claim_condition(claims, Condition(op, users[value], users[value] if reported else 0), as_of)
    elif len(set(reported)) < len(reported):  # nobody is a member twice, so this condition never holds
        _claim_condition(claims, Condition(op, 0, ALL_USERS), as_of)
    else:
        _claim_condition(claims, Condition(op, ALL_USERS, sum(map(users.__getitem__, reported))), as_of)


def _claim_condition(claims: GroupClaims, condition: Condition, length: int | None) -> None:
    """Record a condition of an operation that changed nothing, at the length that its reply gave, if any."""
    if length is None:
        claims.floating.append(condition)
        return
    claims.lengths.observations.append(Observation(condition.op, length, length))
    claims.at_length.setdefault(length, []).append(condition)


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
        raise HistoryError.at(
            op.index,
            f"{literal(input)} with the reply {literal(output)} is not supported by this model",
            advice=f"Expected {', '.join(NAMES)}; users and ids are strings. The first three have the value "
            '[user, id], and return a position or {"refused": length}',
        )


def _is_valid_write(value: Any, output: Any) -> bool:
    if not isinstance(value, list | tuple) or len(value) != 2:
        return False
    user, message = value
    if not isinstance(user, str) or not isinstance(message, str):
        return False

    if isinstance(output, MAP_TYPES):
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
    if isinstance(output, MAP_TYPES):
        if type(output.get("as_of")) is not int:
            return False
        reported = output.get("holds" if f == "is_member" else "members")
    if f == "is_member":
        return type(reported) is bool
    return isinstance(reported, list | tuple | frozenset) and all(isinstance(user, str) for user in reported)


def _is_length(value: Any) -> bool:
    return value is None or (type(value) is int and value >= 0)
