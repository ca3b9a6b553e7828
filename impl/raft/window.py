"""Limit the bytes in flight to one peer to what its link carries promptly.

Too few leave a long link idle, and too many queue ahead of later messages. The *base delay* is the shortest recent time
until an acknowledgment. Any further delay is queueing. A window that is in use doubles with each round trip while there
is none, grows more slowly as queueing nears its target, and shrinks if it stays beyond that. From then on, it moves
only to the size at which a full link would meet the target.

Take a base delay of 10 ticks, a target of 6, and messages of 32 KiB. One that is acknowledged after 10 ticks adds
32 KiB to the limit. After 13 ticks, half of the target is used, so it adds 16 KiB. After 19 ticks it changes nothing,
until more bytes in a row have been that late than were in flight together.

Lost packets delay messages too, and a smaller window would only leave the link idle meanwhile. The driver can tell how
much delay they explain (``loss_ticks``), which is none once the link is full.

LEDBAT (RFC 6817) also subtracts a base delay, and moves its window in proportion to the distance from a target. But it
is a congestion control for background traffic, and this window runs on top of TCP's. So they differ:

- LEDBAT measures one-way delays, from timestamps. This measures round trips, on the sender's clock.
- It grows by at most one segment per round trip. This can double.
- It shrinks as soon as the delay exceeds the target, and when a packet is lost. This waits for a standing queue, and
  leaves lost packets to TCP.
- It keeps the shortest delay of each of the last minutes. Here, a period ends only when little is in flight.
"""

from collections import deque

import msgspec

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


class _Message(msgspec.Struct, frozen=True, gc=False):
    """A message that is not yet acknowledged."""

    end: int
    size_bytes: int
    sent_at_tick: int
    ahead_bytes: int  # in flight when it was sent


class Window:
    """The unacknowledged messages to one peer. Each is known by its *end*: a log index, or an offset in a snapshot."""

    def __init__(self, max_messages: int, max_bytes: int, election_ticks: int, link_error_ticks: int = 0) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._target_ticks = max(election_ticks // QUEUE_DELAYS_PER_ELECTION_TIMEOUT, 1)
        self._limit_bytes = min(INITIAL_WINDOW_BYTES, max_bytes)
        self._messages: deque[_Message] = deque()
        self.size_bytes = 0
        self.max_link_ticks: int | None = None
        """A bound on the link's current delay, if one is known. Any further delay is that of the peer's disk."""
        self._link_error_ticks = link_error_ticks  # by how much that bound may exceed the delay
        self.loss_ticks = 0
        self._now = 0
        self._shortest_delays: deque[int] = deque(maxlen=BASE_PERIODS)  # one for each period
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
        return [message.size_bytes for message in self._messages]

    def is_below(self, messages: int, size_bytes: int) -> bool:
        """Return whether less is in flight than these bounds and the fixed ones."""
        has_few = len(self._messages) < min(messages, self._max_messages)
        return has_few and self.size_bytes < min(size_bytes, self._max_bytes)

    def has_end(self, end: int) -> bool:
        return any(message.end == end for message in self._messages)

    def tick(self, count: int) -> None:
        self._now += count
        self._idle_ticks += count

        # The route may have changed during a long silence, so the link is measured anew.
        if not self._messages and self._idle_ticks > self._max_idle_ticks:
            self._shortest_delays.clear()
            self._has_filled_link = False

    def add(self, end: int, size_bytes: int) -> None:
        self._messages.append(_Message(end, size_bytes, self._now, self.size_bytes))
        self.size_bytes += size_bytes

    def acknowledge(self, end: int) -> None:
        """Remove the messages up to ``end``, and adapt the limit to how long they took."""
        messages = self._messages
        is_in_use = 2 * self.size_bytes >= self._limit_bytes
        while messages and messages[0].end <= end:
            message = messages.popleft()
            self.size_bytes -= message.size_bytes
            assert self.size_bytes >= 0
            self._idle_ticks = 0

            # A peer with a slow disk acknowledges late, although its link is free. Only the link's part counts.
            delay_ticks = self._now - message.sent_at_tick
            error_ticks = 0
            if self.max_link_ticks is not None and delay_ticks > self.max_link_ticks:
                delay_ticks = self.max_link_ticks
                error_ticks = self._link_error_ticks

            # A message with little ahead of it met no queue of ours, so it begins a period of the base delay.
            if message.ahead_bytes < MIN_WINDOW_BYTES:
                self._shortest_delays.append(delay_ticks)
            elif delay_ticks < self._shortest_delays[-1]:
                self._shortest_delays[-1] = delay_ticks

            if delay_ticks <= self._target_ticks and not is_in_use:  # as for nearly all messages on a short link
                self._late_bytes = 0
            else:
                self._adapt(message, delay_ticks, error_ticks, is_in_use)

    def _adapt(self, message: _Message, delay_ticks: int, error_ticks: int, is_in_use: bool) -> None:
        """Move the limit by a share of an acknowledged message, whose delay may be ``error_ticks`` too high."""
        queue_ticks = delay_ticks - error_ticks - self.loss_ticks - min(self._shortest_delays)
        spare_ticks = self._target_ticks
        if queue_ticks > 0:
            spare_ticks -= queue_ticks

        # One stall delays everything that is in flight, and is then over. A queue also delays what is sent later.
        # So the limit falls only once more bytes in a row were late than were in flight together.
        if spare_ticks < 0:
            self._late_bytes += message.size_bytes
            if self._late_bytes <= message.ahead_bytes + message.size_bytes:
                return
            self._has_filled_link = True
        else:
            self._late_bytes = 0
            if not is_in_use or not spare_ticks:  # a sender with little data learns nothing about a larger window
                return

        # On a full link, the delay is proportional to the window, and a step relative to the target would overshoot.
        # While packets are being lost, what seemed a full link may have been their retransmissions.
        is_full = self._has_filled_link and not self.loss_ticks
        scale_ticks = max(delay_ticks, self._target_ticks) if is_full else self._target_ticks
        change_bytes = max(message.size_bytes * spare_ticks // scale_ticks, -message.size_bytes // 2)
        self._resize(self._limit_bytes + change_bytes)

    def clear(self) -> None:
        """Consider all messages lost."""
        self._messages.clear()
        self.size_bytes = 0
        self._resize(min(self._limit_bytes, INITIAL_WINDOW_BYTES))

    def _resize(self, limit_bytes: int) -> None:
        self._limit_bytes = min(max(limit_bytes, MIN_WINDOW_BYTES), self._max_bytes)
