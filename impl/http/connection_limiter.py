"""Limit a server's connections, in total and per client address, evicting idle ones to admit new ones.

Each connection takes a ``Slot``, and is idle while it has no request in progress. When no slot is free, the
longest-idle connection is closed, as RFC 9112, section 9.5, allows: one from the same address if that address is at its
limit, otherwise any. A connection that just became idle may have a request in transit, so it is spared for
``IDLE_MIN_S``. A new connection waits up to ``SLOT_TIMEOUT_S`` and is then rejected.

A trusted proxy's connection belongs to no address at first. Each request assigns it to the client that the proxy names.

Streams (open-ended responses) are cheaper and have their own, larger pool, so neither kind can starve the other.

A client may close its connection while its request is in progress. The request still runs to its end, because the
client may have closed only its sending half, but the connection moves to the pool of streams as soon as its slot is
needed. Requests therefore pay nothing for watching their connections.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable

import trio

from telegraft.impl.http.client_address import client_address, is_trusted
from telegraft.impl.http.problems import NOT_DONE, Problem
from telegraft.impl.http.stream import ClientStream

IDLE_MIN_S = 0.5
"""Minimum idle time before eviction: longer than a request takes to arrive."""

SLOT_TIMEOUT_S = 1.0
"""How long a new connection waits for a slot while other requests finish."""

POLL_S = 0.1
"""Polling interval while waiting for a slot."""


class NoFreeSlot(Exception):
    """The server cannot accept another connection. The message names the connection limit that was reached."""

    def problem(self) -> Problem:
        """Return the 503 error for the client, whose request was not executed."""
        detail = f"{self}, and all are in use: open fewer connections, or retry later."
        return Problem(NOT_DONE, detail, members={"reason": "overloaded"})


class Slot:
    """One open connection as the connection limiter tracks it: its client address and whether it is idle."""

    def __init__(self, stream: ClientStream, address: str | None, limiter: ConnectionLimiter, proxy: str) -> None:
        self.stream = stream
        self.limiter = limiter
        self.address = address
        self.proxy = proxy
        """The peer's address if it is a trusted proxy, and otherwise empty."""
        self.is_idle = True
        self.since = trio.current_time()


