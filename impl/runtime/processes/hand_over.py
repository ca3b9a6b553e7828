"""Limits how long a node's process waits at its shutdown for another node to lead."""

from telegraft.impl.runtime.config import NodeConfig

HAND_OVER_ELECTION_TIMEOUTS = 7
"""The number of election timeouts allowed for the leadership transfer at shutdown."""


def hand_over_timeout_s(config: NodeConfig) -> float:
    """Return how long a leader that is shutting down waits for another node to take over."""
    return HAND_OVER_ELECTION_TIMEOUTS * config.election_ticks * config.tick_ms / 1000
