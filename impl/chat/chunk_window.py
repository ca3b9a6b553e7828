"""Limits the chunks of uploads in flight to as many as keep the links full without queueing on them.

Messages and heartbeats share the links with chunks, and wait behind those that queue. Two times describe the links. The
*round trip* is the shortest time that a small write has taken recently, and the *base* is that of a full chunk.

Their difference is how long a chunk occupies the links, so chunks start at least that far apart. A short link thus
carries one at a time, however slow it is, and a long one as many as it holds.

That spacing does not account for other traffic, or for busy nodes. But whatever a chunk takes beyond the base, it has
spent in a queue. While that is within a tolerance, the window multiplies with each round trip. Otherwise it shrinks by
the share that was queued.

Links and leaders change, so an old base is measured again, with a chunk that has no others ahead of it.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Final, NamedTuple

import trio

from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone

MIN_TOLERATED_S: Final = 0.01
MAX_TOLERATED_S: Final = 0.1
"""The bounds of the tolerated queueing, which is otherwise half a round trip. The upper one is a third of the default
election timeout."""

MAX_GROWTH: Final = 2.0
"""The slots that a chunk adds if it has met no queue at all."""

ASSUMED_TRANSFER_S: Final = 0.1
"""How long a chunk occupies a link that has not been measured: 5 Mbit/s."""

LONG_ROUND_TRIP_S: Final = 0.08
"""Beside a longer one, the CPU and disk time of chunks is a small part of a message's latency."""

MEASUREMENT_LIFETIME_S: Final = 10.0

ROUTE_CHANGE_RATIO: Final = 1.5
"""A base that grows by this factor outdates the round trip, which only the start of an upload measures."""


class Slot(NamedTuple):
    """The place of one chunk in the window."""

    start_s: float
    is_full: bool  # the chunk has ``CHUNK_BYTES``
    ahead: int  # the chunks that were in flight at its start

    @property
    def is_alone(self) -> bool:
        return not self.ahead


class _RecentMinimum:
    """The shortest of some times. Once it has expired, the next one replaces it."""

    def __init__(self) -> None:
        self.value_s: float | None = None
        self._expiry_s = math.inf

    def has_expired(self) -> bool:
        return trio.current_time() > self._expiry_s

    def record(self, taken_s: float, *, may_replace: bool) -> None:
        if self.value_s is None or taken_s <= self.value_s or (may_replace and self.has_expired()):
            self.value_s = taken_s
            self._expiry_s = trio.current_time() + MEASUREMENT_LIFETIME_S


