"""Divides the work of a command into steps, one for each log entry.

``state.step_limit`` is the entry's limit in *units*, each about the work of deleting a small row. It is 0 in entries of
earlier releases. A handler with more to do replies ``DoneInPart``, and the caller repeats the command. Progress is kept
only in the replicated tables, so any leader can apply the next step. No job table is needed, but every send must update
an index of texts by author.

The weights decide what an entry does, so changing one needs a new schema version.

An interrupted job leaves a partial result. An account stays open, but has left some chats. A user's oldest texts, or a
message's oldest edits, are erased. A chat is private and has lost some members, or all members and its newest messages.
A user is banned without a ``ban`` message, and some of that user's invitations are still valid. A user who is
being removed is still a member, but some of that user's invitations are withdrawn.
"""

from contextlib import closing
from typing import Final

from telegraft.impl.chat.rules.context import State
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.files import FILE_COUNT
from telegraft.impl.chat.store.logical_state import Progress
from telegraft.impl.chat.text import MAX_MENTIONS

LEAVE_UNITS: Final = 5
"""The work of leaving one chat, which may post two messages."""

WITHDRAWAL_UNITS: Final = 3
"""The work of withdrawing one invitation."""

BYTES_PER_UNIT: Final = 512
"""The length of text whose erasure counts as one more unit."""


def items_per_step(state: State, units_each: int = 1) -> int:
    """Return how many items one step handles: at least one, and all of them if the entry has no limit."""
    if not state.step_limit:
        return ID_MAX - 1  # callers ask SQLite for one more, to see whether any remain
    return max(state.step_limit // units_each, 1)


def last_of_step(state: State, key: str, selection: str, *values: int) -> int | None:
    """Find where this log entry must stop erasing messages to stay within ``state.step_limit`` units of work.

    Return the column ``key`` of the last message to erase, or None if all can be erased. ``selection`` is the SQL after
    ``FROM messages``, with the parameters ``values``. An index must provide its order, or SQLite would read every row.
    """
    if not state.step_limit:
        return None

    units = 0
    last_key = None
    select = f"SELECT {key}, text, {FILE_COUNT} FROM messages {selection}"
    with closing(state.database.conn.execute(select, values)) as rows:
        for row_key, text, files in rows:
            if units >= state.step_limit:
                return last_key
            # A long text costs more to erase, and each mention or file may have a row to delete.
            mentions = min(text.count("@"), MAX_MENTIONS)
            units += 1 + len(text.encode()) // BYTES_PER_UNIT + mentions + files
            last_key = row_key
    return None


def exceeds_limit(state: State, rows: str, *values: object) -> bool:
    """Return whether there are more ``rows``, given as the SQL after ``FROM``, than one step handles."""
    if not state.step_limit:
        return False
    select = f"SELECT 1 FROM {rows} LIMIT 1 OFFSET ?"
    return state.database.conn.execute(select, (*values, state.step_limit)).fetchone() is not None


def delete_rows(state: State, rows: str, key: str, *values: object) -> bool:
    """Delete as many rows as one log entry allows, and return whether none remain.

    ``rows`` has the form ``table WHERE condition``, with the parameters ``values``. ``key`` lists the columns of a
    unique key. Deleting in its order makes all replicas delete the same rows.
    """
    has_more = exceeds_limit(state, rows, *values)
    table = rows.split()[0]
    delete = f"DELETE FROM {table} WHERE ({key}) IN (SELECT {key} FROM {rows} ORDER BY {key} LIMIT ?)"
    state.database.conn.execute(delete, (*values, state.step_limit or -1))  # a negative limit means none
    return not has_more


def record_erasure(state: State, progress: Progress) -> None:
    """Record that this log entry has erased texts without posting a message about it.

    The search index still holds their words. Each node schedules the replacement of its index when it sees the row in
    ``forgotten`` change.
    """
    state.cache.forget_pages()
    connection = state.database.conn
    connection.execute("DELETE FROM forgotten")
    connection.execute("INSERT INTO forgotten (log_index) VALUES (?)", (progress.applied_index,))
    update_user_version(connection)
