"""Ranks: statements that are true at some lengths of a log and not at others.

Theory of operation
-------------------
Once every position has its message, every statement about the log is a function of its length: "u is a member" is true
between a join and the next leave, "the length is not k" everywhere but at k. Such a predicate is a union of ranges of
lengths.

The instant of an operation lies in its interval, so the lengths that it can have met are a window as well: length n
is possible exactly if ``earliest[n] <= ret`` and ``call <= latest[n + 1]``. Ranges outside of the window are dropped.
If no range is left, the predicate is violated; if one is left, the operation is a look like any other, and may narrow
the windows of others: so this is repeated until nothing changes. If several are left, they are tried one after the
other in their order, each with all its consequences. At worst, every refusal that does not name its length doubles the
effort, so the trials are counted, and beyond ``MAX_TRIALS`` the general search takes over.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from linearizability.log.bounds import Bounds
from linearizability.log.claims import NO_BOUND, Look, Predicate, Range

MAX_TRIALS = 64
"""Each trial takes time in proportion to the history; if these do not decide, more hardly would."""


class Change(NamedTuple):
    """From length ``length`` on the predicate ``holds``, until the next change."""

    length: int
    holds: bool


def ranges_where(changes: Iterable[Change], wanted: bool) -> tuple[Range, ...]:
    """The lengths at which a predicate has the value ``wanted``. It is false for the empty log; ``changes`` ascend."""
    ranges: list[Range] = []
    since, now = 0, False
    for length, holds in changes:
        if holds != now:
            if now == wanted and length > since:
                ranges.append(Range(since, length - 1))
            since, now = length, holds
    if now == wanted:
        ranges.append(Range(since, NO_BOUND))
    return tuple(ranges)


class Doubt(NamedTuple):
    """A predicate, and its remaining ranges."""

    predicate: Predicate
    ranges: tuple[Range, ...]


def possible(doubt: Doubt, bounds: Bounds) -> tuple[Range, ...]:
    """The ranges of a predicate that are possible according to the bounds on time."""
    op = doubt.predicate.op
    assert op.ret is not None
    highest = bisect_right(bounds.earliest, op.ret) - 1  # the greatest length that may have been reached by the return
    lowest = bisect_left(bounds.latest, op.call, lo=1) - 1  # the least length that may still have been met at the call
    if highest == bounds.size:
        highest = NO_BOUND  # there may be more entries than the bounds cover
    return tuple(r for r in doubt.ranges if r.least <= highest and r.most >= lowest)


def as_look(doubt: Doubt, chosen: Range) -> Look:
    """The predicate as a look, if the length lay in the range ``chosen``."""
    return Look(doubt.predicate.op, chosen.least, chosen.most)


class Narrowed(NamedTuple):
    """The result of all forced choices: ``looks`` for the decided predicates, ``doubts`` for the others, with their
    remaining ranges. ``violated``: a predicate without a remaining range. ``beyond``: one that may hold at lengths
    beyond those claimed; to choose them is to claim that the log grew longer.
    """

    looks: list[Look]
    doubts: list[Doubt]
    violated: Predicate | None = None
    beyond: Doubt | None = None


def narrow(doubts: Sequence[Doubt], bounds: Bounds, length: int) -> Narrowed:
    """Decide every doubt with one remaining range, and add its bounds, until nothing changes.

    ``bounds`` are settled, and are settled again afterwards unless a predicate is violated. ``length`` is the length
    claimed.
    """
    looks: list[Look] = []
    left = list(doubts)
    while True:
        still: list[Doubt] = []
        before = len(looks)
        for doubt in left:
            ranges = possible(doubt, bounds)
            if not ranges:
                return Narrowed(looks, left, violated=doubt.predicate)
            if ranges[-1].least > length:
                return Narrowed(looks, left, beyond=Doubt(doubt.predicate, ranges))
            if len(ranges) == 1:
                looks.append(as_look(doubt, ranges[0]))
            else:
                still.append(Doubt(doubt.predicate, ranges))
        for look in looks[before:]:
            tell(look, bounds)
        if len(looks) > before and not bounds.settle():
            return Narrowed(looks, left, violated=looks_at_odds(left, still))
        left = still
        if len(looks) == before:
            return Narrowed(looks, left)


def looks_at_odds(before: Sequence[Doubt], after: Sequence[Doubt]) -> Predicate:
    """One of the predicates that were decided between ``before`` and ``after``, which together cannot be true."""
    undecided = {doubt.predicate.op.index for doubt in after}
    return next(doubt.predicate for doubt in before if doubt.predicate.op.index not in undecided)


def tell(look: Look, bounds: Bounds) -> None:
    """Add the bounds of one look."""
    bounds.not_yet(look.most + 1, look.op.call)
    if look.least and look.op.ret is not None:
        bounds.already(look.least, look.op.ret)
