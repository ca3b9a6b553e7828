"""Rechecks variants of an invalid history, to learn what would explain its violation.

All trials of one search for a cause share a budget of work, which is a few times that of checking the invalid
partition. It counts operations, configurations and steps of the model, not time, so the same history gives the same
answer unless the deadline is reached.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple, TypeAlias

from linearizability.history import FAIL, CheckError, Operation, without_reply
from linearizability.limits import Exhausted, Limits
from linearizability.verdict import Result, Verdict

MIN_WORK = 60_000
"""The operations and configurations available to all trials, however fast the check was: about a second."""

MAX_FAST_CHECKS = 8
"""The work available to all trials of a longer history, in multiples of a check that needed no search."""

MAX_SEARCHES = 3
"""The same in multiples of a check that searched, which is far slower for each operation."""

MIN_CONFIGURATIONS = 10_000
"""The configurations available to one trial, however fast the check was."""

MAX_CHECKS_PER_TRIAL = 2
"""The further configurations available to one trial, in multiples of the check."""

STEPS_PER_CONFIGURATION = 4
"""The steps of a model that count as much work as one configuration."""


class Trial(NamedTuple):
    """The verdict on a variant.

    ``applied`` has the indices of the uncertain operations that a valid order used. ``clock_error`` would explain the
    partition that was found invalid.
    """

    verdict: Verdict
    applied: frozenset[int] = frozenset()
    clock_error: int | None = None


Decide: TypeAlias = Callable[[Sequence[Operation], Limits], Trial]
"""Checks some operations. May raise ``Exhausted``."""


class Trials:
    """Runs ``decide`` on variants of the history of ``result``, within ``limits`` and the budget."""

    def __init__(self, decide: Decide, result: Result, limits: Limits) -> None:
        configurations = sum(part.configurations for part in result.partitions if part.verdict is Verdict.INVALID)
        operations = len(result.invalid_partition) or result.operations
        checks = MAX_SEARCHES if configurations else MAX_FAST_CHECKS
        self.limits = limits
        self._decide = decide
        self._work_left = max(MIN_WORK, checks * (operations + configurations))
        self._max_configurations = min(
            MIN_CONFIGURATIONS + MAX_CHECKS_PER_TRIAL * max(operations, configurations),
            limits.max_configurations,
        )

    def verdict(self, operations: Sequence[Operation]) -> Verdict:
        return self.run(operations).verdict

    def run(self, operations: Sequence[Operation]) -> Trial:
        """Check a variant. The verdict is unknown if it is too hard. Raise ``Exhausted`` if no work is left."""
        self.limits.tick()
        self._work_left -= len(operations)
        if self._work_left <= 0:
            raise Exhausted("the budget for trials was used up")

        # Among many calls of unknown outcome, one configuration can take thousands of steps.
        max_work = min(self._max_configurations, self._work_left)
        clock = _CountingClock(self.limits.clock, STEPS_PER_CONFIGURATION * max_work)
        limits = self.limits.for_subtask(max_work)
        limits.clock = clock
        if limits.deadline_s is None:
            limits.deadline_s = math.inf  # otherwise the clock is never read

        try:
            return self._decide(operations, limits)
        except Exhausted, CheckError:  # the model may reject a variant
            return Trial(Verdict.UNKNOWN)
        finally:
            self._work_left -= max(limits.configurations, clock.readings // STEPS_PER_CONFIGURATION)


def leaves_violation(decide: Decide, variant: Sequence[Operation], result: Result, limits: Limits) -> bool:
    """Return whether a ``variant`` of the whole history of ``result`` is seen to be invalid, in any partition."""
    trials = Trials(decide, replace(result, invalid_partition=(), operations=len(variant)), limits)
    try:
        return trials.verdict(variant) is Verdict.INVALID
    except Exhausted:
        return False


class _CountingClock:
    """Limits the steps of a model, each of which reads the clock."""

    def __init__(self, clock: Callable[[], float], max_readings: int) -> None:
        self.readings = 0
        self._clock = clock
        self._max_readings = max_readings

    def __call__(self) -> float:
        self.readings += 1
        if self.readings > self._max_readings:
            raise Exhausted("the trial took too many steps")
        return self._clock()


def up_to_conflict(operations: Sequence[Operation], conflict: Sequence[Operation]) -> Sequence[Operation]:
    """Return the history as it was when the last operation of ``conflict`` returned; all of it if there is none."""
    if not conflict:
        return operations

    end = max(op.call if op.ret is None else op.ret for op in conflict)
    prefix = []
    for op in operations:
        if op.call > end:
            continue
        is_running = op.ret is not None and op.ret > end and op.outcome is not FAIL
        prefix.append(without_reply(op) if is_running else op)
    return prefix
