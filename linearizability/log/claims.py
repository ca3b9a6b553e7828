"""Defines claims: what replies prove about a log, independent of any model.

The state of an append-only log is determined by its length. Any model that translates its operations into the claims
below can use the log check. Positions count from 1, so position p exists if the length is at least p. Messages must be
unique. They are given as hashable keys (``key_of``) that are equal only if the messages are, as ``values`` defines it.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from linearizability.history import Operation
from linearizability.values import as_key

NO_BOUND: Final = 1 << 100
"""A value greater than every length and every instant."""

NO_POSITION: Final = 0
"""The position of an append whose reply does not report one."""

PLAIN = frozenset({str, int})
"""Types whose values are their own keys: no value of another type has such a key."""


class Append(NamedTuple):
    """Claims that an operation appended a message: certainly if its outcome is ok, otherwise possibly."""

    op: Operation
    message: Hashable
    position: int = NO_POSITION


class Observation(NamedTuple):
    """The fact that an operation saw a log of ``least`` to ``most`` entries, with the messages ``shown`` from position
    ``start`` on. If the reply reports no length, ``about`` is the message from whose position the bounds were derived.
    """

    op: Operation
    least: int
    most: int
    start: int = 1
    shown: Sequence[Hashable] = ()
    about: Hashable = None


class Range(NamedTuple):
    """An inclusive range of log lengths."""

    least: int
    most: int


class Predicate(NamedTuple):
    """The fact that an operation saw a log length in one of several sorted, disjoint ranges; ``words`` is its text."""

    op: Operation
    words: str
    ranges: tuple[Range, ...]


class Presence(NamedTuple):
    """Claims that the log did or did not contain a message when an operation took effect."""

    op: Operation
    message: Hashable
    holds: bool

    def observation(self, position: int) -> Observation:
        """Return the bounds on the log's length that this lookup implies, given the position of its message."""
        least, most = (position, NO_BOUND) if self.holds else (0, position - 1)
        return Observation(self.op, least, most, about=self.message)


class Flaw(NamedTuple):
    """An operation whose reply is impossible in every state of the log, and the reason (``words``)."""

    op: Operation
    words: str


@dataclass(slots=True)
class Claims:
    """Everything that the replies prove about one log. ``appends`` and ``observations`` are in call order.

    ``conditional`` has each append of unknown outcome that fits only one position, with that position. These appends
    are also in ``appends``, without a position.
    """

    appends: list[Append] = field(default_factory=list)
    observations: list[Observation] = field(default_factory=list)
    predicates: list[Predicate] = field(default_factory=list)
    presences: list[Presence] = field(default_factory=list)
    flaws: list[Flaw] = field(default_factory=list)
    conditional: list[tuple[Append, int]] = field(default_factory=list)


def deadline(op: Operation) -> int:
    """Return the latest instant at which an operation can have happened."""
    return NO_BOUND if op.ret is None else op.ret


def key_of(message: Any) -> Hashable:
    """Return the hashable key of a message."""
    return message if type(message) in PLAIN else as_key(message)


def keys_of(messages: Sequence[Any]) -> Sequence[Hashable]:
    """Return the hashable keys of several messages; a list of plain values is returned as it is."""
    if PLAIN.issuperset(map(type, messages)):
        return messages if type(messages) is list else list(messages)
    return [key_of(message) for message in messages]
