"""The staircase of a log: its length over time, as far as the operations tell it.

Theory of operation
-------------------
A log only grows, so its history is one rising line of steps: position p is written at some instant. Operations bound
that instant from both sides (``linearizability.log.bounds``): it cannot have been written before ``earliest[p]``, and
certainly was by ``latest[p]``. Drawn over time, the log is *possibly* as long as the last p with earliest[p] <= t and
*certainly* as long as the last p with latest[p] <= t, and the true line runs between the two. If several operations
asked for the same entry, as when a client repeats a transaction, it was written for the first.

*The verdict is the checker's.* Two bounds that contradict each other would make the lines cross: the log is then
certainly longer than is possible. But the picture is less exact than the check: it ignores what a model allows beyond
lengths, and the check may have found nothing, or not have ended. So the lines cross only where the operations that the
verdict names contradict each other by themselves; everywhere else they meet.

Reads are marks at the length that they saw. A mark above or below the band cannot be true.

``Stairs`` holds this for one log. The claims about logs come from the model (``Model.logs``). If their contents
contradict each other, the first position of each message counts: the picture is about time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from linearizability.log.bounds import Bounds
from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Claims, Observation
from linearizability.log.content import shown_messages
from linearizability.report.formatting import shortened, visible

LOGS_MAX = 24
"""Logs that a page offers: those of the contradiction, and then the longest."""

POINTS_MAX = 1_000_000
"""Positions and marks on one page: beyond, no further log is added."""

TOLD_MAX = 2_000_000
"""If reads show more messages than this, only the positions in the replies of appends are used."""

BEYOND = 20
"""The most positions drawn beyond the number of appends, for claims of a greater length."""

NAME_COLUMNS = 60


@dataclass(frozen=True, slots=True)
class Look:
    """An operation that met a log of ``least`` to ``most`` entries; ``most`` None: no upper bound."""

    index: int
    least: int
    most: int | None


@dataclass(frozen=True, slots=True)
class Stairs:
    """One log. Entry p - 1 of ``earliest`` and ``latest`` is about position p; None: not bounded on that side.

    ``appends``: operation and position of those whose position is known."""

    name: str
    earliest: tuple[int | None, ...]
    latest: tuple[int | None, ...]
    looks: tuple[Look, ...]
    appends: tuple[tuple[int, int], ...]

    @property
    def length(self) -> int:
        return len(self.earliest)

    @property
    def crosses(self) -> bool:
        """Whether there is a stretch of time at which no length is possible."""
        both = zip(self.earliest, self.latest, strict=True)
        return any(early is not None and late is not None and early > late for early, late in both)

    @property
    def points(self) -> int:
        return self.length + len(self.looks)


def stairs_of(name: str, claims: Claims, core: Collection[int] | None = None) -> Stairs:
    """The staircase of one log. ``core``: indices of the operations that the verdict names: the lines cross where these
    contradict each other, and nowhere else. None: the lines cross wherever any two operations do."""
    position_of = _positions(claims)
    claimed = max([*position_of.values(), *(look.least for look in claims.observations)], default=0)
    size = min(claimed, len(claims.appends) + BEYOND)
    appends = [
        (append, position_of.get(append.message, NO_POSITION)) for append in claims.appends if append.op.index >= 0
    ]
    located = [(append, position) for append, position in appends if NO_POSITION < position <= size]
    present = [p.observation(position_of[p.message]) for p in claims.presences if p.message in position_of]
    looks = sorted([*claims.observations, *present], key=lambda look: (look.op.call, look.op.index))
    earliest, latest = _lines(size, located, looks)
    if core is not None:
        named = _lines(size, [a for a in located if a[0].op.index in core], [k for k in looks if k.op.index in core])
        earliest, latest = _crossing_only_as(named, earliest, latest)
    return Stairs(
        name=name,
        earliest=tuple(None if at == -NO_BOUND else at for at in earliest),
        latest=tuple(None if at == NO_BOUND else at for at in latest),
        looks=tuple(
            Look(look.op.index, min(look.least, size), None if look.most >= NO_BOUND else look.most)
            for look in looks
            if look.least or look.most < NO_BOUND
        ),
        appends=tuple((append.op.index, position) for append, position in located),
    )


_Lines: TypeAlias = tuple[Sequence[int], Sequence[int]]
"""For each position the earliest and the latest instant at which it can have been written; both rise."""


def _lines(size: int, appends: Sequence[tuple[Append, int]], looks: Sequence[Observation]) -> _Lines:
    """The lines for positions 1 to ``size`` that follow from these operations."""
    bounds = Bounds(size)
    called: dict[int, int] = {}
    for append, position in appends:
        called[position] = min(append.op.call, called.get(position, append.op.call))
        if append.op.ret is not None:
            bounds.already(position, append.op.ret)
    for position, call in called.items():
        bounds.not_yet(position, call)
    for look in looks:
        if look.most < size:
            bounds.not_yet(look.most + 1, look.op.call)
        if 0 < look.least <= size and look.op.ret is not None:
            bounds.already(look.least, look.op.ret)
    bounds.settle()
    return bounds.earliest[1:], bounds.latest[1:]


def _crossing_only_as(named: _Lines, earliest: Sequence[int], latest: Sequence[int]) -> _Lines:
    """The two lines, brought together where they cross and those of ``named`` do not. Both still rise, because the
    greater and the smaller of two rising lines rise."""
    possible = [min(early, max(late, own)) for early, late, own in zip(earliest, latest, named[0], strict=True)]
    certain = [max(late, min(early, own)) for early, late, own in zip(possible, latest, named[1], strict=True)]
    return possible, certain


def _positions(claims: Claims) -> dict[Hashable, int]:
    found: dict[Hashable, int] = {a.message: a.position for a in claims.appends if a.position != NO_POSITION}
    if sum(len(look.shown) for look in claims.observations) > TOLD_MAX:
        return found
    for _, position, message in shown_messages(claims):
        found.setdefault(message, position)
    return found


def chosen(logs: Mapping[str, Claims], core: Iterable[int]) -> list[Stairs]:
    """The staircases that a page shows: first of the logs with operations of the core, then of the longest.

    ``core``: the indices of the operations that the verdict names; none if it is not ``invalid``."""
    named = set(core)

    def is_of_core(claims: Claims) -> bool:
        return any(a.op.index in named for a in claims.appends) or any(k.op.index in named for k in claims.observations)

    def weight(item: tuple[str, Claims]) -> tuple[bool, int, str]:
        name, claims = item
        return (not is_of_core(claims), -len(claims.appends) - len(claims.observations), name)

    made: list[Stairs] = []
    points = 0
    for name, claims in sorted(logs.items(), key=weight)[:LOGS_MAX]:
        stairs = stairs_of(name, claims, named)
        points += stairs.points
        if not stairs.length or (made and points > POINTS_MAX):
            continue
        made.append(stairs)
    return made


def packed(
    found: Sequence[Stairs], position_of: Mapping[int, int], ticks: Callable[[int], int]
) -> list[dict[str, Any]]:
    """The staircases as the scripts read them. ``position_of`` is the position of an operation on the page, by its
    index.

    ``earliest`` and ``latest`` are differences; ``free`` positions at the beginning have no earliest instant, those
    after the end of ``latest`` no latest one. Times rise from position to position. In ``most`` -1 is no bound.
    """
    return [
        {
            "name": visible(shortened(stairs.name, NAME_COLUMNS)),
            "length": stairs.length,
            "free": sum(at is None for at in stairs.earliest),
            "earliest": _differences([ticks(at) for at in stairs.earliest if at is not None]),
            "latest": _differences([ticks(at) for at in stairs.latest if at is not None]),
            "looks": [position_of[look.index] for look in stairs.looks if look.index in position_of],
            "least": [look.least for look in stairs.looks if look.index in position_of],
            "most": [-1 if look.most is None else look.most for look in stairs.looks if look.index in position_of],
            "appends": [position_of[index] for index, _ in stairs.appends if index in position_of],
            "at": [position for index, position in stairs.appends if index in position_of],
        }
        for stairs in found
    ]


def _differences(ascending: Sequence[int]) -> list[int]:
    last, found = 0, []
    for value in ascending:
        found.append(value - last)
        last = value
    return found
