"""A state machine that only counts entries, and checks that its caller keeps the rules of ``StateMachine``."""

from __future__ import annotations

import errno
import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, TypeVar

from harness.simulation.checks.node.watch import Watch
from impl.node.disk_io import RunBlocking
from impl.raft.messages import Entry
from impl.runtime.limits import Limits

T = TypeVar("T")


class EngineError(OSError):
    """An error of the state machine's storage."""


class Query(NamedTuple):
    number: int
    is_short: bool
    needs_space: bool


class CountingMachine:
    """Answers an entry with its index, and a query with itself and the applied index."""

    def __init__(self, watch: Watch, limits: Limits, threads: RunBlocking, may_block: Callable[[], bool]) -> None:
        self._watch = watch
        self._limits = limits
        self._threads = threads
        self._may_block = may_block
        self.applied_index = 0
        self.uncommitted = 0
        self.commit_due_s = math.inf
        self.counts: Counter[str] = Counter()
        self.error = 0
        """The error number with which writes fail, if any."""
        self.on_return: Callable[[], None] | None = None
        """Called once, when the worker's current call has returned."""
        self._is_lent = False  # to the worker
        self._on_worker: list[Query] | None = None  # the queries of the worker's current call

    def _fail(self, detail: str) -> None:
        self._watch.fail("state-machine-use", detail)

    async def run_blocking(self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Run a call on the state machine's worker."""

        may_block = self._may_block()

        def call() -> T:
            self._on_worker = []
            slow_calls = self.counts["slow calls"]
            quick_calls = self.counts["quick calls"]
            try:
                return function(*arguments)
            finally:
                most = self._limits.max_turn_queries if all(query.is_short for query in self._on_worker) else 1
                if len(self._on_worker) > most:
                    self._fail(f"runs {len(self._on_worker)} queries in one turn, while entries may wait")
                is_quick = self.counts["slow calls"] == slow_calls and self.counts["quick calls"] > quick_calls
                if is_quick and not may_block and not self.error:
                    self._fail("sends work to its worker that is three times as fast on the event loop")
                self._on_worker = None

        if self._is_lent:
            self._fail("gives its worker two calls at once")
        self._is_lent = True
        try:
            return await self._threads(call)
        finally:
            self._is_lent = False
            self._watch.touch()
            if self.on_return is not None:
                self.on_return()
                self.on_return = None

    def enter(self, action: str, *, is_quick: bool = False, needs_space: bool = True) -> None:
        """Check that a call is on the right thread, and raise the current error of the disk."""
        self.counts["quick calls" if is_quick else "slow calls"] += 1
        if self._on_worker is None and self._is_lent:
            self._fail(f"{action} while its worker uses the state machine")
        if self._on_worker is None and (not is_quick or self._may_block()):
            self._fail(f"{action} on the event loop, although that may block")
        if self.error and needs_space:
            self.counts[errno.errorcode[self.error]] += 1
            raise EngineError(self.error, "injected")

    def apply(self, entries: Sequence[Entry], *, commit: bool) -> list[int]:
        self.enter("applies entries", is_quick=not commit)
        if commit or len(entries) > max(self._limits.max_apply_entries, self._limits.max_inline_entries):
            self._fail(f"applies a batch of {len(entries)} entries that is too large or has a commit of its own")
        for entry in entries:
            if entry.index != self.applied_index + 1:
                self._fail(f"applies entry {entry.index} after entry {self.applied_index}")
            self.applied_index = entry.index

        self.uncommitted += len(entries)
        return [entry.index for entry in entries]

    def query(self, query: Query) -> tuple[Query, int]:
        self.enter("runs a query", is_quick=query.is_short, needs_space=query.needs_space)
        if self._on_worker is not None:
            self._on_worker.append(query)
        self.counts["queries"] += 1
        return query, self.applied_index

    def commit(self) -> None:
        self.enter("commits")
        if not self.uncommitted:
            self._fail("commits an empty transaction")
        self.counts["commits"] += 1
        if self.uncommitted < self._limits.commit_entries:
            self.counts["small commits"] += 1
        self._end_transaction()

    def restore(self, blocks: Iterable[bytes]) -> None:
        before = self.applied_index
        self._replace(blocks)
        if self.applied_index <= before:
            self._fail(f"restores a snapshot of entry {self.applied_index} over the state at entry {before}")

    def rebuild(self, blocks: Iterable[bytes]) -> None:
        self._replace(blocks)
        self.counts["rebuilds"] += 1

    def _replace(self, blocks: Iterable[bytes]) -> None:
        self.enter("restores a snapshot")
        self.applied_index = int(b"".join(blocks))
        self.counts["replacements"] += 1
        self._end_transaction()

    def _end_transaction(self) -> None:
        self.uncommitted = 0
        self.commit_due_s = math.inf
