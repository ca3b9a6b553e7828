"""Checks a history while it grows, so that a violation is reported promptly however long the history is.

Theory of operation
-------------------
Two mechanisms get every call and completion (``partitions``). *Monitors* are cheap and find common violations. *Checks*
search for an order; each is followed by a pause at least as long, so they use at most half of the time. A search can
take very long, so the watcher keeps reading the file and feeding the monitors while it runs. A model's online check
(``Model.online``) is a monitor that is thorough enough to replace the searches.

Only *settled* operations are checked. A call that returned at the latest instant read still counts as pending: the next
line may hold a call at the same instant, and intervals are closed. In a history without times every record has its own
instant, so a reply is settled as soon as it is read.

All this assumes that records are in time order. Once one is not, a later line may hold a call from any time in the
past, which could explain any reply. From then on nothing is settled, and only the complete file has a verdict.
"""

import math
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

from linearizability.checker import check_part
from linearizability.explanation.explanation import NO_ORDER, Finding
from linearizability.fast_check import Contradiction
from linearizability.history import UNKNOWN, History, Operation, Outcome
from linearizability.model import WHOLE, Model, name_of
from linearizability.models.monitoring import METHOD
from linearizability.online.partitions import InitialOperations, PartitionChecks, PartitionMonitors
from linearizability.verdict import PartitionResult, Result, Verdict
from linearizability.wording import partition_suffix

PAUSE_S = 0.4
"""The minimum pause between checks. A violation is reported within a second if a check takes under 0.3 s: a check that
has just started may miss it, and the next one starts after the pause."""

MONITOR_INTERVAL_S = 0.1
"""The minimum time between two polls of the monitors, and between two reads of the file during a search."""

# Limits for checking an invalid history again in full, which gives the same reason as a check without following.
MAX_RECHECK_OPERATIONS = 5_000
MAX_RECHECK_CONFIGURATIONS = 20_000

# The timeout of each of two attempts at a better reason. Very short histories have none, so that their reason does not
# depend on the machine.
EXPLANATION_TIMEOUT_S = 0.2
MAX_UNTIMED_OPERATIONS = 50

# The configuration limit of a check while the history grows. Freeing more would take a good part of a second.
BASE_CONFIGURATIONS = 100_000
CONFIGURATIONS_PER_OPERATION = 5


class _ExplanationTimeout(BaseException):
    """Aborts a slow search for an explanation. As a ``BaseException`` it bypasses model error handlers."""


