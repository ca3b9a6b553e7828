"""Guides a greedy sweep (``search.greedy``) through a set whose elements are tied together by reads of all of them.

Each element alone is an easy problem, if a read counts as a lookup of it. Where an addition and a removal overlap, the
guide solves that problem first, and then keeps to the order of the updates that it has found. What remains is to give
each read one instant for all elements. So no update goes before an open read that needs the element as it is, and
the read that is nearest to the present state goes first.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate, islice, pairwise
from typing import Any

from linearizability.history import UNKNOWN, Operation, rewrite
from linearizability.limits import Exhausted, limits_of
from linearizability.model import Model
from linearizability.models.guided_check import Projection
from linearizability.models.intervals import end
from linearizability.models.reply_modes import CHANGED, Reply, WithReplies
from linearizability.models.set import NO_OP_UPDATES
from linearizability.models.set.wrong_elements import Repeated
from linearizability.search.greedy import NEVER, Plan, Sweep, deadlines_of
from linearizability.search.guided_search import GuidedSearch
from linearizability.search.just_in_time import UNLIMITED_MOVES
from linearizability.values import literal, sorted_for_display
from linearizability.verdict import Verdict

UPDATES = ("add", "remove")

IN_READ = "in read"
"""The name of a read that is rewritten to a lookup of one element."""

CONFIGURATIONS_PER_OPERATION = 50
"""The limit of the search for the order of one element's updates."""

MAX_NEAR_READS = 64
"""The reads before an update's return that are tested for an overlap with it."""

MAX_DETOURS = 64
"""The operations that one plan may consider on the way to a goal."""

MAX_SUSPECTS = 16
"""The elements that are searched for a violation at a dead end."""


