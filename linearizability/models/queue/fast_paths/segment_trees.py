"""Compress a history into levels, and query them with segment trees.

Only the moments between a run of calls and the next return matter. These *levels* are numbered, which makes each
operation an interval of levels. A value *covers* the levels at which it is present in every linearization. In
logarithmic time, the trees find a least-covered level, the only value that covers it, and the operations that span it.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from linearizability.history import Operation
from linearizability.models.intervals import end
from linearizability.models.queue.fast_paths.value_lifetimes import Lifetime


class Requirement(NamedTuple):
    """The time slots (levels) ``first`` to ``last`` that an operation spans; in one, no value may block its value."""

    first: int
    last: int
    value: int  # index of its ``Lifetime``
    operation: Operation


class LevelHistory:
    """A collection's history with time compressed into numbered slots, called levels.

    - ``covers``: per value, the half-open range of levels in which it is certainly present.
    - ``last_calls``: per value, the level of its last call; past the last level if it is never removed.
    - ``requirements``: the levels spanned by each operation that has a value and certainly happened, sorted by first
      level. A pop of unknown outcome has none, since the value may be gone from its call on.
    - ``found_empty``: the levels of the operations that found the collection empty.
    """

    def __init__(self, lifetimes: Sequence[Lifetime], empty: Sequence[Operation]) -> None:
        operations = [op for lifetime in lifetimes for op in lifetime.operations()] + list(empty)
        moments = sorted([(op.call, False) for op in operations] + [(end(op), True) for op in operations])
        begins: dict[float, int] = {}  # level of the calls at an instant
        ends: dict[float, int] = {}

        # A new level begins with each call that follows a return.
        level = 0
        is_after_return = False
        for instant, is_return in moments:
            if is_after_return and not is_return:
                level += 1
            is_after_return = is_return
            (ends if is_return else begins).setdefault(instant, level)
        self.levels = level + 1

        self.lifetimes = lifetimes
        self.covers: list[tuple[int, int]] = []
        self.last_calls: list[int] = []
        requirements: list[Requirement] = []
        for number, lifetime in enumerate(lifetimes):
            own = lifetime.operations()
            known = min([ends[end(op)] for op in own])
            until = self.levels if lifetime.take is None else max([begins[op.call] for op in own])
            self.covers.append((known + 1, max(known + 1, until)))
            self.last_calls.append(until)

            pushed = begins[lifetime.put.call]
            popped = self.levels if lifetime.take is None else ends[end(lifetime.take)]
            requirements.append(Requirement(pushed, known, number, lifetime.put))
            for peek in lifetime.peeks:
                first = max(begins[peek.call], pushed)
                last = min(ends[end(peek)], popped)
                requirements.append(Requirement(first, last, number, peek))
            if lifetime.certain_take is not None:
                requirements.append(Requirement(until, popped, number, lifetime.certain_take))

        self.requirements = sorted(requirements, key=lambda required: required[:3])
        self.found_empty = [Requirement(begins[op.call], ends[end(op)], -1, op) for op in empty]


class StabbingTree:
    """A tree of the operations' time ranges that finds and removes all ranges containing a given time slot."""

    def __init__(self, requirements: Sequence[Requirement]) -> None:
        self._needs = requirements
        self._places = {
            (required.operation.index, required.value): place for place, required in enumerate(requirements)
        }
        self._firsts = [required.first for required in requirements]
        self._size = 1 << max(len(requirements) - 1, 1).bit_length()
        self._last = [-1] * (2 * self._size)  # maximum last level in each subtree
        self._last[self._size : self._size + len(requirements)] = [required.last for required in requirements]
        for node in range(self._size - 1, 0, -1):
            self._last[node] = max(self._last[2 * node], self._last[2 * node + 1])
        self._begins: dict[int, int] = {}
        for place, required in enumerate(requirements):
            self._begins.setdefault(required.value, place)

    def range_of(self, value: int) -> tuple[int, int]:
        """Return the index range of the entries for one value's operations. The entries must be sorted by value."""
        begin = self._begins[value]
        return begin, self._begins.get(value + 1, len(self._needs))

    def pop_containing(self, level: int, begin: int, after: int) -> Iterator[Requirement]:
        """Remove and yield the time ranges that contain the slot ``level``, from an index range sorted by start."""
        after = bisect_right(self._firsts, level, begin, after)
        while (place := self._next(level, begin, after)) is not None:
            self._remove(place)
            yield self._needs[place]
            begin = place + 1

    def discard(self, required: Requirement) -> None:
        self._remove(self._places[required.operation.index, required.value])

    def _next(self, level: int, begin: int, after: int) -> int | None:
        """Return the first index in [begin, after) whose time range ends at the slot ``level`` or later, or None."""
        node = begin + self._size
        last = self._last
        if begin >= after:
            return None
        while last[node] < level:
            while node & 1:  # a right child: go up until there is something to the right
                node >>= 1
            if node == 0:
                return None
            node += 1
        while node < self._size:
            node = 2 * node if last[2 * node] >= level else 2 * node + 1
        return node - self._size if node - self._size < after else None

    def _remove(self, place: int) -> None:
        last = self._last
        node = place + self._size
        last[node] = -1
        while node > 1:
            own_last = last[node]
            sibling_last = last[node ^ 1]
            node >>= 1
            greater = own_last if own_last > sibling_last else sibling_last
            if last[node] == greater:
                return  # nothing changes further up
            last[node] = greater


