"""Helpers shared by the fast paths: intervals, sorting by instant, and minimizing contradictions.

A fast path is a polynomial-time check that verifies its own assumptions (``linearizability.fast_check``). It builds a
linearization, which is then replayed. Other histories are left to the general search.

An operation takes effect at an *instant* of its closed interval, which is unbounded if it has no return. Sorting by
instants respects real time however ties are broken, so a check only needs to find the instants.

An update of unknown outcome happened if a response reflects it; otherwise it is omitted, which does not change the
verdict. A read with an unknown outcome or response gives no information.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from operator import le
from typing import TypeAlias

from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import UNKNOWN, Operation, Outcome, by_call, history_prefix
from linearizability.message import Text
from linearizability.shrinking import least, shrink
from linearizability.verdict import Basis, Verdict

NEVER = math.inf
"""Return time of an operation that never returned. Used only in comparisons."""

MAX_SHORT_HISTORY = 30
"""Maximum length of a history left to the general explanation, which may list all its operations."""

MIN_LONG_HISTORY = 200
MANY_LOST = 16
MANY_CONCURRENT = 8
MANY_CONCURRENT_IF_SHORT = 16
"""Below these, the general search is faster than a greedy sweep, and explains a violation in more detail."""

GUESS_DISTANCES = (0, 1, 2, 4, 8, 16)
"""The prefixes to try before bisecting, by the number of returns before ``Refutation.likely_offending``."""

Placed = tuple[float, int, int, Operation]
"""An operation with its sort key: its instant, then two numbers that break ties."""


def is_short(history: Sequence[Operation]) -> bool:
    """Return whether the history is short enough for ``explanation.explanation`` to explain it instead."""
    return len(history) <= MAX_SHORT_HISTORY


def is_long(history: Sequence[Operation]) -> bool:
    return len(history) >= MIN_LONG_HISTORY


def count_lost(history: Sequence[Operation]) -> int:
    """Return the number of calls that may take effect at any later time."""
    return len([op for op in history if op.ret is None])


def has_many_lost(history: Sequence[Operation]) -> bool:
    return count_lost(history) >= MANY_LOST


def is_hard_to_search(history: Sequence[Operation]) -> bool:
    """Return whether the history has many concurrent calls, or is long and has many lost replies."""
    if is_long(history) and has_many_lost(history):
        return True
    many = MANY_CONCURRENT if is_long(history) else MANY_CONCURRENT_IF_SHORT
    calls = [op.call for op in history if op.ret is not None]
    returns = sorted([op.ret for op in history if op.ret is not None])
    return any(map(le, calls[many - 1 :], returns))


def end(op: Operation) -> float:
    """Return the last instant at which the operation can take effect."""
    return NEVER if op.ret is None else op.ret


def is_informative(op: Operation) -> bool:
    """Return whether a read is informative: it happened and its response is known."""
    return op.outcome is Outcome.OK and op.output is not UNKNOWN


def is_read(op: Operation) -> bool:
    """Return whether the operation is named ``read``, as reads are in most models."""
    return bool(op.input[0] == "read")


def sort_by_instant(placed: list[Placed], uninformative: Sequence[Operation]) -> list[Operation]:
    """Sort operations by the times chosen for them to take effect; ``uninformative`` reads use their call times."""
    placed.extend((op.call, -1, 0, op) for op in uninformative if op.outcome is Outcome.OK)
    placed.sort(key=lambda each: (each[0], each[1], each[2], each[3].index))
    return [op for _, _, _, op in placed]


@dataclass(frozen=True, slots=True)
class Refutation:
    """Proof that no linearization exists: conflicting operations (none if too many to list) and the reason.

    ``likely_offending`` may name an operation at or shortly before whose return the history probably becomes invalid.
    """

    suspects: list[Operation]
    reason: Text
    likely_offending: Operation | None = None
    basis: Basis = Basis.REPLIES


Decide: TypeAlias = Callable[[Sequence[Operation]], "list[Operation] | Refutation | None"]
"""A check that returns a linearization or a contradiction, or None if it does not apply or is undecided."""


def run_check(
    method: str,
    operations: Sequence[Operation],
    decide: Decide,
    is_read: Callable[[Operation], bool] | None,
    value_of: Callable[[Operation], Hashable] | None = None,
) -> FastResult | None:
    """Run ``decide`` and build the verdict.

    An invalid verdict names the earliest return that cannot be linearized (unless a prefix is undecided) and the
    contradiction up to that return. If ``is_read`` is given, the contradiction is minimized. Give ``value_of`` if only
    operations with the same values as those of the contradiction could resolve it.
    """
    decision = decide(operations)
    if decision is None:
        return None
    if not isinstance(decision, Refutation):
        return FastResult(Verdict.VALID, method, decision)

    past, refutation, offending = _shortest_invalid_prefix(operations, decision, decide)
    if not refutation.suspects:
        return FastResult(Verdict.INVALID, method, offending=offending)

    core = refutation.suspects
    reason = refutation.reason
    is_minimal = False
    if value_of is not None:
        values = set(map(value_of, core))
        past = [op for op in past if value_of(op) in values]
    if is_read is not None:
        core, reason, is_minimal = minimize_refutation(past, refutation, is_read, decide)

    # The prefix has lost the later replies, so report the operations as they were recorded.
    recorded = {op.index: op for op in operations}
    in_call_order = tuple(recorded[op.index] for op in sorted(core, key=by_call))
    contradiction = Contradiction(
        in_call_order, reason, offending=offending, is_minimal=is_minimal, basis=refutation.basis
    )
    return FastResult(Verdict.INVALID, method, contradiction=contradiction)


def _shortest_invalid_prefix(
    operations: Sequence[Operation], refutation: Refutation, decide: Decide
) -> tuple[Sequence[Operation], Refutation, Operation | None]:
    """Bisect an invalid history. Return its shortest invalid prefix, the refutation of that prefix, and its last
    return, which is None if a shorter prefix was undecided."""
    returns = sorted((op for op in operations if op.outcome is Outcome.OK), key=lambda op: (end(op), op.call))
    past = operations
    is_earliest = True

    def is_invalid(count: int) -> bool:
        nonlocal past, refutation, is_earliest
        instant = end(returns[count - 1])
        prefix = history_prefix(operations, instant, returns[count : bisect_right(returns, instant, key=end)])
        outcome = decide(prefix)
        if not isinstance(outcome, Refutation):
            is_earliest = is_earliest and outcome is not None
            return False
        past = prefix
        refutation = outcome
        return True

    near = refutation.likely_offending
    last = max((end(op) for op in refutation.suspects if op.outcome is Outcome.OK), default=-NEVER)
    likely = bisect_right(returns, end(near) if near else last, key=end)  # usually the last return of the suspects
    guesses = [likely - distance for distance in GUESS_DISTANCES] if near else [likely, likely - 1]
    count = least(is_invalid, 0, len(returns), guesses)
    offending = returns[count - 1] if is_earliest else None
    return past, refutation, offending


def minimize_refutation(
    operations: Sequence[Operation], refutation: Refutation, is_read: Callable[[Operation], bool], decide: Decide
) -> tuple[list[Operation], Text, bool]:
    """Minimize a contradiction; return its operations, its explanation, and whether it is proven minimal.

    All other operations are weakened: reads are dropped and updates get an unknown outcome.
    """
    certain = {op.index: op for op in refutation.suspects if op.outcome is Outcome.OK}
    weakened = {op.index: replace(op, outcome=Outcome.UNKNOWN) for op in operations if not is_read(op)}
    reason = refutation.reason

    def is_refuted(held: list[Operation]) -> bool:
        nonlocal reason
        if not held:
            return False
        trial = weakened | {op.index: op for op in held}
        found = decide(sorted(trial.values(), key=by_call))
        if not isinstance(found, Refutation) or not found.suspects:
            return False
        reason = found.reason
        return True

    reads_first = sorted(certain.values(), key=lambda op: not is_read(op))
    if not is_refuted(reads_first):
        return reads_first, reason, False
    core, is_minimal = shrink(reads_first, is_refuted)
    return core, reason, is_minimal
