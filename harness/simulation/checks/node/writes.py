"""Checks the outcome of each attempt of a write on the leader against what became of its log entry."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any

from msgspec.structs import replace

from harness.simulation.checks.node import write_queue
from harness.simulation.checks.node.routing import SERVED
from harness.simulation.checks.node.watch import (
    NodeWatch,
    Original,
    intercept,
    outcome_of,
    outcome_within,
    summary,
    unwrap,
)
from harness.simulation.checks.node.write_queue import Attempt, WriteQueueCheck
from impl.node import reasons
from impl.node.admission_control import PendingWrite
from impl.raft.events import Accepted
from impl.raft.messages import Base, Entry

OVERLOADED = f"not done ({reasons.OVERLOADED})"
LOST = f"not done ({reasons.LOST_LEADERSHIP})"

OUTLIVED = "write done after another of its entry had ended"
SHARING_COVERAGE = (
    *(f"write in a shared entry: {outcome}" for outcome in ("done", "unknown")),
    OUTLIVED,
    *write_queue.COVERAGE,
)
COVERAGE = (
    *(f"write on the leader: {outcome}" for outcome in ("done", "unknown", "interrupted", OVERLOADED)),
    *SHARING_COVERAGE,
)


@dataclass
class _FirstAttempt:
    """The part of a client's write before the router takes over, which happens only after a failure."""

    is_open: bool  # it counts as an open request
    is_passed_on: bool = False
    outcome: object = None


_FIRST: ContextVar[_FirstAttempt | None] = ContextVar("first attempt of a write", default=None)


class WriteCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._queue = WriteQueueCheck(watch, self._decide, self._on_logged)
        self._newest: Attempt  # the one that is being submitted
        self._open: dict[Attempt, None] = {}
        self._logged: dict[int, tuple[int, list[Attempt]]] = {}  # with their term, by index, even after they have ended
        self._counts: Counter[str] = Counter()  # client writes, by what became of them

        raft = watch.raft
        intercept(raft.writes, "execute", self._execute)
        intercept(raft.writes, "write", self._write)
        intercept(raft.writes, "submit", self._submit)
        intercept(raft.writes, "overload", self._overload)
        intercept(raft.requests, "ask", self._ask)
        intercept(raft.requests, "run_on_leader", self._run_on_leader)
        intercept(raft.driver, "propose", self._propose)
        # The kind's methods were bound before the interception. An embedded node registers a kind of its own.
        raft.writes.kind = replace(raft.writes.kind, execute=raft.writes.write, submit=raft.writes.submit)
        if watch.process.machine.cluster.runs_chat:
            raft.requests.register(raft.writes.kind)

        raft.on_applied.append(self._on_applied)
        watch.on_effect["leadership_changed"].append(self._on_leader_change)
        intercept(raft.writes, "restored", self._restored)
        watch.audits.append(self._audit)

    # --- first attempts ----------------------------------------------------------------------------------------------

    async def _execute(self, original: Original, command: Any, deadline: float, requests: object) -> Any:
        watch = self._watch
        first = _FirstAttempt(is_open=watch.open_requests < watch.raft.limits.max_open_requests)
        if first.is_open:
            watch.open_requests += 1
        try:
            outcome = await outcome_within(_FIRST, first, original(command, deadline, requests))
        finally:
            self._close(first)

        if not first.is_passed_on and first.outcome is not None:
            if outcome is not first.outcome or isinstance(outcome, Exception):
                watch.fail("wrong-outcome", f"ends a write as {summary(outcome)} after its first attempt")
        elif not first.is_passed_on and summary(outcome) != self._out_of_service():
            watch.fail("needless-refusal", f"ends a write as {summary(outcome)} without an attempt")
        return unwrap(outcome)

    def _close(self, first: _FirstAttempt) -> None:
        if first.is_open:
            first.is_open = False
            self._watch.open_requests -= 1

    def _first_attempt(self) -> _FirstAttempt | None:
        """Return the record of the attempt that begins now, if it is the first of a client's write."""
        first = _FIRST.get()
        if first is None or first.is_passed_on:
            return None
        if not first.is_open:
            self._watch.fail("missing-refusal", f"begins a write that it must end as {OVERLOADED}")
        return first

    async def _ask(self, original: Original, *request: object) -> Any:
        first = self._first_attempt()
        if first is None:
            return await original(*request)
        if self._out_of_service():
            self._watch.fail("missing-refusal", "forwards a write, although it is out of service")
        first.outcome = await outcome_of(original(*request))
        return unwrap(first.outcome)

    def _run_on_leader(
        self, original: Original, kind: object, request: object, deadline: float, failed: Exception | None = None
    ) -> Any:
        """End the first attempt of a write that is passed on to the router."""
        first = _FIRST.get()
        if first is not None and not first.is_passed_on:
            if first.outcome is None and self._out_of_service():
                if summary(failed) != self._out_of_service():
                    self._watch.fail("missing-refusal", "forwards a write, although it is out of service")
            elif failed is not first.outcome:
                self._watch.fail("wrong-outcome", "retries a write without regard to the outcome of its first attempt")
            first.is_passed_on = True
            self._close(first)
        return original(kind, request, deadline, failed)

    def _out_of_service(self) -> str:
        """Return the outcome that an alarm demands of every new write, or ""."""
        alarm = self._watch.raft.alarms.blocking
        return f"not done ({alarm.name})" if alarm else ""

    # --- attempts on the leader --------------------------------------------------------------------------------------

    def _begin(self, command: Any, deadline: float, *, is_forwarded: bool) -> Attempt:
        watch = self._watch
        overload = OVERLOADED if self._queue.is_overloaded() else ""
        attempt = Attempt(
            "a write",
            command=command,
            deadline=deadline,
            arrival_s=watch.clock.now,
            is_forwarded=is_forwarded,
            refusal=self._out_of_service() or overload,
        )
        self._newest = attempt
        self._open[attempt] = None
        watch.require_end(attempt, "its deadline has passed", deadline)
        if attempt.refusal:
            self._decide(attempt, attempt.refusal)
        return attempt

    async def _write(self, original: Original, command: Any, deadline: float, batch_size: int = 0) -> Any:
        first = self._first_attempt()
        attempt = self._begin(command, deadline, is_forwarded=False)
        try:
            outcome = await outcome_of(original(command, deadline, batch_size))
            self._judge(attempt, outcome)
        finally:
            self._end(attempt)

        if first is not None:
            first.outcome = outcome
        if (served := SERVED.get()) is not None:
            served.outcomes.append(outcome)
        return unwrap(outcome)

    def _submit(
        self, original: Original, command: Any, deadline: float, respond: Original | None, batch_size: int = 0
    ) -> Any:
        if respond is not None:
            respond = partial(self._respond, respond, self._begin(command, deadline, is_forwarded=True))
        return original(command, deadline, respond, batch_size)

    def _respond(self, original: Original, attempt: Attempt, outcome: object) -> None:
        if attempt.has_ended:
            self._watch.fail("wrong-outcome", "gives a forwarded write a second outcome")
        else:
            self._judge(attempt, outcome)
            self._end(attempt)
        original(outcome)

    def _overload(self, original: Original, count: int, now_s: float) -> Any:
        error = original(count, now_s)
        expected = OVERLOADED if self._queue.is_overloaded() else None
        if (error and summary(error)) != expected:
            self._watch.fail("wrong-admission", f"answers {error!r} when asked whether its write queue is overloaded")
        if error is not None:
            self._counts["refused"] += count
        return error

    def _propose(self, original: Original, write: PendingWrite) -> None:
        attempt = self._newest
        attempt.token = write.token
        if attempt.refusal:
            self._watch.fail("missing-refusal", f"queues a write that it must end as {attempt.refusal}")
        self._queue.queued[write.token] = attempt
        self._watch.touch()
        original(write)

    def _end(self, attempt: Attempt) -> None:
        attempt.has_ended = True
        del self._open[attempt]
        self._queue.queued.pop(attempt.token, None)
        if attempt.token in self._watch.raft.driver.write_queue:
            self._watch.fail("wrong-outcome", "has ended a write, but keeps it queued for its log")

    # --- outcomes ----------------------------------------------------------------------------------------------------

    def _judge(self, attempt: Attempt, outcome: object) -> None:
        watch = self._watch
        told = summary(outcome)
        if not attempt.token:
            if told != attempt.refusal:
                watch.fail("needless-refusal", f"ends a write as {told} without that cause, and without queuing it")
            return

        watch.journal.coverage[f"write on the leader: {told}"] += 1
        if attempt.is_shared:
            watch.journal.coverage[f"write in a shared entry: {told}"] += 1
        timeout = "unknown" if attempt.position else OVERLOADED
        if told == timeout and watch.clock.now >= attempt.deadline:
            return

        if told != attempt.fate:
            place = f"entry {attempt.position.index} of its log" if attempt.position else "not in its log"
            watch.fail("wrong-outcome", f"ends a write as {told}, but it is {place}, and {attempt.fate or 'undecided'}")
        elif told == "done" and outcome != attempt.reply:
            watch.fail(
                "wrong-outcome", f"answers a write with {outcome!s:.80}, but its entry gave {attempt.reply!s:.80}"
            )
        elif told == "interrupted":
            self._counts["told of an interruption"] += len(attempt.writes)

    def _decide(self, attempt: Attempt, fate: str) -> None:
        if attempt.fate or attempt.has_ended:
            return
        attempt.fate = fate
        self._counts[fate if attempt.position else "refused"] += len(attempt.writes)
        self._watch.require_end(attempt, f"it is {fate}")

    def _on_logged(self, accepted: Accepted, group: list[Attempt]) -> None:
        self._logged[accepted.index] = (accepted.term, group)
        for attempt in group:
            attempt.position = accepted
            attempt.is_shared = len(group) > 1

    def _on_leader_change(self) -> None:
        for attempt in self._open:
            if attempt.position is not None:
                self._decide(attempt, "interrupted")

    def _on_applied(self, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        for entry, reply in zip(entries, replies, strict=True):
            if entry.index not in self._logged:
                continue
            term, group = self._logged.pop(entry.index)
            self._queue.released(entry.index)
            count = sum(len(attempt.writes) for attempt in group)

            if self._out_of_service():
                fate = "unknown"  # the reply may come from a damaged state
            elif entry.term == term:
                fate = "done"
                self._counts["applied"] += count
                self._watch.journal.cover_if(OUTLIVED, len({attempt.has_ended for attempt in group}) > 1)
                _assign_replies(group, reply)
            else:
                fate = LOST
                self._counts["lost"] += count
            for attempt in group:
                self._decide(attempt, fate)

    def _restored(self, original: Original, base: Base) -> None:
        for index in [index for index in self._logged if index <= base.index]:
            _, group = self._logged.pop(index)
            self._queue.released(index)
            for attempt in group:
                self._decide(attempt, "interrupted")
        original(base)

    def _audit(self) -> None:
        watch = self._watch
        reported = watch.raft.writes.statistics()
        counts = self._counts
        watch.compare("applied writes", reported.applied, counts["applied"])
        watch.compare("refused writes", reported.refused, counts["refused"])
        watch.compare("lost writes", reported.lost, counts["lost"])
        # A write may time out or be cancelled in the instant of its interruption.
        watch.compare("overtaken writes", reported.overtaken, counts["told of an interruption"], counts["interrupted"])

        undecided = [attempt for attempt in self._open if not attempt.fate and attempt.deadline > watch.clock.now]
        in_log = sum(attempt.position is not None for attempt in undecided)
        ending = len(self._open) - len(undecided)
        watch.compare("waiting writes", reported.waiting, len(undecided), len(undecided) + ending)
        watch.compare("waiting writes in its log", reported.in_log, in_log, in_log + ending)


def _assign_replies(group: Sequence[Attempt], reply: Any) -> None:
    """Note the part of an entry's reply that each of its requests must get."""
    if len(group) == 1:
        group[0].reply = reply
        return
    replies = iter(reply)
    for attempt in group:
        attempt.reply = tuple(islice(replies, len(attempt.writes))) if attempt.is_batch else next(replies, None)
