"""Checks a log while it is in use, and detects a violation at the first bad reply.

    following = Following()
    following.called(operation)      # when a call starts
    following.ended(operation)       # when it ends: ok, fail or unknown
    if following.contradiction: ...  # stop the cluster, keep its logs

Content and time bounds are checked exactly for each reply, in time logarithmic in the length of the log plus the new
messages shown. Holes are only counted against the appends that can fill them, and predicates and conditional appends of
unknown outcome are not checked. So there are no false alarms, but some violations are found only by ``finish``. After a
bad reply the full check runs once, to find the contradiction.

Intervals are closed, so calls precede returns at the same instant. A return is therefore checked when a later instant
arrives, or at ``settle``.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import HistoryError, Operation, Outcome, by_call
from linearizability.log.check import check_log
from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Observation, Presence
from linearizability.log.content_conflicts import SparseBinding
from linearizability.log.operations import claims_of, is_read_only, is_refused, message_of, validate
from linearizability.verdict import Verdict


class Following:
    """An online checker for one log, from its start. ``contradiction`` is None until a violation is found."""

    def __init__(self) -> None:
        self.contradiction: Contradiction | None = None
        self._operations: dict[int, Operation] = {}
        self._appends: dict[Hashable, Operation] = {}  # by message, as known by now
        self._binding = SparseBinding(self._appends)
        self._bounds = _RunningBounds()
        self._unlocated: dict[Hashable, list[Presence]] = {}  # claims about messages of unknown position
        self._length = 0  # claimed
        self._now = -math.inf
        self._waiting: list[Operation] = []
        self._is_covered = True

    def called(self, operation: Operation) -> None:
        """Record the start of a call. Raise ``HistoryError`` if it is not a log operation."""
        validate(operation)
        if operation.index in self._operations:
            raise HistoryError.by(
                operation.index, "is called twice", advice="Number the operations of a history uniquely"
            )
        self._advance(operation.call)
        self._operations[operation.index] = operation
        if is_read_only(operation.input):
            return
        message = message_of(operation)
        self._is_covered &= message not in self._appends
        self._appends[message] = operation

    def ended(self, operation: Operation) -> None:
        """Record the end of a call. Raise ``HistoryError`` if it never started or if time goes backward."""
        validate(operation)
        if operation.index not in self._operations:
            raise HistoryError.by(operation.index, "ends but was never called", advice="Record its call")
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
        """Check all returns so far, assuming that no further call starts at the current instant."""
        waiting = self._waiting
        self._waiting = []
        for operation in waiting:
            if self.contradiction is None and self._is_covered and not self._is_possible(operation):
                self._stop()
        return self.contradiction

    def finish(self) -> FastResult | None:
        """Return the verdict of the full check, or None if it does not apply (see ``check_log``)."""
        self.settle()
        return self._check_all()

    def _advance(self, now: int) -> None:
        if now < self._now:
            raise HistoryError(
                f"time goes backwards, from {self._now} to {now}", advice="Report calls and returns in time order"
            )
        if now > self._now:
            self.settle()
        self._now = now

    def _is_possible(self, operation: Operation) -> bool:
        """Return whether an operation's reply is consistent with all earlier replies."""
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
                claims.observations.append(presence.observation(position))
            elif presence.message in self._appends:
                self._unlocated.setdefault(presence.message, []).append(presence)
            elif presence.holds:
                return False
        return all(map(self._is_observation_possible, claims.observations)) and self._length <= len(self._appends)

    def _is_append_possible(self, append: Append) -> bool:
        position = append.position
        if position == NO_POSITION:
            position = self._binding.position_of.get(append.message, NO_POSITION)
            return position == NO_POSITION or self._is_placed(append.op, append.message, position)
        self._length = max(self._length, position)
        if self._binding.add(append.op, position, append.message) is not None:
            return False
        return self._is_placed(append.op, append.message, position)

    def _is_placed(self, operation: Operation, message: Hashable, position: int) -> bool:
        """Record when a message's newly known position can have been written. Return False if the times conflict."""
        for presence in self._unlocated.pop(message, ()):
            if not self._is_observation_possible(presence.observation(position)):
                return False
        if not self._bounds.not_yet(position, operation.call):
            return False
        is_ok = operation.outcome is Outcome.OK and operation.ret is not None
        return not is_ok or self._bounds.already(position, operation.ret or 0)

    def _is_observation_possible(self, observation: Observation) -> bool:
        binding = self._binding
        for position, message in enumerate(observation.shown, observation.start):
            if binding.at[position] == message:
                continue
            if binding.add(observation.op, position, message) is not None:
                return False
            if not self._is_placed(self._appends[message], message, position):
                return False
        self._length = max(self._length, observation.least)
        assert observation.op.ret is not None
        if observation.least and not self._bounds.already(observation.least, observation.op.ret):
            return False
        return observation.most == NO_BOUND or self._bounds.not_yet(observation.most + 1, observation.op.call)

    def _stop(self) -> None:
        found = self._check_all()
        if found is None:
            return
        assert found.verdict is Verdict.INVALID, "false alarm in the online check"
        self.contradiction = found.contradiction or Contradiction((), "the log is not linearizable", is_minimal=False)

    def _check_all(self) -> FastResult | None:
        return check_log(sorted(self._operations.values(), key=by_call), _no_tick)


