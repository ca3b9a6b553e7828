"""Checks every decision of a node's quotas against a token bucket and a queue (``docs/chat/http_protocol.md``).

A request is delayed or refused only if its client is over the rate limit or has too much in flight, and it is never
admitted otherwise. A client's requests get their turns in order and without delay.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass
from functools import partial
from typing import Any

from trio.lowlevel import Task, current_task

from harness.simulation.checks.node.watch import Original, Watch, intercept
from harness.simulation.checks.request_work import Admission, Charge, RequestWork
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from impl.http.problems import Problem
from impl.node.service import NotDone

COVERAGE = (
    "quota: request waited for its turn",
    "quota: request timed out before its turn",
    "quota: read was paced",
    "quota: read was refused",
    "quota: write was refused",
)

USUAL_WRITES_PER_S = 2000
FULL_BATCH = 512
ROUNDING_S = 1e-6


class Allowance:
    """What each client of a cluster's nodes may use. A rate of 0 is unlimited."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        limits = cluster.limits
        self.writes_per_s: float = cluster.options.get("user_writes_per_s", USUAL_WRITES_PER_S)
        self.reads_per_s = 0.0
        self.in_flight = math.inf
        self.entry_cost = FULL_BATCH
        self.wait_s = min(limits.max_wait_s, limits.request_timeout_s / 2)
        if self.writes_per_s:
            growth = max(self.writes_per_s, USUAL_WRITES_PER_S) / USUAL_WRITES_PER_S
            self.reads_per_s = growth * limits.read_cost_per_s
            self.in_flight = growth * limits.max_cost_in_flight
            self.entry_cost = min(int(growth * limits.max_entry_cost), FULL_BATCH)
        self.write_burst = max(round(10 * self.writes_per_s), FULL_BATCH)
        self.read_burst = max(round(self.reads_per_s), FULL_BATCH)


class Bucket:
    """A token bucket that starts full, and can go into debt."""

    def __init__(self, burst: float, per_s: float) -> None:
        self._burst = burst
        self._per_s = per_s
        self._tokens = burst
        self._time_s = 0.0

    def _tokens_at(self, time_s: float) -> float:
        return min(self._tokens + (time_s - self._time_s) * self._per_s, self._burst)

    def wait_s(self, tokens: float, time_s: float) -> float:
        """Return how long it takes from ``time_s`` on until the bucket has this many tokens."""
        if not self._per_s:
            return 0.0
        return max(tokens - self._tokens_at(time_s), 0.0) / self._per_s

    def take(self, tokens: float, time_s: float) -> None:
        self._tokens = self._tokens_at(time_s) - tokens
        self._time_s = time_s


@dataclass(eq=False)
class _Entry:
    """An admission in progress."""

    admission: Admission
    is_queued: bool = False
    has_turn: bool = False
    paid: int = 0
    denied_s: float | None = None  # when the rate limit last denied it
    may_wait: bool = True  # whether it could still be admitted after that


