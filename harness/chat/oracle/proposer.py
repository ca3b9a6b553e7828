"""Proposes one order of a history in linear time, and replays it on the specification as it goes.

Theory of operation
-------------------
The ids in replies order the writes. A *sweep* goes through the returns in time order, and applies the next write only
while the returning call has not yet taken effect. Every other call takes effect as soon as the specification gives it
its reply. As long as no free write (see ``requests``) can have happened, this loses no order, so that prefix is
*forced*. Under old rules, it also ends at the first call before which an upgrade would matter.

After that, the sweep guesses: it fills each of the ``holes`` with the most recent free write that fits. If it gets
stuck, it tries other writes in the last few. If that fails too, the general search takes over at the end of the forced
prefix.
"""

import enum
import math
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from telegraft.harness.chat.oracle.commands import DIRECTORY, TODAYS_RULES, Target, is_reuse, log_of
from telegraft.harness.chat.oracle.evidence import Evidence, Place
from telegraft.harness.chat.oracle.holes import Hole, schedule_holes
from telegraft.harness.chat.oracle.linked_lists import Linked, items_of, rotated, without
from telegraft.harness.chat.oracle.requests import NEXT_ID, Request
from telegraft.harness.chat.oracle.state import State
from telegraft.harness.chat.oracle.step import missing_entry, successors, tells_hidden_length
from telegraft.spec import chat as spec

NEW_CHATS = -2
"""Stands for the log of a write that creates a chat."""

STEPS_PER_TICK = 1_024

# The guesses that a stuck sweep revises: in how many holes, among how many writes, and with how many steps.
MAX_REVISED_HOLES = 12
MAX_ALTERNATIVES = 24
REVISION_STEPS_PER_CALL = 10
MAX_REVISION_STEPS = 100_000


class Progress(enum.Enum):
    """How an attempt to extend a sweep has ended."""

    MADE = enum.auto()
    BLOCKED = enum.auto()


class _Guess(NamedTuple):
    """A free write to a log, and the sweep just before it was applied or put off."""

    log: int
    write: Request
    before: Sweep


class Proposal(NamedTuple):
    """The sweep that got ``furthest``, and the one at the end of the ``forced`` prefix."""

    furthest: Sweep
    forced: Sweep


def propose(evidence: Evidence, requests: Sequence[Request], rules: int = TODAYS_RULES) -> Proposal:
    """Sweep a history that begins under these rules, and keeps them for as long as they fit."""
    plan = _Plan(evidence, requests, rules)
    forced = Sweep(plan)
    choices = plan.free
    if rules != TODAYS_RULES:
        choices = choices + [request for request in requests if request.may_show_upgrade]
    first_choice_ns = min((request.not_before_ns for request in choices), default=math.inf)
    if forced.run(until_ns=first_choice_ns) is Progress.BLOCKED:
        return Proposal(forced, forced)

    furthest = forced.copy()
    furthest.run()
    return Proposal(furthest, forced)


def revise(proposal: Proposal) -> Proposal:
    """Try other guesses for as long as that gets a stuck sweep further."""
    furthest, forced = proposal
    plan = furthest.plan
    revisions = deque([furthest.revisions()])
    budget = min(REVISION_STEPS_PER_CALL * len(plan.calls), MAX_REVISION_STEPS)
    stuck_since = plan.steps
    while furthest.stuck and revisions and plan.steps < stuck_since + budget:
        revised = next(revisions[0], None)
        if revised is None:
            revisions.popleft()
            continue

        revised.run()
        if revised.returned > furthest.returned:
            furthest = revised
            revisions.clear()
            stuck_since = plan.steps
        if revised.returned == furthest.returned:  # one reply may need several revisions
            revisions.append(revised.revisions())
    return Proposal(furthest, forced)


class _Plan:
    """What all sweeps of one history share."""

    def __init__(self, evidence: Evidence, requests: Sequence[Request], rules: int) -> None:
        self.evidence = evidence
        self.rules = rules
        self.steps = 0
        self.free = [request for request in requests if request.is_free]

        # A call that may have happened, but only by some time, is left to the search.
        self.calls = [one for one in requests if one.call.is_certain or (one.call.is_lost and not one.is_redundant)]
        self.returns = sorted([one for one in requests if one.call.is_certain], key=lambda one: one.call.end_ns)

        self.authors: dict[float, list[Request]] = {}
        for request in self.calls:
            for stamp in request.stamps:
                if stamp != NEXT_ID:
                    self.authors.setdefault(stamp, []).append(request)

    @cached_property
    def holes(self) -> list[Hole]:
        return schedule_holes(self.evidence)


