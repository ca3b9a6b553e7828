"""Binds positions to messages, and detects conflicts that do not depend on time.

In a valid history each position has one message, each message has one position, and every message was appended by some
operation. The messages of a read are compared with the binding as a whole list, and one by one only if the lists
differ, so a read that shows nothing new costs almost nothing.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import starmap
from typing import NamedTuple

from linearizability.history import Operation
from linearizability.log.claims import NO_POSITION, Append, Claims


class ContentConflict(NamedTuple):
    """A conflict that ``op`` shows about ``message`` at ``position``.

    ``kind`` is "diverged" (``other`` is at the same position), "duplicate" (the message is also at ``elsewhere``) or
    "phantom" (no operation appended it).
    """

    kind: str
    op: Operation
    position: int
    message: Hashable
    other: Hashable = None
    elsewhere: int = 0


class Binding:
    """A one-to-one map of positions and messages. ``at[p]`` is None for an unbound position; ``at[0]`` is unused."""

    def __init__(self, size: int, appended: Iterable[Hashable]) -> None:
        """Create an empty binding for positions up to ``size``. ``appended`` holds all appended messages."""
        self.at: list[Hashable | None] = [None] * (size + 1)
        self.position_of: dict[Hashable, int] = {}
        self.append_at: list[Append | None] = [None] * (size + 1)  # the appends whose replies report a position
        self.appended = appended if isinstance(appended, dict | set) else set(appended)

    def add(self, op: Operation, position: int, message: Hashable) -> ContentConflict | None:
        """Record that ``op`` shows ``message`` at ``position``. Return the conflict with other replies, if any."""
        there = self.at[position]
        if there is not None:
            return None if there == message else ContentConflict("diverged", op, position, message, other=there)
        elsewhere = self.position_of.get(message)
        if elsewhere is not None:
            return ContentConflict("duplicate", op, position, message, elsewhere=elsewhere)
        if message not in self.appended:
            return ContentConflict("phantom", op, position, message)
        self.at[position] = message
        self.position_of[message] = position
        return None


class SparseBinding(Binding):
    """A one-to-one map of log positions and messages, for positions that may be far apart. Slower than ``Binding``."""

    def __init__(self, appended: Iterable[Hashable]) -> None:
        super().__init__(0, appended)
        self.at = defaultdict(lambda: None)  # type: ignore[assignment]


def length_claimed(claims: Claims) -> int:
    """Return the length that the log must have reached according to the replies."""
    appended = max((append.position for append in claims.appends), default=0)
    return max(appended, max((observation.least for observation in claims.observations), default=0))


def appends_by_message(appends: Sequence[Append]) -> dict[Hashable, Append] | None:
    """Return the appends by message, or None if two append the same message."""
    found = {append.message: append for append in appends}
    return found if len(found) == len(appends) else None


def bind(claims: Claims, binding: Binding) -> ContentConflict | None:
    """Fill the empty ``binding`` with each message position that a reply shows. Return the first conflict, if any."""
    at = binding.at
    position_of = binding.position_of
    append_at = binding.append_at
    if isinstance(binding, SparseBinding):
        return next(filter(None, starmap(binding.add, shown_messages(claims))), None)
    for append in claims.appends:
        op, message, position = append
        if position != NO_POSITION:
            if at[position] is None:  # each message is appended once, so this one has no other position yet
                at[position] = message
                position_of[message] = position
                append_at[position] = append
            else:
                return binding.add(op, position, message)
    for op, _, _, start, shown, _ in claims.observations:
        if shown and at[start : start + len(shown)] != shown:
            for position, message in enumerate(shown, start):
                fault = binding.add(op, position, message)
                if fault is not None:
                    return fault
    return None


def shown_messages(claims: Claims) -> Iterator[tuple[Operation, int, Hashable]]:
    """Yield the operation, position and message of every message that is shown at a position."""
    for op, message, position in claims.appends:
        if position != NO_POSITION:
            yield op, position, message
    for op, _, _, start, shown, _ in claims.observations:
        for position, message in enumerate(shown, start):
            yield op, position, message


def first_to_show(claims: Claims, position: int, message: Hashable) -> Operation | None:
    """Return the earliest-returning operation whose reply shows this message at this position."""
    showing = [append.op for append in claims.appends if append.position == position and append.message == message]
    for observation in claims.observations:
        at = position - observation.start
        if 0 <= at < len(observation.shown) and observation.shown[at] == message:
            showing.append(observation.op)
    return min(showing, key=by_return, default=None)


def by_return(op: Operation) -> tuple[int, int, int]:
    """Return a sort key that orders operations by return time, with those that never returned last."""
    return (op.ret is None, op.ret or 0, op.index)
