"""Chooses how much of a file one request carries.

The link is idle for a round trip between two requests, so they should be long. But a failed one is repeated, and
progress shows only at their ends. So each gets the size that the link has just carried in ``TARGET_S``.
"""

from telegraft.impl.chat.commands import CHUNK_BYTES

TARGET_S = 2.0

MAX_GROWTH = 8
"""From one request to the next. A short request may have been quick only because it fit into a burst."""

TARGET_LATENCIES = 8
MAX_TARGET_S = 8.0


def target_for(latency_s: float) -> float:
    """Return how long a request should last if an empty one takes ``latency_s``. Far away, a single chunk may take most
    of ``TARGET_S``, and requests would never grow."""
    return min(max(TARGET_LATENCIES * latency_s, TARGET_S), MAX_TARGET_S)


def next_size_bytes(size_bytes: int, taken_s: float, max_bytes: int, target_s: float = TARGET_S) -> int:
    """Return the size, in whole chunks, that follows a request of ``size_bytes``."""
    growth = target_s / max(taken_s, target_s / MAX_GROWTH)
    chunks = max(int(size_bytes * growth / CHUNK_BYTES), 1)
    return min(chunks * CHUNK_BYTES, max_bytes)
