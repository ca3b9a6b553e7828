"""Limit a server's connections, in total and per client address, evicting idle ones to admit new ones.

Each connection takes a slot (``Place``), and is idle while it has no request in progress. When no slot is free, the
longest-idle connection is closed, as RFC 9112, section 9.5, allows: one from the same address if that address is at its
limit, otherwise any. A connection that just became idle may have a request in transit, so it is spared for
``IDLE_MIN_S``. A new connection waits up to ``PATIENCE_S`` and is then rejected.

Streams (open-ended responses) are cheaper and have their own, larger pool, so neither kind can starve the other.
"""

from __future__ import annotations

from collections import Counter

import trio

IDLE_MIN_S = 0.5
"""Minimum idle time before eviction: longer than a request takes to arrive."""

PATIENCE_S = 1.0
"""How long a new connection waits for a slot while other requests finish."""

WAIT_S = 0.1
"""Polling interval while waiting for a slot."""


class NoPlace(Exception):
    """No slot is free; the message names the limit that was reached."""


class Place:
    """The slot of one connection."""

    def __init__(self, stream: trio.abc.AsyncResource, address: str, places: Places | None = None) -> None:
        self.stream = stream
        self.places = places
        self.address = address
        self.is_idle = True
        self.since = trio.current_time()


class Places:
    """A pool of ``count`` connection slots, at most ``for_address`` per address, and a similar pool for streams."""

    def __init__(self, count: int, for_address: int, streams: int = 0, streams_for_address: int = 0) -> None:
        self._count = count
        self._for_address = for_address
        self._streams_max = streams
        self._streams_for_address = streams_for_address
        self._streams: dict[Place, None] = {}
        self._stream_addresses: Counter[str] = Counter()
        self._taken: dict[Place, None] = {}
        self._addresses: Counter[str] = Counter()
        self.evicted = 0
        """The number of idle connections closed to admit new ones."""

    @property
    def most_of_an_address(self) -> int:
        """The largest number of connection slots held by one address."""
        return max(self._addresses.values(), default=0)

    def fault(self, address: str) -> str:
        """Return why no slot is free for this address, or an empty string if one is."""
        if self._has_all(address):
            return f"The address {address or 'of this client'} has {self._for_address:,} connections open"
        return f"The node has {self._count:,} connections open" if len(self._taken) >= self._count else ""

    async def take(self, stream: trio.abc.AsyncResource, address: str) -> Place:
        """Acquire a slot for a new connection. Raises ``NoPlace``."""
        with trio.move_on_after(PATIENCE_S):
            while self.fault(address):
                idle = self._longest_idle(address if self._has_all(address) else None)
                if idle is not None and idle.since + IDLE_MIN_S <= trio.current_time():
                    await self._evict(idle)
                else:
                    await trio.sleep(WAIT_S)
        if fault := self.fault(address):  # check again: the timeout may have expired during an eviction
            raise NoPlace(fault)
        place = Place(stream, address, self)
        self._taken[place] = None
        self._addresses[address] += 1
        return place

    def change_to_stream(self, place: Place) -> str:
        """Exchange a connection slot for a stream slot. Return the reason for a refusal, or an empty string."""
        if self._stream_addresses[place.address] >= self._streams_for_address:
            return f"The address {place.address or 'of this client'} has {self._streams_for_address:,} streams open"
        if len(self._streams) >= self._streams_max:
            return f"The node has {self._streams_max:,} streams open"
        self.release(place)
        self._streams[place] = None
        self._stream_addresses[place.address] += 1
        return ""

    def release(self, place: Place) -> None:
        """Free a slot. Idempotent."""
        for taken, addresses in (self._taken, self._addresses), (self._streams, self._stream_addresses):
            if place in taken:
                del taken[place]
                addresses[place.address] -= 1
                if not addresses[place.address]:
                    del addresses[place.address]

    async def evict_longest_idle(self) -> None:
        """Close the connection that has been idle for longest, if there is one."""
        idle = self._longest_idle(None)
        if idle is not None:
            await self._evict(idle)

    async def close_idle(self, since: float) -> float:
        """Close connections idle since ``since`` or earlier. Return when the oldest remaining idle connection became
        idle, or the current time if there is none."""
        for place in list(self._taken):
            if place.is_idle and place.since <= since:
                await trio.aclose_forcefully(place.stream)
        others = (place.since for place in self._taken if place.is_idle and place.since > since)
        return min(others, default=trio.current_time())

    def _has_all(self, address: str) -> bool:
        return self._addresses[address] >= self._for_address

    def _longest_idle(self, address: str | None) -> Place | None:
        """Return the longest-idle slot of ``address``, or of any address if it is None."""
        idle = (place for place in self._taken if place.is_idle and address in (None, place.address))
        return min(idle, key=lambda place: place.since, default=None)

    async def _evict(self, place: Place) -> None:
        self.release(place)
        self.evicted += 1
        await trio.aclose_forcefully(place.stream)
