"""The progress of a state machine along the log, and the ids that it gives out."""

from __future__ import annotations

from typing import Final

import msgspec

from impl.chat.commands import Page
from impl.chat.snowflake import ID_MAX

NEVER_AN_ID: Final = 0
"""An id that is never given out."""


class UnusableEntry(Exception):
    """A committed entry that this release cannot carry out. No entry of the batch was applied; the node must stop.

    Every replica of this release stops at the same entry, so their states stay equal.
    """


class Progress(msgspec.Struct):
    """The progress along the log: the row ``progress``, and counters since the database was opened."""

    applied_index: int  # of the last entry applied
    applied_term: int  # of the same entry
    last_id: int  # the greatest id given out
    time_ms: int  # log time, in ms: the sum of the times between stamps
    users: int  # in the directory
    stamp_ms: int  # the greatest time that a stamp has shown, in ms since the Telegraft epoch
    batches: int = 0  # calls of ``apply`` with at least one entry
    entries: int = 0  # entries applied
    repeated_answers: int = 0  # retries that got their first answer
    rejections: int = 0  # refused commands, without repeated answers
    snapshots: int = 0  # snapshots opened
    snapshots_abandoned: int = 0  # of these, ended before they were read because the -wal file became too long
    installs: int = 0  # times that the state was replaced by another one

    def next_id(self, proposed_id: int) -> int:
        """The id that the entry being carried out may give out. Raises ``UnusableEntry``."""
        new_id = max(self.last_id + 1, proposed_id)
        if new_id > ID_MAX:
            raise UnusableEntry(
                f"log entry {self.applied_index} needs the id {new_id}, ids end at {ID_MAX}: "
                "a leader with a broken clock has stamped it; restore the data from before that"
            )
        return new_id


def storable(some_id: int) -> int:
    """The id itself if SQLite can hold it, otherwise one that is never given out: no row has either of them."""
    return some_id if -ID_MAX <= some_id <= ID_MAX else NEVER_AN_ID


def bounds_of(page: Page | None) -> tuple[int, int]:
    """The id after which a list begins, and its length for SQLite's LIMIT: negative for no limit."""
    return (0, -1) if page is None else (min(max(page.after, 0), ID_MAX), min(max(page.limit, 0), ID_MAX))
