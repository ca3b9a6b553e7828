"""The reason why a partition is invalid: a few operations, and a sentence.

Theory of operation
-------------------
There are two kinds of reasons, and the first one that is found with at most ``DRAWN_MOST`` operations is given:

1. *A contradiction by itself*: operations that cannot all be true, whatever else happened. The model's fast check knows
   one, or ``search.core`` finds it.
2. *The state before*: every order that explains the earlier replies leads to a state, or to one of a few, in which the
   next reply is impossible (``search.before``). The operations are that one and the calls that made the state. They
   contradict each other only together with everything that others were told.

The second kind is what is left of a lock that two clients hold: any release by others would excuse it. Where the
states before are too hard to find, the model's monitor may give the reason (``monitors``).

The order that explains all earlier replies is part of every result, so that it can be stepped through, if it was found.

The work is bounded by that of the check: see ``_spend``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from linearizability.descriptions import shortened
from linearizability.fast_check import Contradiction
from linearizability.history import Operation, Outcome, by_call
from linearizability.inheritance import fast_check_of
from linearizability.limits import Exhausted, Limits
from linearizability.model import WHOLE, Model
from linearizability.search.interning import UnhashableState
from linearizability.search.minimal_core import Core, irreducible_core, is_contradiction, quick_core
from linearizability.search.state_before_violation import Before, located, state_before

DRAWN_MOST = 4
"""The most operations of a reason: nobody takes in more at once."""

FOLLOWED_MOST = 5_000
"""Where a fast check gave the reason, only histories as short as this are followed for an order and its states: that
takes longer than many a fast check."""

SHRUNK_MOST = 300
"""Where a monitor has a reason, a contradiction by itself is looked for only in histories as short as this."""

NAMED_MOST = 8
"""The most operations that a sentence names, if a model with an open-world variant has a longer contradiction."""

STATES_NAMED = 3
"""The most states that a sentence names."""

UNDER_WAY_NAMED = 3
"""The most calls under way that a sentence names."""

LEAST_SPENT = 600
"""Configurations and operations that may be spent on a contradiction by itself, however quick the check was: a few
milliseconds."""

LEAST_SPENT_ON_READS = 3_000
"""The same if a read contradicts a state that a few calls make by themselves, as in a register: then there nearly
always is a short one."""

TRIALS = 20
"""The trials that it takes to find a short contradiction among all operations. If they are too expensive, only the
calls behind the state are tried."""

LOCATING = 10
"""If nothing else tells where the violation is, finding the offending return may cost this many checks."""

LEAST_VISITED = 200
"""Configurations that may be visited to find the state before, however short the history is."""


class Finding(NamedTuple):
    """The verdict in words, and the details of a violation; see ``Result``."""

    words: str
    core: tuple[Operation, ...] = ()
    core_is_minimal: bool = False
    anomaly: str | None = None
    clock_error: int | None = None
    before: Before | None = None
    core_is_of_state: bool = False


@dataclass(frozen=True, slots=True)
class Violation:
    """What the check knows of an invalid partition.

    ``operations``    all of it, in the order of the calls.
    ``where``         the partition, as the end of a sentence; empty if there is only one.
    ``offending``     an operation up to whose return it is invalid, if that is known.
    ``contradiction`` that of the fast check, if it gave one.
    ``configurations`` the number that the search visited; 0 after a fast check.
    ``is_whole``      whether a fast check of the whole history decided, so that the model cannot be asked about less;
                      or a monitor, after the search has proved too hard.
    ``monitored``     asks the model's monitor. May raise ``Exhausted``.
    """

    operations: Sequence[Operation]
    where: str
    offending: Operation | None
    contradiction: Contradiction | None
    configurations: int
    is_whole: bool
    monitored: Callable[[], Contradiction | None] = lambda: None


def explained(model: Model[Any], bad: Violation, limits: Limits, *, explain: bool) -> Finding:
    """The explanation of an invalid partition. An error in the explanation must not hide the violation."""
    known = bad.contradiction
    if known is not None and not explain:
        return Finding(known.words, anomaly=known.anomaly, clock_error=known.clock_error)
    general = f"no order of the operations explains all replies{bad.where}"
    if bad.offending is not None:
        general = _told(model, bad.offending, bad.where)
    if not explain:
        return Finding(general)
    try:
        return _explained(model, bad, general, limits)
    except UnhashableState:
        raise
    except Exception as error:
        if known is not None:
            return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error)
        return Finding(f"{general} (looking for the reason failed: {type(error).__name__}: {error})")


def _explained(model: Model[Any], bad: Violation, general: str, limits: Limits) -> Finding:
    known, spend = bad.contradiction, _spend(bad)
    before: Before | None = None
    found: Core | None = None
    is_enough = known is not None and (len(known.operations) <= DRAWN_MOST or known.anomaly is not None or bad.is_whole)
    with suppress(Exhausted):
        if not bad.is_whole and not (is_enough and len(bad.operations) > FOLLOWED_MOST):
            offending = bad.offending or (_last_of(known) if is_enough else None)
            before = state_before(
                model, fast_check_of(model), bad.operations, offending, limits, spend, briefly=is_enough
            )
        if not is_enough:
            seen = bad.monitored() if before is None else None
            if seen is None or len(bad.operations) <= SHRUNK_MOST:
                found = _core(model, bad, before, limits)
            if seen is not None and found is None:
                return Finding(placed(seen.words, bad.where), seen.operations, seen.is_minimal, seen.anomaly)
            if found is None and before is None and known is None and bad.offending is None:
                bad = replace(bad, offending=located(model, bad.operations, limits, LOCATING * spend))
                if bad.offending is not None:
                    general = _told(model, bad.offending, bad.where)
                    before = state_before(model, fast_check_of(model), bad.operations, bad.offending, limits, spend)
    if known is not None and is_enough:
        return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error, before)
    if found is not None:
        words = model.explain(found.operations) or _in_words(model, found, bad.where)
        return Finding(words, found.operations, found.is_minimal, model.classify(found.operations), before=before)
    if before is None and known is not None:
        return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error)
    if before is None:
        last = bad.offending or _last_return(bad.operations)
        past = tuple(op for op in bad.operations if op.call <= (last.ret or 0))
        return Finding(general, past if len(past) <= DRAWN_MOST else (last,) if last is bad.offending else ())
    return of_state(model, before, bad)


def of_state(model: Model[Any], before: Before, bad: Violation) -> Finding:
    """The reason that the state before gives."""
    core = tuple(sorted((*before.behind, before.offending), key=by_call))
    words = model.explain(core) or _story(model, before, bad)
    return Finding(words, core, True, model.classify(core), before=before, core_is_of_state=True)


def _core(model: Model[Any], bad: Violation, before: Before | None, limits: Limits) -> Core | None:
    """A few operations that cannot all be true whatever else happened, if they are found quickly."""
    operations = bad.operations
    offending = before.offending if before is not None else bad.offending or _last_return(operations)
    if model.explanation_model() is not None:
        return irreducible_core(model, operations, offending, limits)
    if before is None:
        found = quick_core(model, operations, offending, False, limits, 2 * TRIALS * len(operations))
        return found if found is not None and len(found.operations) <= DRAWN_MOST else None
    is_read = model.only_reads(offending.input, offending.output)
    least = LEAST_SPENT_ON_READS if is_read and before.is_short else LEAST_SPENT
    if len(operations) * TRIALS <= least:
        found = quick_core(model, operations, offending, True, limits, least, before)
        return found if found is not None and found.is_minimal and len(found.operations) <= DRAWN_MOST else None
    if before.since is None:
        return None
    # The reply was possible before ``since``, and all returns before it are explained: neither suffices alone.
    for guess in {op.index: op for op in (*before.behind[-1:], before.since)}.values():
        if is_contradiction(model, operations, (guess, offending), limits, None if is_read else bad.configurations):
            return Core(tuple(sorted((guess, offending), key=by_call)), True, False)
    return None


def _spend(bad: Violation) -> int:
    """The configurations that a part of the explanation may visit: about as many as the check did."""
    return bad.configurations + len(bad.operations) + LEAST_VISITED


def _last_return(operations: Sequence[Operation]) -> Operation:
    """The last return: the general explanation starts there if a fast check names no offending operation."""
    return max((op for op in operations if op.ret is not None), key=lambda op: (op.ret or 0, op.index))


def _last_of(known: Contradiction | None) -> Operation | None:
    """The operation of a contradiction that returned last, if all of them did."""
    if known is None or not known.operations or any(op.outcome is not Outcome.OK for op in known.operations):
        return None
    return _last_return(known.operations)


def place(model: Model[Any], label: Any) -> str:
    """The partition, as the end of a sentence; empty if there is only one."""
    return "" if label == WHOLE else f" in {model.describe_partition(label)}"


def placed(words: str, where: str) -> str:
    """The sentence of a monitor, which does not know its partition."""
    return f"{where.strip()}: {words}" if where else words


def _named(model: Model[Any], op: Operation) -> str:
    return f"operation {op.index} of process {op.process}: {shortened(model.describe_operation(op))}"


def _told(model: Model[Any], op: Operation, where: str) -> str:
    return (
        f"no order of the operations explains what operation {op.index} of process {op.process} was told{where}: "
        f"{shortened(model.describe_operation(op))}"
    )


def _in_words(model: Model[Any], core: Core, where: str) -> str:
    """A general sentence about a core, for models without an ``explain`` of their own."""
    said = "; ".join(_named(model, op) for op in core.operations[:NAMED_MOST])
    said += "; ..." if len(core.operations) > NAMED_MOST else ""
    rest = "whatever else happened" if core.is_open_world else "whether or not the others took effect"
    if len(core.operations) == 1:
        return f"this cannot be true{where}, {rest}: {said}"
    return f"these {len(core.operations)} operations cannot all be true{where}, {rest}: {said}"


def _story(model: Model[Any], before: Before, bad: Violation) -> str:
    """The state before a reply, the calls behind it, and those that were under way."""
    words = [_told(model, before.offending, bad.where)]
    if len(before.states) > 1:
        named = "; ".join(described(model, state) for state in before.states[:STATES_NAMED])
        more = f"; and {len(before.states) - STATES_NAMED} more" if len(before.states) > STATES_NAMED else ""
        words.append(f"Every order that explains the replies before it leads to one of these states: {named}{more}")
    elif before.states:
        words.append(
            f"Every order that explains the replies before it leads to this state: {described(model, before.states[0])}"
        )
    else:
        words.append(
            f"An order that explains the replies before it leads to this state: {described(model, before.reached)}; "
            "and no other order allows this reply"
        )
    if before.behind:
        words.append("It comes from " + "; ".join(_named(model, op) for op in before.behind))
    under_way = _under_way(model, before, bad.operations)
    if under_way:
        numbers = ", ".join(str(op.index) for op in under_way[:UNDER_WAY_NAMED])
        more = f" and {len(under_way) - UNDER_WAY_NAMED} more" if len(under_way) > UNDER_WAY_NAMED else ""
        words.append(f"Under way by then, and no help: operation{'s' * (len(under_way) > 1)} {numbers}{more}")
    return ". ".join(words)


def _under_way(model: Model[Any], before: Before, operations: Sequence[Operation]) -> list[Operation]:
    """The updates that had been called when the offending reply came, and had not returned."""
    end = before.offending.ret or 0
    told = {before.offending.index, *(op.index for op in before.behind)}
    return [
        op
        for op in operations
        if op.call <= end and op.index not in told
        if op.outcome is Outcome.PENDING or (op.ret is not None and op.ret > end)  # not those given up long ago
        if not model.only_reads(op.input, op.output)
    ]


def described(model: Model[Any], state: Any) -> str:
    """A state in words, on one line and shortened."""
    return shortened(model.describe_state(state))
