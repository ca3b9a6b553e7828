"""Finds the writes recorded as failed that would explain a violation.

Clients often record a timeout as a failure. The checker drops such a write, and then blames the reply that shows it. A
write is named only after a trial: the history up to the conflict is invalid without it and valid with it. This needs
nothing but the model's ``step``, so it works for every model.

Among many failed writes, some would explain almost any stale read or lost update by chance. A reply is *ambiguous* if
the other operations explain it when they may be delayed or lost. Only a single write that takes effect before its
failure was reported may explain such a reply, and the reason then gives both readings.

These trials use only the failing part of the history, and of a long register only its recent past. If they find writes,
one more trial uses all of it: the recording is not in doubt if a violation remains whichever failed writes took effect.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice, takewhile
from typing import Any, NamedTuple

from linearizability.explanation.overwrites import recent_past
from linearizability.history import FAIL, OK, UNKNOWN, Operation, Outcome, by_call, by_end, without_reply
from linearizability.limits import Limits
from linearizability.message import sentences
from linearizability.model import INITIAL, Model
from linearizability.root_causes.failing_part import COLLECTIONS, conflict_of, failing_part
from linearizability.root_causes.trials import Trial, Trials, leaves_violation, up_to_conflict
from linearizability.root_causes.value_sources import shows_old_value, supplier_test
from linearizability.shrinking import Shrunk, shrink
from linearizability.subclass_overrides import built_in_name
from linearizability.vacuity import is_update
from linearizability.values import describe_request, name_operation, scalars
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result, Verdict

MAX_TRIED_SINGLY = 8
"""The likeliest failed writes are tried one by one, which fast checks can decide."""

MAX_NAMED_WRITES = 3
"""The most writes that the reason lists."""

NEVER_SENT = {"method": "connect", "error": "unreachable"}
"""How the harness records that a call got no connection: with an adapter, and with the chat's client."""


class _Explanation(NamedTuple):
    writes: Sequence[Operation]
    is_late: bool  # whether they take effect after their failure was reported
    is_ambiguous: bool = False  # whether a stale read or a lost update would give the same reply


def name_failed_writes(
    model: Model[Any], operations: Sequence[Operation], result: Result, limits: Limits, decide: Callable[..., Trial]
) -> Result:
    """Return the invalid ``result``, naming the failed ones among ``operations`` that would explain it, if any.

    ``decide`` is ``checker.run_trial``. An error or a limit leaves the result as it is.
    """
    if not any(op.outcome is FAIL for op in reversed(operations)):  # callers mostly put them last
        return result
    part = list(failing_part(model, operations, result))
    failed = [op for op in part if _may_have_happened(op)]
    if not failed:
        return result

    # A write affects all later partitions of a collection, so each of them must stay valid.
    focus = () if built_in_name(model) in COLLECTIONS else {op.index for op in conflict_of(result)}
    trials = Trials(partial(decide, model, focus=focus), result, limits)
    try:
        search = _Search(model, sorted((op for op in part if op.outcome is not FAIL), key=by_call), result, trials)
        found = search.run(failed)
        if found is None:
            return result
        rest = _with_other_violations(operations, part, result)
        if rest and leaves_violation(partial(decide, model), _with_all_revived(model, rest), result, limits):
            return result
    except Exception:  # the verdict stands, also if the model cannot handle an unknown reply
        return result
    return replace(result.with_reason(sentences(result.message, _sentence(found))), failed_writes=tuple(found.writes))


def _may_have_happened(op: Operation) -> bool:
    """Return whether a call is recorded as failed, unless by a client of the harness that could not even send it."""
    if op.outcome is not FAIL:
        return False
    failure = (op.details or {}).get("value")
    if not isinstance(failure, MAP_TYPES) or "request" not in failure:
        return True
    return not any(failure.get(name) == mark for name, mark in NEVER_SENT.items())


def _with_other_violations(
    operations: Sequence[Operation], part: Sequence[Operation], result: Result
) -> Sequence[Operation]:
    """Return what may have further violations: all ``operations``, only the failing ``part``, or nothing."""
    if not result.invalid_partition or sum(each.verdict is not Verdict.VALID for each in result.partitions) > 1:
        return operations
    end = max(map(by_end, conflict_of(result)), default=None)
    return part if end is None or any(op.outcome is OK and by_end(op) > end for op in part) else ()


