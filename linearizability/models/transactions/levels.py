"""Defines the isolation levels, the anomalies, and which level forbids which.

A level has a strength and a form. The form says which order of transactions it must respect besides their data
dependencies: none, that of each client (strong session), or also real time (strong). At every strength, the
commits keep that order. From read atomic on, a transaction also sees the earlier ones of its client. From snapshot
isolation on, it sees all that precede it in that order.

At read uncommitted and read committed, the forms mean what they do in Elle: they forbid G0 and G1c cycles with process
or real-time edges. Elle has no forms of the two atomic levels. Strong session read atomic is what the literature with
sessions calls read atomic.
"""

from collections.abc import Collection
from typing import Literal, NamedTuple, TypeAlias

READ_UNCOMMITTED, READ_COMMITTED, MONOTONIC_ATOMIC_VIEW, READ_ATOMIC, SNAPSHOT_ISOLATION, SERIALIZABLE = range(6)
PLAIN, SESSION, STRONG = range(3)

# The kinds of edge.
WW = "ww"
WR = "wr"
RW = "rw"
PROCESS = "process"
REALTIME = "realtime"

# Overwrites that follow from atomic visibility: a reader saw one writer, but read a key of that writer from another.
# Each kind is named for the anomaly of its cycles. In the first, the reader saw the writer before it read the key.
OTV = "OTV"
FRACTURED_READ = "fractured-read"

# The same, but the reader must see the writer because that came earlier in its session. The plain form has none.
MISSED_OWN_WRITE = "missed-own-write"

LOST_WRITE = "lost-write"
"""A read that is marked as final lacks an acknowledged write. Only the other reads may be stale."""

VISIBILITY_EDGES = (MISSED_OWN_WRITE, FRACTURED_READ, OTV)
"""A cycle is named for the first of these kinds that it has."""

ADDED_EDGES = ((WW, WR, RW, OTV, FRACTURED_READ), (PROCESS, MISSED_OWN_WRITE), (REALTIME,))
"""By form: the kinds of edge that it adds to the form before it."""

SUFFIXES = ("", "-process", "-realtime")
"""By form: the suffix of a cycle that needs its edges."""

FORBIDDEN_FROM = {
    "G0": READ_UNCOMMITTED,
    "garbage-read": READ_UNCOMMITTED,
    "duplicate-element": READ_UNCOMMITTED,
    "incompatible-order": READ_UNCOMMITTED,
    "internal-inconsistency": READ_UNCOMMITTED,
    "future-read": READ_UNCOMMITTED,
    "reordered-append": READ_UNCOMMITTED,
    LOST_WRITE: READ_UNCOMMITTED,
    "G1c": READ_COMMITTED,
    "G1a": READ_COMMITTED,
    "G1b": READ_COMMITTED,
    "G-single": SNAPSHOT_ISOLATION,
    "G-nonadjacent": SNAPSHOT_ISOLATION,
    "lost-update": SNAPSHOT_ISOLATION,
    OTV: MONOTONIC_ATOMIC_VIEW,
    FRACTURED_READ: READ_ATOMIC,
    "non-repeatable-read": READ_ATOMIC,
    MISSED_OWN_WRITE: READ_ATOMIC,
    "G2-item": SERIALIZABLE,
}
"""The lowest strength that forbids each anomaly. Anomalies are reported in this order."""


class Level(NamedTuple):
    """An isolation level. ``name`` is its value of ``--level``, and ``noun`` names it in sentences."""

    name: str
    noun: str
    strength: int
    form: int

    def implies(self, other: Level) -> bool:
        """Return whether this level forbids everything that ``other`` forbids."""
        return self.strength >= other.strength and self.form >= other.form


_BASES = (
    ("read-uncommitted", "read uncommitted", READ_UNCOMMITTED),
    ("read-committed", "read committed", READ_COMMITTED),
    ("monotonic-atomic-view", "monotonic atomic view", MONOTONIC_ATOMIC_VIEW),
    ("read-atomic", "read atomic", READ_ATOMIC),
    ("snapshot-isolation", "snapshot isolation", SNAPSHOT_ISOLATION),
    ("repeatable-read", "repeatable read", SERIALIZABLE),  # they differ only in reads by predicate
    ("serializable", "serializability", SERIALIZABLE),
)

