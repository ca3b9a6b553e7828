"""The state machine and its task: committed entries in order, queries in between, whole states from snapshots.

Theory of operation
-------------------
One task applies the entries, and then answers the queries for which the state has become recent enough. After that it
runs the jobs of other parts (``between_batches``). A received snapshot has its place in the order of the entries:
entries before it that have not been applied yet are dropped, because the snapshot holds them.

*In place, or in a worker thread.* Short queries, and a few entries at a time, are carried out in the node's own thread.
A worker thread would not relieve it: each SQL statement releases Python's global lock, and has to wait for it again
while the node is busy (512 messages took three times as long as in an idle one). Long answers, and everything that
writes to the disk, go to a worker, one call at a time and each to its end; entries and queries wait meanwhile, and the
rest of the node goes on. Pages of the file that are in no cache are read from the disk in either case: so nothing runs
in place while the disk may hang. Everything goes to the worker if ``Application.may_block`` is set.

*At leisure.* Requests wait for their entries only at the leader. The other nodes collect entries for a moment, and
apply them as a batch, or at once when there is a query.

*Commits.* The reply is given as soon as an entry is applied: the logs of a majority have it. The transaction of the
state machine stays open for ``COMMIT_ENTRIES`` or ``COMMIT_PERIOD_S``. Entries that a crash rolls back with it are
applied again from the log.

A query waits for an index. It is answered from the first state that has applied it, never from an earlier one.

A full disk fails the transaction as a whole; it is tried again until there is room. Queries do not wait for that:
between the attempts, a query for an index that is applied is answered, and one for a later index is refused, because
the answer could take any time.
"""

from __future__ import annotations

import heapq
import math
import sqlite3
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Generic, TypeVar, cast

import msgspec
import structlog
import trio

from impl.node.admission_control import within_bytes
from impl.node.disk_io import RETRY_S, DiskRoom, RunBlocking, is_full
from impl.node.futures import Slot, Slots, TimeIsUp, Tokens
from impl.node.service import NotDone
from impl.node.state_machine import Application, StateMachine
from impl.raft.events import Token
from impl.raft.messages import Base, Entry
from impl.runtime.event_loop import Wakeup

MAX_APPLY_ENTRIES = 64
"""Entries applied at once: a few milliseconds, less than a tick. The rest of the node goes on in between."""

MAX_APPLY_BYTES = 32 * 1024
"""The same in bytes of payload, for entries that hold many messages; but one entry at least."""

MAX_ENTRIES_AT_ONCE = 4
"""Entries that ``take`` applies itself, which spares a wake-up of the task. The core takes nothing else meanwhile, so
more entries are left to the task."""

MAX_BATCH_DELAY_S = 0.05
"""How long entries may wait for a batch when nobody here waits for them: less than the time between heartbeats. In a
batch each entry costs a third, and a follower that is not applying entries answers its leader at once."""

COMMIT_ENTRIES = 2048
"""Writes after which a transaction is committed: enough that the share of each in its costs is small."""

COMMIT_PERIOD_S = 0.25
"""The longest time that a transaction stays open when little is written."""

WRITER = "state machine"
"""Its name among the writers that may find the disk full."""

T = TypeVar("T")
M = TypeVar("M", bound=StateMachine)
log = structlog.get_logger()


class ApplyingStatistics(msgspec.Struct, frozen=True):
    """Counters since the start of the process."""

    queries: int  # answered
    restored: int  # states that were replaced by a received snapshot
    backlog: int  # committed entries that wait now
    waiting_queries: int  # now


class _WaitingQuery(msgspec.Struct, frozen=True, order=True):
    """Ordered by index and token: no two have the same."""

    index: int
    token: Token
    query: Any
    slot: Slot[Any]


