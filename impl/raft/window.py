"""Limit the bytes in flight to one peer to what its link carries promptly.

Too few leave a long link idle, and too many queue ahead of later messages. The *base delay* is the shortest recent time
until an acknowledgment. Any further delay is queueing. A window that is in use doubles with each
round trip while there is none, grows more slowly as queueing nears its target, and shrinks if it stays beyond that.
From then on, it moves only to the size at which a full link would meet the target.

Lost packets delay messages too, and a smaller window would only leave the link idle meanwhile. The driver can tell how
much delay they explain (``loss_ticks``), which is none once the link is full.
"""

from __future__ import annotations

from collections import deque

MIN_WINDOW_BYTES = 32 * 1024
INITIAL_WINDOW_BYTES = 256 * 1024

MEASURING_BYTES = 8 * 1024
MEASURING_MESSAGES = 2
"""The first messages are small, or TCP's slow start would count as base delay. One is not enough, because the first
chunk of a snapshot waits for its verification."""

MESSAGES_PER_WINDOW = 8
"""Bulk data is divided into this many messages per window, so that each takes a small part of a round trip."""

QUEUE_DELAYS_PER_ELECTION_TIMEOUT = 5
"""The target for queueing is the election timeout divided by this. With a whole message on top, the queue must fit a
router's buffer of one long round trip. An overflow also drops pings, and can then cause an election."""

BASE_PERIODS = 8
"""The periods that count for the base delay. One begins with each message that has little ahead of it. So a standing
queue never raises the base, and neither does one stall, but a longer route does once little is in flight."""


class Window:
    """The unacknowledged messages to one peer. Each is known by its *end*: a log index, or an offset in a snapshot."""

    def __init__(self, max_messages: int, max_bytes: int, election_ticks: int, link_error_ticks: int = 0) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._target_ticks = max(election_ticks // QUEUE_DELAYS_PER_ELECTION_TIMEOUT, 1)
        self._limit_bytes = min(INITIAL_WINDOW_BYTES, max_bytes)
        self._messages: deque[tuple[int, int, int, int]] = deque()  # end, size, tick of sending, bytes ahead of it
        self.size_bytes = 0
        self.max_link_ticks: int | None = None
        """A bound on the link's current delay, if one is known. Any further delay is that of the peer's disk."""
        self._link_error_ticks = link_error_ticks  # by how much that bound may exceed the delay
        self.loss_ticks = 0
        self._now = 0
        self._shortest_delays: deque[int] = deque(maxlen=BASE_PERIODS)
        self._idle_ticks = 0
        self._late_bytes = 0  # acknowledged in a row with too much queueing
        self._has_filled_link = False
        self._max_idle_ticks = election_ticks

    @property
    def has_room(self) -> bool:
        return self.size_bytes < self._limit_bytes and len(self._messages) < self._max_messages

    @property
    def message_bytes(self) -> int:
        """The size that the next message should not exceed."""
        if not self._messages and len(self._shortest_delays) < MEASURING_MESSAGES:
            return MEASURING_BYTES
        return max(self._limit_bytes // MESSAGES_PER_WINDOW, MIN_WINDOW_BYTES)

    @property
    def sizes(self) -> list[int]:
        """The size of each message, the oldest first."""
        return [size_bytes for _, size_bytes, _, _ in self._messages]

    def is_below(self, messages: int, size_bytes: int) -> bool:
        """Return whether less is in flight than these bounds and the fixed ones."""
        has_few = len(self._messages) < min(messages, self._max_messages)
        return has_few and self.size_bytes < min(size_bytes, self._max_bytes)

    def has_end(self, end: int) -> bool:
        return any(message[0] == end for message in self._messages)

    def tick(self, count: int) -> None:
        self._now += count
        self._idle_ticks += count
        if not self._messages and self._idle_ticks > self._max_idle_ticks:
            self._shortest_delays.clear()
            self._has_filled_link = False

    def add(self, end: int, size_bytes: int) -> None:
        self._messages.append((end, size_bytes, self._now, self.size_bytes))
        self.size_bytes += size_bytes

    def acknowledge(self, end: int) -> None:
        """Remove the messages up to ``end``, and adapt the limit to how long they took."""
        messages = self._messages
        is_in_use = 2 * self.size_bytes >= self._limit_bytes
        while messages and messages[0][0] <= end:
            _, size_bytes, sent_at, ahead_bytes = messages.popleft()
            self.size_bytes -= size_bytes
            self._idle_ticks = 0

            delay = self._now - sent_at
            error_ticks = 0
            if self.max_link_ticks is not None and delay > self.max_link_ticks:
                delay = self.max_link_ticks
                error_ticks = self._link_error_ticks
            if ahead_bytes < MIN_WINDOW_BYTES:
                self._shortest_delays.append(delay)
            elif delay < self._shortest_delays[-1]:
                self._shortest_delays[-1] = delay

            if delay <= self._target_ticks and not is_in_use:  # as for nearly all messages on a short link
                self._late_bytes = 0
                continue

            queue_ticks = max(delay - error_ticks - self.loss_ticks - min(self._shortest_delays), 0)
            spare_ticks = self._target_ticks - queue_ticks
            self._late_bytes = self._late_bytes + size_bytes if spare_ticks < 0 else 0
            has_standing_queue = self._late_bytes > ahead_bytes + size_bytes  # one stall delays only what is in flight
            self._has_filled_link |= has_standing_queue
            if has_standing_queue or (is_in_use and spare_ticks > 0):
                # On a full link, the delay is proportional to the window. A larger step would make it oscillate.
                is_full = self._has_filled_link and not self.loss_ticks  # what seemed a queue may have been losses
                scale_ticks = max(delay, self._target_ticks) if is_full else self._target_ticks
                change_bytes = max(size_bytes * spare_ticks // scale_ticks, -size_bytes // 2)
                self._resize(self._limit_bytes + change_bytes)

    def clear(self) -> None:
        """Consider all messages lost."""
        self._messages.clear()
        self.size_bytes = 0
        self._resize(min(self._limit_bytes, INITIAL_WINDOW_BYTES))

    def _resize(self, limit_bytes: int) -> None:
        self._limit_bytes = min(max(limit_bytes, MIN_WINDOW_BYTES), self._max_bytes)
