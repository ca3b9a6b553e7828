"""Scales the number of examples of property tests: few in the gate, and more with a fresh seed."""

from hypothesis import settings

from telegraft.dev.sizes import sized

FRESH_SEED_FACTOR = 5


def examples(small, full=None):
    """Return the value for a test's ``max_examples``."""
    full = full or small
    return sized(small, full) if settings().derandomize else FRESH_SEED_FACTOR * full
