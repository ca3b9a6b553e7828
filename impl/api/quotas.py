"""Shares a node fairly between its clients, by limiting the rate of each one's work and its work in flight.

A *client* is a user, or the address of an anonymous request. It has one quota for writes and one for reads, which count
costs (``telegraft.impl.api.costs``). A request first waits for its *turn*: until the client's earlier requests weigh
less than ``max_cost_in_flight``. So however many requests a client sends, only a few are ever ahead of another
client's. Then it pays the rate limiter. What it turns out to cost beyond that is a debt, which delays the client's next
requests.

A write over the rate limit is rejected, and a read waits if it can. A rejected request keeps its turn for a moment,
which also limits the rate of rejections for a client that ignores them. A read whose client closes the connection
during a long wait is dropped when its turn comes, so abandoned requests do not pile up.

The chunks of uploads and downloads wait like reads, but under two further quotas, so files never delay a client's
other requests.

By default, the rates of reads and files bind a user only while another is active (``telegraft.impl.api.active_users``).
A lone user still empties its buckets, so the rates apply as soon as someone else arrives, but it incurs no debt. All
other limits always bind, and so do all rates of an address, or if the operator has set one.
"""

import math
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Self

import msgspec
import trio

from telegraft.impl.api.active_users import ActiveUsers
from telegraft.impl.api.costs import BYTES_PER_UNIT, Cost
from telegraft.impl.api.rate_limiter import Key, RateLimiter
from telegraft.impl.http.limits import (
    BATCH_MAX_MESSAGES,
    DOWNLOAD_BYTES_PER_S,
    FILE_BURST_S,
    UPLOAD_BYTES_PER_S,
    WRITE_BURST_S,
)
from telegraft.impl.http.problems import TOO_MANY_REQUESTS, TOO_MANY_WRITES, Kind
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S
from telegraft.impl.runtime.event_loop import Waiter, current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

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


