"""Checks each attempt of a read: its index covers all earlier commits, and a refusal has a cause."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from harness.simulation.checks.node.watch import (
    NodeWatch,
    Original,
    Wait,
    intercept,
    outcome_of,
    outcome_within,
    summary,
    unwrap,
)
from impl.node import reasons
from impl.node.reads import POLL_PAUSES_S, StaleIndex
from impl.node.service import NotDone
from impl.raft import Core
from impl.raft.events import Effects, Event, Persisted, Read, Token

LEASE_READ = "read served from a lease"
COVERAGE = (LEASE_READ,)


@dataclass(eq=False, kw_only=True)
class _IndexRequest(Wait):
    may_use_lease: bool
    token: Token = 0
    answer: int | str | None = None  # the core's: an index, or the reason for a refusal


@dataclass
class _Query:
    consistency: str
    least_index: int
    inner_outcome: object = None  # of the last step that it has taken


_REQUEST: ContextVar[_IndexRequest | None] = ContextVar("read index request", default=None)
_QUERY: ContextVar[_Query | None] = ContextVar("query", default=None)


class ReadCheck:
    """``commit_index`` returns the highest index that any node has committed."""

    def __init__(self, watch: NodeWatch, commit_index: Callable[[], int]) -> None:
        self._watch = watch
        self._commit_index = commit_index
        self._requests: dict[Token, _IndexRequest] = {}
        self._queued: set[Token] = set()  # not yet passed to the core
        self._last_request_s = -math.inf  # when one last ended
        self._polled_index = 0  # the highest that it may have had a reason to poll for
        self._counts: Counter[str] = Counter()

        raft = watch.raft
        intercept(raft.reads, "query", self._query)
        intercept(raft.reads, "read_index", self._read_index)
        intercept(raft.driver, "read", self._read)
        intercept(raft.applier, "query", self._query_state)
        raft.driver.on_step.append(self._on_step)
        watch.inspections.append(self._inspect)
        watch.audits.append(self._audit)

    async def _query(
        self, original: Original, query: Any, consistency: str, deadline: float, stale_index: StaleIndex | None = None
    ) -> Any:
        watch = self._watch
        alarms = watch.raft.alarms
        attempt = _Query(consistency, 0 if consistency == "stale" else self._commit_index())
        if consistency == "stale" and alarms.blocking is None:
            self._counts["stale"] += 1

        async def observed_index(deadline: float) -> int:
            assert stale_index is not None
            attempt.inner_outcome = await outcome_of(stale_index(deadline))
            attempt.least_index = unwrap(attempt.inner_outcome)
            return attempt.least_index

        alarm = alarms.blocking
        call = original(query, consistency, deadline, observed_index if stale_index else None)
        outcome = await outcome_within(_QUERY, attempt, call)

        if alarm is None and not isinstance(attempt.inner_outcome, Exception):
            alarm = alarms.blocking
        if alarm is not None:
            if not isinstance(outcome, NotDone) or outcome.reason != alarm.name:
                watch.fail("missing-refusal", f"ends a read as {summary(outcome)} during the alarm {alarm.name}")
        elif outcome is not attempt.inner_outcome and not self._is_timeout(outcome, deadline):
            watch.fail("wrong-outcome", f"ends a read as {summary(outcome)}, which is not the result of its last step")
        return unwrap(outcome)

    def _is_timeout(self, outcome: object, deadline: float) -> bool:
        is_late = self._watch.clock.now >= deadline
        return is_late and isinstance(outcome, NotDone) and outcome.reason == reasons.READ_TIMEOUT

    async def _query_state(self, original: Original, query: Any, index: int, deadline: float = math.inf) -> Any:
        attempt = _QUERY.get()
        if attempt is None:
            return await original(query, index, deadline)

        if index < attempt.least_index:
            detail = f"runs a {attempt.consistency} read at entry {index}, but it must see entry {attempt.least_index}"
            self._watch.fail("stale-read-index", detail)
        if attempt.consistency == "stale" and index > attempt.least_index:
            self._watch.fail("needless-wait", f"lets a stale read wait for entry {index}")
        attempt.inner_outcome = await outcome_of(original(query, index, deadline))
        return unwrap(attempt.inner_outcome)

    async def _read_index(self, original: Original, deadline: float = math.inf, **options: bool) -> Any:
        watch = self._watch
        attempt = _QUERY.get()
        request = _IndexRequest("a read", may_use_lease=attempt is not None and attempt.consistency == "lease")
        is_poll = attempt is None and deadline == math.inf
        if is_poll and (watch.core.role == "leader" or watch.core.commit_index >= self._polled_index):
            watch.fail(
                "message-storm", "polls for a commit, although no subscriber has waited for an uncommitted entry"
            )

        committed = self._commit_index()
        watch.require_end(request, "its deadline has passed", deadline)
        try:
            with request:
                outcome = await outcome_within(_REQUEST, request, original(deadline, **options))
        finally:
            self._requests.pop(request.token, None)
            self._last_request_s = watch.clock.now

        answer = outcome.reason if isinstance(outcome, NotDone) else outcome
        if isinstance(answer, int) and answer < committed:
            watch.fail(
                "stale-read-index", f"gets the read index {answer}, but {committed} was committed before it asked"
            )
        if (answer is None or answer != request.answer) and not self._is_timeout(outcome, deadline):
            watch.fail(
                "wrong-outcome", f"gives a read the index or refusal {answer}, but its core gave {request.answer}"
            )
        if attempt is not None:
            attempt.inner_outcome = outcome
        return unwrap(outcome)

    def _read(self, original: Original, token: Token, **options: bool) -> None:
        request = _REQUEST.get()
        if request is not None:
            request.token = token
            self._requests[token] = request
        self._queued.add(token)
        self._watch.touch()
        original(token, **options)

    def _on_step(self, core: Core, event: Event, effects: Effects) -> None:
        if type(event) is Read:
            self._check_passed(event)
            self._watch.journal.cover_if(LEASE_READ, bool(event.lease and effects.reads and core.progress))
        elif type(event) is Persisted:
            has_subscribers = self._watch.has_subscribers()
            if has_subscribers or self._polled_index:
                self._polled_index = max(self._polled_index, core.log.stable, 1)
            if has_subscribers:
                self._require_poll(core)
        for ready in effects.reads:
            self._answer(ready.token, ready.index, "confirmed")
        for refused in effects.refused:
            self._answer(refused.token, refused.reason, "refused")

    def _check_passed(self, event: Read) -> None:
        for token in event.tokens:
            request = self._requests.get(token)
            if token not in self._queued or (request is not None and request.may_use_lease != event.lease):
                self._watch.fail("wrong-effect", "passes a read to its core twice, or with another consistency")
            self._queued.discard(token)

    def _answer(self, token: Token, answer: int | str, kind: str) -> None:
        if (request := self._requests.get(token)) is not None:
            request.answer = answer
            self._counts[kind] += 1
            self._watch.require_end(request, f"its core has {kind} it")

    def _require_poll(self, core: Core) -> None:
        """Require that a follower with subscribers asks about its new entries, instead of waiting for a heartbeat."""
        watch = self._watch
        stored_s = watch.clock.now
        index = core.log.stable
        term = core.term

        def check() -> None:
            has_asked = self._requests or self._last_request_s >= stored_s
            is_unchanged = core.term == term and core.role == "follower" and core.log.stable >= index
            if is_unchanged and core.commit_index < index and not has_asked:
                watch.fail("needless-wait", f"has subscribers, but does not ask whether entry {index} is committed")

        if core.role == "follower":
            watch.after(stored_s, check, grace_s=sum(POLL_PAUSES_S))

    def _inspect(self) -> None:
        if self._queued:
            self._watch.fail("needless-wait", "is idle, but has not passed a read to its core")

    def _audit(self) -> None:
        watch = self._watch
        reported = watch.raft.reads.statistics()
        watch.compare("waiting reads", reported.waiting, len(self._requests))
        watch.compare("confirmed reads", reported.confirmed, self._counts["confirmed"])
        watch.compare("refused reads", reported.refused, self._counts["refused"])
        watch.compare("stale reads", reported.stale, self._counts["stale"])
