"""Times of answers, in microseconds, in buckets that grow with the value: exact to 1 % at any length of a run.

Up to 256 each microsecond has a bucket of its own; from there on each doubling has ``HALF`` of them.
"""

from __future__ import annotations

HALF = 128
"""Buckets for each doubling. A value is at most half a bucket from the middle of its own: 0.4 %."""

_BITS = HALF.bit_length()

LONGEST_US = (1 << 32) - 1
"""More than an hour: longer times count as this."""


def bucket_of(us: int) -> int:
    """The number of the bucket that holds a time."""
    shift = us.bit_length() - _BITS
    return us if shift <= 0 else shift * HALF + (us >> shift)


def middle_of(bucket: int) -> float:
    """The middle of a bucket, in microseconds."""
    if bucket < 2 * HALF:
        return float(bucket)
    shift = bucket // HALF - 1
    return float((bucket - shift * HALF << shift) + ((1 << shift) - 1) / 2)


class Histogram:
    """The number of answers in each bucket of times."""

    def __init__(self) -> None:
        self._buckets = [0] * (bucket_of(LONGEST_US) + 1)
        self.count = 0
        self.longest_us = 0

    def record(self, us: int) -> None:
        """Count one answer that took this long."""
        if us > self.longest_us:
            self.longest_us = us = min(us, LONGEST_US)
        self._buckets[bucket_of(us)] += 1
        self.count += 1

    def percentile(self, share: float) -> float:
        """The time in microseconds within which this share of the answers came, from 0 to 1; 0 if there were none."""
        wanted = max(1, round(share * self.count))
        seen = 0
        for bucket, count in enumerate(self._buckets):
            seen += count
            if seen >= wanted:
                return min(middle_of(bucket), float(self.longest_us))
        return 0.0