class Quota:
    """Limits the rate and the work in flight of each client, for one kind of request."""

    def __init__(
        self, rate: RateLimiter, max_in_flight: float, *, is_paced: bool, yields_to: ActiveUsers | None = None
    ) -> None:
        """Limit each client to ``rate``, and admit its requests only while their total weight is below
        ``max_in_flight``.

        With ``is_paced``, a request over the rate limit waits instead of being rejected at once. With ``yields_to``,
        the rate does not bind a user who is the only active one.
        """
        self.rate = rate
        self.max_in_flight = max_in_flight
        self._is_paced = is_paced
        self._yields_to = yields_to
        self._in_flight: dict[Key, int] = {}
        self._waiting: dict[Key, deque[Waiter[bool]]] = {}
        self.paced: Counter[Key] = Counter()
        """The number of each client's requests that have their turn and wait for the rate limiter."""

    def statistics(self) -> QuotaStatistics:
        return QuotaStatistics(
            clients_in_flight=len(self._in_flight),
            clients_waiting=len(self._waiting),
            clients_paced=len(self.paced),
        )

    def check_invariants(self) -> None:
        for weight in self._in_flight.values():
            assert weight > 0, "an idle client takes no memory"
        for client, count in self.paced.items():
            assert 0 < count <= self._in_flight.get(client, 0), "a paced request keeps its turn"
        for client, queue in self._waiting.items():
            assert queue, "an empty queue is removed"
            is_full = self._in_flight.get(client, 0) >= self.max_in_flight
            assert is_full or queue[0].value, "the next request is woken as soon as there is room"

    def is_waiting(self, client: Key) -> bool:
        """Return whether a request of the client waits for its turn or for the rate limiter."""
        return client in self._waiting or client in self.paced

    def take(self, client: Key, units: int, *, on_credit: bool = False) -> float:
        """Charge a client as ``RateLimiter.take`` does. While the rate does not bind, that succeeds without debt."""
        wait_s = self.rate.take(client, units, on_credit=on_credit)
        if not wait_s and not on_credit:
            return 0.0
        if self._yields_to is None or self._yields_to.alone_in_s(client):
            return wait_s

        if wait_s:
            self.rate.take(client, units, on_credit=True)
        self.rate.forgive_debt(client)
        return 0.0

    def try_enter(self, client: Key, units: int, weight: int) -> bool:
        """Admit a request if it need not wait, and return whether it was admitted.

        Admission charges ``units`` to the client's rate limit, and adds ``weight`` to its work in flight until the
        caller calls ``leave``.
        """
        in_flight = self._in_flight.get(client, 0)
        if in_flight >= self.max_in_flight or client in self._waiting:
            return False
        wait_s = self.take(client, units)
        if wait_s:
            return False
        self._in_flight[client] = in_flight + weight
        return True

    async def enter(self, client: Key, units: int, weight: int, timeout_s: float) -> float:
        """Wait behind the client's earlier requests, admit this request, and return the seconds waited.

        Admission charges ``units`` to the client's rate limit, and adds ``weight`` to its work in flight until the
        caller calls ``leave``. Raises ``Problem`` (429) over the rate limit, or ``NotDone`` after ``timeout_s``.
        """
        if self.try_enter(client, units, weight):
            return 0.0

        began_s = current_time()
        deadline = began_s + timeout_s
        await self._take_turn(client, weight, deadline)

        # Only part of the cost must be available now; the rest becomes a debt. Otherwise a stream of cheap requests
        # could keep the token bucket too low for an expensive one.
        advance = 1 if self._is_paced else min(units, BATCH_MAX_MESSAGES)
        try:
            await self._pay(client, advance, deadline)
        except BaseException:
            self.leave(client, weight)
            raise

        # Cap a read's debt at one burst. Under a low rate, a costly read such as a backup would otherwise block the
        # client for too long.
        if self._is_paced:
            units = min(units, self.rate.burst)
        self.take(client, units - advance, on_credit=True)
        return current_time() - began_s

    async def _pay(self, client: Key, units: int, deadline: float) -> None:
        """Charge ``units`` to the client's rate limit.

        If they are not available, a paced quota waits for them, but not past ``deadline``. Raises ``Problem`` (429) if
        waiting is not possible.
        """
        self.paced[client] += 1
        try:
            while wait_s := self.take(client, units):
                can_wait = self._is_paced and current_time() + wait_s <= deadline
                if not can_wait:
                    await trio.sleep(REJECTION_PAUSE_S)  # slows down a client that ignores rejections
                    raise self.rate.problem(wait_s)
                if self._yields_to is not None:
                    wait_s = min(wait_s, self._yields_to.alone_in_s(client))
                await trio.sleep(max(wait_s, MIN_PAUSE_S))
        finally:
            self.paced[client] -= 1
            if not self.paced[client]:
                del self.paced[client]

    async def _take_turn(self, client: Key, weight: int, deadline: float) -> None:
        """Wait until this request is first in the client's queue and the client is below ``max_in_flight``.

        Then add ``weight`` to the client's work in flight. Raises ``NotDone`` at the deadline.
        """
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
            self.leave(client, 0)  # releases no weight, but wakes the next request in the queue

    def abandon(self, client: Key, units: int, weight: int) -> NotDone:
        """Undo the admission of a read whose client has given up, and return the error to raise."""
        self.take(client, -min(units, self.rate.burst), on_credit=True)
        self.leave(client, weight)
        return NotDone(reasons.OVERLOADED, "the client closed the connection while the request waited for its quota")

    def leave(self, client: Key, weight: int) -> None:
        """Subtract a weight from the client's work in flight, and wake its next request if there is room."""
        in_flight = self._in_flight.pop(client, 0) - weight
        if in_flight:
            assert in_flight > 0, "a request releases no more than it has in flight"
            self._in_flight[client] = in_flight
        if client in self._waiting and in_flight < self.max_in_flight:
            self._waiting[client][0].wake(True)


