"""Locates and minimizes a violation in a log, mostly by repeating the check on modified histories.

The solver keeps only positions and instants. The operations behind them are looked up here, after a violation and only
for the few positions involved.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import chain
from typing import NamedTuple, TypeAlias

from linearizability.history import UNKNOWN, Operation, Outcome, by_call, retime
from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Claims, Flaw, Observation, Predicate
from linearizability.log.content_conflicts import ContentConflict, by_return, first_to_show
from linearizability.log.operations import is_read_only
from linearizability.log.solver import Absent, BoundsConflict, Misplaced, Solution, TooLong, Violation, solve
from linearizability.shrinking import least, shrink

ClaimsOf: TypeAlias = Callable[[Sequence[Operation]], Claims | None]


class Prefix(NamedTuple):
    """The shortest invalid prefix of a history, which ends at the return of ``offending``, and its violation."""

    offending: Operation
    operations: list[Operation]
    claims: Claims
    violation: Violation


def _relaxed(op: Operation) -> Operation:
    """Return a copy of the operation with an unknown outcome and no reply, so that only its call is known."""
    return replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)


def prefix_through(operations: Sequence[Operation], last: Operation) -> list[Operation]:
    """Return the history as of the return of ``last``. Simultaneous returns count in the order of ``operations``."""
    end = last.ret
    assert end is not None
    place = next(n for n, op in enumerate(operations) if op.index == last.index)
    kept: list[Operation] = []
    for number, op in enumerate(operations):
        if op.call > end:
            break
        is_later = op.ret is not None and (op.ret > end or (op.ret == end and number > place))
        kept.append(_relaxed(op) if is_later else op)
    return kept


def shortest_invalid_prefix(
    operations: Sequence[Operation], claims: Claims, violation: Violation, claims_of: ClaimsOf
) -> Prefix | None:
    """Return the shortest invalid prefix of an invalid history, or None if the check does not apply to some prefix.

    Linearizability is prefix-closed, so bisection finds it. A guess from the violation in the whole history is nearly
    always right, which takes two checks instead of twenty.
    """
    places = {op.index: n for n, op in enumerate(operations)}
    returns = [op for op in operations if op.ret is not None and op.outcome is Outcome.OK]
    returns.sort(key=lambda op: (op.ret or 0, places[op.index]))

    @cache
    def invalid_prefix(number: int) -> Prefix | None:
        prefix = prefix_through(operations, returns[number])
        claimed, found = _solve(prefix, claims_of)
        return None if isinstance(found, Solution) else Prefix(returns[number], prefix, claimed, found)

    last = len(returns) - 1
    guess = {op.index: n for n, op in enumerate(returns)}.get(_guess_offending(claims, violation).index, last)
    try:
        first = least(lambda number: invalid_prefix(number) is not None, -1, last, guesses=(guess, guess - 1))
        return invalid_prefix(first)
    except _UndecidableError:
        return None


class _UndecidableError(Exception):
    """The fast check for logs cannot decide a history that was shortened or altered to diagnose a violation."""


def _solve(operations: Sequence[Operation], claims_of: ClaimsOf) -> tuple[Claims, Solution | Violation]:
    """Return what a history's replies prove about the log and the solver's result, or raise ``_UndecidableError``."""
    claims = claims_of(operations)
    if claims is None or (found := solve(claims)) is None:
        raise _UndecidableError
    return claims, found


# --- the operations behind a bound ---------------------------------------------------------------------------------


class BoundSource(NamedTuple):
    """An append or read whose call or return time bounds the instant at which ``position`` was written."""

    claim: Append | Observation
    position: int

    @property
    def op(self) -> Operation:
        return self.claim.op


def lower_bound_source(claims: Claims, position_of: Mapping[Hashable, int], position: int) -> BoundSource | None:
    """Return the append or read whose call sets the earliest time at which ``position`` can have been written."""
    located = ((a, position_of.get(a.message, NO_BOUND)) for a in claims.appends)
    seen = ((observation, observation.most + 1) for observation in claims.observations)
    sources: Iterable[tuple[Append | Observation, int]] = chain(located, seen)
    best = max((each for each in sources if each[1] <= position), key=lambda each: each[0].op.call, default=None)
    return best and BoundSource(*best)


def upper_bound_source(claims: Claims, position_of: Mapping[Hashable, int], position: int) -> BoundSource | None:
    """Return the append or read whose return sets the latest time at which ``position`` can have been written."""
    located = ((a, position_of.get(a.message, NO_POSITION)) for a in claims.appends if a.op.ret is not None)
    seen = ((observation, observation.least) for observation in claims.observations if observation.op.ret is not None)
    sources: Iterable[tuple[Append | Observation, int]] = chain(located, seen)
    best = min((each for each in sources if each[1] >= position), key=lambda each: each[0].op.ret or 0, default=None)
    return best and BoundSource(*best)


def position_source(claims: Claims, source: BoundSource, other: BoundSource) -> Operation | None:
    """Return the operation whose reply reveals the position of the message that ``source`` appended or looked up.
    Return None if ``source`` or ``other`` already shows that position."""
    claim = source.claim
    if isinstance(claim, Observation):
        if claim.about is None:
            return None
        missed = first_to_show(claims, claim.most + 1, claim.about)
        return first_to_show(claims, claim.least, claim.about) if missed is None else missed
    if claim.position != NO_POSITION:
        return None
    if isinstance(other.claim, Observation):
        at = source.position - other.claim.start
        if 0 <= at < len(other.claim.shown) and other.claim.shown[at] == claim.message:
            return None
    return first_to_show(claims, source.position, claim.message)


def _guess_offending(claims: Claims, violation: Violation) -> Operation:
    """Guess which operation's return first makes the history non-linearizable."""
    if isinstance(violation, Flaw | ContentConflict | TooLong | Absent | Predicate):
        return violation.op
    if isinstance(violation, Misplaced):
        return violation.append.op
    if isinstance(violation, BoundsConflict):
        return _first_conflict(violation)
    if violation.lost is not None:
        return violation.lost.op
    forced = upper_bound_source(violation.claims, violation.position_of, violation.position)
    return claims.appends[0].op if forced is None else forced.op


