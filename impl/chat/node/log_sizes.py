"""Sums a size over a growing range of log entries, and reads each entry only once."""

import math
from collections.abc import Callable
from typing import Final

import trio

from telegraft.impl.node.disk.log_reader import LogReader
from telegraft.impl.raft.messages import Entry

STEP_ENTRIES: Final = 512
"""The entries that are measured in one turn of the event loop."""


class LogSize:
    """The total of ``size_of`` for the entries after some index, up to ``last_index``."""

    def __init__(self, log_reader: LogReader, size_of: Callable[[Entry], int]) -> None:
        self._log_reader = log_reader
        self._size_of = size_of
        self._after_index = 0
        self.last_index = 0
        self.total_bytes = 0

    def begin_after(self, index: int) -> None:
        """Start again, unless the range begins there already."""
        if index != self._after_index:
            self._after_index = index
            self.last_index = index
            self.total_bytes = 0

    async def extend(self, last: int, limit_bytes: float = math.inf) -> bool:
        """Measure up to ``last``, or until the total exceeds the limit. Return False if entries were compacted."""
        while self.last_index < last and self.total_bytes <= limit_bytes:
            step_end = min(self.last_index + STEP_ENTRIES, last)
            entries = await self._log_reader.read(self.last_index + 1, step_end)
            if not entries:
                return False
            self.total_bytes += sum(map(self._size_of, entries))
            self.last_index = entries[-1].index
            await trio.lowlevel.checkpoint()
        return True
