"""Checks that each request ends by its deadline, fails only for a cause, and reads what was committed before it.

``checks.attempts`` and ``probes`` compare the outcomes of writes with the log.
"""

import math
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from telegraft.harness.simulation.checks.node.watch import Watch
from telegraft.harness.simulation.checks.raft import RaftInvariants
from telegraft.impl.node import reasons
from telegraft.impl.node.requests.request_routing import ObservedRequest
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Read, Token, Unreachable

READS = ("linearizable", "lease", "stale")

TRANSIENT = ("no-leader", "not-leader", "lost-leadership", "transferring", "read-timeout", "not-ready")
"""The refusals that an election or a moment's wait can end."""

LATE_S = 0.05
"""The time by which a request may miss its deadline. Those of operators poll."""

EARLY_PAUSES = 4
"""A request may give up this many retry pauses before its deadline."""

LEASE_READ = "read served from a lease"
SHARED_ENTRY = "log entry shared by several requests"
COVERAGE = (
    LEASE_READ,
    SHARED_ENTRY,
    *(f"{place}: {outcome}" for place in ("write on the leader", "forwarded write") for outcome in ("done", "unknown")),
    f"write on the leader: not done ({reasons.OVERLOADED})",
)


@dataclass
class Causes:
    """When each reason for a request to fail last occurred, on any node."""

    interruption_s: float = -math.inf  # a leader change, a lost message or a change of alarms
    full_core_s: float = -math.inf


class _Start(NamedTuple):
    """The conditions under which a request began."""

    time_s: float
    commit_index: int  # the highest of any node
    was_leader: bool
    was_in_service: bool


def _summary(outcome: object) -> str:
    if isinstance(outcome, NotDone):
        return f"not done ({outcome.reason})"
    return "unknown" if isinstance(outcome, OutcomeUnknown) else "done"


class RequestCheck:
    def __init__(self, watch: Watch, invariants: RaftInvariants, causes: Causes) -> None:
        raft = watch.process.node.raft
        self._watch = watch
        self._raft = raft
        self._core = raft.driver.core
        self._invariants = invariants
        self._causes = causes
        self._open: dict[ObservedRequest, _Start] = {}
        self._least_indexes: dict[Token, int] = {}  # of the reads in the core

        watch.journal.observe(raft.requests.on_request, self._on_request)
        watch.journal.observe(raft.driver.on_step, self._on_step)
        watch.journal.observe(raft.on_leader_change, self._note_interruption)
        watch.journal.observe(raft.alarms.on_change, self._note_interruption)

    def _note_interruption(self) -> None:
        self._causes.interruption_s = self._watch.clock.now

    def _on_step(self, core: Core, event: Event, effects: Effects) -> None:
        watch = self._watch
        if type(event) is Unreachable:
            self._note_interruption()
        elif type(event) is Read:
            self._least_indexes |= dict.fromkeys(event.tokens, self._invariants.commit_index)
            watch.journal.cover_if(LEASE_READ, bool(event.lease and effects.reads and core.progress))
        elif effects.apply and core.role == "leader":
            watch.journal.cover_if(SHARED_ENTRY, self._raft.writes.statistics().shared_entries > 0)

        for ready in effects.reads:
            least = self._least_indexes.pop(ready.token, 0)
            if ready.index < least:
                watch.fail("stale-read-index", f"gets the read index {ready.index}, but {least} was committed before")
        for refused in effects.refused:
            if refused.reason == reasons.OVERLOADED:
                self._causes.full_core_s = watch.clock.now

    def _on_request(self, request: ObservedRequest) -> None:
        watch = self._watch
        if not request.has_ended:
            self._open[request] = _Start(
                time_s=watch.clock.now,
                commit_index=self._invariants.commit_index,
                was_leader=self._core.role == "leader",
                was_in_service=self._raft.alarms.blocking is None,
            )
            watch.after(request.deadline, partial(self._check_ended, request), LATE_S)
            return

        start = self._open.pop(request)
        if request.outcome is None or not watch.process.is_running:
            return
        if request.kind == "write":
            place = "write on the leader" if start.was_leader else "forwarded write"
            watch.journal.coverage[f"{place}: {_summary(request.outcome)}"] += 1

        if isinstance(request.outcome, NotDone):
            self._check_refusal(request, start, request.outcome.reason)
        elif request.kind != "other" and not start.was_in_service:
            self._fail("missing-refusal", request, "it began while the node was out of service")
        elif request.kind in READS:
            self._check_read(request, start)
        elif request.kind == "write" and isinstance(request.outcome, OutcomeUnknown) and self._has_time(request):
            # The core may hear of a lost message only after the request has.
            watch.after(watch.clock.now, partial(self._check_interrupted, request, start))

    def _fail(self, name: str, request: ObservedRequest, contradiction: str) -> None:
        subject = {"write": "write", "other": "request"}.get(request.kind, f"{request.kind} read")
        self._watch.fail(name, f"ends a {subject} as {_summary(request.outcome)}, although {contradiction}")

    def _has_time(self, request: ObservedRequest) -> bool:
        return self._watch.clock.now + EARLY_PAUSES * self._raft.limits.retry_pause_s < request.deadline

    def _check_ended(self, request: ObservedRequest) -> None:
        if not request.has_ended:
            self._watch.fail("needless-wait", "keeps a request waiting, although its deadline has passed")

    def _check_read(self, request: ObservedRequest, start: _Start) -> None:
        if isinstance(request.outcome, OutcomeUnknown):
            self._fail("wrong-outcome", request, "a read has no effect")
        elif self._raft.alarms.blocking is not None:
            self._fail("missing-refusal", request, "the node is out of service")
        elif request.kind != "stale" and self._raft.applier.applied_index < start.commit_index:
            self._fail("stale-read-index", request, f"it lacks entry {start.commit_index}, which was committed before")

    def _check_interrupted(self, request: ObservedRequest, start: _Start) -> None:
        if self._causes.interruption_s < start.time_s:
            self._fail("wrong-outcome", request, "it had time left and nothing interrupted it")

    def _check_refusal(self, request: ObservedRequest, start: _Start, reason: str) -> None:
        if reason == reasons.BAD_REQUEST and request.kind != "other":
            self._fail("needless-refusal", request, "all nodes run the same release")
        elif reason == reasons.OVERLOADED:
            if not self._may_be_overloaded(request, start):
                self._fail("needless-refusal", request, "no limit was reached")
        elif reason in TRANSIENT and self._has_time(request):
            is_member = self._raft.status().membership in ("voter", "learner")
            if is_member or self._core.leader_id:
                self._fail("needless-refusal", request, "there is time for another attempt")

    def _may_be_overloaded(self, request: ObservedRequest, start: _Start) -> bool:
        limits = self._raft.limits
        now_s = self._watch.clock.now
        if self._raft.requests.open >= limits.max_open_requests:
            self._watch.journal.coverage["limit reached: open requests"] += 1
            return True
        if self._causes.full_core_s >= start.time_s or now_s >= request.deadline:
            return True

        has_led_throughout = start.was_leader and self._causes.interruption_s < start.time_s
        if request.kind == "other" or not has_led_throughout:
            return True  # the limit may be one of the application, or of another node
        has_long_queue = self._raft.driver.write_queue.wait_s(now_s) >= limits.long_wait_s
        return request.kind == "write" and (has_long_queue or now_s - start.time_s >= limits.max_wait_s)
