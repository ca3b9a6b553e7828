"""Keeps a node's search index up to date in the background, and runs searches on it."""

import sqlite3
from contextlib import closing
from typing import Final

import structlog
import trio

from telegraft.impl.chat.commands import FoundMessages
from telegraft.impl.chat.node.maintenance import try_commit
from telegraft.impl.chat.search_index import IndexStatus, SearchIndex, SearchQuery
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node import reasons
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.replication.applier import Applier
from telegraft.impl.node.service import NotDone
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

MAX_PAUSE_S: Final = 600.0
"""The pause after a failed step doubles up to this."""

WAITING_SHARE: Final = 0.75
"""The share of its time for which a search waits for the index. The rest is for its last step, which cannot be
cancelled."""

log = structlog.get_logger()


class SearchWorker:
    """Runs the steps of the search index on its own thread, one at a time and in order of arrival.

    A step indexes one batch, and may find one page. The background task has at most one step in the queue, and the
    API's quotas limit those of each user.
    """

    def __init__(self, applier: Applier[AnyMachine], environment: Environment) -> None:
        self._applier = applier
        self._limits = environment.limits
        self._run_blocking = environment.thread_pool(1)
        self._index = SearchIndex(
            applier.machine.path,
            self._limits,
            environment.connect_database,
            environment.timer_s,
            environment.free_bytes,
        )
        self._lock = trio.Lock()
        self._changed = trio.Event()
        self._expired_ms = 0  # the cutoff of the pending ``erase_before`` request; 0 if there is none
        self._must_reopen = False
        self.status = IndexStatus()
        """The status after the last step."""

    def notify(self) -> None:
        """Note that the state has been committed."""
        self._changed.set()

    def state_replaced(self) -> None:
        """Note that the state has been replaced. If it was damaged, the files of its index are gone too."""
        self._must_reopen = True
        self.notify()

    def erase_before(self, expired_ms: int) -> None:
        """Ask the background task to erase from the index all texts that were deleted before ``expired_ms``."""
        self._expired_ms = expired_ms
        if self.status.has_expired(expired_ms):
            self.notify()

    async def run(self) -> None:
        """Background task: index what the state machine has committed, and erase deleted words when that is due."""
        period_s = self._limits.search_index_period_s
        pause_s = period_s
        while True:
            await trio.sleep(pause_s)

            self._changed = trio.Event()
            try:
                if pause_s > period_s:
                    # The last step failed. A commit reconnects to a restarted state-machine process.
                    await self._applier.between_batches(try_commit)
                await self._step(None)
                while self.status.backlog or self.status.has_expired(self._expired_ms):
                    await self._step(None)
            except NotDone as error:
                pause_s = min(2 * pause_s, MAX_PAUSE_S)
                log.warning("indexing for search failed", error=error.detail, retry_in_s=pause_s)
                continue

            pause_s = period_s
            # The erasure is done. If the cutoff stayed while the log's timestamps stand still, each later deletion
            # would fall before it and cause another rebuild.
            self._expired_ms = 0
            await self._changed.wait()

    async def search(self, query: SearchQuery, deadline: float) -> FoundMessages:
        """Return a page of search results that reflects all entries applied before the call. Raises ``NotDone``."""
        now_s = trio.current_time()
        with trio.move_on_at(now_s + WAITING_SHARE * (deadline - now_s)):
            # The index reads through its own connection, which sees only committed data.
            if error := await self._applier.between_batches(try_commit):
                raise NotDone(reasons.SEARCH_FAILED, f"cannot open the state for searching: {error}")
            while True:
                page = await self._step(query)
                if page is not None:
                    return page
                if self.status.backlog > self._limits.search_max_backlog:
                    break  # the index is too far behind to wait for

        if backlog := self.status.backlog:
            progress = f"{self.status.percent}% done, about {backlog:,} messages to go"
            raise NotDone(reasons.INDEXING, f"the search index is being built ({progress}); try again shortly")
        raise NotDone(reasons.INDEXING, "the search timed out behind other searches; try again")

    async def _step(self, query: SearchQuery | None) -> FoundMessages | None:
        """Index one batch of messages on the worker thread, and run ``query`` if the index can answer it.

        Return the query's results, or None if no query was run. Raises ``NotDone`` if the index fails.
        """
        async with self._lock:
            try:
                page, self.status = await self._run_blocking(self._step_on_thread, query, self._expired_ms)
            except Exception as error:  # the index can be rebuilt, so its failure must not stop the node
                if not isinstance(error, sqlite3.Error | OSError):
                    log.exception("the search index failed; delete its file while the node is stopped")
                raise NotDone(reasons.SEARCH_FAILED, f"the search index cannot be used now: {error}") from error
        if self.status.is_old or (query is not None and self.status.backlog):
            self.notify()  # without writes, nothing else would wake the task that replaces an old or a lost index
        return page

    def _step_on_thread(self, query: SearchQuery | None, expired_ms: int) -> tuple[FoundMessages | None, IndexStatus]:
        """Do the blocking part of ``_step``, and return the query's results, if any, and the status of the index."""
        machine = self._applier.machine
        if not isinstance(machine, ChatStateMachine):
            return machine.search_step(query, expired_ms)  # the process that has the state has the index, too
        if self._must_reopen:
            self._must_reopen = False
            self._index.close()
        with closing(machine.open_reader()) as state:
            return self._index.step(state, query, expired_ms)

    def close(self) -> None:
        self._index.close()
