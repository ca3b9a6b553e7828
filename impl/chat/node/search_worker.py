"""Keeps a node's search index up to date in the background, and runs searches on it."""

from __future__ import annotations

import math
import sqlite3
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import structlog
import trio

from impl.chat.commands import FoundMessages
from impl.chat.search_index import IndexStatus, SearchIndex, SearchQuery
from impl.chat.snowflake import EPOCH_MS
from impl.chat.state_machine import ChatStateMachine
from impl.node.applier import Applier
from impl.node.environment import Environment
from impl.node.service import NotDone

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

MAX_PAUSE_S: Final = 600.0
"""The pause after a failed step doubles up to this."""

log = structlog.get_logger()


class SearchWorker:
    """Runs the steps of the search index on its own thread, one at a time and in order of arrival.

    A step indexes one batch, and may find one page. The background task and each user have at most one step in the
    queue, so nobody waits for more than one step of each of the others.
    """

    def __init__(self, applier: Applier[AnyMachine], environment: Environment, erase_age_ms: int) -> None:
        """``erase_age_ms`` is the age at which a deletion must be erased from the index's file; 0 means never."""
        self._applier = applier
        self._limits, self._clock_ms, self._erase_age_ms = environment.limits, environment.clock_ms, erase_age_ms
        self._run_blocking = environment.thread_pool(1)
        self._index = SearchIndex(applier.machine.path, self._limits, environment.connect_database, environment.timer_s)
        self._lock = trio.Lock()
        self._user_locks: WeakValueDictionary[int, trio.Lock] = WeakValueDictionary()
        self._changed = trio.Event()
        self._ahead_ms = 0  # by which the stamp of the oldest deletion was in the future when it was first seen
        self.status = IndexStatus()
        """The status after the last step."""

    def notify(self) -> None:
        """Note that the state has been committed or replaced."""
        self._changed.set()

    async def run(self) -> None:
        """Background task: index what the state machine has committed, and erase deleted words when that is due."""
        pause_s = period_s = self._limits.search_index_period_s
        while True:
            await trio.sleep(pause_s)
            self._changed = trio.Event()
            try:
                if pause_s > period_s:
                    await self._applier.between_batches(_commit)  # reconnects to a restarted state-machine process
                await self._step(None)
                while self.status.backlog or self._until_erasure_s() < 0:
                    await self._step(None)
            except NotDone as error:
                pause_s = min(2 * pause_s, MAX_PAUSE_S)
                log.warning("indexing for search failed", error=error.detail, retry_in_s=pause_s)
                continue
            pause_s = period_s
            with trio.move_on_after(max(self._until_erasure_s(), 0)):
                await self._changed.wait()

    def _expired_ms(self) -> int:
        """Return the leader timestamp before which deletions must be erased now."""
        return self._clock_ms() - EPOCH_MS + self._ahead_ms - self._erase_age_ms if self._erase_age_ms else 0

    def _until_erasure_s(self) -> float:
        deleted_ms = self.status.deleted_ms
        return math.inf if deleted_ms is None or not self._erase_age_ms else (deleted_ms - self._expired_ms()) / 1000

    async def search(self, query: SearchQuery, deadline: float) -> FoundMessages:
        """Return a page of search results that reflects all entries applied before the call. Raises ``NotDone``."""
        with trio.move_on_at(deadline):
            async with self._user_locks.setdefault(query.actor, trio.Lock()):
                if error := await self._applier.between_batches(_commit):
                    raise NotDone("search-failed", f"cannot open the state for searching: {error}")
                while (found := await self._step(query)) is None:
                    if self.status.backlog > self._limits.search_max_backlog:
                        break
                else:
                    return found
        if backlog := self.status.backlog:
            progress = f"{self.status.percent}% done, about {backlog:,} messages to go"
            raise NotDone("indexing", f"the search index is being built ({progress}); try again shortly")
        raise NotDone("indexing", "the search timed out behind other searches; try again")

    async def _step(self, query: SearchQuery | None) -> FoundMessages | None:
        async with self._lock:
            try:
                found, status = await self._run_blocking(self._step_on_thread, query, self._expired_ms())
            except Exception as error:  # nothing in a derived file may stop the node
                if not isinstance(error, sqlite3.Error | OSError):
                    log.exception("the search index failed; delete its file while the node is stopped")
                raise NotDone("search-failed", f"the search index cannot be used now: {error}") from error
            if status.deleted_ms != self.status.deleted_ms:  # a fast clock may have stamped the deletion
                self._ahead_ms = max((status.deleted_ms or 0) + EPOCH_MS - self._clock_ms(), 0)
            self.status = status
        return found

    def _step_on_thread(self, query: SearchQuery | None, expired_ms: int) -> tuple[FoundMessages | None, IndexStatus]:
        machine = self._applier.machine
        if not isinstance(machine, ChatStateMachine):
            return machine.search_step(query, expired_ms)  # the process that has the state has the index, too
        with machine.read_committed() as state:
            return self._index.step(state, query, expired_ms)

    def close(self) -> None:
        self._index.close()


def _commit(machine: AnyMachine) -> sqlite3.Error | None:
    """Commit the applied entries. Return any SQLite error: raising it here would stop the node."""
    try:
        machine.commit()
    except sqlite3.Error as error:
        return error
    return None