DEFAULT_LEVEL = "strict-serializable"

LEVELS = {
    prefix + name: Level(prefix + name, prefix.replace("-", " ") + noun, strength, form)
    for form, prefix in enumerate(("", "strong-session-", "strong-"))
    for name, noun, strength in _BASES
} | {DEFAULT_LEVEL: Level(DEFAULT_LEVEL, "strict serializability", SERIALIZABLE, STRONG)}

SEQUENTIAL = Level("sequential", "sequential consistency", SERIALIZABLE, SESSION)
"""The level of single reads and writes, each of which is checked as a transaction."""

CALL_PREFIX = "#"
"""At that level, an explanation names an operation as the timeline does: ``#2``, and not ``T2``."""

LevelName: TypeAlias = Literal[
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "read-atomic",
    "snapshot-isolation",
    "repeatable-read",
    "serializable",
    "strong-session-read-uncommitted",
    "strong-session-read-committed",
    "strong-session-monotonic-atomic-view",
    "strong-session-read-atomic",
    "strong-session-snapshot-isolation",
    "strong-session-repeatable-read",
    "strong-session-serializable",
    "strong-read-uncommitted",
    "strong-read-committed",
    "strong-monotonic-atomic-view",
    "strong-read-atomic",
    "strong-snapshot-isolation",
    "strong-repeatable-read",
    "strong-serializable",
    "strict-serializable",
    "sequential",
]
"""The keys of ``LEVELS`` and the name of ``SEQUENTIAL``, for type checkers."""

KNOWN_LEVELS = (
    f"{', '.join(name for name, _, _ in _BASES)}, each also as strong-session-LEVEL and strong-LEVEL; {DEFAULT_LEVEL}"
)

_CANONICAL = {(level.strength, level.form): level for level in LEVELS.values()}  # of two synonyms, the later one


def level_of(strength: int, form: int) -> Level:
    return _CANONICAL[strength, form]


def allows_stale_reads(level: Level) -> bool:
    """Return whether a read may lack a write that was acknowledged before it began."""
    return not level.implies(level_of(SNAPSHOT_ISOLATION, STRONG))


def searched_levels(level: Level) -> list[Level]:
    """Return the levels from snapshot isolation up to ``level``. None implies a later one."""
    strengths = range(SNAPSHOT_ISOLATION, level.strength + 1)
    return [level_of(strength, form) for form in range(level.form + 1) for strength in strengths]


class Anomaly(NamedTuple):
    """A class of anomaly: a key of ``FORBIDDEN_FROM``, and the form whose edges it needs.

    ``min_strength`` is set if weaker levels can explain the history without this anomaly.
    """

    base: str
    form: int = PLAIN
    min_strength: int = READ_UNCOMMITTED

    @property
    def name(self) -> str:
        return self.base if self.form == weakest_form(self.base).form else self.base + SUFFIXES[self.form]

    @property
    def level(self) -> Level:
        """Return the weakest level that forbids this anomaly."""
        return level_of(max(FORBIDDEN_FROM[self.base], self.min_strength), self.form)

    def rank(self) -> tuple[int, int]:
        """Return a sort key that puts the anomalies of weaker levels first."""
        return self.form, list(FORBIDDEN_FROM).index(self.base)


def weakest_form(base: str) -> Anomaly:
    """Return the class of an anomaly that is evident without any process or real-time edge."""
    return Anomaly(base, SESSION if base == MISSED_OWN_WRITE else PLAIN)


def weakest_violated(anomalies: Collection[Anomaly]) -> list[Level]:
    """Return the violated levels that imply no other violated level. Levels are only partially ordered."""
    levels = dict.fromkeys(anomaly.level for anomaly in sorted(anomalies, key=Anomaly.rank))

    def implies_another(level: Level) -> bool:
        return any(level.implies(other) for other in levels if other != level)

    return [level for level in levels if not implies_another(level)]


def transaction_name(prefix: str, index: int) -> str:
    """Return a name such as ``T12``. The transaction that writes the initial values has a negative index."""
    return "Tinit" if index < 0 else f"{prefix}{index}"