def _with_all_revived(model: Model[Any], operations: Sequence[Operation]) -> list[Operation]:
    """Return the history in which each failed write may take effect at any time after its call."""
    writes = [_revived(op, is_late=True) for op in operations if _may_have_happened(op) and is_update(model, op)]
    others = [op for op in operations if op.outcome is not FAIL]
    return [*_with_initial_value_before(others, min(op.call for op in writes)), *writes]


class _Search:
    """The search for failed writes among the ``operations`` of the failing part."""

    def __init__(self, model: Model[Any], operations: Sequence[Operation], result: Result, trials: Trials) -> None:
        self.model = model
        self.operations = operations
        self.trials = trials
        self.conflict = conflict_of(result)
        self.blamed = {op.index for op in self.conflict}
        self.is_stale = shows_old_value(model, result)
        self.is_supplier = supplier_test(model, self.conflict)
        self.writes: list[Operation] = []
        self.reads: set[int] = set()  # the indices of those outside the conflict

    def run(self, failed: Sequence[Operation]) -> _Explanation | None:
        """Return the ``failed`` writes that explain the conflict, or None. May raise ``Exhausted``."""
        self.operations = _with_initial_value_before(self.operations, min(op.call for op in failed))
        failed = up_to_conflict(failed, self.conflict)
        recent = recent_past(self.model, self.operations, max(self.conflict or self.operations[:1], key=by_call))
        if recent is not self.operations:
            failed = self._recent_writes(failed, start=min(op.call for op in recent if op.outcome is OK))
        if not any(map(self._may_help, failed)):
            return None

        # The conflict may depend on older replies, or even on later ones.
        scope = up_to_conflict(recent, self.conflict)
        if recent is self.operations or self.trials.verdict(scope) is not Verdict.INVALID:
            scope = up_to_conflict(self.operations, self.conflict)
            if self.trials.verdict(scope) is not Verdict.INVALID:
                scope = self.operations
        self._classify(scope, failed)
        if not self.writes:
            return None

        found = self._explain(scope, is_late=False)
        if self._is_possible_by_delays(scope):
            return found._replace(is_ambiguous=True) if found and len(found.writes) == 1 else None
        return found or self._explain(scope, is_late=True)

    def _recent_writes(self, failed: Sequence[Operation], start: int) -> list[Operation]:
        """Return the ``failed`` calls that matter to a register which was overwritten after the instant ``start``."""
        newer = [op for op in failed if op.ret is None or op.ret >= start]
        if self.is_stale:
            return newer

        # An older write can only take effect late, and matters only if the conflict shows its value.
        older = (op for op in reversed(failed) if op.ret is not None and op.ret < start)
        shown = {value for op in self.conflict for value in scalars((op.input[1], op.output))}
        late = (op for op in older if not shown.isdisjoint(scalars(op.input)) and self._may_help(op))
        return [*islice(late, MAX_TRIED_SINGLY), *newer]

    def _may_help(self, failed: Operation) -> bool:
        """Return whether a failed call is an update and, in a register, writes a value that the conflict needs."""
        if not is_update(self.model, failed):
            return False
        if self.is_supplier is None:
            return True
        parts = self.model.partition([without_reply(failed)]).values()
        return any(self.is_supplier(op) for part in parts for op in part)

    def _classify(self, scope: Sequence[Operation], failed: Sequence[Operation]) -> None:
        """Find the reads in ``scope``, and the ``failed`` writes that may affect the conflict."""
        interruptible = self.trials.limits.interruptible
        writes = [op for op in interruptible(failed) if is_update(self.model, op)]
        if not writes:
            return

        # In a model without keys, only a split shows which failed writes belong to the partition.
        pending = [_revived(op, is_late=True) for op in writes]
        parts = self.model.partition(interruptible(sorted([*scope, *pending], key=by_call))).values()
        blamed = self.blamed
        related = [op for part in parts if not blamed or any(op.index in blamed for op in part) for op in part]
        indices = {op.index for op in related}
        self.reads = {op.index for op in related if self.model.only_reads(op.input, op.output)} - blamed
        self.writes = [op for op in writes if op.index in indices]

    def _is_possible_by_delays(self, scope: Sequence[Operation]) -> bool:
        """Return whether the conflict's last reply is possible if all other operations may be delayed or lost."""
        answered = [op for op in self.conflict if op.outcome is OK]
        if not answered or self.is_stale:
            return True
        last = max(answered, key=lambda op: (op.ret, op.index)).index
        relaxed = [op if op.index == last else without_reply(op) for op in scope if op.index not in self.reads]
        return self.trials.verdict(relaxed) is Verdict.VALID

    def _explain(self, scope: Sequence[Operation], *, is_late: bool) -> _Explanation | None:
        """Return a few writes that make the invalid operations ``scope`` valid, or None."""
        shown = {value for op in scope if op.index in self.blamed for value in scalars((op.input, op.output))}
        seen = {value for op in self.trials.limits.interruptible(scope) for value in scalars(op.output)}
        unsourced = seen - {value for op in self.trials.limits.interruptible(scope) for value in scalars(op.input)}

        def likelihood(op: Operation) -> tuple[bool, int, int]:
            shared = shown.intersection(scalars(op.input))
            return not shared.isdisjoint(unsourced), len(shared), op.call

        # Writes of values that were read but that no other operation wrote. A read of a set may show many.
        ranked = sorted(self.writes, key=likelihood, reverse=True)
        sources = [op for op in ranked if not unsourced.isdisjoint(scalars(op.input))]
        if sources and self._verdict(scope, sources, is_late) is Verdict.VALID:
            return _Explanation(self._needed(scope, sources, is_late, is_optional=False).items, is_late)

        optional = [_revived(op, is_late=is_late, is_optional=True) for op in ranked]
        with_any = self.trials.run([*scope, *optional])
        if with_any.verdict is Verdict.INVALID:
            return None

        # An order mostly has only the optional writes that it needs, which spares a trial for each of the others.
        used = [op for op in ranked if op.index in with_any.applied]
        if 0 < len(used) <= MAX_NAMED_WRITES:
            return _Explanation(self._needed(scope, used, is_late, is_optional=True).items, is_late)
        ranked.sort(key=lambda op: op.index not in with_any.applied)

        for op in ranked[:MAX_TRIED_SINGLY]:
            if self._verdict(scope, [op], is_late) is Verdict.VALID:
                return _Explanation([op], is_late)
        if with_any.verdict is Verdict.VALID:
            needed = self._needed(scope, used or ranked, is_late, is_optional=True)
            if needed.is_complete:  # otherwise most of them may be unrelated
                return _Explanation(needed.items, is_late)
        return None

    def _needed(
        self, scope: Sequence[Operation], writes: list[Operation], is_late: bool, *, is_optional: bool
    ) -> Shrunk[Operation]:
        """Return the ``writes`` that ``scope`` needs to be valid. Both lists begin with the likeliest."""

        def explains(rest: list[Operation]) -> bool:
            return bool(rest) and self._verdict(scope, rest, is_late, is_optional=is_optional) is Verdict.VALID

        needed = shrink(reversed(writes), explains)
        needed.items.reverse()
        return needed

    def _verdict(
        self, scope: Sequence[Operation], writes: Collection[Operation], is_late: bool, *, is_optional: bool = False
    ) -> Verdict:
        revived = [_revived(op, is_late=is_late, is_optional=is_optional) for op in writes]
        return self.trials.verdict([*scope, *revived])


