"""Checks that a router admits, repeats and ends each request as the outcomes of its attempts demand."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from harness.simulation.checks.node.watch import (
    INSTANT_S,
    POLLING_S,
    NodeWatch,
    Original,
    Wait,
    intercept,
    outcome_of,
    summary,
    unwrap,
)
from impl.node.futures import LeaderChanged
from impl.node.request_routing import JOIN_WAIT_S, RequestKind
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.state_machine import Application

TRANSIENT = ("no-leader", "not-leader", "lost-leadership", "transferring", "read-timeout", "not-ready")
"""The refusals that an election or a moment's wait can end."""


@dataclass(eq=False, kw_only=True)
class _Request(Wait):
    deadline: float
    has_effect: bool = False
    count: int = 1
    may_repeat: bool = True
    hides_outcome: Callable[[Any], bool] | None = None
    attempts: list[object] = field(default_factory=list)  # their outcomes
    ended_s: list[float] = field(default_factory=list)
    pause: Wait | None = None  # before the next attempt, if there must be one

    def may_have_succeeded(self) -> bool:
        return self.has_effect and any(isinstance(outcome, LeaderChanged | OutcomeUnknown) for outcome in self.attempts)

    def may_retry_after(self, outcome: object) -> bool:
        if isinstance(outcome, NotDone):
            return outcome.reason in TRANSIENT
        if isinstance(outcome, LeaderChanged):
            return self.may_repeat
        return isinstance(outcome, OutcomeUnknown) and not self.has_effect

    def __str__(self) -> str:
        return f"a request whose last attempts were {[summary(outcome) for outcome in self.attempts[-4:]]}"


class RetryCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._limits = watch.raft.limits
        self._next: _Request | None = None  # described by its kind, and about to reach ``retry``
        self._failed = 0
        self._repeated = 0

        router = watch.raft.requests
        intercept(router, "run_on_leader", self._run_on_leader)
        intercept(router, "retry", self._retry)
        intercept(router, "overload", self._overload)
        watch.audits.append(self._audit)

    def _has_room(self, count: int) -> bool:
        return self._watch.open_requests + count <= self._limits.max_open_requests

    def _overload(self, original: Original, count: int) -> Any:
        error = original(count)
        if (error is None) != self._has_room(count):
            detail = f"answers {error!r} when asked for room for {count} requests beside {self._watch.open_requests}"
            self._watch.fail("wrong-admission", detail)
        if error is not None:
            self._failed += count
        return error

    def _run_on_leader(
        self,
        original: Original,
        kind: RequestKind[Any, Any],
        body: Any,
        deadline: float,
        failed: Exception | None = None,
    ) -> Any:
        request = _Request("a request", deadline=deadline, has_effect=kind.has_effect)
        if kind.count:
            request.count = kind.count(body)
        raft = self._watch.raft
        rules: Application | RequestKind[Any, Any] = raft.application if kind is raft.writes.kind else kind
        if rules.may_repeat:
            request.may_repeat = rules.may_repeat(body)
        if rules.hides_outcome:
            request.hides_outcome = partial(rules.hides_outcome, body)
        if failed is not None:
            self._note_attempt(request, failed)

        self._next = request
        return original(kind, body, deadline, failed)

    def _retry(self, original: Original, attempt: Original, deadline: float, **options: Any) -> Awaitable[Any]:
        request = self._next or _Request("a request", deadline=deadline, has_effect=options["has_effect"])
        self._next = None
        return self._follow(request, partial(original, partial(self._attempt, request, attempt), deadline, **options))

    async def _follow(self, request: _Request, run: Callable[[], Awaitable[Any]]) -> Any:
        watch = self._watch
        is_admitted = bool(request.attempts) or self._has_room(request.count)
        watch.journal.cover_if("limit reached: open requests", not is_admitted)
        watch.require_end(request, "its deadline has passed", request.deadline, POLLING_S)
        watch.open_requests += request.count
        try:
            with request:
                outcome = await outcome_of(run())
        finally:
            watch.open_requests -= request.count
            if request.pause is not None:
                request.pause.has_ended = True

        if isinstance(outcome, Exception):
            self._failed += request.count
        if is_admitted and request.attempts:
            self._check_conclusion(request, outcome)
        elif is_admitted or request.attempts or summary(outcome) != "not done (overloaded)":
            room = "room" if is_admitted else "no room"
            watch.fail("wrong-admission", f"had {room} for {request}, and ends it as {summary(outcome)}")
        return unwrap(outcome)

    async def _attempt(self, request: _Request, attempt: Original) -> Any:
        watch = self._watch
        if request.pause is not None:
            request.pause.has_ended = True
            self._repeated += request.count
            if watch.clock.now < request.ended_s[-1] + self._limits.retry_pause_s - INSTANT_S:
                watch.fail("wrong-retry", f"repeats {request} without a pause")
        elif request.attempts:
            watch.fail("wrong-retry", f"repeats {request}, although that is unsafe, futile or too late")

        outcome = await outcome_of(attempt())
        self._note_attempt(request, outcome)
        return unwrap(outcome)

    def _note_attempt(self, request: _Request, outcome: object) -> None:
        watch = self._watch
        request.attempts.append(outcome)
        request.ended_s.append(watch.clock.now)
        request.pause = None

        next_s = watch.clock.now + self._limits.retry_pause_s
        if not request.may_retry_after(outcome) or next_s >= request.deadline:
            return
        if next_s < request.ended_s[0] + JOIN_WAIT_S or not watch.is_outsider():
            request.pause = Wait("a request")
            watch.require_end(request.pause, "its next attempt is due", next_s)

    def _check_conclusion(self, request: _Request, outcome: object) -> None:
        last = request.attempts[-1]
        if request.pause is not None:
            self._watch.fail("needless-refusal", f"gives up {request}, although there is time for another")

        if not isinstance(last, Exception):
            is_hidden = request.may_have_succeeded() and request.hides_outcome and request.hides_outcome(last)
            is_true = isinstance(outcome, OutcomeUnknown) if is_hidden else outcome is last
        elif request.may_have_succeeded():
            is_true = isinstance(outcome, OutcomeUnknown)
        elif isinstance(last, NotDone):
            is_true = summary(outcome) == summary(last)
        else:
            is_true = isinstance(outcome, NotDone) and outcome.reason in TRANSIENT
        if not is_true:
            self._watch.fail("wrong-outcome", f"ends {request} as {summary(outcome)}")

    def _audit(self) -> None:
        watch = self._watch
        reported = watch.raft.requests.statistics()
        watch.compare("open requests", reported.open, watch.open_requests)
        watch.compare("failed requests", reported.failed, self._failed)
        watch.compare("repeated requests", reported.repeated, self._repeated)
