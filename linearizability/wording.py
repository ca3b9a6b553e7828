"""Writes the reason and the progress of a result, from the facts that a check has established.

The reason for a violation comes from ``explanation``, or from the model.
"""

import enum
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.history import Operation
from linearizability.limits import Exhausted
from linearizability.message import Message, Text, prefixed, sentences, suffixed
from linearizability.model import WHOLE, Model
from linearizability.search import Engine
from linearizability.verdict import AnomalyExample, Cause, Decision, Result, Stop, Verdict

NO_VERDICT = "no verdict: "
NOTHING = "nothing to check: "
NOT_STARTED = "not started"
UNSEARCHED = "a partition was left undecided: the checker is wrong"
EXCUSED = "the history is valid only with the excused replies, which it cannot confirm by itself"


class Counts(NamedTuple):
    """The numbers of operations in a check. The first two include the ``initial`` ones, which set the first value."""

    given: int
    usable: int  # those that did not fail
    initial: int
    dropped: int = 0  # by the model's ``partition``

    @property
    def checked(self) -> int:
        return max(0, self.usable - self.initial) - self.dropped


class Phase(enum.Enum):
    """What a check does before it has partitions, and its words."""

    READING = "reading the operations"
    FAST_WHOLE = "searching for an order of {operations}"
    SPLITTING = "splitting the history into partitions"
    DECIDING = "checking {guarantee}"


class Doubt(NamedTuple):
    """Why a check has no verdict. ``detail`` quotes the limit or the test that raised the doubt."""

    cause: Cause
    detail: Text = ""
    phase: Phase | None = None

    @classmethod
    def at_limit(cls, exhausted: Exhausted, phase: Phase | None = None) -> Doubt:
        return cls(Cause.DEADLINE if exhausted.is_deadline else Cause.OTHER, exhausted.reason, phase)


def holds(guarantee: str, proof: str, *details: str, warnings: tuple[str, ...] = ()) -> Decision:
    """Return the valid decision on a guarantee."""
    reason = sentences(f"{guarantee} holds: {proof}", *details)
    return Decision(Verdict.VALID, reason, warnings=warnings, is_usual=True)


def violated(guarantee: str, how: Text, *details: str) -> Message:
    """Return the reason for an invalid verdict on a guarantee."""
    return sentences(prefixed(f"{guarantee} is violated: ", how), *details)


def refuted(guarantee: str, first: AnomalyExample, counts: Mapping[str, int], *details: str) -> Decision:
    """Return the invalid decision on a guarantee, with the reason and the operations of its ``first`` violation."""
    reason = violated(guarantee, first.message, *details)
    decision = Decision(Verdict.INVALID, reason, first.core, first.anomaly, counts=dict(counts), cycle=first.cycle)
    return replace(decision, core_is_minimal=len(first.core) == 1)


def no_decision(why: Text, *details: str) -> Decision:
    return Decision(Verdict.UNKNOWN, sentences(why, *details))


def valid(result: Result, counts: Counts) -> Result:
    """Give the result for a linearizable history its reason."""
    recorded = counts.given - counts.initial
    which = ""
    if counts.checked < recorded:
        which = f" that {'the model kept' if counts.dropped else 'did not fail'} (of {recorded:,})"
    if counts.checked == 1:
        return result.with_reason(f"the only operation{which} got a correct reply")
    parts = f" (checked in {len(result.partitions):,} independent parts)" if len(result.partitions) > 1 else ""
    reason = f"all {counts.checked:,} operations{which} could have run one at a time, with the same replies{parts}"
    return replace(result.with_reason(reason), is_usual=not counts.dropped)


def with_search_end(reason: Text, stuck: Operation) -> Message:
    return sentences(reason, f"The search ended at operation {stuck.index} of process {stuck.process}")


def with_doubt(result: Result, doubt: Doubt, counts: Counts) -> Result:
    """Give the unknown result of a check its reason."""
    why = NOTHING + _emptiness(counts) if doubt.cause is Cause.EMPTY else doubt.detail
    if doubt.phase is not None:
        operations = "the only operation" if counts.usable == 1 else f"all {counts.usable} operations"
        why = suffixed(why, " while " + doubt.phase.value.format(operations=operations, guarantee=result.guarantee))
    return with_progress(unknown(result, why, doubt.cause))


def _emptiness(counts: Counts) -> str:
    if counts.usable > counts.initial:
        return "no operation certainly happened"
    if failed := counts.given - counts.usable:
        which = "its only operation" if failed == 1 else f"each of its {failed} operations"
        return f"{which} failed, so it certainly did not happen"
    return "the history has no operations"


def unknown(result: Result, why: Text, cause: Cause = Cause.OTHER) -> Result:
    """Return the result with the verdict unknown."""
    explained = result.with_reason(prefixed(NO_VERDICT, why))
    return replace(explained, verdict=Verdict.UNKNOWN, cause=cause, stop=Stop(str(why)))


def with_progress(result: Result, *clauses: str, lines: Sequence[str] = ()) -> Result:
    """Say how far an unfinished check got, in ``clauses`` that follow its cause and in further ``lines``."""
    stop = result.stop or Stop(result.reason)
    stop = Stop(stop.why, (*stop.clauses, *clauses), (*stop.lines, *lines))
    return replace(result, stop=stop, progress=stop.progress)


def with_search_progress(model: Model[Any], result: Result, label: Hashable, search: Engine | None) -> Result:
    """Say how many partitions were explained, and how far the ``search`` of the hardest one got, if it has started."""
    total = len(result.partitions)
    done = sum(part.verdict is Verdict.VALID for part in result.partitions)
    clauses = [f"{done} of {total} partitions were explained"] if total > 1 else []
    if search is not None:
        at = search.offending
        next_operation = f" (next: operation {at.index} of process {at.process})" if at is not None else ""
        clauses.append(search_progress(search) + partition_suffix(model, label) + next_operation)
    elif done < total:
        clauses.append("the search had not started")
    return with_progress(result, *clauses)


def search_progress(search: Engine) -> str:
    return f"explained up to return {search.explained} of {search.events}"


def failed_replay(model: Model[Any], label: Hashable, fault: str) -> str:
    return (
        f"the order found for {model.describe_partition(label)} failed its replay "
        f"({fault}): the model's step is not a pure function of its arguments, or the checker is wrong"
    )


def unread_field(warning: str) -> str:
    return f"Also, {warning}"


def partition_progress(verdicts: Sequence[Verdict]) -> str:
    return f"{verdicts.count(Verdict.VALID):,} of {len(verdicts):,} partitions"


def partition_suffix(model: Model[Any], label: Any) -> str:
    """Return " in <partition>" for use in a sentence, or "" for an unpartitioned history."""
    return "" if label == WHOLE else f" in {model.describe_partition(label)}"


def describe_check(result: Result) -> str:
    """Return a phrase such as "3 operations, model register"."""
    return f"{result.operations} operation{'' if result.operations == 1 else 's'}, model {result.model}"


def reason_lines(result: Result) -> list[str]:
    """Return a result's reason and progress as lines of text, without the cause that the progress repeats."""
    if result.evidence:
        return [result.reason, *(f"  {call.input}" for call in result.evidence)]
    if (stop := result.stop) and result.progress == stop.progress:
        return stop.after(result.reason)
    return [result.reason, *filter(None, [result.progress])]
