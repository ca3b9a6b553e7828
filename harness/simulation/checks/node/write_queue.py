"""Checks admission control: writes reach the core in order as soon as its log has room, or expire in time, and they
share entries exactly as far as their kinds and the limits allow."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any

import msgspec

from harness.simulation.checks.node.watch import INSTANT_S, NodeWatch, Original, Wait, intercept, summary
from impl.chat.commands import MoveMarker, Send, SendAbout, in_session
from impl.chat.commands.batch_entry import BatchEntry, decode_batch
from impl.node import reasons
from impl.node.admission_control import PendingWrite
from impl.node.driver import SAMPLE_INTERVAL_S, SAMPLE_LIFETIME_S
from impl.node.service import NotDone
from impl.raft import Core
from impl.raft.events import Accepted, Effects, Event, Propose, Refused, Token

SHARED_ENTRY = "log entry shared by several requests"
SHARED_WITH_FORWARD = "log entry shared by a forwarded write"
SHARED_WITH_BATCH = "log entry shared by a batch and another request"
COVERAGE = (SHARED_ENTRY, SHARED_WITH_FORWARD, SHARED_WITH_BATCH)


@dataclass(eq=False, kw_only=True)
class Attempt(Wait):
    """One attempt of a write on the leader."""

    command: Any
    deadline: float
    arrival_s: float
    is_forwarded: bool
    refusal: str  # the outcome that it must have without being queued, if any
    token: Token = 0  # once it is queued
    position: Accepted | None = None
    is_shared: bool = False
    fate: str = ""  # the first outcome that became due, other than a timeout
    reply: object = None

    @property
    def is_batch(self) -> bool:
        return isinstance(self.command, BatchEntry)

    @property
    def writes(self) -> Sequence[Any]:
        return self.command.commands if self.is_batch else (self.command,)


def _may_share(write: Any) -> bool:
    _, command = in_session(write)
    if isinstance(command, SendAbout):
        return command.kind in ("reply", "edit", "react")
    return isinstance(command, Send | MoveMarker)


class WriteQueueCheck:
    """``decide`` is told the outcome of each write that must be refused, and ``on_logged`` the writes of each entry."""

    def __init__(
        self,
        watch: NodeWatch,
        decide: Callable[[Attempt, str], None],
        on_logged: Callable[[Accepted, list[Attempt]], None],
    ) -> None:
        self._watch = watch
        self._driver = watch.raft.driver
        self._limits = watch.raft.limits
        self._decide = decide
        self._on_logged = on_logged
        self._latency = _LatencyCheck(watch)
        self._queued: dict[Token, Attempt] = {}  # oldest first
        self._encoded: list[tuple[list[Attempt], bytes]] = []  # for the next step of the core
        self._shared: dict[int, int] = {}  # the requests in each shared entry of this leader, by index
        self._must_share = True  # until the application refuses a group

        intercept(self._driver, "take_proposals", self._take_proposals)
        intercept(watch.raft.writes, "encode_entry", self._encode_entry)
        self._driver.on_step.append(self._on_step)
        watch.on_effect["refused"].append(self._check_expired)
        watch.on_effect["leadership_changed"].append(self._shared.clear)
        watch.inspections.append(self._inspect)

    @property
    def queued(self) -> dict[Token, Attempt]:
        """The waiting writes, oldest first. One that times out leaves the queue just before its caller learns that."""
        now_s = self._watch.clock.now
        for token in self._queued.keys() - self._driver.write_queue.keys():
            if self._queued[token].deadline <= now_s:
                del self._queued[token]
        return self._queued

    def _longest_wait_s(self) -> float:
        now_s = self._watch.clock.now
        return now_s - next((attempt.arrival_s for attempt in self.queued.values()), now_s)

    def is_overloaded(self) -> bool:
        return self._longest_wait_s() > self._limits.long_wait_s

    def released(self, index: int) -> None:
        """Record that the entry at this index was applied, or replaced by a snapshot."""
        self._shared.pop(index, None)

    def _room(self) -> tuple[int, int]:
        """Return the requests and the bytes for which the log has room, after the entries that are being proposed."""
        log = self._watch.core.log
        applied = self._driver.catch_up.applied_index
        requests = log.last_index - applied + sum(self._shared.values()) - len(self._shared)
        requests += sum(len(group) for group, _ in self._encoded)

        unapplied_bytes = log.bytes_between(applied + 1, log.last_index)
        room_bytes = min(self._limits.max_unapplied_bytes - unapplied_bytes, self._limits.max_group_bytes)
        room_bytes -= sum(len(payload) for _, payload in self._encoded)
        return self._limits.max_unapplied_entries - requests, room_bytes

    def _fits_one_entry(self, group: Sequence[Attempt]) -> bool:
        writes = [write for attempt in group for write in attempt.writes]
        if not all(map(_may_share, writes)) or len(writes) > self._limits.max_apply_entries:
            return False
        room, room_bytes = self._room()
        size_bytes = sum(len(msgspec.msgpack.encode(attempt.command)) for attempt in group)
        return len(group) <= room and size_bytes <= min(room_bytes, self._limits.max_apply_bytes)

    def _take_proposals(self, original: Original, room: int, room_bytes: int) -> Any:
        self._must_share = True
        if self._watch.core.role != "leader":
            for attempt in self.queued.values():
                self._decide(attempt, f"not done ({reasons.NOT_LEADER})")
            self.queued.clear()
        return original(room, room_bytes)

    def _encode_entry(self, original: Original, writes: Sequence[PendingWrite]) -> Any:
        group = [*islice(self.queued.values(), len(writes))]
        if [write.token for write in writes] != [attempt.token for attempt in group]:
            self._watch.fail("wrong-admission", "proposes a write twice, out of turn, or after it was withdrawn")
            return original(writes)
        self._check_group(group)
        self._latency.taken([attempt.arrival_s for attempt in group])

        try:
            payload = original(writes)
        except NotDone as refusal:
            if len(group) == 1:
                self._decide(self._queued.pop(group[0].token), summary(refusal))
            else:
                self._must_share = False
            raise

        if len(group) > 1:
            self._check_shared(group, payload)
        for attempt in group:
            del self._queued[attempt.token]
        self._encoded.append((group, payload))
        return payload

    def _check_group(self, group: Sequence[Attempt]) -> None:
        watch = self._watch
        if self._longest_wait_s() > self._limits.max_wait_s:
            watch.fail("missing-refusal", f"proposes a write that has been queued for {self._longest_wait_s():.3f} s")
        if min(self._room()) <= 0:
            watch.fail("queue-bound", "proposes a write although its log, or this proposal, is full")
        if len(group) > 1 and not self._fits_one_entry(group):
            watch.fail("wrong-sharing", f"puts {len(group)} requests into one entry, against their kinds or a limit")

        larger = [*islice(self.queued.values(), len(group) + 1)]
        if self._must_share and len(larger) > len(group) and self._fits_one_entry(larger):
            watch.fail("wrong-sharing", f"ends an entry after {len(group)} requests, although the next could share it")

    def _check_shared(self, group: Sequence[Attempt], payload: bytes) -> None:
        if [*decode_batch(payload).commands] != [write for attempt in group for write in attempt.writes]:
            self._watch.fail("wrong-sharing", "encodes other writes in an entry than it has taken, or reorders them")

        journal = self._watch.journal
        journal.coverage[SHARED_ENTRY] += 1
        journal.cover_if(SHARED_WITH_FORWARD, any(attempt.is_forwarded for attempt in group))
        journal.cover_if(SHARED_WITH_BATCH, any(attempt.is_batch for attempt in group))

    def _on_step(self, _core: Core, event: Event, effects: Effects) -> None:
        if type(event) is not Propose:
            return
        encoded = self._encoded
        self._encoded = []
        if [*event.proposals] != [(group[0].token, payload) for group, payload in encoded]:
            self._watch.fail("wrong-admission", "proposes other entries than it has encoded")
            return

        groups = {group[0].token: group for group, _ in encoded}
        for accepted in effects.accepted:
            group = groups[accepted.token]
            self._on_logged(accepted, group)
            if len(group) > 1:
                self._shared[accepted.index] = len(group)
        for refused in effects.refused:
            for attempt in groups.get(refused.token, ()):
                self._decide(attempt, f"not done ({refused.reason})")
        self._latency.proposed(effects)

    def _check_expired(self, refused: Refused) -> None:
        attempt = self._queued.pop(refused.token, None)
        if attempt is None:
            return
        self._decide(attempt, f"not done ({refused.reason})")
        waited_s = self._watch.clock.now - attempt.arrival_s
        if waited_s <= self._limits.max_wait_s:
            self._watch.fail("needless-refusal", f"refuses a write that has been queued for only {waited_s:.3f} s")

    def _inspect(self) -> None:
        if not self._queued or not self.queued:
            return
        watch = self._watch
        watch.compare("queued writes", len(self._driver.write_queue), len(self.queued))

        is_replaying = self._driver.catch_up.applied_index < watch.core.log.evicted
        if watch.core.role != "leader" or not (is_replaying or min(self._room()) <= 0):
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

    def taken(self, arrivals_s: Sequence[float]) -> None:
        self._arrivals_s += arrivals_s

    def proposed(self, effects: Effects) -> None:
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
