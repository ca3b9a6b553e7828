"""Shares a node fairly between its clients, by limiting the rate of each one's work and its work in flight.

A *client* is a user, or the address of an anonymous request. It has one quota for writes and one for reads, which count
costs (``impl.api.costs``). A request first waits for its *turn*: until the client's earlier requests weigh less than
``max_cost_in_flight``. So however many requests a client sends, only a few are ever ahead of another client's. Then it
pays the rate limiter. What it turns out to cost beyond that is a debt, which delays the client's next requests.

A write over the rate limit is rejected, and a read waits if it can. A rejected request keeps its turn for a moment,
which also limits the rate of rejections for a client that ignores them. A read whose client closes the connection
during a long wait is dropped when its turn comes, so abandoned requests do not pile up.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable
from typing import Final, NamedTuple, Self

import trio

from impl.api.costs import Cost
from impl.api.rate_limiter import Key, RateLimiter
from impl.http.limits import BATCH_MAX_MESSAGES, WRITE_BURST_S
from impl.http.problems import TOO_MANY_REQUESTS, TOO_MANY_WRITES, Kind
from impl.node import reasons
from impl.node.service import NotDone
from impl.runtime.config import DEFAULT_WRITES_PER_S
from impl.runtime.event_loop import Waiter, current_time
from impl.runtime.limits import DEFAULT_LIMITS, Limits

REJECTION_PAUSE_S: Final = 0.05
"""The delay of a 429."""

MIN_PAUSE_S: Final = 0.005
"""The shortest wait for the rate limiter, so that waiting requests take little CPU time."""

LONG_WAIT_S: Final = 0.1
"""After a shorter wait, a read runs even if its connection is closed: the client may have closed only one half."""

READ_BURST_S: Final = 1.0
"""The burst size for reads, in seconds' worth. It can be short, because further reads wait instead of failing."""


def quota_key(user_id: int, *, has_token: bool) -> int:
    """Return the key of a user's quota. Anyone can put an id in a header, so requests without a token get a separate
    quota and cannot exhaust the user's own. Ids are positive, which leaves the negative numbers for it."""
    return user_id if has_token else -user_id


class QuotaStatistics(NamedTuple):
    """The current use of a ``Quota``."""

    clients_in_flight: int
    clients_waiting: int  # for their turn
    clients_paced: int  # that have their turn, and wait for the rate limiter
    greatest_in_flight: int  # the greatest weight that one client has in flight


class Quota:
    """Limits the rate and the work in flight of each client, for one kind of request."""

    def __init__(self, rate: RateLimiter, max_in_flight: float, *, is_paced: bool) -> None:
        """With ``is_paced``, a request over the rate limit waits instead of being rejected at once."""
        self.rate = rate
        self.max_in_flight = max_in_flight
        self._is_paced = is_paced
        self._in_flight: dict[Key, int] = {}
        self._waiting: dict[Key, deque[Waiter[bool]]] = {}
        self.paced: Counter[Key] = Counter()
        """The number of each client's requests that have their turn and wait for the rate limiter."""

    def statistics(self) -> QuotaStatistics:
        return QuotaStatistics(
            clients_in_flight=len(self._in_flight),
            clients_waiting=len(self._waiting),
            clients_paced=len(self.paced),
            greatest_in_flight=max(self._in_flight.values(), default=0),
        )

    def is_waiting(self, client: Key) -> bool:
        """Return whether a request of the client waits for its turn or for the rate limiter."""
        return client in self._waiting or client in self.paced

    def try_enter(self, client: Key, units: int, weight: int) -> bool:
        """Admit a request if it need not wait, and return whether it was admitted. If so, call ``leave`` later."""
        held = self._in_flight.get(client, 0)
        if held >= self.max_in_flight or client in self._waiting:
            return False
        over_s = self.rate.take(client, units)
        if over_s:
            return False
        self._in_flight[client] = held + weight
        return True

    async def enter(self, client: Key, units: int, weight: int, timeout_s: float) -> float:
        """Admit a request when its turn comes, and return the seconds that it waited. Call ``leave`` later. Raises
        ``Problem`` (429), or ``NotDone`` after ``timeout_s``."""
        if self.try_enter(client, units, weight):
            return 0.0

        began_s = current_time()
        deadline = began_s + timeout_s
        await self._take_turn(client, weight, deadline)

        # Only a part is paid in advance and the rest on credit, or cheaper requests could starve this one.
        advance = 1 if self._is_paced else min(units, BATCH_MAX_MESSAGES)
        try:
            await self._pay(client, advance, deadline)
        except BaseException:
            self.leave(client, weight)
            raise

        if self._is_paced:  # a declared cost, such as that of a backup, may be out of proportion to a low rate
            units = min(units, self.rate.burst)
        self.rate.take(client, units - advance, on_credit=True)
        return current_time() - began_s

    async def _pay(self, client: Key, units: int, deadline: float) -> None:
        """Take units from the rate limiter. Only a paced quota waits for them. Raises ``Problem`` (429)."""
        self.paced[client] += 1
        try:
            while over_s := self.rate.take(client, units):
                can_wait = self._is_paced and current_time() + over_s <= deadline
                if not can_wait:
                    await trio.sleep(REJECTION_PAUSE_S)  # slows down a client that ignores rejections
                    raise self.rate.problem(over_s)
                await trio.sleep(max(over_s, MIN_PAUSE_S))
        finally:
            self.paced[client] -= 1
            if not self.paced[client]:
                del self.paced[client]

    async def _take_turn(self, client: Key, weight: int, deadline: float) -> None:
        """Wait until this request is the client's next and there is room, and add it to the work in flight."""
        queue = self._waiting.setdefault(client, deque())
        waiter = Waiter[bool]()
        queue.append(waiter)
        try:
            with trio.move_on_at(deadline):
                while queue[0] is not waiter or self._in_flight.get(client, 0) >= self.max_in_flight:
                    waiter.value = None  # so that it can be woken again
                    await waiter.outcome()
                self._in_flight[client] = self._in_flight.get(client, 0) + weight
                return
            raise NotDone(
                reasons.OVERLOADED, "the request timed out behind the caller's other requests; send fewer at once"
            )
        finally:
            queue.remove(waiter)
            if not queue:
                del self._waiting[client]
            self.leave(client, 0)  # wakes the next one

    def leave(self, client: Key, weight: int) -> None:
        """Subtract a weight from the client's work in flight, and wake its next request if there is room."""
        held = self._in_flight.pop(client, 0) - weight
        if held:
            self._in_flight[client] = held
        if client in self._waiting and held < self.max_in_flight:
            self._waiting[client][0].wake(True)