def _first_conflict(violation: BoundsConflict) -> Operation:
    claims = violation.claims
    latest = violation.bounds.latest
    size = violation.bounds.size
    late = [a.op for a in claims.appends if a.op.call > latest[violation.position_of.get(a.message, 0)]]
    late += [k.op for k in claims.observations if k.most < size and k.op.call > latest[k.most + 1]]
    return min(late, key=by_return)


# --- clock error ---------------------------------------------------------------------------------------------------

MAX_BISECTED_OPERATIONS = 20_000
"""Longer histories are not bisected for a core or a clock error, which repeats the check up to 50 times."""


def widened(operations: Sequence[Operation], by: int) -> list[Operation]:
    """Return the operations with each interval extended by ``by`` at both ends."""
    return [retime(op, op.call - by, None if op.ret is None else op.ret + by) for op in operations]


def clock_error(operations: Sequence[Operation], violation: Violation, claims_of: ClaimsOf) -> int | None:
    """Return the smallest clock error that would make the history linearizable; None if there is none or it is unknown.

    With an error of e, an operation recorded as [call, ret] took place within [call - e, ret + e]. Time bounds that
    conflict by d need e >= d / 2, which suffices if nothing else is wrong. Otherwise e is found by bisection.
    """

    def is_excused(by: int) -> bool:
        claims = claims_of(widened(operations, by))
        return claims is not None and isinstance(solve(claims), Solution)

    too_low = 0
    if isinstance(violation, BoundsConflict):
        needed = (violation.bounds.excess() + 1) // 2
        is_all_located = len(violation.position_of) == violation.bounds.size  # no holes, candidates or predicates
        if is_all_located or is_excused(needed):
            return needed
        too_low = needed
    if len(operations) > MAX_BISECTED_OPERATIONS:
        return None
    span = max(op.ret or op.call for op in operations) - min(op.call for op in operations)
    if not is_excused(span):
        return None
    return least(is_excused, too_low, span)


# --- minimal cores -------------------------------------------------------------------------------------------------


def minimal_core(operations: Sequence[Operation], claims_of: ClaimsOf) -> list[Operation] | None:
    """Return a minimal set of operations that keeps an invalid history invalid when all others are relaxed.

    A relaxed append keeps only its call, and a relaxed read is removed. Return None if the history is too long, the
    check does not apply to one of the trials, or a limit is reached.
    """
    if len(operations) > MAX_BISECTED_OPERATIONS:
        return None

    def is_invalid(held: Sequence[Operation]) -> bool:
        kept = {op.index for op in held}
        trial = [op if op.index in kept else _relaxed(op) for op in operations]
        _, found = _solve([op for op in trial if op.outcome is Outcome.OK or not is_read_only(op.input)], claims_of)
        return not isinstance(found, Solution)

    # The latest returns are needed most often, so they are removed last.
    pool = sorted((op for op in operations if op.outcome is Outcome.OK), key=lambda op: (op.ret or 0, -op.index))
    try:
        core, is_minimal = shrink(pool, is_invalid)
    except _UndecidableError:
        return None
    return sorted(core, key=by_call) if is_minimal else None
