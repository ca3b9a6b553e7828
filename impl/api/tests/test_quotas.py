"""A quota behaves as a queue in front of a token bucket, for each client."""

import math
from dataclasses import replace
from typing import NamedTuple

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.api.costs import FREE, WEBHOOK, Cost
from telegraft.impl.api.quotas import LONG_WAIT_S, Quota, Quotas
from telegraft.impl.api.rate_limiter import RateLimiter
from telegraft.impl.api.tests.limited_api import limited, weight_in_flight
from telegraft.impl.api.tests.token_bucket import TokenBucket
from telegraft.impl.api.tests.virtual_time import in_virtual_time
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES
from telegraft.impl.http.problems import TOO_MANY_REQUESTS, TOO_MANY_WRITES, Problem
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.tests.budget import examples

CLIENTS = (1, "address")
IDLE = (0, 0, 0)
MAX_IN_FLIGHT = 3


class Request(NamedTuple):
    client: object
    gap_s: int  # after the previous request
    weight: int
    takes_s: int
    patience_s: float
    is_canceled: bool  # when its patience ends, instead of timing out


REQUESTS = st.builds(
    Request,
    client=st.sampled_from([1, 1, *CLIENTS]),
    gap_s=st.sampled_from([0, 0, 1]),
    weight=st.integers(1, 4),
    takes_s=st.integers(1, 3),
    patience_s=st.sampled_from([0.5, 1.5, 9.5]),
    is_canceled=st.booleans(),
)


class QueueModel:
    """Predicts when each request of one client is admitted."""

    def __init__(self):
        self._empty_s = 0.0  # when the last request leaves the queue
        self._running = []  # end and weight

    def admission_s(self, request):
        """Return None for a request that gives up."""
        deadline = trio.current_time() + request.patience_s
        turn_s = max(trio.current_time(), self._empty_s)
        while sum(weight for end_s, weight in self._running if end_s > turn_s) >= MAX_IN_FLIGHT:
            turn_s = min(end_s for end_s, _ in self._running if end_s > turn_s)

        self._empty_s = max(self._empty_s, min(turn_s, deadline))
        if turn_s > deadline:
            return None
        self._running.append((turn_s + request.takes_s, request.weight))
        return turn_s


@pytest.mark.long
@settings(max_examples=examples(40))
@given(st.lists(REQUESTS, min_size=4, max_size=16))
@in_virtual_time
async def test_requests_are_admitted_in_order_as_soon_as_their_client_has_room(requests):
    quota = Quota(RateLimiter(1, 0.0), MAX_IN_FLIGHT, is_paced=False)
    models = {client: QueueModel() for client in CLIENTS}

    async def serve(request):
        began_s = trio.current_time()
        due_s = models[request.client].admission_s(request)
        if due_s is not None:
            assert await quota.enter(request.client, 1, request.weight, request.patience_s) == due_s - began_s
            await trio.sleep(request.takes_s)
            quota.leave(request.client, request.weight)
        elif request.is_canceled:
            with pytest.raises(trio.TooSlowError), trio.fail_after(request.patience_s):
                await quota.enter(request.client, 1, request.weight, 60.0)
        else:
            with pytest.raises(NotDone) as refusal:
                await quota.enter(request.client, 1, request.weight, request.patience_s)
            assert (refusal.value.reason, trio.current_time()) == ("overloaded", began_s + request.patience_s)
        quota.check_invariants()

    async with trio.open_nursery() as nursery:
        for request in requests:
            await trio.sleep(request.gap_s + 1 / 64)  # the fraction keeps arrivals, ends and deadlines apart
            nursery.start_soon(serve, request)
    assert quota.statistics() == IDLE


PAYMENTS = st.tuples(st.sampled_from(CLIENTS), st.sampled_from([0, 0, 1, 7]), st.sampled_from([1, 90, 512, 600, 900]))


@pytest.mark.long
@pytest.mark.parametrize("is_paced", [False, True], ids=["writes", "reads"])
@settings(max_examples=examples(30))
@given(st.lists(PAYMENTS, min_size=4, max_size=16))
@in_virtual_time
async def test_a_request_is_delayed_or_refused_only_over_its_rate_limit(is_paced, payments):
    burst, refill_s, timeout_s = 600, 1 / 64, 2.0
    quota = Quota(RateLimiter(burst, refill_s), math.inf, is_paced=is_paced)
    buckets = {client: TokenBucket(burst, refill_s) for client in CLIENTS}
    for client, gap_s, units in payments:
        began_s = math.ceil(trio.current_time()) + gap_s
        await trio.sleep_until(began_s)

        # A read waits until the client's debt is paid. A write must be covered, up to a full batch.
        wait_s = buckets[client].wait_s(1 if is_paced else min(units, BATCH_MAX_MESSAGES))
        if wait_s <= (timeout_s if is_paced else 0):
            assert await quota.enter(client, units, 1, timeout_s) == wait_s
            buckets[client].take(min(units, burst) if is_paced else units)
            quota.leave(client, 1)
        else:
            with pytest.raises(Problem) as refusal:
                await quota.enter(client, units, 1, timeout_s)
            assert wait_s <= int(refusal.value.headers["Retry-After"]) < wait_s + 1
            assert trio.current_time() > began_s

        assert quota.statistics() == IDLE
        assert quota.rate.take(client, burst + 1) == pytest.approx(buckets[client].wait_s(burst + 1))


