"""Tells the updates that reach a replica from those that only seem to, because reads come from replicas that differ.

An update *arrives* when a read has it, and no earlier read of its key had it through any node. A replica that catches
up gets only what its peers have shown already, so an update also arrives at a node whose reads only grow. Once a read
lacks what the last one through its node had, that node mixes replicas. What was new only to it then no longer counts,
unless so many reads had lacked it that none of those replicas can have had it.

Mixed reads still show a replica that catches up: the updates that it has received never go missing again.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from typing import NamedTuple

DEVIATIONS = 3
"""The missing updates are dwindling if chance would need this many standard deviations to explain it."""

READS_OF_ALL = 12
"""After this many reads of a key through a node, each of a few replicas behind it has very probably answered."""


class Content(NamedTuple):
    """What one read shows of a key's updates, and how many acknowledged ones it lacks."""

    amount: int = 0  # of a counter or a register, whose updates cannot be told apart
    missing: int = 0
    elements: frozenset[Hashable] = frozenset()
    missing_elements: frozenset[Hashable] = frozenset()

    @property
    def level(self) -> int:
        return self.amount + len(self.elements)

    def beyond(self, other: Content) -> int:
        """Return how many updates only this one has."""
        return max(self.amount - other.amount, 0) + len(self.elements - other.elements)

    def united(self, other: Content) -> Content:
        return Content(max(self.amount, other.amount), elements=self.elements | other.elements)


class Arrival(NamedTuple):
    at_s: float
    updates: int
    only_at: int | None  # the node, if others had shown them before
    may_be_chance: bool = False  # they may come from a replica that had not answered yet


class Arrivals:
    """Must see the reads in the order of their replies."""

    def __init__(self) -> None:
        self.recent: list[Arrival] = []
        """Those since ``forget``."""
        self._anywhere: defaultdict[Hashable, Content] = defaultdict(Content)
        self._through: defaultdict[tuple[Hashable, int], Content] = defaultdict(Content)
        self._last: defaultdict[tuple[Hashable, int], Content] = defaultdict(Content)
        self._counts: Counter[tuple[Hashable, int]] = Counter()  # of reads
        self._mixing: set[int] = set()
        self._reads: defaultdict[Hashable, list[Content]] = defaultdict(list)  # the recent ones, without elements

    def note_read(self, key: Hashable, node: int, content: Content, now_s: float, *, is_awaited: bool) -> None:
        """Only what ``is_awaited`` counts as an arrival."""
        if is_awaited and (updates := content.beyond(self._through[key, node])):
            self.recent.append(Arrival(now_s, updates, node, may_be_chance=self._counts[key, node] < READS_OF_ALL))
        if self._last[key, node].beyond(content):
            self._mixing.add(node)
        if node in self._mixing:
            self.recent = [one for one in self.recent if not (one.only_at == node and one.may_be_chance)]
        if is_awaited and (updates := content.beyond(self._anywhere[key])):
            self.recent.append(Arrival(now_s, updates, only_at=None))

        self._counts[key, node] += 1
        self._last[key, node] = content
        self._through[key, node] = self._through[key, node].united(content)
        self._anywhere[key] = self._anywhere[key].united(content)
        self._reads[key].append(content._replace(elements=frozenset()))

    def forget(self) -> None:
        """Measure from the reads so far."""
        self.recent.clear()
        self._reads.clear()

    @property
    def may_hide_replica(self) -> bool:
        """Whether reads are mixed, and too few to have shown everything that the replicas of some key already have."""
        reads: Counter[Hashable] = Counter()
        for (key, _), count in self._counts.items():
            reads[key] += count
        incomplete = {key for (key, _), last in self._last.items() if last.missing}
        return bool(self._mixing) and any(reads[key] < READS_OF_ALL for key in incomplete)

    @property
    def arrived(self) -> int:
        """The number of recent updates, counted at each node. If reads are mixed, only the first sights count."""
        first_sights = sum(arrival.updates for arrival in self.recent if arrival.only_at is None)
        at_nodes = sum(arrival.updates for arrival in self.recent if arrival.only_at is not None)
        return first_sights if self._mixing else at_nodes

    @property
    def outstanding(self) -> int:
        """The number of missing updates whose arrival would show, counted at each node."""
        return sum(
            max(last.missing - self._anywhere[key].beyond(last), 0) if node in self._mixing else last.missing
            for (key, node), last in self._last.items()
        )

    @property
    def are_gaps_closing(self) -> bool:
        """Whether mixed reads have clearly fewer gaps in their second half than in their first.

        Between replicas that stay as they are, a gap is as likely to show in only one half as in only the other.
        """
        incomplete = {key for (key, node), last in self._last.items() if last.missing and node in self._mixing}
        closed = opened = 0
        for key in incomplete:  # the reads of the others have ended at a lucky moment
            reads = self._reads[key]
            if half := len(reads) // 2:
                closed += _own_gaps(reads[:half], reads[half:])
                opened += _own_gaps(reads[half:], reads[:half])
        return closed - opened > DEVIATIONS * math.sqrt(closed + opened)


def _own_gaps(reads: Sequence[Content], others: Sequence[Content]) -> int:
    """Count the elements that none of the ``others`` lacks, and the amounts that are below all of theirs."""
    elements = {element for read in reads for element in read.missing_elements}
    elements.difference_update(*(other.missing_elements for other in others))
    lowest = min(other.amount for other in others)
    return len(elements) + sum(read.amount < lowest for read in reads)