class ChunkWindow:
    """Admits chunks in order of arrival. A short chunk takes a whole slot."""

    def __init__(self, max_bytes: int, *, links: int, paced_bytes_per_s: float = math.inf) -> None:
        """``links`` is the most that a chunk crosses one after another until it is committed."""
        self.paced_until_s = -math.inf
        """Until then, ``paced_bytes_per_s`` limits the rate, unless the round trip is long."""
        self._paced_gap_s = CHUNK_BYTES / paced_bytes_per_s
        self._links = links
        self._max_slots = max_bytes // CHUNK_BYTES
        self._slots = 1.0
        self._in_flight = 0

        self._round_trip = _RecentMinimum()
        self._base = _RecentMinimum()
        self._queued_s = 0.0  # of the chunk that ended last
        self._is_measuring = False  # a chunk in flight will renew the base

        self._queue = trio.StrictFIFOLock()
        self._stream_queue = trio.StrictFIFOLock()
        self._has_left = trio.Event()
        self._last_start_s = -math.inf
        self._last_bytes = 0

    @contextmanager
    def timing_round_trip(self) -> Iterator[None]:
        """Measure a small write, which needs no slot."""
        start_s = trio.current_time()
        is_alone = not self._in_flight
        yield
        self._round_trip.record(trio.current_time() - start_s, may_replace=is_alone)
        if self._base.value_s is None:
            self._slots = min(1 + self._round_trip_s() / ASSUMED_TRANSFER_S, self._max_slots)

    def _round_trip_s(self) -> float:
        """Return the round trip. A node that has taken over an upload may know only the base."""
        times_s = (self._round_trip.value_s, self._base.value_s)
        return min((time_s for time_s in times_s if time_s is not None), default=0.0)

    def _transfer_s(self) -> float:
        """Return how long a chunk occupies a link, and enough more to drain the queue in about a round trip."""
        base_s = self._base.value_s
        if not base_s:
            return 0.0
        transfer_s = (base_s - self._round_trip_s()) / self._links
        return transfer_s * (1 + self._queued_s / base_s)

    async def enter(self, size_bytes: int, timeout_s: float, *, is_streamed: bool = False) -> Slot:
        """Wait for a slot, which the caller must pass to ``holding``. Raises ``NotDone`` after ``timeout_s``.

        Streamed chunks can wait much longer than single ones, and would crowd them out. So they join the queue one at a
        time.
        """
        is_full = size_bytes == CHUNK_BYTES
        with trio.move_on_after(timeout_s):
            async with self._stream_queue if is_streamed else nullcontext(), self._queue:
                ready_s = trio.current_time()
                while (start_s := self._next_start_s(is_full=is_full)) > trio.current_time():
                    with trio.move_on_at(start_s):
                        await self._has_left.wait()
                    ready_s = min(start_s, trio.current_time())  # so that late timers do not add up

                slot = Slot(trio.current_time(), is_full, ahead=self._in_flight)
                self._is_measuring |= slot.is_full and slot.is_alone
                self._last_start_s = ready_s
                self._last_bytes = size_bytes
                self._in_flight += 1
                assert self._in_flight <= self._max_slots, "the window is bounded"
                return slot
        raise NotDone(reasons.OVERLOADED, "too many uploads are waiting")

    def _next_start_s(self, *, is_full: bool) -> float:
        """Return when the next chunk may start, or infinity if another has to end first."""
        must_be_alone = is_full and self._base.has_expired() and not self._is_measuring
        if self._in_flight >= (1 if must_be_alone else int(self._slots)):
            return math.inf

        round_trip_s = self._round_trip_s()
        gap_s = 0.0
        if self._in_flight:
            gap_s = max(self._transfer_s(), round_trip_s / self._slots)  # a whole window at once would queue too
        last_share = self._last_bytes / CHUNK_BYTES
        start_s = self._last_start_s + gap_s * last_share

        if round_trip_s < LONG_ROUND_TRIP_S:
            paced_s = self._last_start_s + self._paced_gap_s * last_share
            start_s = max(start_s, min(paced_s, self.paced_until_s))
        return start_s

    @contextmanager
    def holding(self, slot: Slot) -> Iterator[None]:
        """Free a slot when the block ends, and adapt the window to the time that its chunk has taken."""
        is_committed = False
        try:
            yield
            is_committed = True
        finally:
            taken_s = trio.current_time() - slot.start_s
            if is_committed and slot.is_full:
                self._record_base(taken_s, is_alone=slot.is_alone)
            if slot.is_full and slot.is_alone:
                self._is_measuring = False
            self._resize(slot, taken_s, may_grow=is_committed)

            self._in_flight -= 1
            self._has_left.set()
            self._has_left = trio.Event()

    def _record_base(self, taken_s: float, *, is_alone: bool) -> None:
        before_s = self._base.value_s or 0.0
        self._base.record(taken_s, may_replace=is_alone)
        has_route_changed = (self._base.value_s or 0.0) > ROUTE_CHANGE_RATIO * before_s
        if has_route_changed and self._round_trip.has_expired():
            self._round_trip = _RecentMinimum()  # or the added distance would count as time on the link

    def _resize(self, slot: Slot, taken_s: float, *, may_grow: bool) -> None:
        round_trip_s = self._round_trip_s()
        queued_s = max(taken_s - (self._base.value_s or round_trip_s), 0)
        self._queued_s = queued_s

        tolerated_s = min(max(round_trip_s / 2, MIN_TOLERATED_S), MAX_TOLERATED_S)
        is_in_use = (1 + MAX_GROWTH) * self._in_flight > self._slots  # an unused window proves nothing
        if queued_s > tolerated_s:
            # Late chunks keep arriving after the window has shrunk enough. It must still hold what the links carry.
            carried = (slot.ahead + 1) * (taken_s - queued_s + tolerated_s) / taken_s
            self._slots = max(self._slots - queued_s / taken_s, min(carried, self._slots), 1)
        elif may_grow and is_in_use:
            self._slots = min(self._slots + MAX_GROWTH * (1 - queued_s / tolerated_s), self._max_slots)
