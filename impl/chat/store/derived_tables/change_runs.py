"""Maintains the runs of consecutive edits, deletions and reactions, which a timeline skips in one step each.

Sequence numbers have no gaps, so every number outside the runs is an item of the timeline. An index of the items would
serve as well, but every plain message would pay for it. See ``telegraft.impl.chat.store.derived_tables.derived``.
"""

import sqlite3
from collections.abc import Iterable
from typing import Final

from telegraft.impl.chat.commands import CHANGES
from telegraft.impl.chat.store.change_log import MessageRow
from telegraft.impl.chat.store.statements import MultiRow

SCHEMA: Final = """
    CREATE TABLE change_runs (
        chat_id   INTEGER NOT NULL,
        first_seq INTEGER NOT NULL,
        last_seq  INTEGER NOT NULL,
        PRIMARY KEY (chat_id, first_seq)
    ) STRICT, WITHOUT ROWID
"""

IS_CHANGE: Final = "({})".format(" OR ".join(f"+kind = '{kind}'" for kind in CHANGES))
"""An SQL condition on a message. For ``IN``, each statement would build a temporary index, and the ``+`` keeps SQLite
from rewriting the condition in that way."""

NEWEST_ITEM: Final = """coalesce((
    SELECT CASE last_seq WHEN mine.as_of THEN first_seq - 1 END FROM change_runs
    WHERE change_runs.chat_id = mine.chat_id ORDER BY first_seq DESC LIMIT 1
), mine.as_of)"""
"""SQL for the number of a chat's newest item. The outer query has the row ``mine`` with ``chat_id`` and ``as_of``."""

DEFINITIONS: Final = {
    "change_runs": (
        """
        SELECT chat_id, first_seq, -1 FROM change_runs UNION ALL SELECT chat_id, last_seq, 1 FROM change_runs
        """,
        f"""
        SELECT chat_id, seq, side FROM messages AS change CROSS JOIN (SELECT -1 AS side UNION ALL SELECT 1)
        WHERE {IS_CHANGE} AND NOT EXISTS (
            SELECT 1 FROM messages WHERE chat_id = change.chat_id AND seq = change.seq + side AND {IS_CHANGE}
        )
        """,
    )
}
"""The ends of the stored runs, and those that the messages give."""

_RUN_AT: Final = "coalesce((SELECT max(first_seq) FROM change_runs WHERE chat_id = :chat AND first_seq <= :seq), 0)"
"""SQL for the beginning of the only run that may contain ``:seq``."""

save_runs: Final = MultiRow(
    """
    INSERT OR FAIL INTO change_runs
    SELECT column1, coalesce((
        SELECT CASE last_seq WHEN column2 - 1 THEN first_seq END FROM change_runs
        WHERE chat_id = column1 ORDER BY first_seq DESC LIMIT 1
    ), column2), column3
    FROM ({rows}) WHERE true ON CONFLICT DO UPDATE SET last_seq = excluded.last_seq
    """,
    3,
)
"""Adds runs, or extends the stored run that one of them directly follows. They must not touch each other, because the
statement does not see its own rows."""


def add(connection: sqlite3.Connection, changes: Iterable[MessageRow]) -> None:
    """Record edits, deletions and reactions, given in log order, as runs of consecutive sequence numbers.

    A change that directly follows its chat's last run extends that run. Any other change begins a new run.
    """
    first_seqs: dict[tuple[int, int], int] = {}  # by the chat and the last number of each run
    for _, chat_id, seq, _, _, _, _ in changes:
        first_seq = first_seqs.pop((chat_id, seq - 1), seq)
        first_seqs[chat_id, seq] = first_seq
    save_runs(connection, [(chat_id, first_seq, last_seq) for (chat_id, last_seq), first_seq in first_seqs.items()])


def truncate(connection: sqlite3.Connection, chat_id: int, length: int) -> None:
    """Forget the changes after the first ``length`` entries of a chat."""
    values = {"chat": chat_id, "seq": length}
    connection.execute("DELETE FROM change_runs WHERE chat_id = :chat AND first_seq > :seq", values)
    shorten = f"UPDATE change_runs SET last_seq = min(last_seq, :seq) WHERE chat_id = :chat AND first_seq = {_RUN_AT}"
    connection.execute(shorten, values)


def items_up_to(connection: sqlite3.Connection, chat_id: int, seq: int, limit: int) -> list[int]:
    """Return the sequence numbers of the last ``limit`` timeline items up to and including ``seq``, ascending.

    A timeline item is any message outside the stored runs of consecutive edits, deletions and reactions.
    """
    # There is an item between any two runs, so ``limit + 1`` runs are enough.
    runs = connection.execute(
        "SELECT first_seq, last_seq FROM change_runs WHERE chat_id = ? AND first_seq <= ? ORDER BY 1 DESC LIMIT ?",
        (chat_id, seq, limit + 1),
    )

    # Walk backward through the gaps between the runs. A sentinel run closes the gap at the chat's beginning.
    seqs: list[int] = []
    before_chat = (0, 0)
    for first_seq, last_seq in (*runs, before_chat):
        gap = range(seq, last_seq, -1)
        seqs += gap[: limit - len(seqs)]
        seq = first_seq - 1
    return seqs[::-1]


def items_after(connection: sqlite3.Connection, chat_id: int, seq: int, limit: int, length: int) -> list[int]:
    """Return the sequence numbers of the first ``limit`` timeline items after ``seq``, ascending.

    A timeline item is any message outside the stored runs of consecutive edits, deletions and reactions. ``length`` is
    the sequence number of the chat's last message.
    """
    runs = connection.execute(
        f"""
        SELECT first_seq, last_seq FROM change_runs WHERE chat_id = :chat AND first_seq >= {_RUN_AT}
        ORDER BY first_seq LIMIT :limit
        """,
        {"chat": chat_id, "seq": seq + 1, "limit": limit + 1},
    )

    # Walk forward through the gaps between the runs. A sentinel run closes the gap at the chat's end.
    seqs: list[int] = []
    after_chat = (length + 1, length + 1)
    for first_seq, last_seq in (*runs, after_chat):
        gap = range(seq + 1, first_seq)
        seqs += gap[: limit - len(seqs)]
        seq = max(seq, last_seq)
    return seqs
