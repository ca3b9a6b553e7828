"""Decide which chunks of a snapshot to send, from the receiver's reports of how many bytes it has.

The first chunk goes alone, since the receiver may have a part from before. Once a report matches the end of a chunk,
chunks are pipelined within a ``Window``. Any other new report shows a gap or a restart, and the transfer goes on there.

Silence may mean a loss or just a slow link, so it repeats no chunk. It sends a *probe*: the next byte that the receiver
is known to need. Behind chunks that were only slow, that byte is a duplicate. After a loss, it causes a new report.
"""

from telegraft.impl.raft.settings import Settings
from telegraft.impl.raft.window import Window

PROBE_BYTES = 1


class ChunkSchedule:
    """One transfer. It does not know the snapshot's size, so the last few chunks lie beyond its end and are empty."""

    def __init__(self, settings: Settings, probe_ticks: int) -> None:
        self._window = Window(settings.max_in_flight_chunks, settings.max_in_flight_bytes, settings.election_ticks)
        self._max_chunk_bytes = settings.snapshot_chunk_bytes
        self._probe_ticks = probe_ticks
        self.stored_bytes = 0  # as last reported
        self.silent_ticks = 0  # since the last new report or probe
        self._next_offset = 0
        self._is_pipelining = False

    def tick(self, count: int) -> None:
        self.silent_ticks += count
        self._window.tick(count)

    def allow_for_losses(self, loss_ticks: int) -> None:
        self._window.loss_ticks = loss_ticks

    def reported(self, stored_bytes: int) -> None:
        if stored_bytes == self.stored_bytes:
            return
        self.stored_bytes = stored_bytes
        self.silent_ticks = 0

        self._is_pipelining = self._window.has_end(stored_bytes)
        if self._is_pipelining:
            self._window.acknowledge(stored_bytes)
        else:
            self._window.clear()
            self._next_offset = stored_bytes

    def take_due(self) -> list[tuple[int, int]]:
        """Return the offset and size of each chunk to send now."""
        if self.silent_ticks >= self._probe_ticks:
            self.silent_ticks = 0
            return [(self.stored_bytes, PROBE_BYTES)]

        window = self._window
        due = []
        while window.has_room and (self._is_pipelining or not window.size_bytes):
            size_bytes = min(window.message_bytes, self._max_chunk_bytes)
            due.append((self._next_offset, size_bytes))
            self._next_offset += size_bytes
            window.add(self._next_offset, size_bytes)
        return due