class Quotas:
    """The quotas of one node, shared by the application, the fast path and WebSockets."""

    def __init__(self, writes_per_s: int = 0, limits: Limits = DEFAULT_LIMITS) -> None:
        """``writes_per_s`` is the option ``user_writes_per_s``; 0 disables the quotas. Above its default, the other
        limits grow in proportion."""
        if writes_per_s:
            scale = max(writes_per_s / DEFAULT_WRITES_PER_S, 1)
            reads_per_s = limits.read_cost_per_s * scale
        else:
            scale = math.inf
            reads_per_s = 0
        max_in_flight = limits.max_cost_in_flight * scale

        self.max_entry_cost = int(min(limits.max_entry_cost * scale, BATCH_MAX_MESSAGES))
        self.wait_s = min(limits.max_wait_s, limits.request_timeout_s / 2)
        """How long a request may wait to be admitted."""
        self.writes = Quota(_limiter(writes_per_s, WRITE_BURST_S, TOO_MANY_WRITES), max_in_flight, is_paced=False)
        self.reads = Quota(_limiter(reads_per_s, READ_BURST_S, TOO_MANY_REQUESTS), max_in_flight, is_paced=True)


def _limiter(per_s: float, burst_s: float, kind: Kind) -> RateLimiter:
    """Return a limiter of ``per_s`` units per second (0: unlimited) that allows at least a full batch as a burst."""
    burst = max(round(per_s * burst_s), BATCH_MAX_MESSAGES)
    refill_s = 1 / per_s if per_s else 0.0
    return RateLimiter(burst, refill_s, kind)


class Turn:
    """An async context manager that admits one request, or one step of it. Entering raises as ``Quota.enter`` does."""

    def __init__(
        self,
        quotas: Quotas,
        client: Key,
        cost: Cost,
        units: int = 0,
        timeout_s: float = 0.0,
        has_ended: Callable[[], bool] = lambda: False,
    ) -> None:
        """``units`` is the estimated cost, if above the declared one, and ``timeout_s`` replaces the usual wait.
        ``has_ended`` returns whether the client has closed the connection."""
        self.client = client
        self.has_ended = has_ended
        self._is_write = cost.is_write
        self.units = max(cost.units, units)
        self.waited_s = 0.0

        self._quota = quotas.writes if cost.is_write else quotas.reads
        self._max_weight = quotas.max_entry_cost  # a request has one log entry in flight at a time
        self._weight = 0  # a free request needs no turn
        if cost.units:
            self._weight = min(max(cost.weight, units), self._max_weight)
        self._timeout_s = timeout_s or quotas.wait_s

    async def __aenter__(self) -> Self:
        if not self._weight or self._quota.try_enter(self.client, self.units, self._weight):
            return self

        self.waited_s = await self._quota.enter(self.client, self.units, self._weight, self._timeout_s)
        is_abandoned_read = self.waited_s >= LONG_WAIT_S and not self._is_write and self.has_ended()
        if is_abandoned_read:
            self.charge(-min(self.units, self._quota.rate.burst))  # refunds what ``enter`` took
            self.release()
            raise NotDone(reasons.OVERLOADED, "the client closed the connection while the request waited for its quota")
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._weight:
            self._quota.leave(self.client, self._weight)

    def charge(self, units: int) -> None:
        """Add to the request's cost, or refund a part of it."""
        if self.units:
            self._quota.rate.take(self.client, units, on_credit=True)
            self.units += units

    def raise_to(self, units: int) -> None:
        """Raise the cost and the weight to what parsing the request has shown."""
        self.charge(max(units - self.units, 0))
        weight = min(units, self._max_weight)
        if 0 < self._weight < weight:
            self._quota.leave(self.client, self._weight - weight)  # a negative weight adds to the work in flight
            self._weight = weight

    def release(self) -> None:
        """End the turn early, because the request now waits, or takes a turn for each of its steps."""
        self._quota.leave(self.client, self._weight)
        self._weight = 0
