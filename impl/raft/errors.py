"""Errors of the core."""

from __future__ import annotations


class ProtocolViolation(AssertionError):
    """A Raft safety rule is broken: two leaders in a term, or a committed entry about to be replaced.

    The node must stop: otherwise it would serve from a state that is known to be wrong.
    """
