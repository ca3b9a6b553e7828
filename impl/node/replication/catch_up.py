"""Tracks whether a node has caught up with its leader.

A node that starts, gets a snapshot or falls far behind is *catching up* until it has applied the log that the leader
had at that time. Meanwhile it is not ready, and its responses tell the leader its backlog.
"""

import math
from collections.abc import Callable

from telegraft.impl.raft import Core
from telegraft.impl.raft.messages import AppendEntries, InstallSnapshot


class CatchUp:
    """The index that one node must apply before it is ready. The driver reports each event after the core's step."""

    def __init__(self, core: Core, max_lag: int, count_writes: Callable[[bytes], int]) -> None:
        self._core = core
        self._max_lag = max_lag  # the committed writes that a node may lack and still be ready
        self._count_writes = count_writes  # see ``Application.count_writes``
        self._target_index = math.inf  # unknown until the node hears a leader
        self._target_term = 0  # of the leader whose log ended there
        self.applied_index = core.commit_index
        self.is_out_of_service = False
        """If set, the node reports a backlog, so that no leader promotes it or transfers leadership to it."""

    @property
    def backlog(self) -> int:
        """While this node is catching up or out of service, its unapplied entries, at least 1. Otherwise 0."""
        applied = self.applied_index
        log = self._core.log
        if applied < self._target_index or applied < log.evicted or self.is_out_of_service:
            return max(log.last_index - applied, 1)
        return 0

    def note_append(self, append: AppendEntries) -> None:
        """Update the index that this node must apply before it is ready, from an append by the current leader."""
        if append.term != self._core.term:
            return

        # An earlier leader's last entries may never commit, so each new leader sets the target again.
        is_target_outdated = self.applied_index < self._target_index and append.term > self._target_term
        lag = append.leader_commit - self._core.log.last_index
        if lag > 0 and append.entries:  # assume that the missing entries hold as many writes as these
            writes = sum(self._count_writes(entry.payload) for entry in append.entries)
            lag = lag * writes // len(append.entries)

        if is_target_outdated or lag > self._max_lag:
            self._target_index = max(append.leader_commit, append.prev_log_index + len(append.entries))
            self._target_term = append.term

    def note_snapshot(self, chunk: InstallSnapshot) -> None:
        self._target_index = max(self._target_index, chunk.base.index)

    def note_elected(self) -> None:
        """Make this node's own log the target, unless it is ready already."""
        if self.applied_index < self._target_index:
            self._target_index = self._core.log.last_index
            self._target_term = self._core.term
