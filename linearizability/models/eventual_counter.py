"""Checks that the reads of a counter lie within the bounds that its adds allow.

Inputs are those of ``counter``, and ``("final-read", anything)`` (see ``final_reads``). A read *may* reflect every add
that did not fail and was called before the read returned. A *fresh* read *must* reflect every add that was acknowledged
before its call. Its bounds are the sum of what it must reflect, plus the other negative or positive amounts. A value
between the bounds is accepted even if no subset of the amounts has that sum.

``eventual-counter`` requires only final reads to be fresh, like Maelstrom. ``counter-bounds`` requires it of every
read, like Jepsen's ``counter`` checker.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter as Counts
from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import accumulate

from linearizability.history import FAIL, OK, Operation
from linearizability.limits import ticking
from linearizability.model import INITIAL, WHOLE
from linearizability.models.counter import Counter, normalize
from linearizability.models.final_reads import (
    ASSUMED_FINAL,
    EVENTUAL_CONSISTENCY,
    NO_FINAL_READ,
    adds_and_reads,
    as_plain_read,
    returned_at,
)
from linearizability.verdict import Decision, Verdict


class EventualCounter(Counter):
    name = "eventual-counter"
    guarantee = EVENTUAL_CONSISTENCY
    allows_stale_reads = True

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [normalize(as_plain_read(op)) for op in operations]}

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        history = adds_and_reads(operations, normalize, tick)
        bounds = _Bounds(history.adds)

        wrong: list[tuple[str, Operation, str]] = []
        stale = 0
        for read in ticking(history.reads, tick):
            low, high = bounds.of(read, is_fresh=True)
            is_final = read.index in history.final
            if not low <= read.output <= high and self.allows_stale_reads and not is_final:
                low, high = bounds.of(read, is_fresh=False)
                if low <= read.output <= high:
                    stale += 1
            if not low <= read.output <= high:
                anomaly = "undercount" if read.output < low else "overcount"
                wrong.append((anomaly, read, _describe_miscount(read, low, high, is_final=is_final)))

        allowed = ("stale-read",) if stale else ()
        depends_on_final = self.allows_stale_reads and (stale or any(op.index in history.final for _, op, _ in wrong))
        warnings = (ASSUMED_FINAL,) if depends_on_final and history.is_assumed else ()
        if wrong:
            anomaly, read, text = wrong[0]
            counts = dict(Counts(name for name, _, _ in wrong))
            reason = f"{self.guarantee} is violated: {text}"
            return Decision(
                Verdict.INVALID,
                reason,
                core=(read,),
                anomaly=anomaly,
                offending=read,
                counts=counts,
                warnings=warnings,
                core_is_minimal=False,
                allowed_anomalies=allowed,
            )

        if not history.is_complete:
            return Decision(Verdict.UNKNOWN, NO_FINAL_READ)
        summary = f"Reads: {len(history.reads):,}, of which {stale:,} stale"
        reason = f"{self.guarantee} holds: every read is within its bounds. {summary}"
        return Decision(Verdict.VALID, reason, warnings=warnings, allowed_anomalies=allowed)


def _describe_miscount(read: Operation, low: int, high: int, *, is_final: bool) -> str:
    name = f"operation {read.index} of process {read.process}{', a final read,' if is_final else ''}"
    expected = str(low) if low == high else f"{low} to {high}"
    return f"{name} read {read.output}, but the adds allow only {expected}"


class CounterBounds(EventualCounter):
    name = "counter-bounds"
    guarantee = "bounded counting"
    allows_stale_reads = False


class _Bounds:
    """Running sums of the adds, by call and by acknowledgment."""

    def __init__(self, adds: Sequence[Operation]) -> None:
        self._initial: int = sum(op.input[1] for op in adds if op.process is INITIAL)
        called = [op for op in adds if op.outcome is not FAIL and op.process is not INITIAL]
        acknowledged = sorted((op for op in called if op.outcome is OK), key=returned_at)
        self._calls = [op.call for op in called]
        self._called = _running_sums(called)
        self._returns = list(map(returned_at, acknowledged))
        self._acknowledged = _running_sums(acknowledged)

    def of(self, read: Operation, *, is_fresh: bool) -> tuple[int, int]:
        """Return the least and the greatest value that a read may return."""
        may_fall, may_rise = self._called[bisect_right(self._calls, returned_at(read))]
        must_fall, must_rise = self._acknowledged[bisect_left(self._returns, read.call) if is_fresh else 0]
        return self._initial + must_rise + may_fall, self._initial + may_rise + must_fall


def _running_sums(adds: Sequence[Operation]) -> list[tuple[int, int]]:
    """Return the sums of the negative and of the positive amounts in each prefix of ``adds``, from the empty one."""
    negative = accumulate((min(op.input[1], 0) for op in adds), initial=0)
    positive = accumulate((max(op.input[1], 0) for op in adds), initial=0)
    return list(zip(negative, positive, strict=True))
