"""Runs the state machine: applies committed entries in order, answers queries and restores snapshots.

One task applies entries, answers the queries whose read index has been reached, and then runs jobs
(``between_batches``). A received snapshot replaces the unapplied entries before it.

*Threads.* Short queries and small batches run on the event loop. A worker would be slower: each database call releases
the GIL and must reacquire it from the busy node (3x slower for 512 messages). Long queries and disk writes go to a
worker, one call at a time, while other entries and queries wait. Everything goes there if ``Application.may_block`` is
set or the disk may be hanging, because any statement can read uncached pages.

*Turns.* A turn applies one batch of entries, and then answers at most ``max_turn_queries`` short queries and one long
query, oldest first. So however many long queries wait, an entry or a short query waits for only one of them.

*Batching.* Writes wait for their entries only on the leader, so followers batch entries briefly unless a query arrives.

*Backlog.* The queue holds no entries that the core has evicted from memory. A state machine that is so far behind, or
that replays a long log after a restart, reads its next entries from the log as it needs them.

*Commits.* A response is sent as soon as its entry is applied, since a quorum has it. The transaction stays open for
``commit_entries`` or ``commit_period_s``; after a crash, its entries are replayed from the log.

*Full disk.* The transaction fails and is retried until there is space. Meanwhile, queries for an applied index are
answered and the others are rejected.
"""

import heapq
import math
from bisect import insort
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any, cast

import msgspec
import structlog
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.futures import Future, Futures, Tokens
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.state_machine import Application, StateMachine
from telegraft.impl.node.threads.disk_io import RETRY_S, DiskMonitor, RunBlocking
from telegraft.impl.raft.events import Token
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.event_loop import Alarm, Wakeup, current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

WRITER = "state machine"
"""The state machine's name in ``DiskMonitor``."""

log = structlog.get_logger()


class ApplierStatistics(msgspec.Struct):
    """Counters of answered queries and restored snapshots since process start, and the current backlog."""

    queries: int = 0  # answered
    restored: int = 0  # snapshots restored
    rebuilds: int = 0  # those of them that replaced a diverged state
    backlog: int = 0  # committed entries not yet applied (gauge)
    waiting_queries: int = 0  # gauge
    open_requests: int = 0  # queries and jobs that wait or run (gauge)


class _WaitingQuery(msgspec.Struct, frozen=True, order=True):
    """A query that waits until log entry ``index`` is applied. Instances sort by that index, then by request id."""

    index: int
    token: Token
    query: Any
    future: Future[Any]


class _Job(msgspec.Struct, frozen=True):
    """Work that needs the state machine for itself, once log entry ``index`` is applied."""

    index: int
    run: Callable[[Any], Any]
    release: Callable[[Any], None]
    future: Future[tuple[Any]]


def _is_due(heap: list[_WaitingQuery], index: int) -> bool:
    """Return whether any query in ``heap`` can be answered once log entry ``index`` is applied."""
    return bool(heap) and heap[0].index <= index


def _take_due(heap: list[_WaitingQuery], index: int, count: int) -> list[_WaitingQuery]:
    """Remove and return up to ``count`` queries whose read index is at most ``index``, and drop abandoned ones."""
    due: list[_WaitingQuery] = []
    while len(due) < count and _is_due(heap, index):
        waiting = heapq.heappop(heap)
        if waiting.future.is_open:
            due.append(waiting)
    return due


