"""The model of a rate limit."""

from fractions import Fraction

import trio


class TokenBucket:
    """A bucket that starts full, and can go into debt."""

    def __init__(self, burst, refill_s):
        self._burst = burst
        self._refill_s = Fraction(refill_s)  # a rounding error could add a second to Retry-After
        self._tokens = burst
        self._time_s = trio.current_time()

    def _level(self):
        return min(self._tokens + Fraction(trio.current_time() - self._time_s) / self._refill_s, self._burst)

    def wait_s(self, tokens):
        return float(max(tokens - self._level(), 0) * self._refill_s)

    def take(self, tokens):
        self._tokens = self._level() - tokens
        self._time_s = trio.current_time()

    def fill(self):
        self._tokens = self._burst