class QuotaCheck:
    """Observes the write quota or the read quota of one node."""

    def __init__(self, work: RequestWork, journal: Journal, process: NodeProcess, *, is_write: bool) -> None:
        assert process.server is not None
        self._work = work
        self._journal = journal
        self._process = process
        self._is_write = is_write
        self._kind = "write" if is_write else "read"

        allowance = Allowance(process.machine.cluster)
        per_s = allowance.writes_per_s if is_write else allowance.reads_per_s
        self._burst = allowance.write_burst if is_write else allowance.read_burst
        self._max_in_flight = allowance.in_flight
        self._buckets: defaultdict[object, Bucket] = defaultdict(lambda: Bucket(self._burst, per_s))
        self._in_flight: Counter[object] = Counter()
        self._queues: defaultdict[object, list[_Entry]] = defaultdict(list)
        self._entries: dict[Task, _Entry] = {}

        quota = process.server.quotas.writes if is_write else process.server.quotas.reads
        self._quota = quota
        self._watch = Watch(f"the {self._kind} quota of node {process.node_id}", process, journal)
        intercept(quota, "try_enter", self._try_enter)
        intercept(quota, "enter", self._enter)
        intercept(quota, "leave", self._leave)
        intercept(quota.rate, "take", self._take)

    def _fail(self, text: str) -> None:
        if not self._process.has_ended:
            self._journal.fail("quota", f"{self._watch.name} {text}")

    def _new_entry(self, client: object, units: int, weight: int) -> _Entry:
        if self._work.weights[current_task()]:
            self._fail("is asked to admit a step of a request that still holds a turn, and so could wait for itself")
        now_s = self._process.clock.now
        return _Entry(Admission(time_s=now_s, is_write=self._is_write, client=client, units=units, weight=weight))

    def _try_enter(self, try_enter: Original, client: Any, units: int, weight: int) -> bool:
        task = current_task()
        outer = self._entries.get(task)
        entry = outer or self._new_entry(client, units, weight)
        is_blocked = bool(self._queues[client]) or self._in_flight[client] >= self._max_in_flight

        self._entries[task] = entry
        is_admitted: bool = try_enter(client, units, weight)
        if outer is None:
            del self._entries[task]

        if is_admitted:
            if is_blocked or entry.paid != units:
                self._fail("admits a request out of turn, or without charging it")
            self._add_weight(client, weight)
            if outer is None:
                self._work.add(entry.admission)
        elif entry.paid or (not is_blocked and entry.denied_s is None):
            self._fail("delays a request of a client that is within its limits")
        elif outer is not None:
            entry.is_queued = True
            entry.denied_s = None
            self._queues[client].append(entry)
            self._check_soon(client)
        return is_admitted

    async def _enter(self, enter: Original, client: Any, units: int, weight: int, timeout_s: float) -> float:
        clock = self._process.clock
        entry = self._new_entry(client, units, weight)
        admission = entry.admission
        admission.timeout_s = timeout_s
        self._work.add(admission)
        self._entries[current_task()] = entry
        self._watch.after(_deadline_of(entry) + 2 * ROUNDING_S, partial(self._check_queue, client))

        try:
            reported_s: float = await enter(client, units, weight, timeout_s)
        except (Problem, NotDone) as refusal:
            admission.refusal = refusal
            self._check_refusal(entry, refusal)
            raise
        finally:
            admission.waited_s = clock.now - admission.time_s
            del self._entries[current_task()]
            if entry.is_queued:
                self._queues[client].remove(entry)
                self._check_soon(client)

        due = units if self._is_write else min(units, self._burst)
        if entry.paid != due or entry.denied_s is not None:
            self._fail(f"admits a request of {units} units after charging {entry.paid}, or against its rate limit")
        if not math.isclose(reported_s, admission.waited_s, abs_tol=ROUNDING_S):
            self._fail(f"reports a wait of {reported_s:.3f} s after {admission.waited_s:.3f} s")
        return reported_s

    def _check_refusal(self, entry: _Entry, refusal: Exception) -> None:
        now_s = self._process.clock.now
        if entry.paid or self._work.weights[current_task()]:
            self._fail("keeps the units or the turn of a request that it has refused")

        if isinstance(refusal, NotDone):
            self._journal.coverage["quota: request timed out before its turn"] += 1
            if now_s < _deadline_of(entry) - ROUNDING_S or not entry.is_queued or refusal.reason != "overloaded":
                self._fail(f"refuses a request as {refusal.reason} that has not waited in vain for its turn")
            return

        self._journal.coverage[f"quota: {self._kind} was refused"] += 1
        if entry.may_wait:
            self._fail("refuses a request that its rate limit would admit in time")
        if entry.denied_s == now_s:
            self._fail("refuses without a pause, so nothing slows a client that ignores refusals")

    def _take(self, take: Original, client: Any, tokens: int, **options: bool) -> float:
        on_credit = options.get("on_credit", False)
        now_s = self._process.clock.now
        bucket = self._buckets[client]
        due_s = 0.0 if on_credit else bucket.wait_s(tokens, now_s)
        wait_s: float = take(client, tokens, **options)
        if not math.isclose(wait_s, due_s, abs_tol=ROUNDING_S):
            self._fail(f"grants {tokens} units in {wait_s:.3f} s, but the client has them in {due_s:.3f} s")
        if not wait_s:
            bucket.take(tokens, now_s)

        entry = self._entries.get(current_task())
        if entry is not None:
            self._note_payment(entry, tokens, wait_s, on_credit=on_credit)
        elif not wait_s:
            self._work.add(Charge(time_s=now_s, is_write=self._is_write, units=tokens))
        return wait_s

    def _note_payment(self, entry: _Entry, tokens: int, wait_s: float, *, on_credit: bool) -> None:
        """Record an attempt to pay for an admission. A request that has waited pays as soon as it has its turn."""
        now_s = self._process.clock.now
        if entry.is_queued:
            self._give_turn(entry)
        if not entry.may_wait:
            self._fail("keeps a request waiting that it should have refused")
        if on_credit and not entry.paid:
            self._fail("admits a request without asking its rate limit")

        # A write must be covered, up to a full batch. A read needs one unit, or cheaper ones could starve it.
        needed = min(entry.admission.units, FULL_BATCH) if self._is_write else 1
        if entry.has_turn and not on_credit and tokens != needed:
            self._fail(f"demands {tokens} units in advance from a request that needs {needed}")

        if not wait_s:
            entry.paid += tokens
            entry.denied_s = None
            return
        entry.denied_s = now_s
        entry.admission.retry_after_s = wait_s
        if entry.has_turn:
            entry.may_wait = not self._is_write and now_s + wait_s <= _deadline_of(entry)
            self._journal.cover_if("quota: read was paced", entry.may_wait)

    def _give_turn(self, entry: _Entry) -> None:
        client = entry.admission.client
        queue = self._queues[client]
        if queue[0] is not entry or self._in_flight[client] >= self._max_in_flight:
            self._fail(f"admits a request out of turn, with a weight of {self._in_flight[client]} in flight")
        self._journal.cover_if("quota: request waited for its turn", self._process.clock.now > entry.admission.time_s)

        queue.remove(entry)
        entry.is_queued = False
        entry.has_turn = True
        self._add_weight(client, entry.admission.weight)

    def _leave(self, leave: Original, client: Any, weight: int) -> None:
        leave(client, weight)
        self._add_weight(client, -weight)

    def _add_weight(self, client: object, weight: int) -> None:
        self._in_flight[client] += weight
        self._work.weights[current_task()] += weight
        if self._work.weights[current_task()] < 0:
            self._fail("releases more than a request has in flight")
        if self._queues[client]:
            self._check_soon(client)

    def _check_soon(self, client: object) -> None:
        self._watch.after(self._process.clock.now, partial(self._check_queue, client))

    def _check_queue(self, client: Any) -> None:
        """Check that no request waits without need or past its deadline, and that the quota reports the truth."""
        queue = self._queues[client]
        if queue and self._in_flight[client] < self._max_in_flight:
            self._fail(f"keeps a request waiting, with a weight of only {self._in_flight[client]} in flight")
        if any(_deadline_of(entry) + ROUNDING_S < self._process.clock.now for entry in queue):
            self._fail("keeps a request waiting past its deadline")

        waiting = {entry.admission.client for entry in self._entries.values() if entry.is_queued}
        paced = {entry.admission.client for entry in self._entries.values() if entry.has_turn}
        weights = (+self._in_flight).values()
        truth = (len(weights), len(waiting), len(paced), max(weights, default=0))
        reported = self._quota.statistics()
        if reported != truth or self._quota.is_waiting(client) != (client in waiting | paced):
            self._fail(f"misreports who is waiting: {reported}, where the truth is {truth}")


def _deadline_of(entry: _Entry) -> float:
    return entry.admission.time_s + entry.admission.timeout_s