class FollowingEach:
    """An online checker for many independent logs. ``split`` partitions operations by log."""

    def __init__(self, split: Callable[[Sequence[Operation]], Mapping[Hashable, Sequence[Operation]]]) -> None:
        self.contradiction: Contradiction | None = None
        self._split = split
        self._logs: dict[Hashable, Following] = defaultdict(Following)
        self._now: int | None = None
        self._touched: dict[Hashable, Following] = {}  # the logs with a call or an end at this instant

    def called(self, operation: Operation) -> None:
        """Record the start of a call. Raise ``HistoryError`` if it is not a log operation."""
        self._dispatch(operation, operation.call, Following.called)

    def ended(self, operation: Operation) -> None:
        """Record the end of a call. Raise ``HistoryError`` as ``Following.ended`` does."""
        self._dispatch(operation, operation.ret, Following.ended)

    def _dispatch(self, operation: Operation, now: int | None, method: Callable[[Following, Operation], None]) -> None:
        if now is not None and now != self._now:
            for log in self._touched.values():
                self.contradiction = self.contradiction or log.settle()
            self._touched.clear()
            self._now = now
        for label, (projected,) in self._split([operation]).items():
            log = self._touched[label] = self._logs[label]
            method(log, projected)
            self.contradiction = self.contradiction or log.contradiction


def _no_tick() -> None:
    """Do nothing: the online check has no deadline."""


# --- incremental bounds --------------------------------------------------------------------------------------------

FIRST_CAPACITY = 1024


class _PrefixMaximum:
    """A Fenwick tree (Fenwick 1994) of the maximum over positions 1 to p."""

    def __init__(self, capacity: int) -> None:
        self._tree = [-NO_BOUND] * (capacity + 1)

    def raise_to(self, position: int, value: int) -> None:
        tree = self._tree
        while position < len(tree):
            if tree[position] < value:
                tree[position] = value
            position += position & -position

    def up_to(self, position: int) -> int:
        tree = self._tree
        found = -NO_BOUND
        while position > 0:
            if tree[position] > found:
                found = tree[position]
            position &= position - 1
        return found


class _RunningBounds:
    """Time bounds that are added and checked one at a time, in logarithmic time: the incremental form of ``Bounds``.

    One tree holds the prefix maxima of the lower bounds, and another, reversed and negated, the suffix minima of the
    upper bounds. Both grow by doubling.
    """

    def __init__(self) -> None:
        self._capacity = FIRST_CAPACITY
        self._not_before: dict[int, int] = {}
        self._not_after: dict[int, int] = {}
        self._build()

    def not_yet(self, position: int, instant: int) -> bool:
        """Record that the position was written no earlier than ``instant``. Return False on a conflict."""
        if self._not_before.get(position, -NO_BOUND) < instant:
            self._not_before[position] = instant
            self._reserve(position)
            self._earliest.raise_to(position, instant)
        return instant <= -self._latest.up_to(self._capacity + 1 - position)

    def already(self, position: int, instant: int) -> bool:
        """Record that the position was written no later than ``instant``. Return False on a conflict."""
        if self._not_after.get(position, NO_BOUND) > instant:
            self._not_after[position] = instant
            self._reserve(position)
            self._latest.raise_to(self._capacity + 1 - position, -instant)
        return instant >= self._earliest.up_to(position)

    def _reserve(self, position: int) -> None:
        if position > self._capacity:
            while position > self._capacity:
                self._capacity *= 2
            self._build()

    def _build(self) -> None:
        self._earliest = _PrefixMaximum(self._capacity)
        self._latest = _PrefixMaximum(self._capacity)
        for position, instant in self._not_before.items():
            self._earliest.raise_to(position, instant)
        for position, instant in self._not_after.items():
            self._latest.raise_to(self._capacity + 1 - position, -instant)