async def test_a_paced_read_keeps_its_turn_until_it_is_canceled(autojump_clock):
    quota = Quota(RateLimiter(1, 10.0), MAX_IN_FLIGHT, is_paced=True)
    assert quota.try_enter(1, 1, 1)
    assert not quota.is_waiting(1)
    async with trio.open_nursery() as nursery:
        for clients_waiting in (0, 1):
            nursery.start_soon(quota.enter, 1, 1, 2, 60.0)
            await trio.sleep(1)
            quota.check_invariants()
            assert quota.statistics() == (1, clients_waiting, 1)
            assert weight_in_flight(quota) == 3
            assert (quota.is_waiting(1), quota.is_waiting(2)) == (True, False)
        nursery.cancel_scope.cancel()
    assert quota.statistics() == (1, 0, 0)
    assert weight_in_flight(quota) == 1


async def test_a_new_request_does_not_overtake_one_that_has_just_been_woken(nursery, autojump_clock):
    quota = Quota(RateLimiter(1, 0.0), 1, is_paced=False)
    assert quota.try_enter(1, 1, 1)
    nursery.start_soon(quota.enter, 1, 1, 1, 60.0)
    await trio.sleep(1)
    quota.leave(1, 1)
    assert quota.is_waiting(1)
    assert not quota.try_enter(1, 1, 1)


@pytest.mark.parametrize("units", [5, 500])
async def test_a_read_whose_client_has_left_is_refunded_only_after_a_long_wait(units, autojump_clock):
    for wait_s, is_dropped in ((LONG_WAIT_S / 2, False), (LONG_WAIT_S * 2, True)):
        quotas = limited(0, 0.0, reads=(10, wait_s))
        quotas.reads.rate.take(1, 10)
        turn = quotas.turn(1, Cost(False, units), 0, 0.0, lambda: True)
        if is_dropped:
            with pytest.raises(NotDone):
                await turn.enter()
            assert quotas.reads.statistics() == IDLE
            assert quotas.reads.rate.take(1, 2) == pytest.approx(wait_s, abs=0.01)
        else:
            await turn.enter()


@pytest.mark.parametrize(("timeout_s", "own_s", "wait_s"), [(4.0, 0.0, 1.5), (2.0, 0.0, 1.0), (4.0, 3.0, 3.0)])
async def test_a_turn_waits_for_a_part_of_the_timeout_unless_it_has_its_own(timeout_s, own_s, wait_s, autojump_clock):
    quotas = Quotas(1, replace(DEFAULT_LIMITS, request_timeout_s=timeout_s, max_cost_in_flight=0))
    async with quotas.turn(1, FREE, 0, own_s, lambda: False):
        assert quotas.reads.statistics() == IDLE
    with pytest.raises(NotDone):
        await quotas.turn(1, Cost(True, 1), 0, own_s, lambda: False).enter()
    assert trio.current_time() == wait_s


@pytest.mark.parametrize(
    ("writes_per_s", "write_burst", "reads_per_s", "in_flight", "entry_cost"),
    [
        (20, 512, 8000, 128, 100),
        (2000, 20_000, 8000, 128, 100),
        (3000, 30_000, 12_000, 192, 150),
        (20_000, 200_000, 80_000, 1280, 512),
    ],
)
async def test_limits_grow_with_a_write_rate_above_the_default(
    writes_per_s, write_burst, reads_per_s, in_flight, entry_cost
):
    quotas = Quotas(writes_per_s)
    assert quotas.max_entry_cost == entry_cost
    for quota, burst, per_s, kind in (
        (quotas.writes, write_burst, writes_per_s, TOO_MANY_WRITES),
        (quotas.reads, reads_per_s, reads_per_s, TOO_MANY_REQUESTS),
    ):
        assert (quota.rate.burst, quota.max_in_flight, quota.rate.problem(1).kind) == (burst, in_flight, kind)
        assert quota.rate.take(1, burst + per_s) == pytest.approx(1)


async def test_concurrent_requests_that_grow_after_admission_keep_the_invariants():
    quotas = Quotas(DEFAULT_WRITES_PER_S)
    *admitted, later = (quotas.turn(1, WEBHOOK, 0, 0, lambda: False) for _ in range(4))
    for turn in admitted:
        assert turn.try_enter()

    for turn in admitted:
        turn.raise_to(quotas.max_entry_cost)
        quotas.check_invariants()
    assert not later.try_enter()

    for turn in admitted:
        turn.release()
        quotas.check_invariants()
    assert quotas.writes.statistics() == IDLE
