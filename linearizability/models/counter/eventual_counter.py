"""Checks that the reads of a counter are sums that its adds allow.

Inputs are those of ``counter``, and ``("final-read", anything)`` (see ``final_reads``). A read *may* reflect every add
that did not fail and was called before the read returned. A *fresh* read *must* reflect every add that was acknowledged
before its call. Its value is the sum of those and of some subset of the others (``subset_sums``). Of a read that need
not be fresh, only the bounds are required: the sums of the negative and of the positive amounts that it may reflect.
A read of null reflects no add at all, not even adds that cancel.

``eventual-counter`` requires only final reads to be fresh, like Maelstrom. ``counter-bounds`` requires it of every
read, like Jepsen's ``counter`` checker, so it needs no final read.

Final reads may differ by adds of unknown outcome, because such an add may take effect too late to reach every node.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter as Counts
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple

from linearizability.formats.fields import NODE
from linearizability.history import FAIL, OK, Operation, by_end
from linearizability.limits import ticking
from linearizability.model import INITIAL
from linearizability.models.counter import Counter, normalize
from linearizability.models.counter.subset_sums import SubsetSums
from linearizability.models.final_reads import (
    ASSUMED_FINAL,
    EVENTUAL_CONSISTENCY,
    NO_FINAL_READ,
    NOT_CONVERGED,
    STALE,
    AddsAndReads,
    adds_and_reads,
    returned_at,
)
from linearizability.vacuity import require
from linearizability.values import literal, shorten
from linearizability.verdict import AnomalyExample, Decision, Verdict
from linearizability.wording import holds, no_decision, refuted

UNDERCOUNT = "undercount"
OVERCOUNT = "overcount"
IMPOSSIBLE_SUM = "impossible-sum"

# The limit on the work for subset sums: a few seconds, and more in proportion to the history.
MAX_STEPS = 5_000_000
MAX_STEPS_PER_READ = 200


class _Miscount(NamedTuple):
    """A ``read`` whose value is impossible. ``allowed`` completes a sentence that says which values are possible."""

    anomaly: str
    read: Operation
    allowed: str


class EventualCounter(Counter):
    name = "eventual-counter"
    guarantee = EVENTUAL_CONSISTENCY
    reads_fields = (NODE,)
    allows_stale_reads = True
    names_failed_writes = False  # a sum does not show which adds it includes

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        history = adds_and_reads(operations, normalize, tick)
        adds = _Adds(history.adds)

        wrong: list[_Miscount] = []
        fresh: list[Operation] = []  # the reads that must be fresh and are within their bounds
        stale: list[_Miscount] = []
        for read in ticking(history.reads, tick):
            must_be_fresh = read.index in history.final or not self.allows_stale_reads
            if miscount := adds.outside_bounds(read, is_fresh=must_be_fresh):
                wrong.append(miscount)
            elif must_be_fresh:
                fresh.append(read)
            elif miscount := adds.outside_bounds(read, is_fresh=True):
                stale.append(miscount)
        impossible, undecided = adds.check_sums(fresh, tick)
        wrong += impossible

        if wrong:
            decision = self._violation(history, wrong)
        else:
            missing = self._missing_evidence(history, adds, undecided, tick) or history.silent_nodes()
            decision = missing or self._confirmation(history, len(stale))
        if decision.verdict is Verdict.UNKNOWN:
            return decision

        warnings = decision.warnings
        depends_on_final = stale or any(miscount.read.index in history.final for miscount in wrong)
        if self.allows_stale_reads and depends_on_final and not history.marked:
            warnings += (ASSUMED_FINAL,)
        allowed = tuple(replace(_example(history, first), anomaly=STALE, is_allowed=True) for first in stale[:1])
        return replace(
            decision,
            warnings=warnings,
            allowed_anomalies=(STALE,) if stale else (),
            examples=decision.examples + allowed,
        )

    def _violation(self, history: AddsAndReads, wrong: list[_Miscount]) -> Decision:
        wrong = sorted(wrong, key=lambda miscount: by_end(miscount.read))
        firsts: dict[str, _Miscount] = {}
        for miscount in wrong:
            firsts.setdefault(miscount.anomaly, miscount)
        examples = tuple(_example(history, miscount) for miscount in firsts.values())
        decision = refuted(self.guarantee, examples[0], Counts(miscount.anomaly for miscount in wrong))
        return replace(decision, offending=examples[0].core[0], core_is_minimal=False, examples=examples)

    def _missing_evidence(
        self, history: AddsAndReads, adds: _Adds, undecided: Sequence[Operation], tick: Callable[[], None]
    ) -> Decision | None:
        """Return the unknown verdict for a history without a wrong read, or None if it is valid."""
        if undecided:
            return _too_many_sums(undecided[0])

        is_seen = any((read.output or 0) != adds.initial for read in history.reads)
        has_only_initial = history.has_only_initial_value()
        has_update = bool(adds.acknowledged) or is_seen or has_only_initial
        if not has_update or not self.allows_stale_reads:
            has_read = is_seen or any(adds.acknowledged_before(read) or has_only_initial for read in history.reads)
            return require(has_update=has_update, has_read=has_read, tried_update=bool(history.adds))

        if not adds.are_all_read(history, tick):
            return no_decision(NO_FINAL_READ)
        if not adds.are_fresh(history.beside_last_read(), tick):
            return no_decision(NOT_CONVERGED)
        return None

    def _confirmation(self, history: AddsAndReads, stale: int) -> Decision:
        warnings = history.coverage_warnings()
        values = sorted({read.output or 0 for read in history.final_reads()})
        if len(values) > 1:
            warnings += (
                f"the final reads differ: {shorten(literal(values))}. Adds that were unanswered or still in progress "
                "explain that, but the nodes were not seen to converge",
            )
        summary = f"Reads: {len(history.reads):,}, of which {stale:,} stale"
        return holds(self.guarantee, "every read is within its bounds", summary, warnings=warnings)


class CounterBounds(EventualCounter):
    name = "counter-bounds"
    guarantee = "bounded counting"
    allows_stale_reads = False


def _example(history: AddsAndReads, miscount: _Miscount) -> AnomalyExample:
    anomaly, read, allowed = miscount
    kind = ", a final read," if read.index in history.final else ""
    sentence = f"operation {read.index} of process {read.process}{kind} read {literal(read.output)}, but {allowed}"
    return AnomalyExample(anomaly, sentence, (read,))


def _too_many_sums(read: Operation) -> Decision:
    return no_decision(
        f"operation {read.index} of process {read.process} read {read.output}, and the unanswered and concurrent adds "
        "have too many different sums to tell whether that is one of them",
        "Use smaller amounts",
    )


class _Adds:
    """The adds that may have changed a counter, with running sums by call and by acknowledgment."""

    def __init__(self, adds: Sequence[Operation]) -> None:
        self.initial: int = sum(op.input[1] for op in adds if op.process is INITIAL)
        self._called = [op for op in adds if op.outcome is not FAIL and op.process is not INITIAL and op.input[1]]
        self.acknowledged = sorted((op for op in self._called if op.outcome is OK), key=returned_at)
        certain = (op for op in adds if op.outcome is OK and op.process is not INITIAL)  # also the adds of 0
        self._first_acknowledged = min(certain, key=returned_at, default=None)
        self._calls = [op.call for op in self._called]
        self._returns = list(map(returned_at, self.acknowledged))
        self._called_sums = _running_sums(self._called)
        self._acknowledged_sums = _running_sums(self.acknowledged)
        sizes = {abs(op.input[1]) for op in self._called}
        self._unit = math.gcd(*sizes) or 1
        self._has_no_gaps = len(sizes) <= 1  # every multiple of the unit between the bounds is a sum

    def acknowledged_before(self, read: Operation) -> int:
        return bisect_left(self._returns, read.call)

    def outside_bounds(self, read: Operation, *, is_fresh: bool) -> _Miscount | None:
        """Return the violation if a read is below the least or above the greatest value that it may return."""
        if read.output is None:
            return self._wrong_null(read, is_fresh=is_fresh)

        may_fall, may_rise = self._called_sums[bisect_right(self._calls, returned_at(read))]
        must_fall, must_rise = self._acknowledged_sums[self.acknowledged_before(read) if is_fresh else 0]
        low = self.initial + must_rise + may_fall
        high = self.initial + may_rise + must_fall
        if low <= read.output <= high:
            return None
        expected = str(low) if low == high else f"{low} to {high}"
        return _Miscount(UNDERCOUNT if read.output < low else OVERCOUNT, read, f"the adds allow only {expected}")

    def _wrong_null(self, read: Operation, *, is_fresh: bool) -> _Miscount | None:
        if self.initial:
            return _Miscount(UNDERCOUNT, read, f"the counter started at {self.initial}")
        add = self._first_acknowledged
        if is_fresh and add is not None and add.precedes(read):
            missed = f"operation {add.index} of process {add.process} had added {add.input[1]} before it"
            return _Miscount(UNDERCOUNT, read, missed)
        return None

    def check_sums(
        self, reads: Sequence[Operation], tick: Callable[[], None]
    ) -> tuple[list[_Miscount], list[Operation]]:
        """Of fresh reads within their bounds, return those that no subset of the adds explains, and the undecided."""
        sums = SubsetSums(MAX_STEPS + MAX_STEPS_PER_READ * len(reads), tick)  # of the adds of unknown outcome
        uncalled = deque(self._called)
        in_progress: dict[int, Operation] = {}  # the acknowledged adds that span the return of the read
        returned = 0
        impossible = []
        undecided = []
        for read in ticking(sorted(reads, key=returned_at), tick):
            required = self.acknowledged_before(read)
            certain = self.initial + sum(self._acknowledged_sums[required])
            units, remainder = divmod((read.output or 0) - certain, self._unit)
            if remainder:
                impossible.append(_impossible_sum(read, certain))
            if remainder or not units or self._has_no_gaps:
                continue
            if sums.is_exhausted:
                undecided.append(read)
                continue

            while uncalled and not read.precedes(uncalled[0]):
                add = uncalled.popleft()
                if add.outcome is OK:
                    in_progress[add.index] = add
                else:
                    sums.add(add.input[1] // self._unit)
            while returned < len(self._returns) and self._returns[returned] < returned_at(read):
                del in_progress[self.acknowledged[returned].index]
                returned += 1

            concurrent = [*self.acknowledged[required:returned], *in_progress.values()]
            is_sum = sums.has(units, [add.input[1] // self._unit for add in concurrent])
            if is_sum is None:
                undecided.append(read)
            elif not is_sum:
                impossible.append(_impossible_sum(read, certain))
        return impossible, undecided

    def are_all_read(self, history: AddsAndReads, tick: Callable[[], None]) -> bool:
        """Return whether the last closing read of a history without violations includes every acknowledged add."""
        closing = history.closing_reads()
        if not closing:
            return False
        read = closing[-1]
        if read.index in history.final and self.acknowledged_before(read) == len(self.acknowledged):
            return True
        if any(read.precedes(add) for add in self.acknowledged):
            return False

        # Judge the value as that of a fresh read after the last acknowledgment, without the adds that began too late.
        begun = _Adds([add for add in history.adds if not read.precedes(add)])
        instant = int(max([returned_at(read), *self._returns[-1:]])) + 1
        late = replace(read, call=instant, ret=instant)
        return begun.are_fresh([late], tick)

    def are_fresh(self, reads: Sequence[Operation], tick: Callable[[], None]) -> bool:
        """Return whether each read certainly has a value that a fresh read may return."""
        if any(self.outside_bounds(read, is_fresh=True) for read in reads):
            return False
        impossible, undecided = self.check_sums(reads, tick)
        return not impossible and not undecided


def _impossible_sum(read: Operation, certain: int) -> _Miscount:
    allowed = (
        f"the adds acknowledged before it give {certain}, "
        f"and no subset of the other adds makes up the difference of {read.output - certain}"
    )
    return _Miscount(IMPOSSIBLE_SUM, read, allowed)


def _running_sums(adds: Sequence[Operation]) -> list[tuple[int, int]]:
    """Return the sums of the negative and of the positive amounts in each prefix of ``adds``, from the empty one."""
    negative = accumulate((min(op.input[1], 0) for op in adds), initial=0)
    positive = accumulate((max(op.input[1], 0) for op in adds), initial=0)
    return list(zip(negative, positive, strict=True))
