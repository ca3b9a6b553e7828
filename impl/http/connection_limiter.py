"""The bound on a server's connections: each takes a place, and an idle one gives its place to a new one.

Theory of operation
-------------------
Each connection costs a file descriptor and memory, so a server has a bounded number of places, and one client address
gets at most a part of them: a client that opens connections without end leaves room for others.

A connection is *idle* while no request of it is in progress; one whose request has not arrived yet is idle, too. If
there is no place for a new connection, the one that has been idle for longest is closed: of the same address if that
address has all it may have, otherwise of any. Clients expect this: HTTP lets a server close an idle connection at any
time (RFC 9112, section 9.5). One that has just become idle may have its next request on the way, so a new connection
waits until another has been idle for ``IDLE_MIN_S``, and is refused if that takes longer than ``PATIENCE_S``.

*Streams* are answers that last for as long as the client stays. They have places of their own, more than there are for
other connections, because they need less: so neither takes the room of the other.
"""

from __future__ import annotations

from collections import Counter

import trio

IDLE_MIN_S = 0.5
"""The time that a connection has to be idle before it is closed for another one: longer than a request takes to
arrive."""

PATIENCE_S = 1.0
"""The time that a new connection waits for a place before it is refused: meanwhile requests end, and connections become
idle."""

WAIT_S = 0.1
"""The pause between two searches for an idle connection."""


class NoPlace(Exception):
    """There is no place for a new connection; the message says which connections have them."""


class Place:
    """The place of one connection."""

    def __init__(self, stream: trio.abc.AsyncResource, address: str, places: Places | None = None) -> None:
        self.stream = stream
        self.places = places
        self.address = address
        self.is_idle = True
        self.since = trio.current_time()


class Places:
    """``count`` places, of which one client address gets at most ``for_address``; the same for streams."""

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
        """Idle connections that were closed for others."""

    @property
    def most_of_an_address(self) -> int:
        """Places of the client address that has the most."""
        return max(self._addresses.values(), default=0)

    def fault(self, address: str) -> str:
        """The reason why there is no free place for a connection from an address; empty if there is one."""
        if self._has_all(address):
            return f"The address {address or 'of this client'} has {self._for_address:,} connections open"
        return f"The node has {self._count:,} connections open" if len(self._taken) >= self._count else ""

    async def take(self, stream: trio.abc.AsyncResource, address: str) -> Place:
        """A place for a new connection. Raises ``NoPlace``."""
        with trio.move_on_after(PATIENCE_S):
            while self.fault(address):
                idle = self._longest_idle(address if self._has_all(address) else None)
                if idle is not None and idle.since + IDLE_MIN_S <= trio.current_time():
                    await self._evict(idle)
                else:
                    await trio.sleep(WAIT_S)
        if fault := self.fault(address):  # asked again: the time may have ended while a connection was closed
            raise NoPlace(fault)
        place = Place(stream, address, self)
        self._taken[place] = None
        self._addresses[address] += 1
        return place

    def change_to_stream(self, place: Place) -> str:
        """Exchange the place of a connection for a place for streams. Returns why there is none; empty if it was
        exchanged."""
        if self._stream_addresses[place.address] >= self._streams_for_address:
            return f"The address {place.address or 'of this client'} has {self._streams_for_address:,} streams open"
        if len(self._streams) >= self._streams_max:
            return f"The node has {self._streams_max:,} streams open"
        self.release(place)
        self._streams[place] = None
        self._stream_addresses[place.address] += 1
        return ""

    def release(self, place: Place) -> None:
        """The connection has ended. Nothing happens if its place was taken back before."""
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
        """Close the connections that have been idle since then, or for longer. Returns the time at which the next one
        became idle; now if there is none."""
        for place in list(self._taken):
            if place.is_idle and place.since <= since:
                await trio.aclose_forcefully(place.stream)
        others = (place.since for place in self._taken if place.is_idle and place.since > since)
        return min(others, default=trio.current_time())

    def _has_all(self, address: str) -> bool:
        return self._addresses[address] >= self._for_address

    def _longest_idle(self, address: str | None) -> Place | None:
        """The place that has been idle for longest, of one address or of all."""
        idle = (place for place in self._taken if place.is_idle and address in (None, place.address))
        return min(idle, key=lambda place: place.since, default=None)

    async def _evict(self, place: Place) -> None:
        self.release(place)
        self.evicted += 1
        await trio.aclose_forcefully(place.stream)