class Applier[M: StateMachine]:
    """Owns the state machine, and runs the committed entries, queries and jobs that are queued for it."""

    def __init__(
        self,
        machine: M,
        read_snapshot: Callable[[Base], Iterable[bytes]],
        run_blocking: RunBlocking,
        disk_monitor: DiskMonitor,
        tokens: Tokens,
        on_applied: Callable[[Sequence[Entry], Sequence[Any]], None],
        on_restored: Callable[[Base], None],
        application: Application,
        read_log: Callable[[int, int], Awaitable[Sequence[Entry]]],
        limits: Limits = DEFAULT_LIMITS,
        checks_invariants: bool = False,
        run_shared: RunBlocking | None = None,
    ) -> None:
        self.machine = machine
        """Other tasks may only read its properties; method calls go through ``between_batches``."""
        self.checks_invariants = checks_invariants
        """Whether to assert the bounds of each batch, which takes another pass over it."""
        self._read_snapshot = read_snapshot  # blocks
        self._run_blocking = run_blocking
        self._run_shared = run_shared
        self._disk_monitor = disk_monitor
        self._on_applied = on_applied
        self._on_restored = on_restored
        self._application = application
        self._read_log = read_log  # see ``LogReader.read``
        self._limits = limits

        self.storage_errors = self._application.storage_errors
        self._disk_errors: tuple[type[Exception], ...] = (OSError, *self.storage_errors)
        self._futures: Futures[Any] = Futures(tokens)  # of queries and jobs

        self._entries: deque[Entry] = deque()
        self._last_index = 0  # of the last entry received
        self._queued_index = self.machine.applied_index  # later entries have to be read from the log
        self._snapshot: Base | None = None  # to be restored before the entries
        self._queries: list[_WaitingQuery] = []  # a heap of the short ones, by read index; includes abandoned ones
        self._long_queries: list[_WaitingQuery] = []  # likewise
        self._jobs: list[_Job] = []  # sorted by index
        self._rebuilt: trio.Event | None = None  # exists while ``_snapshot`` is to replace a diverged state

        self._wake = Wakeup()
        self._flush_alarm = Alarm()  # set while entries wait for a batch
        self._commit_alarm = Alarm()  # set while applied entries are uncommitted
        self._commit_is_due = False
        self._committed = trio.Event()
        self._counters = ApplierStatistics()

    @property
    def applied_index(self) -> int:
        return self.machine.applied_index

    @property
    def is_blocked_by_full_disk(self) -> bool:
        """Whether a full disk prevents applying entries. Reads that need those entries are then rejected."""
        return self._disk_monitor.is_full_for(WRITER) and self.machine.applied_index < self._last_index

    def take(self, entries: Sequence[Entry], *, may_delay: bool = False, evicted: int = 0) -> None:
        """Apply newly committed entries now, or queue them for the background task.

        With ``may_delay``, they may wait briefly to form a larger batch. ``evicted`` is the last index that the Raft
        log has dropped from memory. If the queue falls that far behind, it is emptied and later refilled from disk.
        """
        first_index = entries[0].index
        assert first_index > self._last_index, "committed entries arrive once and in order"
        self._last_index = entries[-1].index
        if self._entries and self._entries[0].index <= evicted and first_index == self._queued_index + 1:
            # The queue must not keep in memory what the log has evicted.
            self._queued_index = self._entries[0].index - 1
            self._entries.clear()
        if first_index > self._queued_index + 1:  # earlier entries are missing; ``_refill`` will read them all
            self._wake.notify()
            return

        self._queued_index = self._last_index
        if self._jobs:  # one of them may have to run between these entries
            self._entries.extend(entries)
            self._wake.notify()
            return

        # Applying a small batch here saves the writes that wait for it a task switch.
        is_small_and_urgent = not may_delay and len(entries) <= self._limits.max_inline_entries
        if is_small_and_urgent and len(entries) > 1:
            is_small_and_urgent = self._batch_length(entries) == len(entries)
        is_first_in_line = not self._entries and not self._counters.waiting_queries
        if is_small_and_urgent and is_first_in_line and self._is_idle and self._can_apply_inline(entries):
            try:
                replies = self.machine.apply(entries, commit=False)
            except self.storage_errors:
                pass  # the background task retries and handles the error
            else:
                self._after_apply(entries, replies)
                return

        self._entries.extend(entries)
        if not may_delay or self._counters.waiting_queries or len(self._entries) >= self._limits.max_apply_entries:
            self._wake.notify()
        elif self._flush_alarm.at_s == math.inf:
            self._flush_alarm.set(current_time() + self._limits.max_batch_delay_s)

    def use_idle_time(self) -> None:
        """Call ``Application.use_idle_time``, if the state machine is free and cannot block the event loop."""
        if self._is_idle and self._can_run_inline():
            try:
                self._application.use_idle_time(self.machine)
            except self.storage_errors:  # a commit repeats the work, and handles the error
                self._commit_is_due = True
                self._wake.notify()

    def take_snapshot(self, base: Base) -> None:
        """Schedule a restore from the received snapshot whose last entry is ``base``, and drop the queued entries."""
        self._entries.clear()
        self._last_index = base.index
        self._queued_index = base.index
        self._snapshot = base
        self._wake.notify()

    async def rebuild(self, base: Base) -> None:
        """Replace a diverged state with the stored snapshot at ``base``, and wait until that is done.

        The snapshot may be older than the current state. The entries after it are then replayed from the log.
        """
        last_index = max(self._last_index, self.machine.applied_index)
        self.take_snapshot(base)
        self._last_index = last_index
        self._rebuilt = trio.Event()
        await self._rebuilt.wait()

    async def query(self, query: Any, index: int, deadline: float = math.inf) -> Any:
        """Return the answer to a query, once the log entry at ``index`` has been applied (0: any state will do).

        Raises ``NotDone`` if the disk is full, or ``DeadlineExceeded`` at the deadline.
        """
        is_short = self._application.is_short(query)
        is_up_to_date = index <= self.machine.applied_index and not self._entries
        if is_short and is_up_to_date and self._is_idle and self._can_run_inline():
            try:
                reply = self.machine.query(query)
            except self.storage_errors:
                pass  # the background task retries and handles the error
            else:
                self._counters.queries += 1
                return reply

        heap = self._queries if is_short else self._long_queries
        # The lowest index is served first, so a stream of queries with index 0 could starve all others.
        index = max(index, self.machine.applied_index)
        self._counters.waiting_queries += 1
        try:
            with self._futures.open(deadline) as future:
                heapq.heappush(heap, _WaitingQuery(index, future.token, query, future))
                self._wake.notify()
                return await future.wait()
        finally:
            self._counters.waiting_queries -= 1
            # A cancelled query stays in the heap until its index is applied, which may never happen. Drop such queries
            # once they are the majority. A sorted list is a valid heap.
            if len(heap) > 2 * self._counters.waiting_queries:
                heap[:] = sorted(waiting for waiting in heap if waiting.future.is_open)

    async def between_batches[T](self, job: Callable[[M], T], release: Callable[[T], None] = lambda _: None) -> T:
        """Run a short job on the worker thread with exclusive access to the state machine, and return its result.

        If the caller is cancelled, the result is passed to ``release`` for cleanup.
        """
        wait_for_result = self.schedule(job, release, 0)
        return await wait_for_result()

    def schedule[T](
        self, job: Callable[[M], T], release: Callable[[T], None], index: int
    ) -> Callable[[], Awaitable[T]]:
        """Queue a job to run right after log entry ``index`` is applied, or at once if it already has been.

        Return an async function that waits for the job's result. The caller must await it, or the job's future leaks.
        If that wait is cancelled, the result is passed to ``release`` for cleanup.
        """
        future = self._futures.open()
        queued = _Job(index, job, release, future)
        insort(self._jobs, queued, key=lambda job: job.index)
        self._wake.notify()

        async def wait() -> T:
            with future:
                try:
                    (result,) = await future.wait()
                except trio.Cancelled:
                    if queued in self._jobs and index:  # the entry that the job waits for may never be applied
                        self._jobs.remove(queued)
                    if isinstance(future.value, tuple):  # the result arrived just after the cancellation
                        release(future.value[0])
                    raise
                return cast("T", result)

        return wait

    @property
    def _has_due_job(self) -> bool:
        return bool(self._jobs) and self._jobs[0].index <= self.machine.applied_index

    async def run(self) -> None:
        """Background task: apply entries and answer queries. Raises if the state machine becomes unusable."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._commit_periodically)
            nursery.start_soon(self._flush_delayed)
            while True:
                await self._wake.wait()
                await self._take_turn()

    async def _commit_periodically(self) -> None:
        """Background task: request a commit ``commit_period_s`` after entries are applied."""
        while True:
            await self._commit_alarm.wait()
            self._commit_alarm.set(math.inf)
            self._commit_is_due = True
            self._wake.notify()

    async def wait_for_commit(self) -> None:
        """Wait until the state machine has committed a transaction since the last call. Allows one waiter only."""
        await self._committed.wait()
        self._committed = trio.Event()

    async def _flush_delayed(self) -> None:
        """Background task: wake the applier ``max_batch_delay_s`` after entries were held back to form a batch."""
        while True:
            await self._flush_alarm.wait()
            self._flush_alarm.set(math.inf)
            self._wake.notify()

    async def _take_turn(self) -> None:
        """Restore a pending snapshot, or else apply one batch and run the queries and jobs that are then due."""
        if self._snapshot is not None:
            base = self._snapshot
            self._snapshot = None
            self._wake.notify()
            await self._replace(base)
            return

        if not self._entries and self._queued_index < self._last_index:
            await self._refill()
            if self._snapshot is not None:
                return  # a snapshot arrived during the read, and must be restored before any queued entry

        entries = self._next_batch()
        await self._apply(entries, self._queries, self._limits.max_turn_queries)
        if self._long_queries:
            await self._apply((), self._long_queries, 1)

        # What is left waits for the next turn, so that other tasks run in between.
        index = self.machine.applied_index
        has_more_entries = self._entries or (entries and self._queued_index < self._last_index)
        if has_more_entries or _is_due(self._queries, index) or _is_due(self._long_queries, index):
            self._wake.notify()

        # A job may open a snapshot, which sees only what is committed.
        if self.machine.uncommitted and (self._commit_is_due or self._has_due_job):
            await self._retry_while_disk_full(lambda: self._run_blocking(self.machine.commit))
            self._committed.set()
        self._commit_is_due = False
        while self._has_due_job:
            await self._run_job(self._jobs.pop(0))

    def _next_batch(self) -> list[Entry]:
        """Remove and return the next entries to apply, stopping at the first index at which a job is scheduled."""
        count = self._batch_length(self._entries)
        for job in self._jobs:
            if job.index and job.index >= self.machine.applied_index:
                count = min(count, job.index - self.machine.applied_index)

        batch = [self._entries.popleft() for _ in range(count)]
        if self.checks_invariants and count > 1:  # a single entry may exceed the limits
            payloads = [entry.payload for entry in batch]
            writes = sum(map(self._application.count_writes, payloads))
            assert writes <= self._limits.max_apply_entries, "a batch has a bounded number of writes"
            assert sum(map(len, payloads)) <= self._limits.max_apply_bytes, "a batch has a bounded size"
        return batch

    def _batch_length(self, entries: Iterable[Entry]) -> int:
        """Return how many leading entries fit into one batch. The first counts even if it is too large."""
        left = self._limits.max_apply_entries
        left_bytes = self._limits.max_apply_bytes
        length = 0
        for entry in entries:
            left -= self._application.count_writes(entry.payload)
            left_bytes -= len(entry.payload)
            if length and (left < 0 or left_bytes < 0):
                break
            length += 1
        return length

    def _worker(self, *, is_shared: bool) -> RunBlocking:
        """Return the runner for a call. It is *shared* if all members make it at the same log index."""
        return self._run_shared if is_shared and self._run_shared is not None else self._run_blocking

    async def _run_job(self, job: _Job) -> None:
        """Run a job on the worker thread and deliver its result, or release the result if nobody waits any more."""
        run = self._worker(is_shared=job.index > 0)
        result = await run(job.run, self.machine)
        if job.future.is_open:
            job.future.put((result,))  # wrapped, because the result may be None or an exception
        else:
            job.release(result)

    async def _refill(self) -> None:
        """Read the next committed entries from the log into the queue.

        The read returns nothing if a received snapshot has replaced those entries and is about to be restored.
        """
        first = self._queued_index + 1
        entries = await self._read_log(first, self._last_index)
        if entries and first == self._queued_index + 1:  # unless a snapshot has moved the queue meanwhile
            self._entries.extend(entries)
            self._queued_index = entries[-1].index

    async def _apply(self, entries: Sequence[Entry], heap: list[_WaitingQuery], count: int) -> None:
        """Apply entries, then answer at most ``count`` of the queries in ``heap`` whose read index has been reached."""
        index_after = entries[-1].index if entries else self.machine.applied_index
        if not entries and not _is_due(heap, index_after):
            return

        attempt = partial(self._try_to_apply, entries, heap, index_after, count)
        queries, replies, query_results = await self._retry_while_disk_full(attempt)
        if entries:
            self._after_apply(entries, replies)
        self._deliver_results(queries, query_results)

    def _after_apply(self, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        """Schedule a commit of the newly applied entries, and pass their responses to the node."""
        if self._commit_alarm.at_s == math.inf:
            self._commit_alarm.set(current_time() + self._limits.commit_period_s)
        if self.machine.uncommitted >= self._limits.commit_entries:
            self._commit_is_due = True
            self._wake.notify()
        self._on_applied(entries, replies)

    async def _try_to_apply(
        self, entries: Sequence[Entry], heap: list[_WaitingQuery], index_after: int, count: int
    ) -> tuple[list[_WaitingQuery], Sequence[Any], list[Any]]:
        """Make one attempt to apply ``entries`` and then answer up to ``count`` queries from ``heap``.

        ``index_after`` is the applied index once the entries are applied, and decides which queries are due. Return
        those queries, the responses to the entries, and the answers to the queries.
        """
        queries = _take_due(heap, index_after, count)
        try:
            if (heap is self._queries or not queries) and self._can_apply_inline(entries):
                replies, query_results = self._apply_and_query(entries, queries)
            else:
                run = self._worker(is_shared=bool(entries))
                replies, query_results = await run(self._apply_and_query, entries, queries)
        except BaseException:
            for waiting in queries:  # put them back for the next attempt
                heapq.heappush(heap, waiting)
            raise
        return queries, replies, query_results

    @property
    def _is_idle(self) -> bool:
        """Whether the applier's background task is idle, so that nothing else is using the state machine."""
        return self._wake.is_awaited

    def _can_run_inline(self) -> bool:
        """Return whether short queries and a few entries can run on the event loop, with no risk of blocking it."""
        is_disk_healthy = not self._disk_monitor.is_full_for(WRITER) and not self._disk_monitor.may_hang
        return is_disk_healthy and not self._application.may_block

    def _can_apply_inline(self, entries: Sequence[Entry]) -> bool:
        return self._can_run_inline() and self._application.is_quick(entries)

    async def _replace(self, base: Base) -> None:
        """Replace the state with the stored snapshot at ``base``.

        A snapshot that is not ahead of the state is skipped, unless ``rebuild`` has requested it.
        """
        rebuilt = self._rebuilt
        self._rebuilt = None
        if rebuilt is None and base.index <= self.machine.applied_index:
            return  # the state already includes everything in the snapshot

        def replace() -> None:
            blocks = self._read_snapshot(base)
            if rebuilt is None:
                self.machine.restore(blocks)
            else:
                self.machine.rebuild(blocks)

        await self._retry_while_disk_full(lambda: self._run_blocking(replace))

        self._counters.restored += 1
        if rebuilt is not None:
            self._counters.rebuilds += 1
            rebuilt.set()
        log.info(log_events.SNAPSHOT_INSTALLED, index=base.index)
        self._on_restored(base)

    async def _retry_while_disk_full[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Return the result of ``attempt``, retrying while the disk is full and serving queries in between."""
        while True:
            try:
                result = await attempt()
            except self._disk_errors as error:
                if not await self._run_blocking(self._application.is_disk_full, error):
                    raise
                self._disk_monitor.report_full(WRITER, error)
                await self._serve_queries_until(trio.current_time() + RETRY_S)
            else:
                self._disk_monitor.report_success(WRITER)
                return result

    async def _serve_queries_until(self, time_s: float) -> None:
        """Until ``time_s``, answer queries that need no unapplied entries and reject the rest, as the disk is full."""
        while trio.current_time() < time_s:
            queries = sorted(self._queries + self._long_queries)
            self._queries.clear()
            self._long_queries.clear()

            while queries and queries[-1].index > self.machine.applied_index:
                error = NotDone(reasons.DISK_FULL, "this node's disk is full, so it cannot catch up; try another node")
                queries.pop().future.put(error)
            for waiting in queries:
                _, query_results = await self._run_blocking(self._apply_and_query, (), [waiting])
                self._deliver_results([waiting], query_results)

            with trio.move_on_at(time_s):
                await self._wake.wait()
        self._wake.notify()  # for entries and jobs that arrived meanwhile

    def _deliver_results(self, queries: Sequence[_WaitingQuery], query_results: Sequence[Any]) -> None:
        for waiting, answer in zip(queries, query_results, strict=True):
            waiting.future.put(answer)
            if not isinstance(answer, NotDone):
                self._counters.queries += 1

    def _apply_and_query(
        self, entries: Sequence[Entry], queries: Iterable[_WaitingQuery]
    ) -> tuple[Sequence[Any], list[Any]]:
        """Apply entries and then run queries. Return the responses to the entries and the answers to the queries."""
        replies = self.machine.apply(entries, commit=False) if entries else []
        return replies, [self._query(waiting.query) for waiting in queries]

    def _query(self, query: Any) -> Any:
        """Return the answer to a query. If the disk is too full to run it, return (not raise) a ``NotDone``."""
        try:
            return self.machine.query(query)
        except self.storage_errors as error:
            if not self._application.is_disk_full(error):
                raise
            return NotDone(reasons.DISK_FULL, "this node's disk is too full to run the query; try another node")

    def close(self) -> None:
        """Close the state machine, flushing all applied entries to its file."""
        self.machine.close()

    def check_invariants(self) -> None:
        """Assert that the queues are consistent, and that the applier sleeps only if nothing is due."""
        entries = self._entries
        if entries:
            assert entries[-1].index == self._queued_index, "the next entry continues the queue"
            assert entries[-1].index - entries[0].index == len(entries) - 1, "the queue has no gap or duplicate"
        assert self._rebuilt is None or self._snapshot is not None, "a rebuild has its snapshot"
        assert 0 <= self._counters.waiting_queries <= len(self._futures), "each waiting query has a future"
        if not self._is_idle or self._disk_monitor.is_full_for(WRITER):
            return

        assert self._snapshot is None, "a snapshot is restored at once"
        assert not self._has_due_job, "a due job runs at once"
        assert not self._commit_is_due, "a due commit happens at once"
        assert not entries or self._flush_alarm.at_s < math.inf, "entries wait for a batch only until the alarm"
        for waiting in (*self._queries, *self._long_queries):
            if waiting.future.is_open:
                assert waiting.index > self.machine.applied_index, "a due query is answered at once"
                assert not entries, "no entry waits for a batch while a query waits"

    def statistics(self) -> ApplierStatistics:
        backlog = len(self._entries) + max(self._last_index - self._queued_index, 0)
        return msgspec.structs.replace(self._counters, backlog=backlog, open_requests=len(self._futures))