class ConnectionLimiter:
    """Limits open connections to ``count`` (``for_address`` per client address); streams have separate limits."""

    def __init__(
        self,
        count: int,
        for_address: int,
        streams: int = 0,
        streams_for_address: int = 0,
        proxies: Collection[str] = (),
    ) -> None:
        self._proxies = frozenset(proxies)
        self._count = count
        self._for_address = for_address
        self._streams_max = streams
        self._streams_for_address = streams_for_address
        self._streams: dict[Slot, None] = {}
        self._stream_addresses: Counter[str | None] = Counter()
        self._taken: dict[Slot, None] = {}
        self._addresses: Counter[str | None] = Counter()
        self._swept_s = -math.inf
        self.evicted = 0
        """The number of idle connections closed to admit new ones."""

    @property
    def slots(self) -> int:
        """The number of connections and streams that count against the limits."""
        return len(self._taken) + len(self._streams)

    @property
    def max_per_address(self) -> int:
        """The largest number of connections, not counting streams, that any one client address has open."""
        return max((count for address, count in self._addresses.items() if address is not None), default=0)

    def refusal_reason(self, peer: str) -> str:
        """Return which limit forbids another connection from this peer, or an empty string if none does."""
        if self._is_at_limit(address := self._address_of(peer)):
            return self._address_refusal(address)
        return f"The node has {self._count:,} connections open" if len(self._taken) >= self._count else ""

    async def take(self, stream: ClientStream, peer: str) -> Slot:
        """Admit a new connection and return the ``Slot`` that counts it against the limits. Raises ``NoFreeSlot``."""
        address = self._address_of(peer)
        with trio.move_on_after(SLOT_TIMEOUT_S):
            while self.refusal_reason(peer):
                if self._free_abandoned():
                    continue
                idle = self._longest_idle(address if self._is_at_limit(address) else None)
                if idle is not None and idle.since + IDLE_MIN_S <= trio.current_time():
                    await self._evict(idle)
                else:
                    await trio.sleep(POLL_S)
        if reason := self.refusal_reason(peer):  # check again: the timeout may have expired during an eviction
            raise NoFreeSlot(reason)
        slot = Slot(stream, address, self, proxy=peer if address is None else "")
        self._taken[slot] = None
        self._addresses[address] += 1
        self._check_limits(address)
        return slot

    def _check_limits(self, address: str | None) -> None:
        assert len(self._taken) <= self._count, "the connections are within their limit"
        assert address is None or self._addresses[address] <= self._for_address, "an address is within its limit"

    def assign(self, slot: Slot, headers: Iterable[tuple[bytes, bytes]]) -> None:
        """Count a proxy's connection against the client of the request with these headers. Raises ``NoFreeSlot``."""
        address = client_address(slot.proxy, headers, self._proxies)
        if address == slot.address:
            return
        if self._is_at_limit(address):
            self._free_abandoned()
            for idle in [one for one in self._taken if one.is_idle and one.proxy and one.address == address]:
                self._move(idle, None)
            if self._is_at_limit(address):
                raise NoFreeSlot(self._address_refusal(address))
        self._move(slot, address)

    def _move(self, slot: Slot, address: str | None) -> None:
        if slot in self._taken:  # unless it was evicted or abandoned
            self.release(slot)
            slot.address = address
            self._taken[slot] = None
            self._addresses[address] += 1
            self._check_limits(address)

    def convert_to_stream(self, slot: Slot) -> str:
        """Count a connection against the stream limits instead. Return "", or else which of those limits is reached."""
        if slot in self._streams:
            return ""
        if self._stream_addresses[slot.address] >= self._streams_for_address:
            return f"The address {slot.address or 'of this client'} has {self._streams_for_address:,} streams open"
        if len(self._streams) >= self._streams_max:
            return f"The node has {self._streams_max:,} streams open"
        self.release(slot)
        self._streams[slot] = None
        self._stream_addresses[slot.address] += 1
        assert slot not in self._taken, "a connection counts against one pool"
        assert len(self._streams) <= self._streams_max, "the streams are within their limit"
        assert self._stream_addresses[slot.address] <= self._streams_for_address, "an address keeps to its stream limit"
        return ""

    def release(self, slot: Slot) -> None:
        """Stop counting a connection against the limits. Idempotent."""
        for taken, addresses in (self._taken, self._addresses), (self._streams, self._stream_addresses):
            if slot in taken:
                assert 0 < addresses[slot.address] <= len(taken), "each slot counts once against its address"
                del taken[slot]
                addresses[slot.address] -= 1
                if not addresses[slot.address]:
                    del addresses[slot.address]
                assert len(addresses) <= len(taken), "an address without slots is forgotten"

    async def evict_longest_idle(self) -> None:
        """Close the connection that has been idle for longest, if there is one."""
        idle = self._longest_idle(None)
        if idle is not None:
            await self._evict(idle)

    async def close_idle(self, since: float) -> float:
        """Close connections idle since ``since`` or earlier. Return when the oldest remaining idle connection became
        idle, or the current time if there is none."""
        for slot in list(self._taken):
            if slot.is_idle and slot.since <= since:
                await trio.aclose_forcefully(slot.stream)
        others = (slot.since for slot in self._taken if slot.is_idle and slot.since > since)
        return min(others, default=trio.current_time())

    def _free_abandoned(self) -> bool:
        """Free the slots of requests whose clients have closed the connection, and return whether there were any.
        Looks at most once in half of ``POLL_S``, since each slot takes a system call."""
        now = trio.current_time()
        taken = len(self._taken)
        if now >= self._swept_s + POLL_S / 2:
            self._swept_s = now
            for slot in [slot for slot in self._taken if not slot.is_idle and slot.stream.has_ended()]:
                self.convert_to_stream(slot)
        return len(self._taken) < taken

    def _address_of(self, peer: str) -> str | None:
        """Return the address that a new connection counts against; None for a trusted proxy."""
        return None if is_trusted(peer, self._proxies) else client_address(peer, (), self._proxies)

    def _is_at_limit(self, address: str | None) -> bool:
        return address is not None and self._addresses[address] >= self._for_address

    def _address_refusal(self, address: str | None) -> str:
        return f"The address {address or 'of this client'} has {self._for_address:,} connections open"

    def _longest_idle(self, address: str | None) -> Slot | None:
        """Return the connection from ``address`` (or from anywhere, if None) that has been idle for longest."""
        idle = (slot for slot in self._taken if slot.is_idle and address in (None, slot.address))
        return min(idle, key=lambda slot: slot.since, default=None)

    async def _evict(self, slot: Slot) -> None:
        assert slot.is_idle, "a request in progress is never evicted"
        self.release(slot)
        self.evicted += 1
        await trio.aclose_forcefully(slot.stream)