def _revived(op: Operation, *, is_late: bool, is_optional: bool = False) -> Operation:
    """Return a failed write as one that happened, or that may have if it is late or optional."""
    if is_late or op.ret is None:
        return replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    return replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN if is_optional else OK)


def _with_initial_value_before(operations: Sequence[Operation], instant: int) -> Sequence[Operation]:
    """Move the operations that establish the initial value so that they end before ``instant``."""
    initial = list(takewhile(lambda op: op.process is INITIAL, operations))
    if not initial:
        return operations
    shift = max((initial[-1].ret or 0) + 1 - instant, 0)
    moved = [replace(op, call=op.call - shift, ret=(op.ret or 0) - shift) for op in initial]
    return [*moved, *operations[len(initial) :]]


def _sentence(found: _Explanation) -> str:
    names = [name_operation(op, describe_request) for op in found.writes[:MAX_NAMED_WRITES]]
    if len(found.writes) > MAX_NAMED_WRITES:
        names.append(f"{len(found.writes) - MAX_NAMED_WRITES:,} more")

    if len(names) == 1:
        text = f"But {names[0]} is recorded as failed, and would explain this if it took effect"
    else:
        listed = f"{', '.join(names[:-1])} and {names[-1]}"
        text = f"But {listed} are recorded as failed, and would explain this if they took effect"
    if found.is_late:
        text += " after the failure was reported"
    if found.is_ambiguous:
        text += ". A stale read or a lost update would give the same reply"
    return f"{text}. Record a call that may have taken effect, such as one that timed out, as info instead of fail"
