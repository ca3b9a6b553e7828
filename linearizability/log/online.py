"""The online form: follows a log while it is being used, and stops at the first bad reply.

    following = Following()
    following.called(operation)      # when a call starts
    following.ended(operation)       # when it ends: ok, fail or unknown
    if following.contradiction: ...  # stop the cluster, keep its logs

Theory of operation
-------------------
Linearizability is prefix-closed, so a violation exists from the first return on that cannot be explained. A system
whose returns are checked one by one can be stopped there, with everything that led to the violation still at hand.

Content and time are checked as replies come, exactly (``content``, ``running_bounds``): each reply takes time in the
logarithm of the length, and in the messages that it is the first to show. Of the holes only the number is compared with
that of the appends that might fill them; this misses violations that depend on deadlines. Predicates, and conditional
appends of unknown outcome, are not checked. So this form has no false alarms, but it may be late: when the run is over,
``finish`` gives the verdict of the whole check.

After a bad reply the whole check runs once on everything known by then, to find the contradiction.

Calls count before returns at the same instant, because intervals are closed. So returns are checked when a later
instant comes, or at ``settle``.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import HistoryError, Operation, Outcome
from linearizability.log.check import check_log
from linearizability.log.claims import NO_BOUND, NOT_TOLD, Append, Look, Presence
from linearizability.log.content import Scattered
from linearizability.log.operations import claims_of, is_read_only, is_refused, message_of, validate
from linearizability.log.running_bounds import RunningBounds
from linearizability.verdict import Verdict


class Following:
    """A log, followed from its beginning. ``contradiction`` is None until a violation is found."""

    def __init__(self) -> None:
        self.contradiction: Contradiction | None = None
        self._operations: dict[int, Operation] = {}
        self._appends: dict[Hashable, Operation] = {}  # by message, as known by now
        self._binding = Scattered(self._appends)
        self._bounds = RunningBounds()
        self._unlocated: dict[Hashable, list[Presence]] = {}  # claims about messages of unknown position
        self._length = 0  # claimed
        self._now: int | None = None
        self._waiting: list[Operation] = []
        self._is_covered = True

    def called(self, operation: Operation) -> None:
        """A call starts: an operation without a return. Raises ``HistoryError`` if it is not a log operation."""
        validate(operation)
        if operation.index in self._operations:
            raise HistoryError(
                f"operation {operation.index} is called twice", advice="Number the operations of a history uniquely"
            )
        self._advance(operation.call)
        self._operations[operation.index] = operation
        if is_read_only(operation.input):
            return
        message = message_of(operation)
        self._is_covered &= message not in self._appends
        self._appends[message] = operation

    def ended(self, operation: Operation) -> None:
        """A call ends. ``operation`` has the index of one that was called.

        Raises ``HistoryError`` for one that was never called, and for one that returns in the past.
        """
        validate(operation)
        if operation.index not in self._operations:
            raise HistoryError(f"operation {operation.index} ends, and was never called", advice="Record its call")
        if operation.outcome is Outcome.FAIL:
            del self._operations[operation.index]
            self._never_appended(operation)
            return
        if operation.ret is not None:
            self._advance(operation.ret)
        self._operations[operation.index] = operation
        if operation.outcome is Outcome.OK:
            self._waiting.append(operation)

    def _never_appended(self, operation: Operation) -> None:
        message = message_of(operation)
        self._appends.pop(message, None)
        if message in self._binding.position_of and self._is_covered:
            self._stop()

    def settle(self) -> Contradiction | None:
        """Check all returns so far, on the assumption that no further call comes at this instant."""
        waiting, self._waiting = self._waiting, []
        for operation in waiting:
            if self.contradiction is None and self._is_covered and not self._is_possible(operation):
                self._stop()
        return self.contradiction

    def finish(self) -> FastResult | None:
        """The verdict on everything, by the whole check; None if it does not apply (see ``check_log``)."""
        self.settle()
        return check_log(self._in_order(), _no_tick)

    def _advance(self, now: int) -> None:
        if self._now is not None and now < self._now:
            raise HistoryError(
                f"time goes backwards, from {self._now} to {now}",
                advice="Tell calls and returns in the order in which they happened",
            )
        if self._now is not None and now > self._now:
            self.settle()
        self._now = now

    def _is_possible(self, operation: Operation) -> bool:
        """Whether the reply to an operation is consistent with all replies before it."""
        claims = claims_of([operation], _no_tick)
        if claims is None:
            return True
        if claims.flaws:
            return False
        if is_refused(operation):
            self._never_appended(operation)
        for append in claims.appends:
            self._appends[append.message] = operation
            if not self._is_append_possible(append):
                return False
        for presence in claims.presences:
            position = self._binding.position_of.get(presence.message)
            if position is not None:
                claims.looks.append(presence.look(position))
            elif presence.message in self._appends:
                self._unlocated.setdefault(presence.message, []).append(presence)
            elif presence.holds:
                return False
        return all(self._is_look_possible(look) for look in claims.looks) and self._length <= len(self._appends)

    def _is_append_possible(self, append: Append) -> bool:
        position = append.position
        if position == NOT_TOLD:
            position = self._binding.position_of.get(append.message, NOT_TOLD)
            return position == NOT_TOLD or self._is_placed(append.op, append.message, position)
        self._length = max(self._length, position)
        if self._binding.tell(append.op, position, append.message) is not None:
            return False
        return self._is_placed(append.op, append.message, position)

    def _is_placed(self, operation: Operation, message: Hashable, position: int) -> bool:
        """Add the bounds that follow from the newly known position of a message. Returns whether they can be met."""
        for presence in self._unlocated.pop(message, ()):
            if not self._is_look_possible(presence.look(position)):
                return False
        if not self._bounds.not_yet(position, operation.call):
            return False
        is_ok = operation.outcome is Outcome.OK and operation.ret is not None
        return not is_ok or self._bounds.already(position, operation.ret or 0)

    def _is_look_possible(self, look: Look) -> bool:
        binding = self._binding
        for position, message in enumerate(look.shown, look.start):
            if binding.at[position] == message:
                continue
            if binding.tell(look.op, position, message) is not None:
                return False
            if not self._is_placed(self._appends[message], message, position):
                return False
        self._length = max(self._length, look.least)
        assert look.op.ret is not None
        if look.least and not self._bounds.already(look.least, look.op.ret):
            return False
        return look.most == NO_BOUND or self._bounds.not_yet(look.most + 1, look.op.call)

    def _stop(self) -> None:
        found = check_log(self._in_order(), _no_tick)
        if found is None:
            return
        assert found.verdict is Verdict.INVALID, "a false alarm of the online form"
        self.contradiction = found.contradiction or Contradiction((), "the log cannot be explained")

    def _in_order(self) -> list[Operation]:
        return sorted(self._operations.values(), key=lambda op: (op.call, op.index))


class FollowingEach:
    """Many logs, each followed by itself. ``split`` gives the log of an operation, and the operation on that log."""

    def __init__(self, split: Callable[[Sequence[Operation]], Mapping[Hashable, Sequence[Operation]]]) -> None:
        self.contradiction: Contradiction | None = None
        self._split = split
        self._logs: dict[Hashable, Following] = {}
        self._now: int | None = None
        self._told_now: dict[Hashable, Following] = {}  # the logs with a call or an end at this instant

    def called(self, operation: Operation) -> None:
        """A call starts. Raises ``HistoryError`` for one that is no operation on a log."""
        self._tell(operation, operation.call, Following.called)

    def ended(self, operation: Operation) -> None:
        """A call ends. Raises ``HistoryError`` as ``Following.ended`` does."""
        self._tell(operation, operation.ret, Following.ended)

    def _tell(self, operation: Operation, now: int | None, what: Callable[[Following, Operation], None]) -> None:
        if now is not None and now != self._now:
            for log in self._told_now.values():
                self.contradiction = self.contradiction or log.settle()
            self._told_now.clear()
            self._now = now
        for label, (projected,) in self._split([operation]).items():
            log = self._logs.setdefault(label, Following())
            what(log, projected)
            self._told_now[label] = log
            self.contradiction = self.contradiction or log.contradiction


def _no_tick() -> None:
    """There is no deadline."""
