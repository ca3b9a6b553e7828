"""Checks a history while it grows, so that a violation is known soon after it is there, however long the history is.

Theory of operation
-------------------
There are four ways. Each partition of a history has the first one that it allows:

1. *Reply by reply.* A model may have an online form (``Model.online``), which gets every call and every end as it is
   read.
2. *All orders* (``growing``): the configurations of all orders that explain the history so far are kept, and only new
   events are added. The cost of a reply does not depend on the length of the history. This needs replies that leave few
   states possible.
3. *An excerpt* (``excerpt``): where the model can tell what new replies can contradict, only that is checked as it
   grows.
4. *One order* (``continued``): the end of an order that is known is looked for again. Only if there is none the whole
   partition is checked.

The first way is open to models with ``online``, the second and the fourth to those with ``projections``, the third to
those with ``about``. The history of a model that has none of them is checked again and again.

Checks have pauses. A pause is at least as long as the check before it, so that checks take at most half of the time.

With many clients or lost answers a search can take longer than anybody waits. So the model's monitors (``monitors``)
get every call and every end, too, and the history is read on for them while a search is under way. What is read
meanwhile waits for the partitions until that search has ended.

Only settled operations are checked. Open calls count as pending, and so do calls that returned at the last instant
read: the next line may hold a call at the same instant, and intervals are closed.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

from linearizability.beginnings import Beginnings
from linearizability.checker import check, name_of
from linearizability.continued import Continued
from linearizability.excerpt import Excerpt
from linearizability.explanation import Violation, of_state, place, placed
from linearizability.fast import Contradiction
from linearizability.growing import Growing
from linearizability.history import UNKNOWN, History, HistoryError, Operation, Outcome
from linearizability.limits import Limits
from linearizability.model import WHOLE, Model
from linearizability.monitors import METHOD
from linearizability.monitors.following import Monitors
from linearizability.verdict import PartitionResult, Result, Verdict
from linearizability.wrapped import Held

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


class _TooLate(BaseException):
    """Ends an attempt at a better reason, through all that catches the errors of a model."""


class Watch:
    """Takes the operations of a growing history as they begin and end.

    ``contradiction`` is that of the model's online form, or of a monitor; None until they find one.
    ``read_on`` is called now and then during a search, and may ``tell`` more. To end the search it raises something
    that is no ``Exception``.
    """

    def __init__(self, model: Model[Any], deadline_s: float | None, clock: Callable[[], float], initial: Any) -> None:
        self.contradiction: Contradiction | None = None
        self.read_on: Callable[[], None] = lambda: None
        self._model = model
        self._deadline_s = deadline_s
        self._clock = clock
        self._initial = initial
        self._online = model.online() if initial is None else None  # it starts from the model's initial state
        self._now: int | None = None  # the last instant that was read
        self._returned_now: list[Operation] = []
        self._is_news = False
        self._next_s = clock() + PAUSE_S

        self._beginnings = Beginnings(model, initial)
        self._monitors = Monitors(model, self._beginnings)
        self._next_look_s = self._next_reading_s = -math.inf
        self._too_late_s = math.inf
        self._is_searching = False
        self._waiting: list[Operation] = []  # calls and ends that were read during a search

        self._is_split = True  # by ``Model.projections``
        self._is_joined = False  # all partitions have become one
        self._labels: dict[int, Iterable[Hashable]] = {}  # the partitions of the open operations
        self._parts: dict[Hashable, Growing | Excerpt | Continued | None] = {}  # None: to be made from the history
        self._changed: dict[Hashable, None] = {}  # the partitions with news, in their order
        self._violated: Growing | Excerpt | Continued | None = None
        self._where: Hashable = WHOLE

    # --- the operations --------------------------------------------------------------------------------------------

    def tell(self, source: str, line: int, operations: Sequence[Operation]) -> None:
        """Take the operations that one line began or ended. Raises ``HistoryError`` if time goes backwards."""
        for op in operations:
            is_call = op.outcome is Outcome.PENDING
            instant = op.call if is_call else op.ret
            if instant is not None:
                if self._now is not None and instant < self._now:
                    raise HistoryError(
                        f"time goes backwards, from {self._now} to {instant}, so it cannot be followed",
                        source=source,
                        line=line,
                        advice="Check the file without --follow once it is complete",
                    )
                if instant != self._now:
                    self._settle()
                self._now = instant
            if self._online is not None:
                (self._online.called if is_call else self._online.ended)(op)
                self.contradiction = self._online.contradiction
            elif is_call:
                self._take(op)
            else:
                self._returned_now.append(op)

    def _settle(self) -> None:
        """A later instant has come."""
        for op in self._returned_now:
            self._take(op)
        self._is_news |= bool(self._returned_now)
        self._returned_now.clear()

    def _take(self, op: Operation) -> None:
        """An operation is called, or has ended."""
        self._monitors.tell(op)
        if self._is_searching:
            self._waiting.append(op)
        else:
            self._hand_on(op)

    def _catch_up(self) -> None:
        """Hand on what has waited. No partition may be in the middle of a search."""
        waiting, self._waiting = self._waiting, []
        for op in waiting:
            self._hand_on(op)

    def _hand_on(self, op: Operation) -> None:
        """Tell the partitions of an operation."""
        labels = self._labels.pop(op.index, ())
        if op.outcome is Outcome.FAIL:  # the model is not asked about it
            projected = dict.fromkeys((WHOLE,) if WHOLE in self._parts else labels, op)
        else:
            projected = self._projected(op)
        if op.outcome is Outcome.PENDING:
            self._labels[op.index] = tuple(projected)
        for label, own in projected.items():
            self._changed[label] = None
            if label not in self._parts:
                self._parts[label] = Growing(self._model, self._beginnings.of(label, op), self._meanwhile)
            part = self._parts[label]
            if part is not None:
                part.tell(op if isinstance(part, Excerpt) else own)

    def _projected(self, op: Operation) -> dict[Hashable, Operation]:
        """What an operation says in each partition."""
        found = self._model.projections(op) if self._is_split else None
        if found is None:
            if self._is_split:
                self._is_split = False
                self._parts = {WHOLE: None}
            return {WHOLE: op}
        is_mixed = WHOLE not in found if WHOLE in self._parts else WHOLE in found and bool(self._parts)
        if is_mixed and not self._is_joined:
            self._is_joined = True
            self._parts = {WHOLE: None}
        return {WHOLE: next(iter(found.values()))} if self._is_joined else dict(found)

    # --- the checks ------------------------------------------------------------------------------------------------

    def is_refuted(self) -> bool:
        """Whether there is a ``contradiction``. The monitors are asked if it is time for that."""
        began_s = self._clock()
        if self.contradiction is None and began_s >= self._next_look_s:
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
        return self._online is None and self._is_news and self._clock() >= self._next_s

    def is_violated(self, recorded: Callable[[], History | None]) -> bool:
        """Check the settled operations; returns whether they are invalid. ``recorded`` gives the history so far."""
        began_s = self._clock()
        changed, self._changed, self._is_news = self._changed, {}, False
        self._is_searching, self._next_reading_s = True, began_s + LOOK_S
        try:
            found = any(self._is_partition_violated(label, recorded) for label in changed)
        finally:
            self._is_searching = False
        if not found:
            self._catch_up()
        ended_s = self._clock()
        self._next_s = ended_s + max(PAUSE_S, ended_s - began_s)
        return found

    def _is_partition_violated(self, label: Hashable, recorded: Callable[[], History | None]) -> bool:
        if label not in self._parts:
            return False  # it was joined with others
        part = self._parts[label]
        if isinstance(part, Growing):
            try:
                is_violated = part.is_violated()
            except Exception:  # too many orders, or the model fails, which the check tells better
                part = None
        if part is None:
            self._parts[label] = None
            self._catch_up()  # what is recorded has all of it
            if label not in self._parts:
                return False
            part = self._parts[label] = self._made(label, recorded())
        if isinstance(part, Excerpt):
            verdict = self._check(part.operations(), explain=False).verdict
            is_violated = verdict is Verdict.INVALID
            if verdict is Verdict.VALID:
                part.checked()
        elif isinstance(part, Continued):
            is_violated = part.is_violated()
        if is_violated:
            self._where, self._violated = label, part
        return is_violated

    def _made(self, label: Hashable, recorded: History | None) -> Excerpt | Continued:
        """The partition with all operations so far, for the third or the fourth way."""
        settled = self._settled(recorded) if recorded is not None else []
        operations = Limits(self._meanwhile, math.inf, max_bytes=None).watched(settled)  # it is read on meanwhile
        own = {op.index: projected[label] for op in operations if label in (projected := self._projected(op))}
        # Initial values are never left out of an excerpt, because it does not show whether they are still inside.
        has_values = self._initial is None and all(self._model.about(op) is not None for op in operations)
        if has_values or not self._is_split:
            excerpt = Excerpt(self._model, is_whole=not has_values)
            for op in operations:
                if op.index in own:
                    excerpt.tell(op)
            return excerpt
        continued = Continued(self._model, label, self._bounded)
        for op in (
            *(self._beginnings.of(label, operations[0]) if operations else ()),
            *own.values(),
        ):
            continued.tell(op)
        return continued

    def _bounded(self, model: Model[Any], operations: Sequence[Operation], **options: Any) -> Result:
        """A ``check`` within the bounds for a history that grows, during which it is read on."""
        options.setdefault("max_configurations", SEARCHED_MOST + SEARCHED_MOST_PER_OPERATION * len(operations))
        deadline_s = math.inf if self._deadline_s is None else self._deadline_s  # without one no clock is read
        return check(model, operations, deadline_s=deadline_s, clock=self._meanwhile, **options)

    def _check(self, operations: Sequence[Operation], **options: Any) -> Result:
        return self._bounded(self._model, operations, initial=self._initial, **options)

    def _settled(self, recorded: History) -> list[Operation]:
        """The operations, with those that returned at the last instant read still pending."""
        return [
            replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING)
            if op.ret is not None and op.ret == self._now
            else op
            for op in recorded.operations
        ]

    # --- the verdict -----------------------------------------------------------------------------------------------

    def verdict(self, recorded: History) -> Result:
        """The verdict, with its reason, on a history that is known to be invalid."""
        began_s = self._clock()
        settled = self._settled(recorded)
        count = len(settled)
        if count <= SHORT or self._online is not None:
            with self._briefly(count):
                found = self._check(settled, max_configurations=RETOLD_MOST)
                if found.verdict is Verdict.INVALID:
                    return replace(found, operations=count)
        if self.contradiction is None:
            return self._of_partition(count) or self._as_found(count, began_s)
        if self._online is None:  # a monitor was first, and knows nothing of states and orders
            with self._briefly(count):
                self._catch_up()
                if self._is_partition_violated(self._where, lambda: recorded) and (told := self._of_partition(count)):
                    return told
        return self._as_found(count, began_s)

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

    def _of_partition(self, count: int) -> Result | None:
        """The verdict of the partition in which no order was found."""
        violated = self._violated
        if isinstance(violated, Growing):
            return self._story(violated, count)
        if violated is None:
            return None
        found = violated.result if isinstance(violated, Continued) else self._check(violated.operations())
        return replace(found, operations=count) if found is not None and found.verdict is Verdict.INVALID else None

    def _as_found(self, count: int, began_s: float) -> Result:
        """The verdict with the ``contradiction`` as its reason."""
        known = self.contradiction
        part = PartitionResult(self._where, Verdict.INVALID, count, 0, 0, 0, method=METHOD)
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
            reason=known.words if known is not None else "no order of the operations explains all replies",
        )

    def _story(self, violated: Growing, count: int) -> Result:
        """The verdict and its reason without a check of the whole history: what the violated partition remembers."""
        began_s = self._clock()
        before, operations = violated.story()
        where = place(self._model, self._where)
        found = of_state(self._model, before, Violation(operations, where, before.offending, None, 0, False))
        part = PartitionResult(
            self._where, Verdict.INVALID, violated.count, 0, 0, 0, offending=before.offending, method="growing"
        )
        return Result(
            Verdict.INVALID,
            name_of(self._model),
            count,
            self._clock() - began_s,
            partitions=(part,),
            core=found.core,
            core_is_minimal=found.core_is_minimal,
            anomaly=found.anomaly,
            reason=found.words,
            explained_order=before.order,
            states=tuple(state.value if type(state) is Held else state for state in before.states),
        )
