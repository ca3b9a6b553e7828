"""Claims: the statements that the replies of operations make about a log.

Theory of operation
-------------------
If a log only grows, the state that an operation met is a prefix of every later one, so it is given by its *length*. The
reply of every operation comes down to five kinds of claim. A model that translates the operations of its system into
claims can use this check:

* ``Append``: a message was put at the end of the log, at a position that the reply names, or does not name.
* ``Look``: at its instant the log had between ``least`` and ``most`` entries, and the messages ``shown`` from position
  ``start`` on. A look changes nothing.
* ``Predicate``: at its instant the length lay in one of several ranges. A refused conditional append says "the length
  was not k"; the reply that a user is a member says "the length was one at which the user was a member".
* ``Presence``: at its instant a message was in the log, or was not. Once its position is known, this is a look.
* ``Flaw``: the reply is one that its request can never have.

Positions count from 1, so the entry at position p is there exactly if the length is at least p. Messages must be
unique; otherwise this check does not apply. They are given as keys: hashable stand-ins that are equal only if the
messages are the same (``key_of``), as ``values`` defines it.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from linearizability.history import Operation
from linearizability.values import as_key

NO_BOUND: Final = 1 << 100
"""The length that no log has, and the instant that no clock shows: "any length", "at any later time"."""

NOT_TOLD: Final = 0
"""The position of an append whose reply does not name it."""

PLAIN = frozenset({str, int})
"""Types whose values are their own keys: no value of another type has such a key."""


class Append(NamedTuple):
    """``op`` put ``message`` at ``position``. It certainly did if its outcome is ok; if unknown, it may have, or may do
    so later."""

    op: Operation
    message: Hashable
    position: int = NOT_TOLD


class Look(NamedTuple):
    """``op`` met a log of ``least`` to ``most`` entries, and ``shown`` from position ``start`` on.

    ``about``: the message whose position gives the lengths, if the reply does not name them.
    """

    op: Operation
    least: int
    most: int
    start: int = 1
    shown: Sequence[Hashable] = ()
    about: Hashable = None


class Range(NamedTuple):
    """The lengths from ``least`` to ``most``, both included."""

    least: int
    most: int


class Predicate(NamedTuple):
    """``op`` met a log whose length lies in one of these ranges, which are in order and apart; ``words`` says so."""

    op: Operation
    words: str
    ranges: tuple[Range, ...]


class Presence(NamedTuple):
    """``op`` met a log that had ``message`` in it, or (``holds`` False) had not."""

    op: Operation
    message: Hashable
    holds: bool

    def look(self, position: int) -> Look:
        """The same claim as a look, once the message is known to be at ``position``."""
        least, most = (position, NO_BOUND) if self.holds else (0, position - 1)
        return Look(self.op, least, most, about=self.message)


class Flaw(NamedTuple):
    """``op`` got a reply that no log gives, whatever its state."""

    op: Operation
    words: str


@dataclass(slots=True)
class Claims:
    """All claims of the operations on one log. ``appends`` and ``looks`` are in the order of the calls.

    ``conditional``: the appends of unknown outcome that can only be at one position, and that position; each is also
    among the ``appends``, without that position."""

    appends: list[Append] = field(default_factory=list)
    looks: list[Look] = field(default_factory=list)
    predicates: list[Predicate] = field(default_factory=list)
    presences: list[Presence] = field(default_factory=list)
    flaws: list[Flaw] = field(default_factory=list)
    conditional: list[tuple[Append, int]] = field(default_factory=list)


def key_of(message: Any) -> Hashable:
    """The key of a message."""
    return message if type(message) in PLAIN else as_key(message)


def keys_of(messages: Sequence[Any]) -> Sequence[Hashable]:
    """The keys of several messages; the sequence itself if they are their own keys."""
    if PLAIN.issuperset(map(type, messages)):
        return messages if type(messages) is list else list(messages)
    return [key_of(message) for message in messages]