class Applying(Generic[M]):
    """The state machine, and the entries, queries and jobs that wait for it."""

    def __init__(
        self,
        machine: M,
        restore: Callable[[M, Base], None],
        run_blocking: RunBlocking,
        room: DiskRoom,
        tokens: Tokens,
        applied: Callable[[Sequence[Entry], Sequence[Any]], None],
        restored: Callable[[Base], None],
        application: Application,
    ) -> None:
        """``restore`` loads a snapshot into the machine. ``applied`` and ``restored`` are completion callbacks."""
        self.machine = machine
        """Other tasks may only read its properties; method calls go through ``between_batches``."""
        self._restore = restore
        self._run_blocking = run_blocking
        self._application = application
        self._disk_room = room
        self._slots: Slots[Any] = Slots(tokens)
        self._tell_applied = applied
        self._tell_restored = restored
        self._entries: deque[Entry] = deque()
        self._last_index = 0  # of the entry taken last
        self._snapshot: Base | None = None  # to be restored before the entries
        self._queries: list[_WaitingQuery] = []  # a heap by read index
        self._jobs: deque[tuple[Callable[[M], Any], Callable[[Any], None], Slot[tuple[Any]]]] = deque()
        self._job_slots: Slots[tuple[Any]] = Slots(tokens)
        self._wake = Wakeup()
        self._left = trio.Event()  # entries wait for a batch
        self._applied = trio.Event()  # something is applied, and not committed yet
        self._commit_is_due = False
        self._committed = trio.Event()
        self._answered = self._restored = 0

    @property
    def applied_index(self) -> int:
        return self.machine.applied_index

    @property
    def lacks_room(self) -> bool:
        """Whether entries wait for room on the disk, so that reads which have to show them are refused."""
        return self._disk_room.is_lacked_by(WRITER) and self.machine.applied_index < self._last_index

    def take(self, entries: Sequence[Entry], *, at_leisure: bool = False) -> None:
        """Apply committed entries, after all before them."""
        self._last_index = entries[-1].index
        is_at_once = not at_leisure and len(entries) <= MAX_ENTRIES_AT_ONCE and self._is_at_rest
        if is_at_once and not self._entries and not self._queries and self._is_quick(()):
            try:
                replies = self.machine.apply(entries, commit=False)
            except sqlite3.Error:
                pass  # the task meets the error again, and knows what to do
            else:
                self._have_applied(entries, replies)
                return
        self._entries.extend(entries)
        if not at_leisure or self._queries or len(self._entries) >= MAX_APPLY_ENTRIES:
            self._wake.notify()
        else:
            self._left.set()

    def take_snapshot(self, base: Base) -> None:
        """Replace the state by the received snapshot that ends at ``base``; later entries continue from it."""
        self._entries.clear()
        self._last_index = base.index
        self._snapshot = base
        self._wake.notify()

    async def query(self, query: Any, index: int, deadline: float = math.inf) -> Any:
        """Answer from the first state that has applied ``index``; 0 for the present state. Raises ``NotDone``, and
        ``TimeIsUp`` at the deadline."""
        if index <= self.machine.applied_index and not self._entries and self._is_at_rest and self._is_quick((query,)):
            with suppress(sqlite3.Error):  # as above
                reply = self.machine.query(query)
                self._answered += 1
                return reply
        with self._slots.open(deadline) as slot:
            heapq.heappush(self._queries, _WaitingQuery(index, slot.token, query, slot))
            self._wake.notify()
            try:
                return await slot.wait()
            except (trio.Cancelled, TimeIsUp):  # it may wait for an index that never comes
                self._queries = [waiting for waiting in self._queries if waiting.token != slot.token]
                heapq.heapify(self._queries)
                raise

    async def between_batches(self, job: Callable[[M], T], release: Callable[[T], None] = lambda _: None) -> T:
        """Run a short job on the state machine, in its worker, while nothing else uses it. If the caller is cancelled,
        the job's result goes to ``release`` instead, which closes what the job has opened."""
        with self._job_slots.open() as slot:
            self._jobs.append((job, release, slot))
            self._wake.notify()
            try:
                (result,) = await slot.wait()
            except trio.Cancelled:
                if isinstance(slot.value, tuple):  # it arrived between the cancellation and this task's turn
                    release(slot.value[0])
                raise
            return cast("T", result)

    async def run(self) -> None:
        """Apply and answer, for ever. Raises an error that makes the state machine unusable."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._have_committed)
            nursery.start_soon(self._have_left_applied)
            while True:
                await self._wake.wait()
                await self._take_turn()

    async def _have_committed(self) -> None:
        """Have applied entries committed after ``COMMIT_PERIOD_S``, for ever."""
        while True:
            await self._applied.wait()
            await trio.sleep(COMMIT_PERIOD_S)
            self._applied = trio.Event()
            self._commit_is_due = True
            self._wake.notify()

    async def wait_for_commit(self) -> None:
        """Wait until the state machine has committed since the last call returned. For one task only."""
        await self._committed.wait()
        self._committed = trio.Event()

    async def _have_left_applied(self) -> None:
        """Have entries that wait for a batch applied after ``MAX_BATCH_DELAY_S``, for ever."""
        while True:
            await self._left.wait()
            await trio.sleep(MAX_BATCH_DELAY_S)
            self._left = trio.Event()
            self._wake.notify()

    async def _take_turn(self) -> None:
        if self._snapshot is not None:
            base, self._snapshot = self._snapshot, None
            self._wake.notify()
            await self._replace(base)
            return
        sizes_bytes = [len(entry.payload) for entry in islice(self._entries, MAX_APPLY_ENTRIES)]
        entries = [self._entries.popleft() for _ in range(within_bytes(sizes_bytes, MAX_APPLY_BYTES))]
        if self._entries:
            self._wake.notify()
        await self._apply(entries)
        if self.machine.uncommitted and (self._commit_is_due or self._jobs):
            await self._when_there_is_room(lambda: self._run_blocking(self.machine.commit))
            self._committed.set()
        self._commit_is_due = False
        while self._jobs:
            job, release, slot = self._jobs.popleft()
            result = await self._run_blocking(job, self.machine)
            if slot.is_open:
                slot.put((result,))
            else:
                release(result)

    async def _apply(self, entries: Sequence[Entry]) -> None:
        """Apply entries, and then answer the queries for which the state has become recent enough."""
        reachable = entries[-1].index if entries else self.machine.applied_index
        if not entries and not self._is_due(reachable):
            return
        queries, replies, answers = await self._when_there_is_room(lambda: self._try_to_apply(entries, reachable))
        if entries:
            self._have_applied(entries, replies)
        self._give(queries, answers)

    def _have_applied(self, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        self._applied.set()
        if self.machine.uncommitted >= COMMIT_ENTRIES:
            self._commit_is_due = True
            self._wake.notify()
        self._tell_applied(entries, replies)

    async def _try_to_apply(
        self, entries: Sequence[Entry], reachable: int
    ) -> tuple[list[_WaitingQuery], Sequence[Any], list[Any]]:
        queries = self._take_due(reachable)
        try:
            if self._is_quick([waiting.query for waiting in queries]):
                return queries, *self._apply_and_query(entries, queries)
            return queries, *await self._run_blocking(self._apply_and_query, entries, queries)
        except BaseException:
            for waiting in queries:
                heapq.heappush(self._queries, waiting)
            raise

    @property
    def _is_at_rest(self) -> bool:
        """Whether the task waits for something to do: nothing else uses the state machine then."""
        return self._wake.is_awaited

    def _is_quick(self, queries: Iterable[Any]) -> bool:
        """Whether these queries, and some entries before them, may be done in place: that takes little time, and the
        disk is in order."""
        is_in_order = not self._disk_room.is_lacked_by(WRITER) and not self._disk_room.may_hang
        return is_in_order and not self._application.may_block and all(map(self._application.is_short, queries))

    async def _replace(self, base: Base) -> None:
        if base.index <= self.machine.applied_index:
            return  # its entries have been applied already
        await self._when_there_is_room(lambda: self._run_blocking(self._restore, self.machine, base))
        self._restored += 1
        log.info("state replaced by a snapshot", index=base.index)
        self._tell_restored(base)

    async def _when_there_is_room(self, attempt: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                result = await attempt()
            except (sqlite3.OperationalError, OSError) as error:
                if not await self._run_blocking(is_full, error, self._application.state_file):
                    raise
                self._disk_room.lacks(WRITER, error)
                await self._answer_until(trio.current_time() + RETRY_S)
            else:
                self._disk_room.found(WRITER)
                return result

    async def _answer_until(self, time_s: float) -> None:
        """While nothing can be applied: answer the queries that the present state can answer, and refuse the others."""
        while trio.current_time() < time_s:
            queries = self._take_due(self.machine.applied_index)
            while self._queries:  # before others come, which may be due
                heapq.heappop(self._queries).slot.put(
                    NotDone("disk-full", "the disk of this node has no room for what the read has to show: ask another")
                )
            self._give(queries, (await self._run_blocking(self._apply_and_query, (), queries))[1])
            with trio.move_on_at(time_s):
                await self._wake.wait()
        self._wake.notify()  # for entries and jobs that have come meanwhile

    def _is_due(self, index: int) -> bool:
        return bool(self._queries) and self._queries[0].index <= index

    def _take_due(self, index: int) -> list[_WaitingQuery]:
        """The queries that a state which has applied ``index`` may answer."""
        due = []
        while self._is_due(index):
            due.append(heapq.heappop(self._queries))
        return due

    def _give(self, queries: Sequence[_WaitingQuery], answers: Sequence[Any]) -> None:
        for waiting, answer in zip(queries, answers, strict=True):
            waiting.slot.put(answer)
            self._answered += not isinstance(answer, NotDone)

    def _apply_and_query(
        self, entries: Sequence[Entry], queries: Iterable[_WaitingQuery]
    ) -> tuple[Sequence[Any], list[Any]]:
        replies = self.machine.apply(entries, commit=False) if entries else []
        return replies, [self._query(waiting.query) for waiting in queries]

    def _query(self, query: Any) -> Any:
        try:
            return self.machine.query(query)
        except sqlite3.OperationalError as error:
            if not is_full(error, self._application.state_file):
                raise
            return NotDone("disk-full", "the disk of this node has no room to work out the answer: ask another node")

    def close(self) -> None:
        """Close the state machine, which writes everything applied into the file."""
        self.machine.close()

    def statistics(self) -> ApplyingStatistics:
        return ApplyingStatistics(
            queries=self._answered,
            restored=self._restored,
            backlog=len(self._entries),
            waiting_queries=len(self._queries),
        )
