"""The progress of a state machine along the log, and the ids that it gives out."""

from __future__ import annotations

from typing import Final

import msgspec

from impl.chat.commands import Page
from impl.chat.snowflake import ID_MAX

NEVER_AN_ID: Final = 0
"""An id that is never assigned."""


class UnusableEntry(Exception):
    """This release cannot apply a committed entry. No entry of the batch was applied, and the node must stop.

    Every replica of this release stops at the same entry, so their states stay equal.
    """


class Progress(msgspec.Struct):
    """The state machine's position in the log (the table ``progress``), and counters since the database was opened."""

    applied_index: int  # of the last entry applied
    applied_term: int  # of the same entry
    last_id: int  # the greatest id assigned
    time_ms: int  # log time, in ms: the sum of the times between stamps
    users: int  # the number of open accounts
    stamp_ms: int  # the greatest time in any stamp, in ms since the Snowflake epoch
    batches: int = 0  # calls of ``apply`` with at least one entry
    entries: int = 0  # entries applied
    repeated_answers: int = 0  # retries that got a stored response
    rejections: int = 0  # rejected commands, not counting retries
    snapshots: int = 0  # snapshots opened
    snapshots_abandoned: int = 0  # snapshots abandoned because the -wal file grew too large
    installs: int = 0  # snapshots installed

    def next_id(self, proposed_id: int) -> int:
        """Return the next id to assign: the proposed one, or the last one plus 1 if that is greater. Raises
        ``UnusableEntry``."""
        new_id = max(self.last_id + 1, proposed_id)
        if new_id > ID_MAX:
            raise UnusableEntry(
                f"log entry {self.applied_index} needs the id {new_id}, ids end at {ID_MAX}: "
                "a leader with a wrong clock stamped it; restore a backup from before that entry"
            )
        return new_id


def storable(some_id: int) -> int:
    """Return the id if it fits SQLite's 64 bits, and otherwise ``NEVER_AN_ID``, which matches no row either."""
    return some_id if -ID_MAX <= some_id <= ID_MAX else NEVER_AN_ID


def bounds_of(page: Page | None) -> tuple[int, int]:
    """Return a page's starting id and its SQL ``LIMIT``, which is negative for no limit."""
    return (0, -1) if page is None else (min(max(page.after, 0), ID_MAX), min(max(page.limit, 0), ID_MAX))
