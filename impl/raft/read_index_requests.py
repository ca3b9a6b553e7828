"""Batch a follower's linearizable reads into ReadIndex requests to the leader (dissertation 6.4).

One request is in flight at a time, and reads that arrive meanwhile share the next. A read may use only a request sent
*after* it arrived, so requests are numbered and each process has its own ``run_id``. Every read is eventually granted
or refused: by the leader, after an election timeout, or on a leader change.
"""

from __future__ import annotations

from collections.abc import Sequence

from impl.raft.events import Token
from impl.raft.settings import Settings


class ReadIndexRequests:
    """A follower's reads that wait for a read index from the leader, batched into one request at a time."""

    def __init__(self, settings: Settings) -> None:
        self._timeout_ticks = settings.election_ticks
        self._max_pending = settings.max_pending_reads
        self._context = 0
        self._in_flight: list[Token] = []
        self._next: list[Token] = []
        self._ticks = 0  # since the in-flight request was sent

    @property
    def pending(self) -> int:
        return len(self._in_flight) + len(self._next)

    @property
    def remaining_ticks(self) -> int:
        """The number of ticks until the pending reads time out."""
        return self._timeout_ticks - (self._ticks if self.pending else 0)

    def add(self, tokens: Sequence[Token]) -> Sequence[Token]:
        """Queue reads for the next ReadIndex request to the leader, and return those that exceed the queue's limit."""
        room = self._max_pending - self.pending
        self._next.extend(tokens[:room])
        return tokens[room:]

    def begin(self) -> int | None:
        """Start a request for all queued reads and return its number; None if one is in flight or none are queued."""
        if self._in_flight or not self._next:
            return None
        self._in_flight = self._next
        self._next = []
        self._context += 1
        self._ticks = 0
        return self._context

    def answered(self, context: int) -> list[Token]:
        """Remove and return the reads that waited for ReadIndex request number ``context``; none if it is outdated."""
        if context != self._context:
            return []
        tokens = self._in_flight
        self._in_flight = []
        return tokens

    def tick(self, count: int = 1) -> list[Token]:
        """Advance time and return the reads that have timed out."""
        if not self.pending:
            return []
        self._ticks += count
        return self.drop() if self._ticks >= self._timeout_ticks else []

    def drop(self) -> list[Token]:
        """Remove and return all pending reads. A response that arrives for them later is ignored."""
        tokens = self._in_flight + self._next
        self._in_flight = []
        self._next = []
        return tokens