class Sweep:
    """A prefix of an order, which explains the first ``returned`` returns."""

    def __init__(self, plan: _Plan) -> None:
        self.state = State(rules=plan.rules)
        self.returned = 0
        self.plan = plan
        self.told_lengths: Linked[Request] = None  # the replies that only the first release gave
        self._called = 0
        self._order: Linked[Request] = None

        self._pending: set[Request] = set()  # called, and not yet in the order
        self._waiting: dict[Place, Linked[Request]] = {}  # those that need a log to reach a length
        self._refused: list[Request] = []  # those that are tried again after every change

        self._passed_holes = 0
        self._spare: dict[int, Linked[Request]] = {}  # by log, the free writes that are not in the order
        self._guesses: Linked[_Guess] = None
        self._rejectable: Linked[_Guess] = None  # spares that could have taken their transaction id at once
        self._revised: dict[tuple[int, int], Request] = {}  # by log and length, the write to try first

    def copy(self) -> Sweep:
        other = copy(self)
        other._pending = set(self._pending)
        other._waiting = dict(self._waiting)
        other._refused = list(self._refused)
        other._spare = dict(self._spare)
        return other

    @property
    def stuck(self) -> Request | None:
        """The request that returns next, or None if all are explained."""
        returns = self.plan.returns
        return returns[self.returned] if self.returned < len(returns) else None

    def next_log(self) -> int:
        """Return the log of the next entry that a reply shows, or else the directory."""
        evidence = self.plan.evidence
        next_id = evidence.next_id(self.state.last_id)
        return DIRECTORY if next_id == math.inf else evidence.by_id[int(next_id)].log

    def order(self) -> list[Request]:
        return list(items_of(self._order))[::-1]

    def run(self, until_ns: float = math.inf) -> Progress:
        """Explain the returns before a time. The sweep is blocked if it cannot explain them all."""
        calls = self.plan.calls
        while (returning := self.stuck) and (now_ns := returning.call.end_ns) < until_ns:
            while self._called < len(calls) and calls[self._called].not_before_ns <= now_ns:
                self._called += 1
                self._call(calls[self._called - 1])

            while returning in self._pending:
                if self._write_for(returning) is Progress.BLOCKED:
                    return Progress.BLOCKED
            self.returned += 1
        return Progress.MADE

    def _write_for(self, returning: Request) -> Progress:
        """Apply one write, because a call is returning that has not yet taken effect."""
        if self._guess_for(returning) is Progress.MADE:
            return Progress.MADE
        if self._write_next() is Progress.MADE:
            return Progress.MADE

        # No shown id can come next, but the reply may count entries beyond the last one that is shown.
        missing = missing_entry(self.state, returning)
        if missing is None:
            return Progress.BLOCKED
        log, _ = missing
        return self._fill(log)

    def _successors(self, state: State, request: Request) -> list[State]:
        plan = self.plan
        plan.steps += 1
        if plan.steps % STEPS_PER_TICK == 0:
            plan.evidence.tick()
        return successors(state, request)

    def _call(self, request: Request) -> None:
        """Begin a request. A free write that is lost has no return to wait for, so it becomes a *spare* for holes."""
        if request.is_free and request.call.is_lost:
            log = _spare_log(request)
            self._spare[log] = (request, self._spare.get(log))
            if request.transaction and not request.must_append and self._without_entry(request):
                self._rejectable = (_Guess(log, request, self.copy()), self._rejectable)
            return

        self._pending.add(request)
        if not request.must_append:
            self._settle([request])

    def _settle(self, requests: list[Request]) -> None:
        """Let each request take effect if it can do so without appending.

        A rejected write appends nothing, but stores a response, which can let its retry take effect. So the list grows.
        """
        for request in requests:
            if request not in self._pending:
                continue
            if missing := missing_entry(self.state, request):
                self._waiting[missing] = (request, self._waiting.get(missing))
                continue

            if request.transaction and is_reuse(request.expected):
                requests += self._guess_first_use(request)
            after = self._without_entry(request)
            if after is None:
                self._refused.append(request)
            else:
                requests += self._take(request, after)

    def _without_entry(self, request: Request) -> State | None:
        for after in self._successors(self.state, request):
            if after.last_id == self.state.last_id:
                return after
        return None

    def _take(self, request: Request, after: State) -> list[Request]:
        """Add a request to the order, and return those that may have become possible."""
        self._order = (request, self._order)
        if self.plan.rules != TODAYS_RULES and tells_hidden_length(self.state, request):
            self.told_lengths = (request, self.told_lengths)
        if request in self._pending:
            self._pending.remove(request)
        else:
            log = _spare_log(request)
            self._spare[log] = without(self._spare[log], request)
        if after is self.state:
            return []

        self.state = after
        woken = self._refused
        self._refused = []
        for log, seq, _ in after.appended:
            woken += items_of(self._waiting.pop((log, seq), None))
        return woken

    def _write_next(self) -> Progress:
        """Apply the write with the next id, or fill a hole before it."""
        plan = self.plan
        next_id = plan.evidence.next_id(self.state.last_id)

        # Once that id is assigned, the unused ids below it are gone. So the holes that need them come first.
        while self._spare and self._passed_holes < len(plan.holes):
            hole = plan.holes[self._passed_holes]
            if hole.before_id > next_id:
                break
            self._passed_holes += 1
            if self.state.service.length(hole.log) < hole.seq and self._fill(hole.log) is Progress.MADE:
                return Progress.MADE
        if next_id == math.inf:
            return Progress.BLOCKED

        for author in plan.authors.get(next_id, ()):
            if author not in self._pending:
                continue
            for after in self._successors(self.state, author):
                if after.last_id >= next_id:
                    self._settle(self._take(author, after))
                    return Progress.MADE

        # No called write can append that entry yet. It may need another before it in its log.
        return self._fill(self.next_log())

    # --- guesses -----------------------------------------------------------------------------------------------

    def _guess_for(self, request: Request) -> Progress:
        """Apply a free write without which a reply is impossible, such as a lost join before that user's send."""
        if not self._spare or missing_entry(self.state, request):
            return Progress.BLOCKED

        for log in self._logs_of(request):
            for spare in islice(self._spares(log), MAX_ALTERNATIVES):
                for after in self._successors(self.state, spare):
                    if self._successors(after, request) and not self._successors(self.state, request):
                        self._settle(self._take(spare, after))
                        return Progress.MADE
        return Progress.BLOCKED

    def _guess_first_use(self, reuse: Request) -> list[Request]:
        """Apply a free write that only takes the transaction id of ``reuse``. Return what ``_take`` does."""
        if self.state.service.stored_responses(reuse.call.scope):
            return []

        for spare in items_of(self._spare.get(_spare_log(reuse))):
            is_rival = spare.transaction is reuse.transaction and spare.call.request != reuse.call.request
            if is_rival and (after := self._without_entry(spare)):
                return self._take(spare, after)
        return []

    def _fill(self, log: int) -> Progress:
        """Append a free write to a log: the one that a revision has chosen, or else the most recent that fits."""
        length = self.state.service.length(log)
        revised = self._revised.get((log, length))
        if revised and revised in islice(self._spares(log), MAX_ALTERNATIVES):
            progress = self._append(log, revised)
            if progress is Progress.MADE:
                return progress

        for refused, spare in enumerate(self._spares(log)):
            if self._append(log, spare) is Progress.BLOCKED:
                continue

            # Many lost calls, such as joins by a member, fit no hole. At the front, they would be tried for each.
            if refused > MAX_ALTERNATIVES:
                self._spare[_spare_log(spare)] = rotated(self._spare[_spare_log(spare)], refused)
            return Progress.MADE
        return Progress.BLOCKED

    def _append(self, log: int, spare: Request) -> Progress:
        assert spare.is_free
        for after in self._successors(self.state, spare):
            if after.last_id > self.state.last_id and after.appended[0].log == log:
                self._guesses = (_Guess(log, spare, self.copy()), self._guesses)
                self._settle(self._take(spare, after))
                return Progress.MADE
        return Progress.BLOCKED

    def _spares(self, log: int) -> Iterator[Request]:
        is_new = log != DIRECTORY and not self.state.service.length(log)
        return items_of(self._spare.get(NEW_CHATS if is_new else log))

    def _logs_of(self, request: Request) -> Iterable[int]:
        """Return the logs on which the reply to a request is likely to depend."""
        if type(request.call.command) is spec.ListChats:
            return [*self._spare, *(log for log, _ in self.plan.evidence.lengths.get(request.call, ()))]
        return [log_of(request.call.command)]

    def revisions(self) -> Iterator[Sweep]:
        """Yield earlier sweeps that differ from this stuck one in one guess, the most recent first."""
        assert self.stuck is not None
        yield from self._with_early_rejection(self.stuck)

        logs = {*self._logs_of(self.stuck), self.next_log()}
        guesses = (guess for guess in items_of(self._guesses) if guess.log in logs)
        for log, write, before in islice(guesses, MAX_REVISED_HOLES):
            hole = (log, before.state.service.length(log))
            tried = {_likeness(write)}
            for spare in islice(before._spares(log), MAX_ALTERNATIVES):
                if _likeness(spare) in tried:
                    continue

                revised = before.copy()
                revised._revised = self._revised | {hole: spare}
                if revised._append(log, spare) is Progress.MADE:
                    tried.add(_likeness(spare))
                    yield revised

    def _with_early_rejection(self, reuse: Request) -> Iterator[Sweep]:
        """Yield earlier sweeps in which a lost call was rejected at once, and so took the transaction id of ``reuse``.

        A lost send by a non-member cannot be rejected later, once that user has joined.
        """
        for _, spare, before in items_of(self._rejectable) if is_reuse(reuse.expected) else ():
            if spare.transaction is reuse.transaction and (after := before._without_entry(spare)):
                revised = before.copy()
                revised._revised = self._revised
                revised._settle(revised._take(spare, after))
                yield revised


def _spare_log(request: Request) -> int:
    return NEW_CHATS if request.call.target is Target.NEW_CHAT else log_of(request.call.command)


def _likeness(request: Request) -> object:
    """Return a key that is equal for writes of which one is as good a guess as another."""
    return spec.Send if type(request.call.command) is spec.Send and request.must_append else request
