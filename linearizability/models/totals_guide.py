"""Guides a greedy sweep (``search.greedy``) through a counter or a bank, whose updates add to totals.

Such updates commute, and a read shows all totals. So the guide chooses the next read, the nearest to the present state
first, and then a subset of the updates whose sum is the difference. It prefers the updates that are due early.

A lost call that is used by mistake leaves an acknowledged update over, and that may show only much later. So lost calls
come last, and the latest of them first.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import accumulate, filterfalse, islice, takewhile
from operator import le, sub
from typing import Any, NamedTuple

from linearizability.history import Operation
from linearizability.models.guided_check import Projection
from linearizability.search.greedy import NEVER, Plan, Sweep, deadlines_of

RECENT_WINDOWS = 4
"""A lost call is *recent* unless more calls came after it than this multiple of those now in progress."""

OLDER_SPARES = (4, 256)
"""How many lost calls before the recent ones the further attempts to reach a read may use."""

FEW_SPARES = 8

MAX_READS = 8
MAX_SUBSETS = 16
MAX_BRANCHES = 2_000
"""The reads that the guide tries to reach from one point, the subsets for each, and the work of finding those."""

BRANCHES_PER_ATTEMPT = 32
"""The number of branches that takes about as long as following a plan."""

MAX_UPDATES = 200
"""With more updates than this before a read has returned, the most urgent one is placed by itself."""


class Change(NamedTuple):
    """An update. It adds ``amounts`` to totals, and is legal only if the total ``source`` has at least ``least``."""

    amounts: Sequence[tuple[Hashable, int]]
    source: Hashable = None
    least: float = -NEVER


class Shortage(NamedTuple):
    """A refusal, which shows that the total ``source`` was less than ``amount``."""

    source: Hashable
    amount: int


type Meaning = Change | Shortage | dict[Hashable, int] | None
"""What an operation does or shows. A dictionary is a read of all totals that are not 0, and None shows nothing."""

type Amounts = list[tuple[int, int]]
"""The numbers of some totals, with what an update adds to each."""


class _Level(NamedTuple):
    """The reads of one sum. The lost calls before them add up to at most ``room``, or a later read would be too low."""

    last_call: int
    room: float


class TotalsGuide:
    """A ``Guide`` for totals that start at 0. ``meanings`` has an entry for each operation."""

    def __init__(self, operations: Sequence[Operation], meanings: Sequence[Meaning]) -> None:
        self.deadlines = deadlines_of(operations)
        self.is_read = [not isinstance(meaning, Change) for meaning in meanings]

        numbers: dict[Hashable, int] = {None: 0}
        self._amounts: dict[int, Amounts] = {}  # by place, like the next two
        self._bounds: dict[int, tuple[int, float, float]] = {}  # a total, its least value, and one that is too great
        for place, meaning in enumerate(meanings):
            if isinstance(meaning, Change):
                self._amounts[place] = [(numbers.setdefault(name, len(numbers)), n) for name, n in meaning.amounts]
                self._bounds[place] = numbers.setdefault(meaning.source, len(numbers)), meaning.least, NEVER
            elif isinstance(meaning, Shortage):
                self._bounds[place] = numbers.setdefault(meaning.source, len(numbers)), -NEVER, meaning.amount
            elif meaning is None:
                self._bounds[place] = 0, -NEVER, NEVER
        self._readings = {
            place: [meaning.get(name, 0) for name in numbers]
            for place, meaning in enumerate(meanings)
            if isinstance(meaning, dict) and self.deadlines[place] != NEVER
        }
        self._totals = [0] * len(numbers)
        self._spares = [place for place in self._amounts if self.deadlines[place] == NEVER]

        # If the totals only grow, the reads have one order, and no update comes between two with the same reply.
        self._only_grows = all(amount > 0 for amounts in self._amounts.values() for _, amount in amounts)
        self._sizes = {place: sum(amount for _, amount in amounts) for place, amounts in self._amounts.items()}
        self._spent = 0  # the sum of the lost calls that are placed
        self._levels = self._find_levels(operations) if self._only_grows else {}

    def _find_levels(self, operations: Sequence[Operation]) -> dict[int, _Level]:
        """Return the level of each sum that was read, if the totals only grow."""
        updates = sorted(self._amounts, key=self.deadlines.__getitem__)
        ends = [self.deadlines[place] for place in updates]
        acknowledged = [0, *accumulate(map(self._sizes.__getitem__, updates))]
        last_calls = {sum(reading): operations[place].call for place, reading in self._readings.items()}

        levels = {}
        room = NEVER
        for total, last_call in sorted(last_calls.items(), reverse=True):
            room = min(room, total - acknowledged[bisect_left(ends, last_call)])
            levels[total] = _Level(last_call, room)
        return levels

    # --- the state -------------------------------------------------------------------------------------------------

    def is_legal(self, place: int) -> bool:
        if place in self._readings:
            return self._readings[place] == self._totals
        total, least, too_great = self._bounds[place]
        return least <= self._totals[total] < too_great

    def apply(self, place: int) -> None:
        for total, amount in self._amounts[place]:
            self._totals[total] += amount
        if self.deadlines[place] == NEVER:
            self._spent += self._sizes[place]

    def undo(self, place: int) -> None:
        for total, amount in self._amounts[place]:
            self._totals[total] -= amount
        if self.deadlines[place] == NEVER:
            self._spent -= self._sizes[place]

    def fingerprint(self) -> None:
        """Return None: the order of the updates makes no difference."""

    # --- the strategy ----------------------------------------------------------------------------------------------

    def plans(self, sweep: Sweep[Any]) -> Iterator[Plan]:
        reads, updates = self._candidates(sweep)
        tiers = self._tiers(sweep, reads, updates) if reads and len(updates) <= MAX_UPDATES else None
        yield from next(tiers) if tiers else ()
        if tiers is None or self._may_lack_funds(sweep, updates):
            yield from ([place] for place in sweep.by_deadline(sweep.updates) if self.is_legal(place))

        for tier in tiers or ():
            yield []
            yield from tier
        if not (tiers and self._only_grows):
            yield []
            yield from ([place] for place in sweep.spares(self._spares, sweep.horizon) if self.is_legal(place))

    def _may_lack_funds(self, sweep: Sweep[Any], updates: list[int]) -> bool:
        """Return whether a transfer is refused, or could be. The order between two reads then matters."""
        lowest = self._totals[:]
        for place in updates:
            for total, amount in self._amounts[place]:
                lowest[total] += min(amount, 0)
        needs_funds = (self._bounds[place] for place in updates)
        if any(lowest[total] < least for total, least, _ in needs_funds):
            return True
        return any(place not in self._readings for place in sweep.reads)

    def _candidates(self, sweep: Sweep[Any]) -> tuple[list[int], list[int]]:
        """Return the reads and the updates that were called before any read returns; none while no read is open."""
        reads = [place for place in sweep.reads if place in self._readings]
        if not reads:
            return [], []
        updates = sweep.updates[:]
        limit = min(map(self.deadlines.__getitem__, reads))
        for place in sweep.upcoming():
            if sweep.calls[place] > limit or len(updates) > MAX_UPDATES:
                break
            if place in self._readings:
                reads.append(place)
                limit = min(limit, self.deadlines[place])
            elif not self.is_read[place]:
                updates.append(place)
        return reads, updates

    def _tiers(self, sweep: Sweep[Any], reads: list[int], updates: list[int]) -> Iterator[Iterator[Plan]]:
        """Yield groups of the subsets that reach one of the nearest reads. Each group uses further lost calls."""
        nearest = sorted(reads, key=self._distance)[: 1 if self._only_grows else MAX_READS]
        updates = sweep.by_deadline(updates)
        tried: list[int] | None = None
        for spares in self._spare_choices(sweep, reads, updates, self._level(sweep, nearest[0]).room):
            subsets = _interleaved([self._subsets(sweep, read, updates, spares) for read in nearest])
            if tried is None:
                yield subsets
            elif spares != tried:
                yield filterfalse(set(spares[len(tried) :]).isdisjoint, subsets)
            tried = spares

    def _spare_choices(
        self, sweep: Sweep[Any], reads: list[int], updates: list[int], room: float
    ) -> Iterator[list[int]]:
        """Yield ever longer lists of lost calls. In a counter, other updates can nearly always stand in for one."""
        if self._only_grows or not self._spares:
            yield []
        if self._spent >= room:
            return

        limit = min(map(self.deadlines.__getitem__, reads))
        first_recent = min(reads + updates) - RECENT_WINDOWS * len(reads + updates)

        def fitting(places: Iterable[int]) -> Iterator[int]:
            return (place for place in places if self._spent + self._sizes[place] <= room)

        recent = list(fitting(takewhile(first_recent.__le__, sweep.spares(self._spares, limit))))
        yield recent
        for count in OLDER_SPARES:
            yield list(islice(fitting(sweep.spares(self._spares, limit)), len(recent) + count))

    def _distance(self, read: int) -> int:
        return sum(map(abs, map(sub, self._readings[read], self._totals)))

    def _subsets(self, sweep: Sweep[Any], read: int, updates: list[int], spares: list[int]) -> Iterator[Plan]:
        """Yield subsets of the ``updates``, which are in the order of their deadlines, and the ``spares``, that lead to
        a read's reply. Of many lost calls, only those are tried that bring each of their totals closer to it."""
        reading = self._readings[read]
        missing = list(map(sub, reading, self._totals))
        if len(spares) > FEW_SPARES:
            helpful = [place for place in spares if all(n * missing[total] > 0 for total, n in self._amounts[place])]
            spares = list(dict.fromkeys(spares[:FEW_SPARES] + helpful))
        candidates = updates + spares
        search = _SubsetSearch(sweep, candidates, [self._amounts[place] for place in candidates])
        last_call, room = self._level(sweep, read)
        for subset in search.subsets(missing, last_call):
            if self._spent + sum(self._sizes[place] for place in subset if place in spares) <= room:
                yield subset

    def _level(self, sweep: Sweep[Any], read: int) -> _Level:
        return self._levels[sum(self._readings[read])] if self._only_grows else _Level(sweep.calls[read], NEVER)

    def projections(self, sweep: Sweep[Any]) -> Iterable[Projection]:
        return ()


