"""Answers the queries whose cost depends on the data, such as a complete list, without holding the state machine.

Such a query first runs like any other, but within a budget of SQLite instructions. If it needs more, it runs again on a
thread, on a fixed view of the state, while entries are applied. Either way its result is that of a single state.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

import trio

from impl.chat import commands
from impl.chat.commands import Query, Reply
from impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from impl.chat.state_machine import query_reader
from impl.node.disk_io import RunBlocking
from impl.node.node import Node
from impl.node.reads import StaleIndex
from impl.node.service import Consistency, NotDone

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine, ReaderProxy

MAY_BE_LARGE: Final = frozenset(
    {commands.ListChats, commands.ListMembers, commands.ListRoles, commands.ListOwnChats, commands.ListMentions}
)


class LargeQueries:
    """Runs queries within a budget, and those that exceed it on a thread, one at a time."""

    def __init__(self, raft: Node[AnyMachine], run_blocking: RunBlocking) -> None:
        self._raft = raft
        self._run_blocking = run_blocking
        self._lock = trio.Lock()

    async def query(
        self, query: Query, consistency: Consistency, deadline: float, stale_index: StaleIndex | None = None
    ) -> Reply:
        """Answer a query as ``Node.query`` does. Raises ``NotDone``."""
        limited = WithinBudget(query, self._raft.limits.max_query_instructions)
        reply: Reply = await self._raft.query(limited, consistency, deadline, stale_index)
        if reply != OVER_BUDGET:
            return reply
        with trio.move_on_at(deadline), suppress(sqlite3.Error):
            async with self._lock:
                reader = await self._raft.applier.between_batches(_open_reader, _release)
                if reader is not None:
                    with closing(reader):
                        return await self._run_blocking(_query, reader, query)
        raise NotDone("read-timeout", "this node could not read the whole list in time; retry, or ask for a page of it")


def _open_reader(machine: AnyMachine) -> sqlite3.Connection | ReaderProxy | None:
    with suppress(sqlite3.Error):  # raising it here would stop the node
        return machine.open_reader()
    return None


def _release(reader: sqlite3.Connection | ReaderProxy | None) -> None:
    if reader is not None:
        reader.close()


def _query(reader: sqlite3.Connection | ReaderProxy, query: Query) -> Reply:
    return query_reader(reader, query) if isinstance(reader, sqlite3.Connection) else reader.query(query)
