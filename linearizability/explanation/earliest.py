"""Finds the partition that became invalid first, once a check has found any invalid one.

A later violation is often a consequence of an earlier one, or far from its cause. So the other partitions are checked
up to the return at which the known one is invalid. Each that is invalid by then is bisected, and moves that limit back.

The verdict is already known, so a partition that is hard to decide is passed over. The work is counted in moves of the
search, which gives a history the same answer every time unless the deadline is near.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple, TypeAlias

from linearizability.fast_check import FastCheck, FastResult
from linearizability.history import OK, Operation, by_end, history_prefix
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model
from linearizability.model_wrappers import fast_check_of, partition_model
from linearizability.search import Engine, EngineType, Searches
from linearizability.shrinking import least
from linearizability.verdict import Verdict

MonitoredRun: TypeAlias = Callable[[int], FastResult | None]
"""Advances a search by some moves, and returns the refutation that a monitor beside it has found, if any."""

MOVES_PER_OPERATION = 10
"""The moves that each search gets for each of its operations: enough for one that rarely backtracks."""

TICKS_PER_OPERATION = 50
"""The same for the ticks of a fast check, which may bisect the history."""

SPARE_MOVES = 100_000
"""The further moves that all searches share, beside twice the configurations of the check: a fraction of a second."""

SPARE_SHARE = 1 / 4
"""The part of the remaining spare moves that one search may use."""

TIME_SHARE = 1 / 2
"""The part of the time before the deadline that may be used. The explanation needs the rest."""


class Refuted(NamedTuple):
    """Partition number ``part`` is invalid when ``offending`` returns, as ``fast`` or else ``search`` has shown."""

    part: int
    offending: Operation
    fast: FastResult | None
    search: Engine | None


class EarliestViolation:
    """Checks prefixes of the ``parts`` of a history. Without a ``monitor``, it uses no fast check either."""

    def __init__(
        self,
        model: Model[Any],
        parts: Sequence[Sequence[Operation]],
        limits: Limits,
        engine: EngineType,
        monitor: FastCheck | None,
        versions: Callable[[Sequence[Operation], Engine, Limits], MonitoredRun] | None,
    ) -> None:
        self._parts = parts
        self._monitor = monitor
        self._versions = versions
        self._spare_moves = SPARE_MOVES + 2 * limits.configurations
        self._limits = limits.for_subtask(limits.max_configurations)
        if limits.deadline_s is not None:
            self._limits.deadline_s = limits.deadline_s - (1 - TIME_SHARE) * (limits.deadline_s - limits.elapsed_s())
        self._fast_check = fast_check_of(partition_model(model))
        self._searches = Searches(engine, partition_model(model), self._limits)

    def find(self, part: int, fast: FastResult | None, search: Engine | None, others: Iterable[int]) -> Refuted:
        """Return the earliest violation seen in the ``others`` or in ``part``, which ``fast`` or ``search`` refuted."""
        earliest = Refuted(part, _invalid_by(self._parts[part], fast, search), fast, search)
        with suppress(Exhausted):
            earliest = self._located(earliest)
            for other in sorted(filter(self._parts.__getitem__, others), key=lambda other: self._parts[other][0].call):
                if earliest.offending.precedes(self._parts[other][0]):
                    break
                if rival := self._refute(other, earliest.offending):
                    earliest = min(earliest, self._located(rival), key=_by_time)
        return earliest if earliest.part == part else self._with_later_calls(earliest)

    def _with_later_calls(self, refuted: Refuted) -> Refuted:
        """Describe a prefix's contradiction as the fast check of the whole partition does, if that finds the same one.

        For example, a value that the prefix never enqueues may only have been dequeued before its enqueue.
        """
        if refuted.fast is None or refuted.fast.contradiction is None:
            return refuted
        blamed = {op.index for op in refuted.fast.contradiction.operations}
        with suppress(Exception):  # the prefix's contradiction stands
            whole = self._check_fast(self._parts[refuted.part])
            if whole and whole.contradiction and blamed <= {op.index for op in whole.contradiction.operations}:
                return refuted._replace(fast=whole)
        return refuted

    def _located(self, refuted: Refuted) -> Refuted:
        """Return the refutation of the shortest prefix that can be refuted."""
        if _first_wrong(refuted.fast, refuted.search) is not None:
            return refuted
        returns = sorted((op for op in self._parts[refuted.part] if op.outcome is OK), key=by_end)

        def is_invalid(count: int) -> bool:
            nonlocal refuted
            earlier = self._refute(refuted.part, returns[count - 1])
            refuted = earlier or refuted
            return earlier is not None

        count = bisect_right(returns, by_end(refuted.offending), key=by_end)
        likely = bisect_right(returns, by_end(_likely_first(refuted)), key=by_end)
        least(is_invalid, 0, count, guesses=(likely, likely - 1))
        return refuted

    def _refute(self, part: int, last: Operation) -> Refuted | None:
        """Check a partition as it was when ``last`` returned. Return None if it was valid, or is too hard to decide."""
        self._limits.tick()
        prefix = history_prefix(self._parts[part], by_end(last)[0])
        if not any(op.outcome is OK for op in prefix):
            return None
        try:
            fast, search = self._check(prefix)
        except Exhausted:
            raise
        except Exception:  # the verdict stands, also if the model rejects an operation of this partition
            return None
        decided = fast or search
        if decided is None or decided.verdict is not Verdict.INVALID:
            return None

        if fast is not None and fast.contradiction is not None:  # the prefix has lost the later returns
            recorded = {op.index: op for op in self._parts[part]}
            operations = tuple(recorded[op.index] for op in fast.contradiction.operations)
            fast = replace(fast, contradiction=replace(fast.contradiction, operations=operations))
        return Refuted(part, _invalid_by(prefix, fast, search), fast, search)

    def _check(self, operations: Sequence[Operation]) -> tuple[FastResult | None, Engine | None]:
        if self._monitor and (fast := self._check_fast(operations)):
            return fast, None

        search = self._searches.start(operations)
        if search.run(MOVES_PER_OPERATION * len(operations)):
            return None, search

        if self._monitor and (fast := self._monitor(operations, self._limits.tick)):
            return fast, None

        run_monitored = self._versions(operations, search, self._limits) if self._versions else None
        spare_moves = int(SPARE_SHARE * self._spare_moves)
        moves = 0
        fast = None
        while moves < spare_moves and fast is None and search.verdict is Verdict.UNKNOWN:
            if run_monitored is None:
                search.run(len(operations))
            else:
                fast = run_monitored(len(operations))
            moves += len(operations)
        self._spare_moves -= moves
        return fast, search

    def _check_fast(self, operations: Sequence[Operation]) -> FastResult | None:
        """Run the fast check, which may itself search, as that of drains does. Raise ``_TooHard`` if it takes long."""
        spare_moves = int(SPARE_SHARE * self._spare_moves)
        ticks_left = TICKS_PER_OPERATION * len(operations) + spare_moves

        def tick() -> None:
            nonlocal ticks_left
            ticks_left -= 1
            if ticks_left < 0:
                self._spare_moves = max(self._spare_moves - spare_moves, 0)
                raise _TooHard
            self._limits.tick()

        return self._fast_check(operations, tick)


class _TooHard(Exception):
    """A fast check has used up its share of the work."""


def _by_time(refuted: Refuted) -> tuple[tuple[int, int], int]:
    return by_end(refuted.offending), refuted.part


def _likely_first(refuted: Refuted) -> Operation:
    """Guess the first wrong reply: the last of the contradiction, or the one at which the search got stuck."""
    if refuted.fast is not None and refuted.fast.contradiction is not None:
        return max(refuted.fast.contradiction.operations, key=by_end, default=refuted.offending)
    stuck = refuted.search.furthest() if refuted.search is not None else None
    return refuted.offending if stuck is None else stuck.unexplained


def _first_wrong(fast: FastResult | None, search: Engine | None) -> Operation | None:
    """Return the first reply that no order explains, if the check that refuted a partition knows it."""
    if fast is not None:
        return (fast.contradiction or fast).offending
    return search.offending if search is not None else None


def _invalid_by(operations: Sequence[Operation], fast: FastResult | None, search: Engine | None) -> Operation:
    """Return an operation by whose return the refuted ``operations`` are certainly invalid."""
    return _first_wrong(fast, search) or max((op for op in operations if op.outcome is OK), key=by_end)
