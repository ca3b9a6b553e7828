"""Reduces a log whose positions have gaps to a dense log.

Many systems number messages by their index in a log that also holds other entries, so a gap alone proves nothing. But a
read of a *window* must show every message in it. Omitting a known message before a shown one is a ``Gap``.

The *points* are all known message positions and all indexes that replies report, and the *rank* of a point is its
number in ascending order. Every claim about positions is one about ranks: "the log had reached index n" means that
exactly the points up to n were passed, and an unlimited read that ends at e means that e was passed and the next known
message was not. A point without a message becomes a placeholder append that may happen at any time. The result is a
dense log without holes, which ``solver`` decides.

An append of unknown outcome that no reply shows is dropped. An acknowledged append without a known position is left to
the general search.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Mapping, Sequence
from itertools import chain, pairwise
from typing import NamedTuple

from linearizability.history import Operation, Outcome
from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Claims, Flaw, Observation
from linearizability.log.content_conflicts import ContentConflict, SparseBinding, appends_by_message

PLACEHOLDER = -NO_BOUND
"""The operation index of placeholder appends."""


class Window(NamedTuple):
    """A read of up to ``limit`` messages from ``start``, with the (position, message) pairs and index it returned."""

    op: Operation
    start: int
    limit: int
    shown: Sequence[tuple[int, Hashable]]
    as_of: int | None = None


class Gap(NamedTuple):
    """A violation: the read ``window`` omits the message that is known to be at ``position``."""

    window: Window
    position: int
    message: Hashable


def by_rank(appends: Sequence[Append], windows: Sequence[Window]) -> Claims | ContentConflict | Gap | Flaw | None:
    """Return the log's ``Claims`` with positions renumbered consecutively, or a violation found on the way.

    Both arguments must be in call order. Return None if messages are not unique or an acknowledged append has no known
    position.
    """
    by_message = appends_by_message(appends)
    if by_message is None:
        return None

    binding = SparseBinding(by_message)
    conflict = _bind_positions(binding, appends, windows)
    if conflict is not None:
        return conflict

    known = sorted(binding.position_of.values())
    points = sorted({*known, *(w.as_of for w in windows if w.as_of)})
    rank_of = {point: rank for rank, point in enumerate(points, 1)}
    claims = Claims()
    for append in appends:
        at = binding.position_of.get(append.message)
        if at is not None:
            claims.appends.append(append._replace(position=rank_of[at]))
        elif append.op.outcome is Outcome.OK:
            return None

    message_at = {position: message for message, position in binding.position_of.items()}
    claims.appends += [_placeholder(point, rank) for point, rank in rank_of.items() if point not in message_at]
    for window in windows:
        observation = _observation(window, known, rank_of, message_at)
        if not isinstance(observation, Observation):
            return observation
        claims.observations.append(observation)
    return claims


def _bind_positions(
    binding: SparseBinding, appends: Sequence[Append], windows: Sequence[Window]
) -> ContentConflict | None:
    """Add every position that a reply shows to ``binding``. Return the first conflict, if any."""
    located = (append for append in appends if append.position != NO_POSITION)
    read = ((window.op, position, message) for window in windows for position, message in window.shown)
    for op, position, message in chain(((a.op, a.position, a.message) for a in located), read):
        if (fault := binding.add(op, position, message)) is not None:
            return fault
    return None


def _placeholder(point: int, rank: int) -> Append:
    """Return a stand-in append, which may happen at any time, for a reported index that has no message."""
    op = Operation(PLACEHOLDER, PLACEHOLDER, -NO_BOUND, None, None, outcome=Outcome.UNKNOWN)
    return Append(op, ("no message", point), rank)


def _window_flaw(window: Window, positions: Sequence[int]) -> Flaw | None:
    """Return why no log can answer this read with these positions, or None."""
    op, start, limit, _, as_of = window
    if any(b <= a for a, b in pairwise(positions)):
        return Flaw(op, "positions are not ascending")
    if positions and positions[0] < start:
        return Flaw(op, f"position {positions[0]} was shown but the read started at {start}")
    if len(positions) > limit:
        return Flaw(op, f"{len(positions)} messages were shown but the limit was {limit}")
    if as_of is not None and positions and positions[-1] > as_of:
        return Flaw(op, f"position {positions[-1]} was shown as of {as_of}")
    return None


def _observation(
    window: Window, known: Sequence[int], rank_of: Mapping[int, int], message_at: Mapping[int, Hashable]
) -> Observation | Gap | Flaw:
    """Return the bounds that a read puts on the log's length after gaps are removed, or the violation that it shows."""
    op, start, limit, shown, as_of = window
    positions = [position for position, _ in shown]
    flaw = _window_flaw(window, positions)
    if flaw is not None:
        return flaw

    is_full = len(shown) == limit
    end = positions[-1] if positions else start - 1
    if as_of is not None and not is_full:
        end = max(end, as_of)
    covered = known[bisect_left(known, start) : bisect_right(known, end)]
    if covered != positions and limit:
        missing = min(set(covered).difference(positions))
        return Gap(window, missing, message_at[missing])

    if as_of is not None:
        rank = rank_of.get(as_of, 0)
        return Observation(op, rank, rank)
    least = rank_of[positions[-1]] if positions else 0
    following = bisect_right(known, end)
    if is_full or following == len(known):
        return Observation(op, least, NO_BOUND)
    return Observation(op, least, rank_of[known[following]] - 1, about=message_at[known[following]])
