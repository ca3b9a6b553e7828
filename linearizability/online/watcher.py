"""Checks a history while it grows, so that a violation is known soon after it is there, however long the history is.

Theory of operation
-------------------
A model may have an online form (``Model.online``), which gets every call and every end as it is read. The history of
any other model is checked partition by partition (``watched_parts``).

Checks have pauses. A pause is at least as long as the check before it, so that checks take at most half of the time.

With many clients or lost answers a search can take longer than anybody waits. So the model's monitors (``monitors``)
get every call and every end, too, and the history is read on for them while a search is under way. What is read
meanwhile waits for the partitions until that search has ended.

Only settled operations are checked. Open calls count as pending, and so do calls that returned at the last instant
read: the next line may hold a call at the same instant, and intervals are closed. In a history without times every
record has an instant of its own, so a reply is settled as soon as it is read.

All this assumes that records come in the order of their times. Once one does not, a later line may hold a call from any
time in the past, which could explain any reply. From then on nothing is settled, and only the whole file has a verdict.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

from linearizability.checker import check, name_of
from linearizability.explanation import place, placed
from linearizability.fast_check import Contradiction
from linearizability.history import UNKNOWN, History, Operation, Outcome
from linearizability.inheritance import online_of
from linearizability.model import WHOLE, Model
from linearizability.online.initial_state import Beginnings
from linearizability.online.monitors import METHOD
from linearizability.online.monitors.partition_monitors import Monitors
from linearizability.online.partitions import Parts
from linearizability.verdict import PartitionResult, Result, Verdict

PAUSE_S = 0.4
"""The least number of seconds between two checks of a history that grows. A violation is known within a second as long
as a check takes less than 0.3 s: one that has just begun may miss it, and the next one comes after the pause."""

LOOK_S = 0.1
"""The least number of seconds between two questions to the monitors, and between two readings during a search."""

SHORT = 5_000
"""A history with a violation is checked whole once more if it is as short as this: then the reason is the one that a
check without following gives."""

RETOLD_MOST = 20_000
"""Configurations that the check of a short history may visit for that reason."""

BETTER_REASON_S, UNTIMED = 0.2, 50
"""The time for each of two attempts at a better reason than the one at hand. With as few operations as ``UNTIMED`` it
is not limited, so that the reason does not depend on the machine."""

SEARCHED_MOST, SEARCHED_MOST_PER_OPERATION = 100_000, 5
"""Configurations that a check may visit while a history grows, and more for each operation. To free more of them takes
a good part of a second."""

NO_ORDER = "no order of the operations explains all replies"


class _TooLate(BaseException):
    """Ends an attempt at a better reason, through all that catches the errors of a model."""


class Watch:
    """Takes the operations of a growing history as they begin and end.

    ``contradiction`` is that of the model's online form, or of a monitor; None until they find one.
    ``unordered_line`` is the first line whose time is earlier than one before it; 0 if there is none.
    ``read_on`` is called now and then during a search, and may ``tell`` more. To end the search it raises something
    that is no ``Exception``.
    """

    def __init__(self, model: Model[Any], deadline_s: float | None, clock: Callable[[], float], initial: Any) -> None:
        self.contradiction: Contradiction | None = None
        self.unordered_line = 0
        self.read_on: Callable[[], None] = lambda: None
        self._model = model
        self._deadline_s = deadline_s
        self._clock = clock
        self._initial = initial
        self._online = online_of(model) if initial is None else None  # it starts from the model's initial state
        self._now = -math.inf  # the earliest instant that the next record can have
        self._unsettled_line = 0  # of the last reply at that instant
        self._returned_now: list[Operation] = []
        self._is_news = False
        self._next_s = clock() + PAUSE_S

        beginnings = Beginnings(model, initial)
        self._parts = Parts(model, initial, beginnings, self._meanwhile, self._bounded)
        self._monitors = Monitors(model, beginnings)
        self._next_look_s = self._next_reading_s = -math.inf
        self._too_late_s = math.inf
        self._is_searching = False
        self._where: Hashable = WHOLE  # of the contradiction

    # --- the operations --------------------------------------------------------------------------------------------

    def tell(self, source: str, line: int, operations: Sequence[Operation]) -> None:
        """Take the operations that one line began or ended."""
        for op in operations:
            is_call = op.outcome is Outcome.PENDING
            instant = op.call if is_call else op.ret
            if instant is not None and instant < self._now and not self.unordered_line:
                self.unordered_line, self.contradiction = line, None
            if self.unordered_line:
                return
            if instant is not None:
                self.advance(instant)
            if op.ret is not None:
                self._unsettled_line = line
            if self._online is not None:
                if self.contradiction is None:
                    (self._online.called if is_call else self._online.ended)(op)
                    self.contradiction = self._online.contradiction
            elif is_call:
                self._take(op)
            else:
                self._returned_now.append(op)

    def advance(self, instant: int) -> None:
        """No record before this instant is to come: settle the replies before it."""
        if instant > self._now:
            for op in self._returned_now:
                self._take(op)
            self._is_news |= bool(self._returned_now)
            self._returned_now.clear()
            self._now, self._unsettled_line = instant, 0

    def _take(self, op: Operation) -> None:
        """An operation is called, or has ended."""
        self._monitors.tell(op)
        self._parts.tell(op)
        if not self._is_searching:
            self._parts.catch_up()

    # --- the checks ------------------------------------------------------------------------------------------------

    def is_refuted(self) -> bool:
        """Whether there is a ``contradiction``. The monitors are asked if it is time for that."""
        began_s = self._clock()
        if self.contradiction is None and not self.unordered_line and began_s >= self._next_look_s:
            alarm = self._monitors.alarm()
            if alarm is not None:
                words = placed(alarm.contradiction.words, place(self._model, alarm.label))
                self.contradiction, self._where = replace(alarm.contradiction, words=words), alarm.label
            ended_s = self._clock()
            self._next_look_s = ended_s + max(LOOK_S, ended_s - began_s)
        return self.contradiction is not None

    def _meanwhile(self) -> float:
        """Read on if a search has gone on for a while. Returns the time, as the clock of a check."""
        if self._is_searching and self._clock() >= self._next_reading_s:
            self.read_on()
            self._next_reading_s = self._clock() + LOOK_S
        elif not self._is_searching and self._clock() >= self._too_late_s:
            raise _TooLate
        return time.monotonic()

    def is_due(self) -> bool:
        """Whether it is time to check, and something is new."""
        return self._online is None and not self.unordered_line and self._is_news and self._clock() >= self._next_s

    def is_violated(self, recorded: Callable[[], History | None]) -> bool:
        """Check the settled operations; returns whether they are invalid. ``recorded`` gives the history so far."""
        began_s = self._clock()
        self._is_news = False
        self._is_searching, self._next_reading_s = True, began_s + LOOK_S
        try:
            found = self._parts.is_any_violated(lambda: self._settled(recorded()))
        finally:
            self._is_searching = False
        if not found:
            self._parts.catch_up()
        ended_s = self._clock()
        self._next_s = ended_s + max(PAUSE_S, ended_s - began_s)
        return found and not self.unordered_line  # lines were read during the search

    def check_while_idle(self, recorded: Callable[[], History | None]) -> str:
        """Check the replies that are held back, because no more lines come. Returns what their verdict waits for; "" if
        they are valid so far, or if they give a ``contradiction`` that no later record can explain."""
        is_settled = not (self._unsettled_line or self.unordered_line)
        if is_settled and self._online is None:  # an online form holds back the last reply in any case
            return ""
        history, found = recorded(), None
        operations = history.operations if history is not None else ()
        with self._briefly(len(operations)):
            found = self._bounded(self._model, operations, initial=self._initial, explain=False)
        verdict = found.verdict if found is not None else Verdict.UNKNOWN
        if is_settled and verdict is Verdict.INVALID:
            self.contradiction = Contradiction((), NO_ORDER)
        if is_settled or verdict is Verdict.VALID or not operations:
            return ""
        state = "invalid so far" if verdict is Verdict.INVALID else "undecided so far"
        if self.unordered_line:
            return f"{state}, but the times are out of order: waiting for the end-of-run mark or Ctrl-C"
        return (
            f"{state}, but a call at time {self._now} could still explain the reply in line {self._unsettled_line}: "
            "waiting for a record with a later time, the end-of-run mark or Ctrl-C"
        )

    def _bounded(self, model: Model[Any], operations: Sequence[Operation], **options: Any) -> Result:
        """A ``check`` within the bounds for a history that grows, during which it is read on."""
        options.setdefault("max_configurations", SEARCHED_MOST + SEARCHED_MOST_PER_OPERATION * len(operations))
        deadline_s = math.inf if self._deadline_s is None else self._deadline_s  # without one no clock is read
        return check(model, operations, deadline_s=deadline_s, clock=self._meanwhile, **options)

    def _settled(self, recorded: History | None) -> list[Operation]:
        """The operations, with those that returned at the last instant read still pending."""
        return [
            replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING)
            if op.ret is not None and op.ret == self._now
            else op
            for op in (recorded.operations if recorded is not None else ())
        ]

    # --- the verdict -----------------------------------------------------------------------------------------------

    def verdict(self, recorded: History) -> Result:
        """The verdict, with its reason, on a history that is known to be invalid."""
        began_s = self._clock()
        settled = self._settled(recorded)
        count = len(settled)
        if self._parts.of_whole is not None:
            return replace(self._parts.of_whole, operations=count)
        if count <= SHORT or self._online is not None:
            with self._briefly(count):
                found = self._bounded(self._model, settled, initial=self._initial, max_configurations=RETOLD_MOST)
                if found.verdict is Verdict.INVALID:
                    return replace(found, operations=count)
        if self.contradiction is None:
            return self._parts.verdict(count) or self._as_found(self._parts.where, count, began_s)
        if self._online is None:  # a monitor was first, and knows nothing of states and orders
            with self._briefly(count):
                self._parts.catch_up()
                if self._parts.is_violated(self._where, lambda: settled) and (told := self._parts.verdict(count)):
                    return told
        return self._as_found(self._where, count, began_s)

    @contextmanager
    def _briefly(self, count: int) -> Iterator[None]:
        """Within this block a search ends after a short time, and the block with it."""
        if count > UNTIMED and self._online is None:
            self._too_late_s = self._clock() + BETTER_REASON_S
        try:
            with suppress(_TooLate):
                yield
        finally:
            self._too_late_s = math.inf

    def _as_found(self, where: Hashable, count: int, began_s: float) -> Result:
        """The verdict with the ``contradiction`` as its reason."""
        known = self.contradiction
        part = PartitionResult(where, Verdict.INVALID, count, 0, 0, 0, method=METHOD)
        return Result(
            Verdict.INVALID,
            name_of(self._model),
            count,
            self._clock() - began_s,
            partitions=(part,) if self._online is None else (),
            core=known.operations if known is not None else (),
            core_is_minimal=known is not None and known.is_minimal,
            anomaly=known.anomaly if known is not None else None,
            clock_error=known.clock_error if known is not None else None,
            reason=known.words if known is not None else NO_ORDER,
        )