class Watcher:
    """Receives the calls and completions of a growing history, and schedules monitors and checks.

    ``contradiction`` is the violation that a monitor found, if any. ``unordered_line`` is the first line whose time
    goes backward, or 0. ``read_more`` is called periodically during a search; it may call ``add``, and may abort the
    search by raising a ``BaseException``.
    """

    def __init__(self, model: Model[Any], deadline_s: float | None, clock: Callable[[], float], initial: Any) -> None:
        self.contradiction: Contradiction | None = None
        self.unordered_line = 0
        self.read_more: Callable[[], None] = lambda: None

        self._model = model
        self._deadline_s = deadline_s
        self._clock = clock
        self._initial = initial

        self._now = -math.inf  # the earliest instant that the next record can have
        self._unsettled: list[Operation] = []  # completions at that instant
        self._unsettled_line = 0  # of the last reply among them
        self._label: Hashable = WHOLE  # the partition of the contradiction
        self._where = ""  # the ``partition_suffix`` of the contradiction
        self._has_changed = self._is_searching = False
        self._next_check_s = clock() + PAUSE_S
        self._next_poll_s = self._next_read_s = -math.inf
        self._explain_until_s = math.inf

        initial_operations = InitialOperations(model, initial)
        self._checks = PartitionChecks(model, initial_operations, self._search_clock, self._check)
        self._monitors = PartitionMonitors(model, initial_operations)
        self._is_online = self._monitors.is_online

    def add(self, line: int, operations: Sequence[Operation]) -> None:
        """Record the operations that one line invoked or completed."""
        for op in operations:
            is_call = op.outcome is Outcome.PENDING
            instant = op.call if is_call else op.ret
            if instant is not None and instant < self._now and not self.unordered_line:
                self.unordered_line = line
                self.contradiction = None
            if self.unordered_line:
                return
            if instant is not None:
                self.advance(instant)
            if op.ret is not None:
                self._unsettled_line = line
            if self._is_online:  # it settles replies itself, and polling it costs nothing
                if self.contradiction is None:
                    self._monitors.add(op)
                    self._poll_monitors()
            elif is_call:
                self._dispatch(op)
            else:
                self._unsettled.append(op)

    def advance(self, instant: int) -> None:
        """Release the replies before ``instant`` for checking; no record with an earlier time can follow."""
        if instant > self._now:
            for op in self._unsettled:
                self._dispatch(op)
            self._has_changed |= bool(self._unsettled)
            self._unsettled.clear()
            self._now = instant
            self._unsettled_line = 0

    def _dispatch(self, op: Operation) -> None:
        self._monitors.add(op)
        self._checks.add(op)
        if not self._is_searching:
            self._checks.flush()

    def has_contradiction(self) -> bool:
        """Return whether a monitor (a cheap incremental check) has found a violation, polling them if it is time."""
        started_s = self._clock()
        if self.contradiction is None and not self.unordered_line and started_s >= self._next_poll_s:
            self._poll_monitors()
            ended_s = self._clock()
            self._next_poll_s = ended_s + max(MONITOR_INTERVAL_S, ended_s - started_s)
        return self.contradiction is not None

    def _poll_monitors(self) -> None:
        if (violation := self._monitors.poll()) is not None:
            self._label, self.contradiction = violation
            self._where = partition_suffix(self._model, self._label)

    def _search_clock(self) -> float:
        """Return the current time, as a check's clock. Periodically also read new lines or abort a slow explanation."""
        if self._is_searching and self._clock() >= self._next_read_s:
            self.read_more()
            self._next_read_s = self._clock() + MONITOR_INTERVAL_S
        elif not self._is_searching and self._clock() >= self._explain_until_s:
            raise _ExplanationTimeout
        return time.monotonic()

    def is_due(self) -> bool:
        """Return whether there are new replies to check and enough time has passed since the last check."""
        return self._has_changed and not self.unordered_line and self._clock() >= self._next_check_s

    def is_violated(self, history: Callable[[], History | None]) -> bool:
        """Return whether the history so far is invalid, ignoring replies that a later record could still justify.
        ``history`` returns what was read."""
        started_s = self._clock()
        self._has_changed = False
        self._is_searching = True
        self._next_read_s = started_s + MONITOR_INTERVAL_S
        try:
            is_violated = self._checks.is_any_violated(lambda: self._settled(history()))
        finally:
            self._is_searching = False
        if not is_violated:
            self._checks.flush()
        ended_s = self._clock()
        self._next_check_s = ended_s + max(PAUSE_S, ended_s - started_s)
        return is_violated and not self.unordered_line  # lines were read during the search

    def check_while_idle(self, history: Callable[[], History | None]) -> str:
        """Check all replies, even the newest, when the file stops growing. Return why the verdict must wait.

        Return "" if they are valid so far, or if they give a ``contradiction`` that no later record can resolve.
        """
        is_settled = not (self._unsettled_line or self.unordered_line)
        if is_settled and not self._is_online:  # an online check always holds back the last reply
            return ""

        recorded = history()
        verdict = Verdict.UNKNOWN
        operations = recorded.operations if recorded is not None else ()
        with self._timeout(len(operations)):
            verdict = self._check(self._model, operations, initial=self._initial, explain=False).verdict
        if is_settled and verdict is Verdict.INVALID:
            self.contradiction = Contradiction((), NO_ORDER, is_minimal=False)
            self._where = ""
        if is_settled or verdict is Verdict.VALID or not operations:
            return ""

        state = "invalid so far" if verdict is Verdict.INVALID else "undecided so far"
        if self.unordered_line:
            return f"{state}, but the times are out of order: waiting for the end-of-run mark or Ctrl-C"
        return (
            f"{state}, but a call at time {self._now} could still explain the reply in line {self._unsettled_line}: "
            "waiting for a record with a later time, the end-of-run mark or Ctrl-C"
        )

    def _check(self, model: Model[Any], operations: Sequence[Operation], **options: Any) -> Result:
        """Check ``operations`` for linearizability, with a search budget that grows with their number."""
        options.setdefault("max_configurations", BASE_CONFIGURATIONS + CONFIGURATIONS_PER_OPERATION * len(operations))
        deadline_s = math.inf if self._deadline_s is None else self._deadline_s  # with None the clock is never read
        return check_part(model, operations, deadline_s=deadline_s, clock=self._search_clock, **options)

    def _settled(self, history: History | None) -> list[Operation]:
        """Return the operations, with those that returned at the latest instant turned back into pending ones."""
        return [
            replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING) if op.ret == self._now else op
            for op in (history.operations if history is not None else ())
        ]

    def verdict(self, history: History) -> Result:
        """Return the result for a history that is known to be invalid, with the best reason that is found quickly."""
        started_s = self._clock()
        settled = self._settled(history)
        count = len(settled)
        checks = self._checks
        known = self.contradiction
        if checks.checks_everything and (result := checks.result(count)):
            return result

        if count <= MAX_RECHECK_OPERATIONS or self._is_online:
            with self._timeout(count):
                limit = MAX_RECHECK_CONFIGURATIONS
                result = self._check(self._model, settled, initial=self._initial, max_configurations=limit)
                if result.verdict is Verdict.INVALID:
                    return replace(result, operations=count)
        if known is None and (result := checks.result(count)):
            return result

        label = checks.last_checked if known is None else self._label
        if known is not None:  # a monitor was first, and knows neither states nor orders
            with self._timeout(count):
                checks.flush()
                if checks.is_violated(label, lambda: settled) and (result := checks.result(count)):
                    return result

        finding = Finding(NO_ORDER) if known is None else Finding.of(known).within(self._where)
        parts = () if self._is_online else (PartitionResult(label, Verdict.INVALID, count, 0, 0, 0, method=METHOD),)
        return finding.result(name_of(self._model), count, self._clock() - started_s, parts)

    @contextmanager
    def _timeout(self, count: int) -> Iterator[None]:
        """Abandon the block if a search in it exceeds ``EXPLANATION_TIMEOUT_S``."""
        if count > MAX_UNTIMED_OPERATIONS and not self._is_online:
            self._explain_until_s = self._clock() + EXPLANATION_TIMEOUT_S
        try:
            with suppress(_ExplanationTimeout):
                yield
        finally:
            self._explain_until_s = math.inf
