"""Joins pieces of logs into one log, by Raft's log matching property. Has no I/O.

Entries with the same index and term are equal and have equal predecessors, on whichever node they are stored. So a log
can be followed back from any entry, through the pieces of several damaged logs.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from telegraft.impl.raft.messages import Base, Entry


class Position(NamedTuple):
    """The last entry of a log or a state. The greater position is the more up-to-date (paper 5.4.1)."""

    term: int = 0
    log_index: int = 0

    @classmethod
    def of(cls, last: Base | Entry) -> Position:
        return cls(last.term, last.index)


class Span(NamedTuple):
    """Consecutive entries of one term."""

    term: int
    first: int
    last: int
    previous_term: int | None  # of the entry before ``first``, if that is known
    read: Callable[[int, int], Iterable[Entry]]  # from one index to another, inclusive

    @property
    def end(self) -> Position:
        return Position(self.term, self.last)


def spans_of(
    term_starts: Mapping[int, int], last: int, previous_term: int | None, read: Callable[[int, int], Iterable[Entry]]
) -> Iterator[Span]:
    """Split consecutive entries that end at ``last`` by term. ``term_starts`` has each term's first index, in order."""
    bounds = pairwise([*term_starts.values(), last + 1])
    for term, (first, end) in zip(term_starts, bounds, strict=True):
        yield Span(term, first, end - 1, previous_term, read)
        previous_term = term


def longest_log(start: Position, spans: Sequence[Span], *, is_strict: bool) -> list[Span]:
    """Return the most up-to-date log that continues the committed entry ``start``, as consecutive spans.

    Unless ``is_strict``, an entry whose predecessor is lost may follow ``start`` directly. That is right if the entry
    is committed, and otherwise adds only writes that were never acknowledged.
    """
    by_term: dict[int, list[Span]] = defaultdict(list)
    for span in sorted(spans, key=lambda span: span.first):
        by_term[span.term].append(span)
    links = {(span.term, span.first): span.previous_term for span in spans if span.previous_term is not None}
    visited: set[Position] = set()  # by attempts that have failed

    def follow_back(position: Position) -> list[Span]:
        path = []
        while position not in visited:
            visited.add(position)
            span = next((one for one in by_term[position.term] if one.first <= position.log_index <= one.last), None)
            if span is None:
                break
            first = max(span.first, start.log_index + 1)
            path.append(span._replace(first=first, last=position.log_index))

            # If the predecessor is unknown, only an entry of the same term is certain to be it.
            previous_term = links.get((span.term, first)) if first == span.first else span.term
            position = Position(span.term if previous_term is None else previous_term, first - 1)
            if position.log_index == start.log_index:
                is_presumed = previous_term is None and not is_strict and span.term > start.term
                return path[::-1] if position == start or first == 1 or is_presumed else []
        return []

    ends = sorted((span.end for span in spans if span.last > start.log_index), reverse=True)
    return next(filter(None, map(follow_back, ends)), [])
