"""Records the restores in a cluster's history, and recognizes stream positions from a history that was abandoned.

A restore forks the history: the source cluster may have gone on past the backup, and the restored one assigns the same
sequence numbers to other messages. So each restore begins an *epoch*, a row of the replicated table ``epochs``. A
cluster that was never restored has no rows.

``telegraft restore`` adds the row with the backup's last id, on which all members agree. They cannot agree on anything
that tells two restores of one backup apart, so the first leader completes the row: the stamp of its first entry becomes
the epoch's first id, and names the epoch. That leader also draws new group bits, which all ids of the epoch share
(``telegraft.impl.chat.node.stamps``).

An id from another branch of the history is thus outside every epoch, or has the wrong group bits if that branch was
still running when the epoch began. Ids up to the first backup are common to all branches and stay valid positions.

Two restores of one backup draw the same group bits once in 1,023 cases.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final, NamedTuple

from telegraft.impl.chat.snowflake import decode

SCHEMA: Final = "CREATE TABLE IF NOT EXISTS epochs (after_id INTEGER PRIMARY KEY, first_id INTEGER NOT NULL) STRICT"


class Epoch(NamedTuple):
    """The part of a cluster's history that began with one restore."""

    after_id: int  # the last id in the backup
    first_id: int  # 0 until the first entry after the restore is applied


def read_epochs(connection: sqlite3.Connection) -> tuple[Epoch, ...]:
    return tuple(Epoch(*row) for row in connection.execute("SELECT after_id, first_id FROM epochs ORDER BY after_id"))


def save_epoch(connection: sqlite3.Connection, epoch: Epoch) -> None:
    """Add an epoch or complete it, in the caller's transaction."""
    connection.execute("INSERT OR REPLACE INTO epochs (after_id, first_id) VALUES (?, ?)", epoch)


def current_epoch(epochs: Sequence[Epoch]) -> int:
    """Return the number that clients know the epoch by: its first id, or 0 in a cluster that was never restored."""
    return epochs[-1].first_id if epochs else 0


def is_in_history(position: int, epochs: Sequence[Epoch], last_id: int) -> bool:
    """Return whether a subscriber's ``position`` belongs to this cluster's history, despite any restores.

    A position is a message id, or the number just below it. Each restore from a backup begins an epoch, and abandons
    the ids that the source cluster assigned after that backup. ``last_id`` is the last id assigned so far.
    """
    for after_id, first_id in reversed(epochs):
        if position <= after_id:
            last_id = after_id  # where the previous epoch ends
            continue

        # The position lies after this backup, so it must be an id of this epoch. Those ids share their group bits,
        # which are drawn anew at each restore. ``first_id`` is 0 while the epoch has no ids.
        group = decode(first_id).group
        candidates = [some_id for some_id in (position, position + 1) if 0 < first_id <= some_id <= last_id]
        return any(decode(candidate).group == group for candidate in candidates)
    return True  # the ids before the first restore are common to all branches
