"""A state machine that only counts entries, with its worker. It asserts that its caller keeps the rules."""

import math
from collections import Counter
from typing import NamedTuple

import trio


class EngineError(OSError):
    """An error of the state machine's storage."""


class Query(NamedTuple):
    number: int
    is_short: bool
    needs_space: bool


class CountingMachine:
    """Answers an entry with its index, and a query with itself and the applied index."""

    def __init__(self, limits, work, may_block):
        self.applied_index = 0
        self.uncommitted = 0
        self.commit_due_s = math.inf
        self.counts = Counter()
        self.error = 0  # the error number with which writes fail
        self.on_return = []  # called when the worker's current call has returned
        self._limits = limits
        self._work = work
        self._may_block = may_block
        self._is_lent = False  # to the worker
        self._on_worker = None  # for each method in the worker's current call, whether it is quick

    async def run_blocking(self, function, /, *arguments):
        assert not self._is_lent, "the worker gets one call at a time"
        may_block = self._may_block()
        self._is_lent = True
        await self._work()

        self._on_worker = []
        queries_before = self.counts["queries"]
        try:
            return function(*arguments)
        finally:
            is_quick = bool(self._on_worker) and all(self._on_worker)
            self._on_worker = None
            assert self.counts["queries"] - queries_before <= (self._limits.max_turn_queries if is_quick else 1)
            assert may_block or self.error or not is_quick, "quick work stays on the event loop"

            await self._work()
            self._is_lent = False
            while self.on_return:
                self.on_return.pop()()

    def enter(self, *, is_quick=False, needs_space=True):
        """Assert that a call is on the right thread, and raise the current error of the disk."""
        if self._on_worker is None:
            assert not self._is_lent, "the worker has the state machine for itself"
            assert is_quick
            assert not self._may_block()
        else:
            self._on_worker.append(is_quick)

        if self.error and needs_space:
            self.counts["errors"] += 1
            raise EngineError(self.error, "injected")

    def apply(self, entries, *, commit):
        self.enter(is_quick=True)
        indexes = [entry.index for entry in entries]
        assert not commit
        assert indexes == [*range(self.applied_index + 1, indexes[-1] + 1)]
        if len(entries) > 1:
            assert len(entries) <= self._limits.max_apply_entries
            assert sum(len(entry.payload) for entry in entries) <= self._limits.max_apply_bytes

        self.applied_index = indexes[-1]
        self.uncommitted += len(entries)
        return indexes

    def note_announced(self):
        self.commit_due_s = min(self.commit_due_s, trio.current_time() + self._limits.commit_period_s)

    def query(self, query):
        self.enter(is_quick=query.is_short, needs_space=query.needs_space)
        self.counts["queries"] += 1
        return query, self.applied_index

    def commit(self):
        self.enter()
        assert self.uncommitted
        self.counts["commits"] += 1
        if self.uncommitted < self._limits.commit_entries:
            self.counts["small commits"] += 1
        self._end_transaction()

    def restore(self, blocks):
        before = self.applied_index
        self._replace(blocks)
        assert self.applied_index > before

    def rebuild(self, blocks):
        self._replace(blocks)
        self.counts["rebuilds"] += 1

    def _replace(self, blocks):
        self.enter()
        self.applied_index = int(b"".join(blocks))
        self.counts["replacements"] += 1
        self._end_transaction()

    def _end_transaction(self):
        self.uncommitted = 0
        self.commit_due_s = math.inf
