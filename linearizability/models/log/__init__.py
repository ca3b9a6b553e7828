"""Models append-only logs: ``log``, and ``logs``, whose values are ``[log name, value]`` with a partition per log.

``linearizability.log.operations`` describes the operations. ``sparse_log``, ``joined_logs`` and ``group_log`` model
other kinds of logs.

Their fast paths and monitors are in ``linearizability.log``, which programs also use without a model. It has an exact
near-linear check for histories with unique messages and few unknowns; all others use the search.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.log.check import check_log
from linearizability.log.claims import NO_BOUND, Claims, key_of, keys_of
from linearizability.log.online import Following, FollowingEach
from linearizability.log.operations import claims_of, is_read_only, messages_read, validate, window_of
from linearizability.model import WHOLE, Model, outcome_suffix
from linearizability.models.initial_value_matching import match_keys, match_values, require_initial
from linearizability.models.operation_parsing import invalid_value
from linearizability.subclass_overrides import built_in
from linearizability.values import as_key, literal
from linearizability.values.maps import MAP_TYPES

MAX_SHOWN_MESSAGES = 6


class Entries:
    """An immutable log that shares all but its ``last`` message with the log ``before``, so appends are O(1).

    Logs are equal if their messages are. The skip pointer ``_jump`` finds any prefix in O(log n) steps.
    """

    __slots__ = ("_hash", "_jump", "before", "last", "length")

    def __init__(self, before: Entries | None, last: Hashable) -> None:
        self.before = before
        self.last = last
        self.length: int = 0 if before is None else before.length + 1
        self._hash: int = 0 if before is None else hash((before._hash, last))
        self._jump: Entries = self
        if before is not None:
            far = before._jump
            farther = before._jump._jump
            is_even = before.length - far.length == far.length - farther.length
            self._jump = farther if is_even and before.length != far.length else before

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Entries) or self._hash != other._hash or self.length != other.length:
            return False
        left, right = self, other
        while left is not right:
            if left.last != right.last or left.before is None or right.before is None:
                return False
            left, right = left.before, right.before
        return True

    def up_to(self, length: int) -> Entries:
        """Return the prefix of at most ``length`` messages."""
        found = self
        while found.length > length:
            assert found.before is not None
            found = found._jump if found._jump.length >= length else found.before
        return found

    def count_below(self, message: Any) -> int:
        """Return the number of messages that are less than ``message``. The messages must ascend."""
        found = self
        while found.before is not None and found.last >= message:
            far = found._jump
            found = far if far.length and far.last >= message else found.before
        return found.length

    def backwards(self) -> Iterator[Hashable]:
        """Yield the messages in reverse order."""
        found = self
        while found.before is not None:
            yield found.last
            found = found.before

    def window(self, start: int, limit: int) -> list[Hashable]:
        """Return at most ``limit`` messages from position ``start`` on."""
        end = self.up_to(start - 1 + limit)
        count = max(0, end.length - start + 1)
        return [*islice(end.backwards(), count)][::-1]

    def __repr__(self) -> str:
        return _format_messages([*self.backwards()][::-1])


EMPTY = Entries(None, None)


@built_in
class Log(Model[Entries]):
    name = "log"

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(isinstance(initial, list | tuple), "a log", initial, "Give the list of its messages")
        return [(("append", message), position) for position, message in enumerate(initial, 1)]

    def init(self) -> Entries:
        return EMPTY

    def step(self, state: Entries, input: Any, output: Any) -> Iterable[Entries]:
        f, value = input
        if f == "append":
            after = Entries(state, key_of(value))
            return () if type(output) is int and output != after.length else (after,)
        if f == "append_if":
            return _append_if(state, value[0], value[1], output)
        if output is UNKNOWN:
            return (state,)
        if f == "size":
            return (state,) if output == state.length else ()
        if f == "contains":
            return (state,) if (key_of(value) in state.backwards()) is output else ()
        start, limit = window_of(value)
        messages, as_of = messages_read(output)
        if as_of is not None and as_of != state.length:
            return ()
        return (state,) if state.window(start, limit) == keys_of(messages) else ()

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        for op in operations:
            validate(op)
        return {WHOLE: operations}

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return check_log(operations, tick)

    def online(self) -> Monitor | None:
        return Following()

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        found = {label: claims_of(own, lambda: None) for label, own in self.partition(operations).items()}
        return {self.describe_partition(label): claims for label, claims in found.items() if claims is not None}

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] != "append" or type(output) is int

    def is_read_only(self, input: Any) -> bool:
        return is_read_only(input)

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        output = operation.output
        suffix = outcome_suffix(operation)
        if f == "append":
            return f"append {literal(value)}" + (f" at {output}" if type(output) is int else "") + suffix
        if f == "append_if":
            request = f"append {literal(value[1])} if the length is {value[0]}"
            if isinstance(output, MAP_TYPES):
                refused = output["refused"]
                return request + (": refused" if refused is None else f": refused at length {refused}")
            return request + (", reply unknown" if output is UNKNOWN else f": at {value[0] + 1}") + suffix
        if output is UNKNOWN:
            return f"{f}, reply unknown"
        if f == "size":
            return f"size {output}"
        if f == "contains":
            return f"{'contains' if output else 'does not contain'} {literal(value)}"
        start, limit = window_of(value)
        messages, as_of = messages_read(output)
        window = f" from {start}" + (f", at most {limit}" if limit != NO_BOUND else "")
        return f"read{window}: {_format_messages(messages)}" + (f" as of {as_of}" if as_of is not None else "")

    def describe_state(self, state: Entries) -> str:
        return f"a log of {state.length}: {literal(state)}"


@built_in
class Logs(Log):
    """Models several named logs. Each operation's value is ``[name of the log, value]``."""

    name = "logs"

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        if not isinstance(initial, MAP_TYPES):
            return initial
        values = (op.input[1] for op in operations if type(op.input) is tuple and len(op.input) == 2)
        names = (value[0] for value in values if isinstance(value, list | tuple) and value)
        return match_keys({name: match_values(log, operations) for name, log in initial.items()}, names)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, MAP_TYPES)
        require_initial(is_valid, "several logs", initial, "Give an object: a list of messages for each name")
        return [
            ((f, [name, message]), position)
            for name, messages in initial.items()
            for (f, message), position in Log().beginning(messages, ())
        ]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for op in operations:
            if not isinstance(op.input, tuple) or len(op.input) != 2:
                validate(op)
            f, value = op.input
            if not isinstance(value, list | tuple) or len(value) != 2:
                raise invalid_value(op, "In a history of several logs each value is [name of the log, value]")
            projected = rewrite(op, (f, value[1]), op.output)
            validate(projected)
            parts.setdefault(as_key(value[0]), []).append(projected)
        return parts

    def online(self) -> Monitor | None:
        return FollowingEach(self.partition)

    def describe_partition(self, label: Hashable) -> str:
        return f"log {literal(label)}"


def _append_if(state: Entries, expected: int, message: Any, output: Any) -> Iterable[Entries]:
    if isinstance(output, MAP_TYPES):
        return (state,) if state.length != expected and output["refused"] in (None, state.length) else ()
    if state.length != expected:
        return (state,) if output is UNKNOWN else ()
    if type(output) is int and output != expected + 1:
        return ()
    return (Entries(state, key_of(message)),)


def _format_messages(messages: Sequence[Any]) -> str:
    """Format a list of messages, eliding the middle of a long one."""
    if len(messages) <= MAX_SHOWN_MESSAGES:
        return literal(list(messages))
    ends = [*map(literal, messages[:2]), f"... {len(messages) - 4} more ...", *map(literal, messages[-2:])]
    return "[" + ", ".join(ends) + "]"
