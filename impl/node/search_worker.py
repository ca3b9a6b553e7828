"""A node's search: the index is brought up to date, and searched, in a thread that nothing else waits for.

Theory of operation
-------------------
For each piece of new messages the state machine opens a connection that sees its present state, which takes a
millisecond. All the rest happens in the thread, while entries are applied and queries answered. There is one search at
a time: a user who searches without end delays other searches, and nothing else.

The first search after a long time, or on a new node, may have more messages to index than its time allows. It is then
not done, and the next one continues from there.
"""

from __future__ import annotations

import sqlite3
from typing import TYPE_CHECKING

import trio

from impl.chat.commands import FoundMessages
from impl.chat.search_index import Question, SearchIndex
from impl.node.applier import Applying
from impl.node.disk_io import RunBlocking
from impl.node.service import NotDone

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine, StateBeside  # few nodes have a process for it


class Searching:
    """The index of one node, and the searches that wait for it."""

    def __init__(self, applying: Applying, run_blocking: RunBlocking) -> None:
        """``run_blocking`` must not share a thread with the state machine."""
        self._applying = applying
        self._run_blocking = run_blocking
        self._index = SearchIndex(applying.machine.path)
        self._turn = trio.Lock()

    async def search(self, question: Question, deadline: float) -> FoundMessages:
        """One page of the answer, from the present state or a later one. Raises ``NotDone``."""
        with trio.move_on_at(deadline):
            async with self._turn:
                while True:
                    state = await self._applying.between_batches(_read_beside, _release)
                    if isinstance(state, sqlite3.Error):
                        raise NotDone("search-failed", f"the state cannot be read beside the node's work now: {state}")
                    try:
                        found = await self._run_blocking(self._answer, state, question)
                    except sqlite3.Error as error:
                        raise NotDone("search-failed", f"the search index cannot be used now: {error}") from error
                    finally:
                        state.close()
                    if found is not None:
                        return found
        raise NotDone(
            "indexing", "new messages, or other searches, came first: ask again, and this node goes on from there"
        )

    def _answer(self, state: sqlite3.Connection | StateBeside, question: Question) -> FoundMessages | None:
        if isinstance(state, sqlite3.Connection):
            return self._index.answer(state, question)
        return state.answer(question)  # the process that has the state has the index, too

    def close(self) -> None:
        self._index.close()


def _read_beside(machine: AnyMachine) -> sqlite3.Connection | StateBeside | sqlite3.Error:
    """Returns an error instead of raising it: an exception between batches ends the node, and no search may do that."""
    try:
        return machine.read_beside()
    except sqlite3.Error as error:
        return error


def _release(state: sqlite3.Connection | StateBeside | sqlite3.Error) -> None:
    if not isinstance(state, sqlite3.Error):
        state.close()