class CoverageTree:
    """Segment tree that counts the values certainly present in each time slot, and identifies a sole value."""

    NONE = 1 << 60
    """Greater than any count: marks a level that was processed."""

    def __init__(self, history: LevelHistory) -> None:
        self._covers = history.covers
        self._size = 1 << max(history.levels - 1, 1).bit_length()
        steps = [0] * (history.levels + 1)
        for first, after in history.covers:
            if first < after:
                steps[first] += 1
                steps[after] -= 1
        # Minimum count in each subtree, excluding the lazy additions of its ancestors.
        self._least = [self.NONE] * (2 * self._size)
        self._added = [0] * (2 * self._size)
        count = 0
        for level in range(history.levels):
            count += steps[level]
            self._least[self._size + level] = count
        for node in range(self._size - 1, 0, -1):
            self._least[node] = min(self._least[2 * node], self._least[2 * node + 1])
        # The sum along a leaf's path to the root is the sum of the indices of the values that cover its level.
        self._numbers = [0] * (2 * self._size)
        for value in range(len(history.covers)):
            for node in self._nodes(*self._covers[value]):
                self._numbers[node] += value

    def least_covered(self) -> tuple[int, int]:
        """Return the lowest count of present values in any unprocessed time slot, and the first slot with it."""
        wanted = least = self._least[1]
        node = 1
        while node < self._size:
            wanted -= self._added[node]
            node = 2 * node if self._least[2 * node] == wanted else 2 * node + 1
        return least, node - self._size

    def mark_processed(self, level: int) -> None:
        """Exclude the time slot ``level`` from later results of ``least_covered``."""
        least = self._least
        node = level + self._size
        least[node] = self.NONE
        while node > 1:
            node >>= 1
            now = min(least[2 * node], least[2 * node + 1]) + self._added[node]
            if least[node] == now:
                return  # nothing changes further up
            least[node] = now

    def next_uncovered(self, level: int) -> int:
        """Return the first time slot at or after ``level`` in which no value is certainly present."""
        leaf = level + self._size
        above = [0]
        for height in range(self._size.bit_length() - 1, 0, -1):
            above.append(above[-1] + self._added[leaf >> height])
        node = leaf
        while self._least[node] + above[-1]:
            while node & 1:  # a right child: what follows is further up
                node >>= 1
                above.pop()
            node += 1
        added = above[-1]
        while node < self._size:
            added += self._added[node]
            node = 2 * node if self._least[2 * node] + added == 0 else 2 * node + 1
        return node - self._size

    def sole_value(self, level: int) -> int:
        """Return the index of the only value that is certainly present in the time slot ``level``."""
        node = level + self._size
        value = 0
        while node:
            value += self._numbers[node]
            node >>= 1
        return value

    def uncover(self, value: int) -> None:
        """Remove a value from the counts of all time slots in which it is certainly present."""
        first, after = self._covers[value]
        if first == after:
            return

        least = self._least
        added = self._added
        numbers = self._numbers
        first = first + self._size
        after = after + self._size
        left, right = first, after  # as in ``_nodes``, without the cost of a generator
        while left < right:
            if left & 1:
                least[left] -= 1
                added[left] -= 1
                numbers[left] -= value
                left += 1
            if right & 1:
                right -= 1
                least[right] -= 1
                added[right] -= 1
                numbers[right] -= value
            left >>= 1
            right >>= 1

        # Recompute the minima above both ends of the range.
        left, right = first >> 1, (after - 1) >> 1
        while left:
            left_child, right_child = least[2 * left], least[2 * left + 1]
            least[left] = (left_child if left_child < right_child else right_child) + added[left]
            if left != right:
                left_child, right_child = least[2 * right], least[2 * right + 1]
                least[right] = (left_child if left_child < right_child else right_child) + added[right]
            left >>= 1
            right >>= 1

    def _nodes(self, first: int, after: int) -> Iterator[int]:
        """Yield the tree nodes that together span the time slots [first, after)."""
        first = first + self._size
        after = after + self._size
        while first < after:
            if first & 1:
                yield first
                first += 1
            if after & 1:
                after -= 1
                yield after
            first >>= 1
            after >>= 1
