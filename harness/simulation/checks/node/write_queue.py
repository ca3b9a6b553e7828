"""Checks admission control: writes reach the core in order as soon as its log has room, or expire in time."""

from __future__ import annotations

import math
from collections.abc import Sequence

from harness.simulation.checks.node.watch import INSTANT_S, NodeWatch, Original, intercept
from impl.node.driver import SAMPLE_INTERVAL_S, SAMPLE_LIFETIME_S
from impl.raft import Core
from impl.raft.events import Effects, Event, Propose, Refused, Token


class WriteQueueCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._driver = watch.raft.driver
        self._limits = watch.raft.limits
        self._latency = _LatencyCheck(watch)
        self.queued: dict[Token, float] = {}
        """The time at which each waiting write arrived, oldest first."""

        intercept(self._driver, "propose", self._propose)
        intercept(self._driver.write_queue, "withdraw", self._withdraw)
        self._driver.on_step.append(self._on_step)
        watch.on_effect["refused"].append(self._check_expired)
        watch.inspections.append(self._inspect)

    def _longest_wait_s(self) -> float:
        now_s = self._watch.clock.now
        return now_s - next(iter(self.queued.values()), now_s)

    def is_overloaded(self) -> bool:
        return self._longest_wait_s() > self._limits.long_wait_s

    def _propose(self, original: Original, token: Token, payload: bytes, now_s: float) -> None:
        self.queued[token] = self._watch.clock.now
        self._watch.touch()
        original(token, payload, now_s)

    def _withdraw(self, original: Original, token: Token) -> None:
        self.queued.pop(token, None)
        original(token)

    def _on_step(self, _core: Core, event: Event, effects: Effects) -> None:
        if type(event) is not Propose:
            return
        watch = self._watch
        tokens = [token for token, _ in event.proposals]
        if tokens != list(self.queued)[: len(tokens)]:
            watch.fail("wrong-admission", "proposes a write twice, out of turn, or after it was withdrawn")
            return
        if self._longest_wait_s() > self._limits.max_wait_s:
            watch.fail("missing-refusal", f"proposes a write that has been queued for {self._longest_wait_s():.3f} s")
        if len(tokens) > 1 and sum(len(payload) for _, payload in event.proposals) > self._limits.max_group_bytes:
            watch.fail("queue-bound", f"proposes more than {self._limits.max_group_bytes} bytes at once")

        arrivals_s = [self.queued.pop(token) for token in tokens]
        self._latency.proposed(arrivals_s, effects)

    def _check_expired(self, refused: Refused) -> None:
        if refused.token in self.queued:
            waited_s = self._watch.clock.now - self.queued.pop(refused.token)
            if waited_s <= self._limits.max_wait_s:
                self._watch.fail("needless-refusal", f"refuses a write that has been queued for only {waited_s:.3f} s")

    def _inspect(self) -> None:
        if not self.queued:
            return
        watch = self._watch
        log = watch.core.log
        applied = self._driver.catch_up.applied_index
        watch.compare("queued writes", len(self._driver.write_queue), len(self.queued))

        unapplied = log.slice(applied + 1, log.last_index)
        is_full = (
            applied < log.evicted
            or len(unapplied) >= self._limits.max_unapplied_entries
            or sum(len(entry.payload) for entry in unapplied) >= self._limits.max_unapplied_bytes
        )
        if watch.core.role != "leader" or not is_full:
            watch.fail("needless-wait", "keeps a write queued, although its log has room or it does not lead")


class _LatencyCheck:
    """Checks that a leader keeps sampling the latency of its writes, and that each sample is that of a real write."""

    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._sampler = watch.raft.driver.write_latency
        self._arrivals_s: list[float] = []  # of the writes that were proposed since the last sample
        self._sampled_s = -math.inf
        self._sample_s = 0.0  # its value
        self._begun_s = 0.0  # when the write of the next sample was proposed
        self._due_index = math.inf  # with which the next sample must end
        intercept(watch.raft.driver, "applied", self._applied)
        watch.on_effect["leadership_changed"].append(self._forget)
        watch.audits.append(self._audit)

    def _audit(self) -> None:
        """Check that the reported latency is the last sample while that is fresh, and that it shows a stall."""
        now_s = self._watch.clock.now
        reported_s = self._sampler.latest_s(now_s) or 0.0
        is_fresh = now_s - self._sampled_s < SAMPLE_LIFETIME_S
        least_s = self._sample_s if is_fresh else 0.0
        most_s = least_s
        if self._due_index < math.inf:
            most_s = max(least_s, now_s - min(self._arrivals_s))
            if now_s - self._begun_s > self._sample_s + INSTANT_S:
                least_s = now_s - self._begun_s
        self._watch.compare("seconds of write latency", reported_s, least_s - INSTANT_S, most_s + INSTANT_S)

    def proposed(self, arrivals_s: Sequence[float], effects: Effects) -> None:
        self._arrivals_s += arrivals_s
        if (
            effects.accepted
            and self._due_index == math.inf
            and self._watch.clock.now >= self._sampled_s + SAMPLE_INTERVAL_S
        ):
            self._due_index = effects.accepted[0].index
            self._begun_s = self._watch.clock.now

    def _forget(self) -> None:
        self._sampled_s = -math.inf
        self._due_index = math.inf
        if self._sampler.latest_s(self._watch.clock.now) is not None:
            self._watch.fail("wrong-accounting", "reports a write latency from before the last leader change")

    def _applied(self, original: Original, index: int) -> None:
        watch = self._watch
        now_s = watch.clock.now
        samples_before = self._sampler.measured
        total_before_s = self._sampler.total_s
        original(index)

        is_due = index >= self._due_index
        watch.compare("samples of write latency", self._sampler.measured, samples_before + int(is_due))
        if not is_due:
            return

        for latency_s in (self._sampler.total_s - total_before_s, self._sampler.latest_s(now_s) or 0.0):
            if not any(abs(now_s - arrival_s - latency_s) < INSTANT_S for arrival_s in self._arrivals_s):
                watch.fail("wrong-accounting", f"reports a write latency of {latency_s:.4f} s, which no write had")
        self._arrivals_s.clear()
        self._sampled_s = now_s
        self._sample_s = latency_s
        self._due_index = math.inf
