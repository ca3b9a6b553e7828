"""Decides whether some of a counter's amounts add up to a value.

The problem is NP-complete, so the work is bounded. Sums are kept in a sparse bitmap, which is compact both for many
small amounts and for a few large ones. A query builds a second bitmap backward from its value and looks for a common
bit, which doubles the number of large amounts that can be decided.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import TypeAlias

BLOCK_BITS = 1_024
BLOCK_MASK = (1 << BLOCK_BITS) - 1

MAX_BLOCKS = 1 << 17
"""The size at which a bitmap stops growing: about 30 MB, enough for all sums of any 17 amounts."""

Bitmap: TypeAlias = dict[int, int]
"""A set of integers: the bits of each block that has any, by block number."""


class SubsetSums:
    """The sums of all subsets of a growing list of amounts. ``max_steps`` limits the blocks that all calls visit."""

    def __init__(self, max_steps: int, tick: Callable[[], None]) -> None:
        self._steps_left = max_steps
        self._tick = tick
        self._sums = _bitmap_of(0)
        self._deferred: list[int] = []  # the amounts that no longer fit into the bitmap

    @property
    def is_exhausted(self) -> bool:
        return self._steps_left < 0

    def add(self, amount: int) -> None:
        if self._can_extend(self._sums):
            self._sums = self._extended(self._sums, amount)
        else:
            self._deferred.append(amount)

    def has(self, value: int, others: Sequence[int] = ()) -> bool | None:
        """Return whether some of the amounts and of ``others`` add up to ``value``, or None at a limit."""
        if self.is_exhausted:
            return None
        amounts = [*self._deferred, *others]
        self._steps_left -= len(amounts)

        # Adds mostly take effect in order, so a prefix usually fits.
        if any(self._has_sum(value - prefix) for prefix in accumulate(amounts, initial=0)):
            return True

        remainders = _bitmap_of(value)
        for amount in amounts:
            if not self._can_extend(remainders):
                return None
            remainders = self._extended(remainders, -amount)
            if any(bits & self._sums.get(block, 0) for block, bits in remainders.items()):
                return True
        return False

    def _has_sum(self, value: int) -> bool:
        block, bit = divmod(value, BLOCK_BITS)
        return bool(self._sums.get(block, 0) >> bit & 1)

    def _can_extend(self, bitmap: Bitmap) -> bool:
        return len(bitmap) < MAX_BLOCKS and not self.is_exhausted

    def _extended(self, bitmap: Bitmap, amount: int) -> Bitmap:
        """Return the numbers of ``bitmap``, each with and without ``amount``."""
        self._tick()
        self._steps_left -= len(bitmap)
        blocks, shift = divmod(amount, BLOCK_BITS)
        extended = dict(bitmap)
        for block, bits in bitmap.items():
            target = block + blocks
            shifted = bits << shift
            if low := shifted & BLOCK_MASK:
                extended[target] = extended.get(target, 0) | low
            if high := shifted >> BLOCK_BITS:
                extended[target + 1] = extended.get(target + 1, 0) | high
        return extended


def _bitmap_of(number: int) -> Bitmap:
    block, bit = divmod(number, BLOCK_BITS)
    return {block: 1 << bit}