class SetGuide:
    """A ``Guide``. A *read* returns the whole set, and a *lookup* is any other operation that changes nothing."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        has_replies = any(type(op.output) is Reply for op in operations)
        self._model = WithReplies(model, CHANGED) if has_replies else model
        self._operations = operations = [_as_lookup(op) if _changed_nothing(op) else op for op in operations]
        self.deadlines = deadlines_of(operations)
        self.is_read = [op.input[0] not in UPDATES for op in operations]

        self._places: dict[Hashable, list[int]] = defaultdict(list)  # the updates and lookups of each element
        self._updates: dict[tuple[Hashable, bool], list[int]] = defaultdict(list)  # by element, and whether they add
        self._spares: dict[tuple[Hashable, bool], list[int]] = defaultdict(list)
        self._reads: list[int] = []
        for place, op in enumerate(operations):
            f, element = op.input
            is_required = self.deadlines[place] != NEVER
            if f in UPDATES:
                self._places[element].append(place)
                (self._updates if is_required else self._spares)[element, f == "add"].append(place)
            elif is_required and op.output is not UNKNOWN:
                (self._reads if f == "read" else self._places[element]).append(place)
        self._read_calls = [operations[place].call for place in self._reads]
        self._latest_read_ends = list(accumulate(map(self.deadlines.__getitem__, self._reads), max))

        self._present: set[Hashable] = set()
        self._has_changed: list[bool] = []  # for each applied update
        self._fingerprint = 0
        self._differences: dict[int, set[Hashable]] = {}  # between the open reads and ``_present``

        self._refuted: list[Hashable] = []  # the elements for which no order was found
        self._predecessors: dict[int, int] = {}  # of updates, in the order of their element
        for element, places in self._places.items():
            if len(places) > 1 and self._has_overlap(places):
                self._order_updates(element, tick)

    # --- one element -----------------------------------------------------------------------------------------------

    def _has_overlap(self, places: list[int]) -> bool:
        """Return whether real time leaves open the order of an addition and a removal among these operations."""
        last_ends = dict.fromkeys(UPDATES, -NEVER)
        for op in map(self._operations.__getitem__, places):
            f = op.input[0]
            if f in UPDATES:
                if last_ends["remove" if f == "add" else "add"] >= op.call:
                    return True
                last_ends[f] = max(last_ends[f], end(op))
        return False

    def _order_updates(self, element: Hashable, tick: Callable[[], None]) -> None:
        """Find an order of an element's updates that suits its lookups, and the reads during and just after each."""
        tick()
        near: set[int] = set()
        for op in map(self._operations.__getitem__, self._places[element]):
            if op.input[0] in UPDATES:
                first = bisect_left(self._latest_read_ends, op.call)
                last = bisect_right(self._read_calls, op.call if op.ret is None else op.ret)
                earlier = self._reads[max(first, last - MAX_NEAR_READS) : last]
                near.update(read for read in earlier if self.deadlines[read] >= op.call)
                near.update(self._reads[last : last + 1])

        projected = self._project(element, near)
        limits = limits_of(tick).for_subtask(CONFIGURATIONS_PER_OPERATION * len(projected))
        with suppress(Exhausted):  # the sweep ticks too
            search = GuidedSearch(self._model, list(projected.values()), limits)
            search.run(UNLIMITED_MOVES)
            if search.verdict is Verdict.VALID:
                place_of = {op.index: place for place, op in projected.items()}
                updates = [place_of[op.index] for op in search.order() if op.input[0] in UPDATES]
                self._predecessors |= {later: earlier for earlier, later in pairwise(updates)}
            else:
                self._refuted.append(element)

    def _project(self, element: Hashable, reads: Iterable[int]) -> dict[int, Operation]:
        """Return the operations of an element and some ``reads`` as lookups, by place and in call order."""
        operations = self._operations
        projected = {place: operations[place] for place in self._places.get(element, ())}
        for place in reads:
            projected[place] = rewrite(operations[place], (IN_READ, element), element in operations[place].output)
        return dict(sorted(projected.items()))

    # --- the state -------------------------------------------------------------------------------------------------

    def is_legal(self, place: int) -> bool:
        op = self._operations[place]
        f, element = op.input
        if f in UPDATES:
            return type(op.output) is not Reply or (f == "add") != (element in self._present)
        if op.output is UNKNOWN:
            return True
        if f != "read":
            return bool(op.output == (element in self._present))
        if self._difference(place):
            return False
        del self._differences[place]  # the sweep places it now
        return True

    def _difference(self, read: int) -> set[Hashable]:
        if read not in self._differences:
            self._differences[read] = self._present.symmetric_difference(self._operations[read].output)
        return self._differences[read]

    def apply(self, place: int) -> None:
        f, element = self._operations[place].input
        changes = (f == "add") != (element in self._present)
        self._has_changed.append(changes)
        if changes:
            self._toggle(element)

    def undo(self, place: int) -> None:
        if self._has_changed.pop():
            self._toggle(self._operations[place].input[1])

    def _toggle(self, element: Hashable) -> None:
        self._fingerprint ^= hash((self._places[element][0],))
        toggled = {element}
        self._present ^= toggled
        for difference in self._differences.values():
            difference ^= toggled

    def fingerprint(self) -> int:
        return self._fingerprint

    # --- the strategy ----------------------------------------------------------------------------------------------

    def plans(self, sweep: Sweep[Any]) -> Iterator[Plan]:
        if len(self._differences) > len(sweep.reads) + MAX_DETOURS:  # backtracking leaves those of other reads behind
            self._differences = {read: self._difference(read) for read in self._open_reads(sweep)}

        likeliest = self._toward(sweep, sweep.urgent, set())
        yield [] if likeliest is None else [likeliest]
        steps = [self._toward(sweep, read, set()) for read in sweep.by_deadline(sweep.reads)]
        legal = filter(self.is_legal, sweep.by_deadline(sweep.updates))
        updates = [place for place in legal if self._has_spare_reversal(place) or not self._reads_needing(sweep, place)]
        others = dict.fromkeys([*steps, *updates])
        yield from ([place] for place in others if place is not None and place != likeliest)

    def _toward(self, sweep: Sweep[Any], goal: int, tried: set[int]) -> int | None:
        """Return the update to place next so that ``goal`` can be placed, or None if there is none."""
        if goal in tried or len(tried) > MAX_DETOURS or not sweep.is_open(goal):
            return None
        tried.add(goal)

        f, element = self._operations[goal].input
        if f not in UPDATES or not self.is_legal(goal):
            changes = []
            for each in self._difference(goal) if f == "read" else [element]:
                change = self._change_of(sweep, each)
                if change is None:
                    return None
                changes.append(change)
            return self._toward(sweep, min(changes), tried)

        if reads := self._reads_needing(sweep, goal):
            update = self._toward(sweep, reads[0], tried)
            return goal if update is None and self._has_spare_reversal(goal) else update
        for first in (self._nearest_read(sweep, goal, tried), self._predecessors.get(goal)):
            if first is not None and (update := self._toward(sweep, first, tried)) is not None:
                return update
        return goal

    def _nearest_read(self, sweep: Sweep[Any], update: int, tried: set[int]) -> int | None:
        """Return the open read that needs the fewest changes, if all can be made now and ``update`` is against it."""
        f, element = self._operations[update].input
        if (f == "add") == (element in self._present):
            return None
        reads = self._open_reads(sweep)
        reads.sort(key=lambda read: len(self._difference(read)))
        requests = (self._operations[place].input for place in sweep.updates)
        changeable = {each for f, each in requests if (f == "add") != (each in self._present)} if reads else set()
        for read in reads:
            if read in tried:
                return None
            if element not in self._difference(read) and self._difference(read) <= changeable:
                return read
        return None

    def _change_of(self, sweep: Sweep[Any], element: Hashable) -> int | None:
        """Return the most urgent update that may go next and changes whether ``element`` is present, if any."""
        request = "remove" if element in self._present else "add", element
        fitting = [place for place in sweep.updates if self._operations[place].input == request]
        if fitting:
            return min(fitting, key=self.deadlines.__getitem__)
        return sweep.spare(self._spares.get((element, request[0] == "add"), ()))

    def _open_reads(self, sweep: Sweep[Any]) -> list[int]:
        return [place for place in sweep.reads if self._operations[place].input[0] == "read"]

    def _reads_needing(self, sweep: Sweep[Any], update: int) -> list[int]:
        """Return the open reads that ``update`` would make illegal for good, as far as the required updates tell."""
        f, element = self._operations[update].input
        if (f == "add") == (element in self._present):
            return []
        reads = [read for read in self._open_reads(sweep) if element not in self._difference(read)]
        if not reads:
            return []
        reversal = self._first_reversal(sweep, update)
        return [read for read in sweep.by_deadline(reads) if self._last_chance(sweep, read, reversal) < reversal]

    def _first_reversal(self, sweep: Sweep[Any], update: int) -> float:
        """Return the first call of a required update that is not placed, and has the opposite effect."""
        f, element = self._operations[update].input
        opposite = self._updates.get((element, f != "add"), [])
        called = bisect_right(opposite, sweep.horizon, key=sweep.calls.__getitem__)
        near = opposite[max(0, called - len(sweep.updates)) : called + 1]
        return min((sweep.calls[place] for place in near if not sweep.is_placed[place]), default=NEVER)

    def _has_spare_reversal(self, update: int) -> bool:
        f, element = self._operations[update].input
        return (element, f != "add") in self._spares

    def _last_chance(self, sweep: Sweep[Any], read: int, instant: float) -> float:
        """Return the deadline of ``read``, or that of an update before ``instant`` which would rule it out."""
        deadline = self.deadlines[read]
        if deadline < instant:
            return deadline
        for place in sweep.due_before(instant):
            f, element = self._operations[place].input
            is_at_odds = f in UPDATES and (f == "add") != (element in self._operations[read].output)
            if is_at_odds and not self._has_spare_reversal(place) and self._first_reversal(sweep, place) > deadline:
                return self.deadlines[place]
        return deadline

    # --- violations ------------------------------------------------------------------------------------------------

    def projections(self, sweep: Sweep[Any]) -> Iterator[Projection]:
        """Yield the history of each element that is invalid by itself, or that keeps an open read from being legal."""
        f, element = self._operations[sweep.urgent].input
        suspects = [] if f == "read" else [element]
        for read in sweep.by_deadline(self._open_reads(sweep)):
            lacking = sorted_for_display(self._difference(read))
            suspects += [each for each in lacking if not self._can_change(sweep, each, self.deadlines[read])]
        if f == "read":
            suspects += sorted_for_display(self._difference(sweep.urgent))

        for suspect in islice(dict.fromkeys([*self._refuted[:1], *suspects]), MAX_SUSPECTS):
            projected = list(self._project(suspect, self._reads).values())
            subject = f"the element {literal(suspect)}"
            if isinstance(suspect, Repeated):
                subject = f"a second copy of the element {literal(suspect.element)}"
            yield Projection(subject, self._model, projected, self._describe)

    def _can_change(self, sweep: Sweep[Any], element: Hashable, instant: float) -> bool:
        """Return whether a required update that is not placed can change an element by then."""
        updates = self._updates.get((element, element not in self._present), ())
        return any(not sweep.is_placed[place] and sweep.calls[place] <= instant for place in updates)

    def _describe(self, projected: Operation) -> str:
        if projected.input[0] == IN_READ:
            return f"read a set {'with' if projected.output else 'without'} it"
        return self._model.describe_operation(projected)


def _changed_nothing(op: Operation) -> bool:
    """Return whether an update has the reply false under ``--replies changed``."""
    return type(op.output) is Reply and not op.output.value


def _as_lookup(op: Operation) -> Operation:
    f, element = op.input
    return rewrite(op, (NO_OP_UPDATES[f], element), f == "add")
