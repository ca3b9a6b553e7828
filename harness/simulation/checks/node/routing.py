"""Checks both ends of a forwarded request: the leader reports its true outcome, and its sender gets that very reply."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.simulation.checks.node.watch import (
    INSTANT_S,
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
from impl.node.request_routing import LEADER_WAIT_S, ForwardedRequest, RequestKind
from impl.raft.events import Event, Token, Unreachable
from impl.raft.messages import NodeId
from impl.transport.framing import Forward, ForwardReply, WireMessage

NO_LEADER = f"not done ({reasons.NO_LEADER})"
OLD_REPLY = "reply to a request of an earlier process"
COVERAGE = (OLD_REPLY, *(f"forwarded request: {outcome}" for outcome in ("done", "unknown", "interrupted")))


def _summary_of_reply(reply: ForwardReply) -> str:
    names = {"ok": "done", "not-done": f"not done ({reply.reason})", "overtaken": "interrupted"}
    return names.get(reply.outcome, "unknown")


def _intercept_sends(watch: NodeWatch, observe: Callable[[WireMessage, bool], None]) -> None:
    def send(original: Original, message: WireMessage) -> bool:
        is_sent: bool = original(message)
        observe(message, is_sent)
        return is_sent

    assert watch.process.server is not None
    intercept(watch.process.server.network, "send", send)


@dataclass(eq=False, kw_only=True)
class _Attempt(Wait):
    deadline: float
    token: Token = 0  # once it is forwarded
    leader_id: NodeId = 0
    fate: str = ""  # the first outcome that became due, other than a timeout
    reply: bytes = b""


_ATTEMPT: ContextVar[_Attempt | None] = ContextVar("forwarded attempt", default=None)


class ForwardingCheck:
    """Observes the node that forwards."""

    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._attempts: dict[Token, _Attempt] = {}
        self._leader_waits: list[Wait] = []  # during which no leader has been known
        self._snapshot_receivers: set[NodeId] = set()
        self._forwarded = 0

        router = watch.raft.requests
        intercept(router, "leader", self._leader)
        intercept(router, "ask", self._ask)
        intercept(router, "finish", self._finish)
        intercept(router, "lost", self._lost)
        intercept(watch.raft.driver, "post", self._post)
        _intercept_sends(watch, self._on_send)
        watch.on_effect["leadership_changed"].append(self._on_leader_change)
        watch.on_effect["send_chunk"].append(lambda chunk: self._snapshot_receivers.add(chunk.target))
        watch.audits.append(self._audit)

    async def _leader(self, original: Original, deadline: float) -> Any:
        watch = self._watch
        wait = Wait("a request")
        until_s = min(deadline, watch.clock.now + LEADER_WAIT_S)
        if watch.core.leader_id or watch.is_outsider():
            until_s = watch.clock.now
        watch.require_end(wait, "it has no reason to wait any longer for a leader", until_s)
        self._leader_waits.append(wait)
        with wait:
            outcome = await outcome_of(original(deadline))

        if watch.core.leader_id:
            if outcome != watch.core.leader_id:
                watch.fail("needless-refusal", f"follows node {watch.core.leader_id}, but tells a request {outcome!r}")
        elif summary(outcome) != NO_LEADER or (watch.clock.now < until_s and wait in self._leader_waits):
            watch.fail("needless-refusal", f"ends the wait for a leader as {summary(outcome)}, or too early")
        return unwrap(outcome)

    async def _ask(
        self, original: Original, kind: RequestKind[Any, Any], request: Any, deadline: float, leader_id: NodeId = 0
    ) -> Any:
        attempt = _Attempt("a forwarded request", deadline=deadline, leader_id=leader_id)
        try:
            with attempt:
                outcome = await outcome_within(_ATTEMPT, attempt, original(kind, request, deadline, leader_id))
        finally:
            self._attempts.pop(attempt.token, None)
        if attempt.token:
            self._judge(attempt, kind, outcome)
        elif outcome is None:
            self._watch.fail("wrong-outcome", "executes a request itself, and returns no response")
        return unwrap(outcome)

    def _judge(self, attempt: _Attempt, kind: RequestKind[Any, Any], outcome: object) -> None:
        watch = self._watch
        told = summary(outcome)
        watch.journal.coverage[f"forwarded request: {told}"] += 1
        if told == "unknown" and watch.clock.now >= attempt.deadline and attempt.fate != NO_LEADER:
            return

        if attempt.fate == "done":
            try:
                response = kind.decode_response(attempt.reply)
            except (msgspec.MsgspecError, ValueError, RecursionError):
                attempt.fate = "unknown"
            else:
                if told == "done" and outcome != response:
                    watch.fail("wrong-outcome", f"answers with {outcome!s:.80}, but the leader sent {response!s:.80}")
        if told != attempt.fate:
            request = f"a request that it forwarded to node {attempt.leader_id}"
            watch.fail("wrong-outcome", f"ends {request} as {told}, but it is {attempt.fate or 'unanswered'}")

    def _on_send(self, message: WireMessage, is_sent: bool) -> None:
        attempt = _ATTEMPT.get()
        if attempt is None or type(message) is not Forward or not message.request:
            return
        watch = self._watch
        self._forwarded += 1
        self._attempts[message.request] = attempt
        attempt.token = message.request
        leader_id = watch.core.leader_id or attempt.leader_id
        attempt.leader_id = message.target

        remaining_ms = max(attempt.deadline - watch.clock.now, 0) * 1000
        if message.target != leader_id or message.target == message.source:
            watch.fail("wrong-forward", f"forwards to node {message.target}, but its leader is {watch.core.leader_id}")
        if abs(message.timeout_ms - remaining_ms) > 1.001:
            watch.fail("wrong-forward", f"gives the leader {message.timeout_ms} ms of the remaining {remaining_ms:.0f}")
        watch.require_end(attempt, "its deadline has passed", attempt.deadline)
        if not is_sent:
            self._decide(attempt, NO_LEADER)

    def _decide(self, attempt: _Attempt, fate: str) -> None:
        if not attempt.fate:
            attempt.fate = fate
            self._watch.require_end(attempt, f"it is {fate}")

    def _finish(self, original: Original, reply: ForwardReply) -> None:
        attempt = self._attempts.get(reply.request)
        if reply.run_id != self._watch.raft.run_id:
            self._watch.journal.coverage[OLD_REPLY] += 1
            self._watch.journal.cover_if(f"{OLD_REPLY}, with the number of an open request", attempt is not None)
        elif attempt is not None and not attempt.fate:
            attempt.reply = reply.reply
            self._decide(attempt, _summary_of_reply(reply))
        original(reply)

    def _interrupt(self, peer: NodeId) -> None:
        for attempt in self._attempts.values():
            if attempt.leader_id == peer:
                self._decide(attempt, "interrupted")

    def _lost(self, original: Original, peer: NodeId) -> None:
        self._interrupt(peer)
        original(peer)

    def _post(self, original: Original, event: Event) -> None:
        """Take a loss that the core is told of as one for the router too, unless it may be that of a snapshot."""
        if type(event) is Unreachable and event.peer not in self._snapshot_receivers:
            self._interrupt(event.peer)
        original(event)

    def _on_leader_change(self) -> None:
        for attempt in self._attempts.values():
            self._decide(attempt, "interrupted")
        if self._watch.core.leader_id:
            for wait in self._leader_waits:
                self._watch.require_end(wait, "it has found a leader")
            self._leader_waits.clear()

    def _audit(self) -> None:
        reported = self._watch.raft.requests.statistics()
        self._watch.compare("forwarded requests", reported.forwarded, self._forwarded)
        self._watch.compare("awaited replies", reported.awaited_replies, len(self._attempts))


@dataclass
class Served:
    """What the leader does for one forwarded request."""

    outcomes: list[object] = field(default_factory=list)  # from the check of its request kind
    replies: list[ForwardReply] = field(default_factory=list)


SERVED: ContextVar[Served | None] = ContextVar("served requests", default=None)


class ServingCheck:
    """Observes the node to which requests are forwarded."""

    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._router = watch.raft.requests
        self._last_reply: ForwardReply | None = None
        self._admitted: dict[int, tuple[Wait, float]] = {}  # with its deadline, by the ``id`` of its message
        intercept(self._router, "take", self._take)
        intercept(self._router, "serve", self._serve)
        intercept(self._router, "submit", self._submit)
        _intercept_sends(watch, self._on_send)

    def _on_send(self, message: WireMessage, is_sent: bool) -> None:
        if type(message) is ForwardReply:
            self._last_reply = message
            if (served := SERVED.get()) is not None:
                served.replies.append(message)
                if not is_sent:
                    served.outcomes.clear()  # the transport has not looked at the reply, which may be too large

    def _take(self, original: Original, message: Forward) -> Any:
        watch = self._watch
        open_before = self._router.open
        reply_before = self._last_reply
        forwarded = original(message)
        if self._last_reply is not None and self._last_reply is not reply_before:
            self._check_refusal(message, self._last_reply)
            return forwarded

        # ``_end`` subtracts the true size, so a wrong one shows in the count of open requests.
        watch.open_requests += self._router.open - open_before
        if watch.core.role != "leader" or watch.open_requests > watch.raft.limits.max_open_requests:
            watch.fail("missing-refusal", "accepts a forwarded request, although it is overloaded or does not lead")
        wait = Wait(f"a request of node {message.source}")
        self._admitted[id(message)] = (wait, watch.clock.now + message.timeout_ms / 1000)
        watch.require_end(wait, "it has admitted it")
        return forwarded

    def _check_refusal(self, message: Forward, reply: ForwardReply) -> None:
        watch = self._watch
        self._check_address(message, reply)
        # Only the application can count the requests in a message, but each takes a byte at least.
        most = 1 if message.kind == watch.raft.writes.kind.number else max(len(message.body), 1)
        has_room = watch.open_requests + most <= watch.raft.limits.max_open_requests
        is_role_wrong = (reply.reason == reasons.NOT_LEADER) == (watch.core.role == "leader")
        if reply.outcome != "not-done" or is_role_wrong or (reply.reason == reasons.OVERLOADED and has_room):
            detail = f"ends a request of node {message.source} as {_summary_of_reply(reply)} without that cause"
            watch.fail("needless-refusal", detail)

    def _check_address(self, message: Forward, reply: ForwardReply) -> None:
        if (reply.target, reply.run_id, reply.request) != (message.source, message.run_id, message.request):
            self._watch.fail("wrong-forward", f"addresses its reply to a request of node {message.source} to another")
        if reply.outcome in ("not-done", "unknown") and not reply.detail:
            self._watch.fail("wrong-forward", f"does not tell node {message.source} why its request has failed")

    async def _serve(self, original: Original, forwarded: ForwardedRequest) -> None:
        self._begin(forwarded.message, forwarded.deadline)
        served = Served()
        unwrap(await outcome_within(SERVED, served, original(forwarded)))
        self._end(forwarded, served)

    def _submit(self, original: Original, forwarded: ForwardedRequest) -> None:
        """Follow a request that has no task. The check of its kind requires the outcome to come in time."""

        def submit(request: object, deadline: float, respond: Original) -> None:
            assert forwarded.kind.submit is not None
            self._begin(forwarded.message, deadline)
            forwarded.kind.submit(request, deadline, partial(self._respond, respond, forwarded))

        original(replace(forwarded, kind=replace(forwarded.kind, submit=submit)))

    def _respond(self, original: Original, forwarded: ForwardedRequest, outcome: object) -> None:
        served = Served([outcome])
        token = SERVED.set(served)
        try:
            original(outcome)
        finally:
            SERVED.reset(token)
        self._end(forwarded, served)

    def _begin(self, message: Forward, deadline: float) -> None:
        wait, true_deadline = self._admitted.pop(id(message), (None, 0.0))
        if wait is None or abs(deadline - true_deadline) > INSTANT_S:
            self._watch.fail("wrong-forward", "executes a forwarded request twice, or with another deadline")
        else:
            wait.has_ended = True

    def _end(self, forwarded: ForwardedRequest, served: Served) -> None:
        watch = self._watch
        watch.open_requests -= forwarded.kind.count(forwarded.request) if forwarded.kind.count else 1
        if len(served.replies) != 1:
            watch.fail("wrong-forward", f"sends {len(served.replies)} replies to a forwarded request")
            return

        (reply,) = served.replies
        self._check_address(forwarded.message, reply)
        for outcome in served.outcomes:
            told = _summary_of_reply(reply)
            is_withheld = summary(outcome) == "done" and told in ("unknown", "interrupted")
            if is_withheld and not watch.process.machine.cluster.runs_chat:
                continue  # an embedded leader also waits for a quorum to confirm the result
            if told != summary(outcome) or (told == "done" and reply.reply != forwarded.kind.encode_response(outcome)):
                detail = f"tells node {reply.target} that its request is {told}, but the outcome was {outcome!r:.80}"
                watch.fail("wrong-outcome", detail)
