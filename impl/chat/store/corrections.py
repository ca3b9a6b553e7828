"""Records how far the time in ids is ahead of the true time, after a clock was set back.

Each ``CorrectClock`` adds a row to the replicated table ``clock_corrections``. See
``telegraft.impl.chat.node.id_clock``.
"""

import sqlite3
from typing import Final, NamedTuple

SCHEMA: Final = """
    CREATE TABLE clock_corrections (
        after_id INTEGER PRIMARY KEY,
        ahead_ms INTEGER NOT NULL,
        stamp_ms INTEGER NOT NULL
    ) STRICT
"""


def id_ahead_ms_of(column: str) -> str:
    """Return SQL for how far the time of the id in ``column`` is ahead of the true time."""
    latest = f"SELECT ahead_ms FROM clock_corrections WHERE after_id < {column} ORDER BY after_id DESC LIMIT 1"
    return f"coalesce(({latest}), 0)"


ID_AHEAD_MS: Final = id_ahead_ms_of("message_id")
"""SQL for ``Message.id_ahead_ms``, in a query of the table ``messages``."""


class Correction(NamedTuple):
    """The ids above ``after_id`` hold a time that is ``ahead_ms`` after the true one, up to the next correction."""

    after_id: int
    ahead_ms: int
    stamp_ms: int  # the latest time in any stamp when it was made


NO_CORRECTION: Final = Correction(0, 0, 0)


def read_last_correction(connection: sqlite3.Connection) -> Correction:
    select = "SELECT after_id, ahead_ms, stamp_ms FROM clock_corrections ORDER BY after_id DESC LIMIT 1"
    row = connection.execute(select).fetchone()
    return NO_CORRECTION if row is None else Correction(*row)


def save_correction(connection: sqlite3.Connection, correction: Correction) -> None:
    """Store a correction in the caller's transaction, replacing the previous one if no id was assigned since."""
    connection.execute("INSERT OR REPLACE INTO clock_corrections VALUES (?, ?, ?)", correction)