class Quotas:
    """The quotas of one node, shared by requests and WebSockets."""

    def __init__(self, writes_per_s: int | None = 0, limits: Limits = DEFAULT_LIMITS) -> None:
        """Create the quotas for a limit of ``writes_per_s`` per user. 0 means unlimited, and None the default.

        If that rate is above its default, the other rates and the limits on work in flight grow in proportion.
        """
        self.active_users = ActiveUsers()
        yields_to = None
        if writes_per_s is None:
            writes_per_s = DEFAULT_WRITES_PER_S
            yields_to = self.active_users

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
        paced_quota = partial(Quota, max_in_flight=max_in_flight, is_paced=True, yields_to=yields_to)
        self.reads = paced_quota(_limiter(reads_per_s, READ_BURST_S, TOO_MANY_REQUESTS))
        self.uploads = paced_quota(_transfer_limiter(UPLOAD_BYTES_PER_S * scale, TOO_MANY_WRITES))
        self.downloads = paced_quota(_transfer_limiter(DOWNLOAD_BYTES_PER_S * scale, TOO_MANY_REQUESTS))

    def check_invariants(self) -> None:
        for quota in (self.writes, self.reads, self.uploads, self.downloads):
            quota.check_invariants()

    def turn(self, client: Key, cost: Cost, units: int, timeout_s: float, has_ended: Callable[[], bool]) -> Turn:
        """Prepare to admit one request of ``client`` under the quota that ``cost`` specifies.

        ``units`` is an estimate for this request, and is charged if it exceeds ``cost.units``. A nonzero ``timeout_s``
        replaces the default limit on waiting. ``has_ended`` returns whether the client has closed the connection.
        """
        if cost.units and not cost.may_be_idle:
            self.active_users.note(client)

        weight = units if units > cost.weight else cost.weight
        if not cost.units:
            weight = 0
        elif weight > self.max_entry_cost:  # a request has one log entry in flight at a time
            weight = self.max_entry_cost
        if units < cost.units:
            units = cost.units

        if cost.is_transfer:
            quota = self.uploads if cost.is_write else self.downloads
        else:
            quota = self.writes if cost.is_write else self.reads
        return Turn(client, has_ended, units, weight, self, quota, timeout_s)


def _transfer_limiter(bytes_per_s: float, kind: Kind) -> RateLimiter:
    units_per_s = 0 if math.isinf(bytes_per_s) else bytes_per_s / BYTES_PER_UNIT
    return _limiter(units_per_s, FILE_BURST_S, kind)


def _limiter(per_s: float, burst_s: float, kind: Kind) -> RateLimiter:
    """Return a limiter of ``per_s`` units per second (0: unlimited) that allows at least a full batch as a burst."""
    burst = max(round(per_s * burst_s), BATCH_MAX_MESSAGES)
    refill_s = 1 / per_s if per_s else 0.0
    return RateLimiter(burst, refill_s, kind)


class Turn(msgspec.Struct, gc=False):
    """An async context manager that admits one request, or one step of it. Entering raises as ``Quota.enter`` does."""

    client: Key
    has_ended: Callable[[], bool]
    units: int
    _weight: int  # 0 for a free request, which needs no turn
    _quotas: Quotas
    _quota: Quota
    _timeout_s: float
    waited_s: float = 0.0

    def try_enter(self) -> bool:
        """Admit the request if it need not wait, and return whether it was admitted. Then call ``release``."""
        return not self._weight or self._quota.try_enter(self.client, self.units, self._weight)

    async def enter(self) -> None:
        """Wait until the quota admits the request. Raises ``NotDone`` for a read whose client has given up."""
        timeout_s = self._timeout_s or self._quotas.wait_s
        self.waited_s = await self._quota.enter(self.client, self.units, self._weight, timeout_s)
        is_abandoned_read = self.waited_s >= LONG_WAIT_S and self._quota is self._quotas.reads and self.has_ended()
        if is_abandoned_read:
            raise self._quota.abandon(self.client, self.units, self._weight)

    async def __aenter__(self) -> Self:
        if not self.try_enter():
            await self.enter()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.release()

    def charge(self, units: int) -> None:
        """Charge more units to the client's rate limit, or refund them if negative. A free request stays free."""
        if self.units:
            self._quota.take(self.client, units, on_credit=True)
            self.units += units

    def raise_to(self, units: int) -> None:
        """Increase the request's cost and weight to ``units``, once its real cost is known. Neither is ever lowered."""
        self.charge(max(units - self.units, 0))
        weight = min(units, self._quotas.max_entry_cost)
        if 0 < self._weight < weight:
            self._quota.leave(self.client, self._weight - weight)  # a negative weight adds to the work in flight
            self._weight = weight

    def release(self) -> None:
        """Stop counting the request as in flight: at its end, before a long wait, or to admit each step separately."""
        if self._weight:
            self._quota.leave(self.client, self._weight)
        self._weight = 0
