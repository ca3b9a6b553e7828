"""Scales the number of examples of property tests: few in the gate, and more with a fresh seed."""

from hypothesis import settings

FRESH_SEED_FACTOR = 5


def examples(in_gate):
    """Return the value for a test's ``max_examples``."""
    return in_gate if settings().derandomize else FRESH_SEED_FACTOR * in_gate
