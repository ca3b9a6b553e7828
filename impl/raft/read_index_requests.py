"""A follower's questions to its leader: at which index may I serve reads?

Theory of operation
-------------------
Dissertation 6.4: a follower that wants to serve a linearizable read asks the leader for a read index and waits until it
has applied that far. One question is in progress at a time; reads that arrive meanwhile share the next one. A read may
only be answered by a question that was asked *after* it arrived, so every question has its own number, and a restarted
process draws another ``run_id``: a late answer matches no later question.

Every read ends: it is answered, refused by the leader, refused after an election timeout, or refused when the leader
changes.
"""

from __future__ import annotations

from collections.abc import Sequence

from impl.raft.events import Token
from impl.raft.settings import Settings


class Questions:
    """The reads of one follower that wait for its leader."""

    def __init__(self, settings: Settings) -> None:
        self._timeout_ticks = settings.election_ticks
        self._max_pending = settings.max_pending_reads
        self._context = 0
        self._asked: list[Token] = []
        self._next: list[Token] = []
        self._ticks = 0  # since the question that is under way was asked

    @property
    def pending(self) -> int:
        return len(self._asked) + len(self._next)

    @property
    def remaining_ticks(self) -> int:
        """The number of ticks until the pending reads have waited too long."""
        return self._timeout_ticks - (self._ticks if self.pending else 0)

    def add(self, tokens: Sequence[Token]) -> Sequence[Token]:
        """Queue reads; returns those for which there is no room."""
        room = self._max_pending - self.pending
        self._next.extend(tokens[:room])
        return tokens[room:]

    def begin(self) -> int | None:
        """The number of a new question for all queued reads; None if a question is in progress, or no read is
        queued."""
        if self._asked or not self._next:
            return None
        self._asked, self._next = self._next, []
        self._context += 1
        self._ticks = 0
        return self._context

    def answered(self, context: int) -> list[Token]:
        """The reads that this answer is for; none if it answers an earlier question."""
        if context != self._context:
            return []
        tokens, self._asked = self._asked, []
        return tokens

    def tick(self, count: int = 1) -> list[Token]:
        """Time passes; returns the reads that have waited too long."""
        if not self.pending:
            return []
        self._ticks += count
        return self.drop() if self._ticks >= self._timeout_ticks else []

    def drop(self) -> list[Token]:
        """Give up and return all reads. An answer that still comes is ignored."""
        tokens = self._asked + self._next
        self._asked, self._next = [], []
        return tokens
