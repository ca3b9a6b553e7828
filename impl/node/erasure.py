"""Limits the time for which the files of a node keep what its state has lost.

Theory of operation
-------------------
A deleted text is gone from the state at once, but the command that brought it is still in the log, and the text in the
newest snapshot. Both are replaced when enough has been written, which in a quiet group may take years. So each node
looks at its log every hour. Once an entry has come to an age (``Erasure.age_ms``), a snapshot is taken, unless the
newest has the entry, and the log is made to begin after it. At the next look the log begins another file, because the
present one still holds the entry. That file is removed when its last entry has come to the same age.

The age of an entry is told by the stamp of its command, so restarts change nothing; a clock that was ahead delays all
of this by as much. A group in which nothing is written comes to rest with an empty log. A member that was away for
longer needs a snapshot in place of the entries.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from itertools import chain
from typing import Final

import trio

from impl.chat.snowflake import EPOCH_MS, TIME_SHIFT
from impl.chat.state_machine import writes_of
from impl.node.driver import Driver
from impl.node.group_commit import Persistence
from impl.node.snapshots import Snapshotting
from impl.raft.messages import NORMAL

HOUR_MS: Final = 3_600_000


class Erasure:
    """Keeps one node to its limit."""

    def __init__(
        self,
        hours: int,
        driver: Driver,
        snapshotting: Snapshotting,
        persistence: Persistence,
        clock_ms: Callable[[], int],
    ) -> None:
        """``hours`` is the limit, 0 for none. ``clock_ms`` gives Unix milliseconds, as for stamps."""
        self._hours = hours
        self._driver = driver
        self._snapshotting = snapshotting
        self._persistence = persistence
        self._clock_ms = clock_ms
        self.age_ms: Final = hours * HOUR_MS * 6 // 16
        """Twice this time, and four looks, are within the limit."""

    async def run(self) -> None:
        """Look at the log now and then, for ever. Raises ``StorageError``."""
        while self._hours:
            await trio.sleep(min(self._hours / 16, 1) * HOUR_MS / 1000)
            await self.look()

    async def look(self) -> None:
        """Take the old entries out of the log, and their remains out of its files, if there are any."""
        self._persistence.begin_file()
        await self._snapshotting.remove_older()
        index = self._last_old()
        if index > self._driver.core.log.base.index:
            snapshot = await self._snapshotting.cover(index)
            if snapshot is not None:
                self._snapshotting.shorten_log(snapshot, index)

    def _last_old(self) -> int:
        """The index of the last applied entry that has reached its age; that of the log's base if none has."""
        core = self._driver.core
        applied = range(core.log.base.index + 1, core.released_index + 1)
        oldest_kept = (self._clock_ms() - EPOCH_MS - self.age_ms) << TIME_SHIFT
        return applied.start - 1 + bisect_left(applied, oldest_kept, key=lambda index: self._stamp(index, applied))

    def _stamp(self, index: int, applied: range) -> int:
        """The stamp of the entry. One without a command, which opens a term or changes the group, counts like the last
        one before it that has a stamp, or else like the next."""
        for near in chain(range(index, applied.start - 1, -1), range(index + 1, applied.stop)):
            (entry,) = self._driver.core.log.slice(near, near)
            if entry.payload and entry.kind == NORMAL:
                return writes_of(entry).proposed_id
        return self._clock_ms() - EPOCH_MS << TIME_SHIFT
