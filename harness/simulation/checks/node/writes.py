"""Checks the outcome of each attempt of a write on the leader against what became of its log entry."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from harness.simulation.checks.node.routing import SERVED
from harness.simulation.checks.node.watch import NodeWatch, Original, Wait, intercept, outcome_within, summary, unwrap
from harness.simulation.checks.node.write_queue import WriteQueueCheck
from impl.node import reasons
from impl.node.service import NotDone
from impl.raft import Core
from impl.raft.events import Accepted, Effects, Event, Refused, Token
from impl.raft.messages import Base, Entry

OVERLOADED = f"not done ({reasons.OVERLOADED})"
LOST = f"not done ({reasons.LOST_LEADERSHIP})"

COVERAGE = tuple(f"write on the leader: {outcome}" for outcome in ("done", "unknown", "interrupted", OVERLOADED))


@dataclass(eq=False, kw_only=True)
class _Call(Wait):
    """Writes that are proposed together."""

    deadlines: list[float]
    count: int  # the client writes in each
    refusal: str  # the outcome that all must have without being proposed, if any
    is_direct: bool = False  # it bypasses the router
    proposals: list[_Proposal] = field(default_factory=list)


@dataclass(eq=False)
class _Proposal:
    call: _Call
    token: Token
    position: Accepted | None = None
    fate: str = ""  # the first outcome that became due, other than a timeout
    reply: object = None


_CALL: ContextVar[_Call | None] = ContextVar("write", default=None)


class WriteCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._queue = WriteQueueCheck(watch)
        self._proposals: dict[Token, _Proposal] = {}
        self._logged: dict[int, _Proposal] = {}  # by index, even after their calls have ended
        self._lost: list[int] = []  # the client writes of each entry that another has replaced
        self._begun = 0  # client writes
        self._ended: Counter[str] = Counter()  # those of them that the statistics must count, by outcome

        raft = watch.raft
        intercept(raft.writes, "execute", self._execute)
        intercept(raft.writes, "write_all", self._write_all)
        intercept(raft.writes, "overload", self._overload)
        intercept(raft.requests, "run_on_leader", self._run_on_leader)
        intercept(raft.driver, "propose", self._propose)
        # ``execute_batch`` was bound before the interception. An embedded node registers a kind of its own, without it.
        if watch.process.machine.cluster.runs_chat:
            raft.requests.register(replace(raft.writes.kind, execute_batch=raft.writes.write_all))

        raft.driver.on_step.append(self._on_step)
        raft.on_applied.append(self._on_applied)
        watch.on_effect["refused"].append(self._on_refused)
        watch.on_effect["leadership_changed"].append(self._on_leader_change)
        intercept(raft.writes, "restored", self._restored)
        watch.audits.append(self._audit)

    # --- calls -------------------------------------------------------------------------------------------------------

    def _begin(self, deadlines: list[float], count: int) -> _Call:
        refusal = OVERLOADED if self._queue.is_overloaded() else ""
        if alarm := self._watch.raft.alarms.blocking:
            refusal = f"not done ({alarm.name})"

        call = _Call("a write", deadlines=deadlines, count=count, refusal=refusal)
        self._begun += count * len(deadlines)
        self._watch.require_end(call, "its deadline has passed", max(deadlines))
        return call

    async def _execute(self, original: Original, command: Any, deadline: float, requests: object) -> Any:
        call = self._begin([deadline], 1)
        call.is_direct = True
        try:
            outcome = await outcome_within(_CALL, call, original(command, deadline, requests))
            if not call.has_ended and (call.proposals or not isinstance(outcome, NotDone)):
                self._judge(call, [outcome])
        finally:
            self._end(call)
        return unwrap(outcome)

    def _run_on_leader(
        self, original: Original, kind: object, request: object, deadline: float, failed: Exception | None = None
    ) -> Any:
        """End the direct attempt of a write that is passed on to the router."""
        call = _CALL.get()
        if call is not None and not call.has_ended:
            if failed is not None:
                self._judge(call, [failed])
            elif call.proposals:
                self._watch.fail("wrong-outcome", "retries a write without regard to the outcome of its first attempt")
            elif self._watch.raft.alarms.blocking is not None:
                self._watch.fail("missing-refusal", "forwards a write, although it is out of service")
            else:
                self._begun -= 1  # there was no direct attempt
            self._end(call)
        return original(kind, request, deadline, failed)

    async def _write_all(self, original: Original, writes: Sequence[tuple[Any, float]], *count: int) -> Any:
        call = self._begin([deadline for _, deadline in writes], count[0] if count else 1)
        try:
            outcomes = unwrap(await outcome_within(_CALL, call, original(writes, *count)))
            self._judge(call, outcomes)
        finally:
            self._end(call)
        if (served := SERVED.get()) is not None:
            served.outcomes += outcomes
        return outcomes

    def _overload(self, original: Original, count: int, now_s: float) -> Any:
        error = original(count, now_s)
        expected = OVERLOADED if self._queue.is_overloaded() else None
        if (error and summary(error)) != expected:
            self._watch.fail("wrong-admission", f"answers {error!r} when asked whether its write queue is overloaded")
        if error is not None:
            self._begun += count
            self._ended["refused"] += count
        return error

    def _propose(self, original: Original, token: Token, payload: bytes, now_s: float) -> None:
        watch = self._watch
        call = _CALL.get()
        if call is not None:
            self._proposals[token] = _Proposal(call, token)
            call.proposals.append(self._proposals[token])
            if call.is_direct:
                watch.open_requests += 1
            if call.refusal or watch.open_requests > watch.raft.limits.max_open_requests:
                watch.fail("missing-refusal", f"queues a write that it must end as {call.refusal or OVERLOADED}")
        original(token, payload, now_s)

    def _end(self, call: _Call) -> None:
        if call.has_ended:
            return
        call.has_ended = True
        for proposal in call.proposals:
            self._proposals.pop(proposal.token, None)
            if call.is_direct:
                self._watch.open_requests -= 1
            if proposal.token in self._queue.queued:
                self._watch.fail("wrong-outcome", "has ended a write, but keeps it queued for its log")

    # --- outcomes ----------------------------------------------------------------------------------------------------

    def _judge(self, call: _Call, outcomes: Sequence[object]) -> None:
        if len(call.proposals) == len(outcomes):
            for proposal, deadline, outcome in zip(call.proposals, call.deadlines, outcomes, strict=False):
                self._judge_proposed(proposal, deadline, outcome)
        elif not call.proposals:
            for outcome in outcomes:
                self._judge_unproposed(call, outcome)
        else:  # the application has rejected some, and only it knows which
            logged = sum(proposal.position is not None and proposal.fate != LOST for proposal in call.proposals)
            if logged != sum(not isinstance(outcome, NotDone) for outcome in outcomes):
                self._watch.fail(
                    "wrong-outcome", f"has {logged} writes in its log, but reports {[*map(summary, outcomes)]}"
                )

    def _judge_unproposed(self, call: _Call, outcome: object) -> None:
        self._ended["refused"] += call.count
        told = summary(outcome)
        is_from_application = not call.refusal and isinstance(outcome, NotDone) and told != OVERLOADED
        if told != call.refusal and not is_from_application:
            self._watch.fail("needless-refusal", f"ends a write as {told} without that cause, and without proposing it")

    def _judge_proposed(self, proposal: _Proposal, deadline: float, outcome: object) -> None:
        watch = self._watch
        told = summary(outcome)
        watch.journal.coverage[f"write on the leader: {told}"] += 1
        timeout = "unknown" if proposal.position else OVERLOADED
        if told == timeout and watch.clock.now >= deadline:
            return

        if told != proposal.fate:
            place = f"entry {proposal.position.index} of its log" if proposal.position else "not in its log"
            watch.fail(
                "wrong-outcome", f"ends a write as {told}, but it is {place}, and {proposal.fate or 'undecided'}"
            )
        elif told == "done" and outcome is not proposal.reply:
            watch.fail(
                "wrong-outcome", f"answers a write with {outcome!s:.80}, but its entry gave {proposal.reply!s:.80}"
            )
        self._ended[told if proposal.position else "refused"] += proposal.call.count

    def _decide(self, proposal: _Proposal, fate: str) -> None:
        if proposal.fate:
            return
        proposal.fate = fate
        if all(other.fate for other in proposal.call.proposals):
            self._watch.require_end(proposal.call, f"it is {fate}")

    def _on_step(self, _core: Core, _event: Event, effects: Effects) -> None:
        for accepted in effects.accepted:
            if accepted.token in self._proposals:
                self._proposals[accepted.token].position = accepted
                self._logged[accepted.index] = self._proposals[accepted.token]
        for refused in effects.refused:
            self._on_refused(refused)

    def _on_refused(self, refused: Refused) -> None:
        if refused.token in self._proposals:
            self._decide(self._proposals[refused.token], f"not done ({refused.reason})")

    def _on_leader_change(self) -> None:
        for proposal in self._proposals.values():
            if proposal.position is not None:
                self._decide(proposal, "interrupted")

    def _on_applied(self, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        for entry, reply in zip(entries, replies, strict=True):
            proposal = self._logged.pop(entry.index, None)
            if proposal is None or proposal.position is None:
                continue
            proposal.reply = reply
            if self._watch.raft.alarms.blocking is not None:
                self._decide(proposal, "unknown")  # the reply may come from a damaged state
            elif entry.term == proposal.position.term:
                self._decide(proposal, "done")
            else:
                self._lost.append(proposal.call.count)
                self._decide(proposal, LOST)

    def _restored(self, original: Original, base: Base) -> None:
        for index in [index for index in self._logged if index <= base.index]:
            self._decide(self._logged.pop(index), "interrupted")
        original(base)

    def _audit(self) -> None:
        watch = self._watch
        reported = watch.raft.writes.statistics()
        ended = self._ended
        others = self._begun - ended["done"] - ended["refused"]  # open, canceled, timed out or interrupted
        watch.compare("applied writes", reported.applied, ended["done"], ended["done"] + others)
        watch.compare("refused writes", reported.refused, ended["refused"], ended["refused"] + others)
        watch.compare("lost writes", reported.lost, len(self._lost), sum(self._lost))
        if reported.overtaken < ended["interrupted"]:  # it may be higher, because each leader change counts
            watch.compare("overtaken writes", reported.overtaken, ended["interrupted"])

        now_s = watch.clock.now
        waiting = [proposal for proposal in self._proposals.values() if min(proposal.call.deadlines) > now_s]
        undecided = [proposal for proposal in waiting if not proposal.fate]
        in_log = sum(proposal.position is not None for proposal in undecided)
        watch.compare("waiting writes", reported.waiting, len(undecided), others)
        watch.compare("waiting writes in its log", reported.in_log, in_log, len(self._proposals))
