"""Answers the queries whose cost depends on the data, such as a complete list, without holding the state machine.

Such a query first runs like any other, but within a budget of SQLite instructions and of bytes. If it needs more, it
runs again on a thread, on a fixed view of the state, while entries are applied. Either way it sees a single state.

Pages that are read between entries would mix states. The view has a cost: it needs a commit, so the query is refused if
the disk is too full to commit, and it waits for other large queries.
"""

import sqlite3
from contextlib import closing, suppress
from typing import Final

import trio

from telegraft.impl.chat.commands import Query, Reply, commands_where
from telegraft.impl.chat.commands.traits import Reads
from telegraft.impl.chat.node.maintenance import try_commit
from telegraft.impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from telegraft.impl.chat.state_machine import ChatStateMachine, query_reader
from telegraft.impl.node import reasons
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import Consistency, NotDone
from telegraft.impl.node.threads.disk_io import RunBlocking
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

MAY_BE_LARGE: Final = commands_where(lambda declared: not declared.is_write and Reads.BOUNDED not in declared.reads)


class LargeQueries:
    """Runs queries within a budget, and those that exceed it on a thread, one at a time."""

    def __init__(self, raft: Node[AnyMachine], run_blocking: RunBlocking) -> None:
        self._raft = raft
        self._run_blocking = run_blocking
        self._lock = trio.Lock()

    async def query(self, query: Query, consistency: Consistency, deadline: float) -> Reply:
        """Answer a query as ``Node.query`` does, but rerun it on a thread if it exceeds its budget.

        Raises ``NotDone`` if the rerun fails or misses the deadline.
        """
        limited = WithinBudget(query, self._raft.limits.max_query_instructions)
        reply: Reply = await self._raft.query(limited, consistency, deadline)
        if reply != OVER_BUDGET:
            return reply

        with trio.move_on_at(deadline), suppress(sqlite3.Error, OSError):
            # Run one query at a time, because overlapping readers would keep SQLite from resetting its -wal file.
            async with self._lock:
                # The thread has its own connection, which sees only committed data.
                commit_error = await self._raft.applier.between_batches(try_commit)
                if commit_error is None:
                    return await self._run_blocking(_query, self._raft.machine, query)
        raise NotDone(
            reasons.READ_TIMEOUT, "this node could not read the whole list in time; retry, or ask for a page of it"
        )


def _query(machine: AnyMachine, query: Query) -> Reply:
    """Run a query on a separate read connection, in the process that holds the state. Blocks."""
    if not isinstance(machine, ChatStateMachine):
        return machine.large_query(query)
    with closing(machine.open_reader()) as state:
        return query_reader(state, query)
