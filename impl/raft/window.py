"""Limit the bytes in flight to one peer to what its link carries promptly.

Too few leave a long link idle, and too many queue ahead of later messages. The *base delay* is the time until a message
that had little ahead of it was acknowledged. Any further delay is queueing. A window that is in use doubles with each
round trip while there is none, grows more slowly as queueing nears its target, and shrinks beyond that.
"""

from __future__ import annotations

from collections import deque

MIN_WINDOW_BYTES = 32 * 1024
INITIAL_WINDOW_BYTES = 256 * 1024

MESSAGES_PER_WINDOW = 8
"""Bulk data is divided into this many messages per window, so that each takes a small part of a round trip."""

QUEUE_DELAYS_PER_ELECTION_TIMEOUT = 3
"""The target for queueing is the election timeout divided by this."""


class Window:
    """The unacknowledged messages to one peer. Each is known by its *end*: a log index, or an offset in a snapshot."""

    def __init__(self, max_messages: int, max_bytes: int, election_ticks: int) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._target_ticks = max(election_ticks // QUEUE_DELAYS_PER_ELECTION_TIMEOUT, 1)
        self._limit_bytes = min(INITIAL_WINDOW_BYTES, max_bytes)
        self._messages: deque[tuple[int, int, int, int]] = deque()  # end, size, tick of sending, bytes ahead of it
        self.size_bytes = 0
        self._now = 0
        self._base_ticks = 0

    @property
    def has_room(self) -> bool:
        return self.size_bytes < self._limit_bytes and len(self._messages) < self._max_messages

    @property
    def message_bytes(self) -> int:
        """The size that the next message should not exceed."""
        return max(self._limit_bytes // MESSAGES_PER_WINDOW, MIN_WINDOW_BYTES)

    @property
    def sizes(self) -> list[int]:
        """The size of each message, the oldest first."""
        return [size_bytes for _, size_bytes, _, _ in self._messages]

    def has_end(self, end: int) -> bool:
        return any(message[0] == end for message in self._messages)

    def tick(self, count: int) -> None:
        self._now += count

    def add(self, end: int, size_bytes: int) -> None:
        self._messages.append((end, size_bytes, self._now, self.size_bytes))
        self.size_bytes += size_bytes

    def acknowledge(self, end: int) -> None:
        """Remove the messages up to ``end``, and adapt the limit to how long they took."""
        is_in_use = 2 * self.size_bytes >= self._limit_bytes
        while self._messages and self._messages[0][0] <= end:
            _, size_bytes, sent_at, ahead_bytes = self._messages.popleft()
            self.size_bytes -= size_bytes

            # In the smallest window every message sets the base, so the window recovers if the route has become longer.
            delay = self._now - sent_at
            if ahead_bytes < MIN_WINDOW_BYTES or delay < self._base_ticks:
                self._base_ticks = delay

            spare_ticks = self._base_ticks + self._target_ticks - delay
            if is_in_use or spare_ticks < 0:
                change_bytes = max(size_bytes * spare_ticks // self._target_ticks, -size_bytes // 2)
                self._resize(self._limit_bytes + change_bytes)

    def clear(self) -> None:
        """Consider all messages lost."""
        self._messages.clear()
        self.size_bytes = 0
        self._resize(min(self._limit_bytes, INITIAL_WINDOW_BYTES))

    def _resize(self, limit_bytes: int) -> None:
        self._limit_bytes = min(max(limit_bytes, MIN_WINDOW_BYTES), self._max_bytes)