def _interleaved(searches: list[Iterator[Plan]]) -> Iterator[Plan]:
    """Yield the first subset of each search, then the second, and so on."""
    for _ in range(MAX_SUBSETS):
        for search in searches[:]:
            if subset := next(search, None):
                yield subset
            else:
                searches.remove(search)


class _SubsetSearch:
    """Solves a subset-sum problem by branch and bound. No update that is left out may precede one that is chosen."""

    def __init__(self, sweep: Sweep[Any], updates: list[int], amounts: list[Amounts]) -> None:
        self._count_attempts = sweep.count_attempts
        self._calls = sweep.calls
        self._deadlines = sweep.deadlines
        self._updates = updates
        self._amounts = amounts
        self._branches = MAX_BRANCHES
        self._chosen: list[int] = []
        self._missing: list[int] = []
        self._ranges: list[list[tuple[int, int, int, int]]] = []  # see ``subsets``

    def subsets(self, missing: list[int], last_call: float) -> Iterator[Plan]:
        """Return the subsets whose sums are ``missing``, and that have all updates due before ``last_call``."""
        # For each update and each total that it changes: its amount, and the range of what the later ones can add.
        self._count_attempts(len(self._amounts) // BRANCHES_PER_ATTEMPT)
        lows = [0] * len(missing)
        highs = [0] * len(missing)
        for amounts in reversed(self._amounts):
            self._ranges.append([(total, amount, lows[total], highs[total]) for total, amount in amounts])
            for total, amount in amounts:
                (highs if amount > 0 else lows)[total] += amount
        self._ranges.reverse()
        self._missing = missing

        is_in_reach = all(map(le, lows, missing)) and all(map(le, missing, highs))
        return self._completions(0, last_call, NEVER, []) if is_in_reach else iter(())

    def _completions(self, start: int, last_call: float, cutoff: float, omitted: list[Amounts]) -> Iterator[Plan]:
        """Choose among the updates from ``start`` on that were called by ``cutoff`` and equal none of ``omitted``."""
        missing = self._missing
        updates = self._updates
        deadlines = self._deadlines
        if not any(missing) and (start == len(updates) or deadlines[updates[start]] >= last_call):
            yield self._chosen[:]
            return

        for position in range(start, len(updates)):
            self._branches -= 1
            if not self._branches % BRANCHES_PER_ATTEMPT:
                self._count_attempts(1)
            if self._branches < 0:
                return
            place = updates[position]
            amounts = self._amounts[position]
            ranges = self._ranges[position]
            fits = all(low <= missing[total] - amount <= high for total, amount, low, high in ranges)
            if fits and self._calls[place] <= cutoff and amounts not in omitted:
                self._chosen.append(place)
                for total, amount in amounts:
                    missing[total] -= amount
                yield from self._completions(position + 1, max(last_call, self._calls[place]), cutoff, omitted)
                for total, amount in amounts:
                    missing[total] += amount
                self._chosen.pop()
                omitted = [*omitted, amounts]

            if deadlines[place] < last_call or not all(low <= missing[total] <= high for total, _, low, high in ranges):
                return
            cutoff = min(cutoff, deadlines[place])
