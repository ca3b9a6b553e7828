"""Batch a follower's linearizable reads into ReadIndex requests to the leader (dissertation 6.4).

A read may use any request sent *after* it arrived, so requests are numbered and each process has its own ``run_id``.
Reads that arrive while others await an answer share the next request. It leaves with that answer or after a heartbeat
interval, so a distant leader has several requests at a time. A shorter wait would split the batches of a busy LAN.

No timer ends a read, because its answer may be on the way. The request is repeated instead, until the leader answers or
changes, or the caller gives up.
"""

from collections.abc import Sequence
from itertools import takewhile

from telegraft.impl.raft.events import Token
from telegraft.impl.raft.settings import Settings

REPEAT_TIMEOUTS = 2
"""Election timeouts after which a request is repeated. Its answer takes two round trips."""


class ReadIndexRequests:
    """A follower's reads that wait for a read index from the leader."""

    def __init__(self, settings: Settings) -> None:
        self._repeat_ticks = REPEAT_TIMEOUTS * settings.election_ticks
        self._heartbeat_ticks = settings.heartbeat_ticks
        self._max_pending = settings.max_pending_reads
        self._context = 0  # the number of the latest request
        self._reads: dict[Token, int] = {}  # in order of arrival, each with the first request that can answer it
        self._ticks = 0  # since the latest request

    @property
    def pending(self) -> int:
        return len(self._reads)

    @property
    def has_queued(self) -> bool:
        """Whether a read has arrived since the latest request."""
        return next(reversed(self._reads.values()), 0) > self._context

    @property
    def remaining_ticks(self) -> int:
        """The number of ticks until a request is due."""
        if self.has_queued:
            return self._heartbeat_ticks - self._ticks
        return self._repeat_ticks - (self._ticks if self._reads else 0)

    def add(self, tokens: Sequence[Token]) -> Sequence[Token]:
        """Queue reads for the next ReadIndex request to the leader, and return those that exceed the queue's limit."""
        room = self._max_pending - self.pending
        self._reads |= dict.fromkeys(tokens[:room], self._context + 1)
        return tokens[room:]

    def begin(self) -> int | None:
        """Start a request for all reads and return its number, or return None if no request is due."""
        if not self._reads:
            return None
        awaits_answer = next(iter(self._reads.values())) <= self._context
        if awaits_answer and self.remaining_ticks > 0:
            return None
        self._context += 1
        self._ticks = 0
        return self._context

    def answered(self, context: int) -> list[Token]:
        """Remove and return the reads that arrived before request number ``context`` was sent."""
        if context > self._context:
            return []
        tokens = list(takewhile(lambda token: self._reads[token] <= context, self._reads))
        for token in tokens:
            del self._reads[token]
        return tokens

    def tick(self, count: int = 1) -> None:
        self._ticks += count

    def withdraw(self, token: Token) -> bool:
        """Remove a read, and return whether it was waiting."""
        return self._reads.pop(token, None) is not None

    def drop(self) -> list[Token]:
        """Remove and return all pending reads. A response that arrives for them later is ignored."""
        tokens = list(self._reads)
        self._reads = {}
        return tokens
