"""Explains why a partition is invalid, with a few operations and a sentence.

There are two kinds of explanation. The first that needs at most ``DRAWN_MOST`` operations is used:

- A *core*: operations that contradict each other whatever else happened. It comes from the model's fast check or from
  ``search.minimal_core``.
- The *state before*: every order that explains the earlier replies leads to states in which the next reply is
  impossible (``search.state_before_violation``). The operations are that reply and the calls that produced the state.
  They contradict each other only given all other replies, like two holders of a lock, which any release would excuse.

If the states are too hard to find, the model's monitor may supply the reason. The work is bounded by that of the check
(``_budget``).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction
from linearizability.history import Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.model import WHOLE, Model
from linearizability.model_wrappers import fast_check_of
from linearizability.search.minimal_core import Core, irreducible_core, is_contradiction, quick_core
from linearizability.search.state_before_violation import StateBefore, locate_violation, state_before
from linearizability.search.steps import UnhashableState
from linearizability.values import shorten

DRAWN_MOST = 4
"""The most operations in an explanation; more are hard to read."""

MAX_TRACED_OPERATIONS = 5_000
"""If a fast check gave the reason, longer histories get no order and states: finding them is slower than the check."""

MAX_SHRUNK_OPERATIONS = 300
"""If a monitor gave a reason, longer histories are not searched for a core."""

MAX_NAMED_OPERATIONS = 8
"""Limits on the operations, states and concurrent calls that one sentence lists."""

MAX_NAMED_STATES = 3

MAX_NAMED_CONCURRENT = 3

MIN_CORE_BUDGET = 600
"""Configurations and operations available for finding a core, however fast the check was: a few milliseconds."""

MIN_READ_CORE_BUDGET = 3_000
"""The budget if a read contradicts a state that a few calls produced, where a small core nearly always exists."""

TRIALS = 20
"""The trials needed to find a small core among all operations. If they cost too much, only the calls that produced the
state are tried."""

MAX_LOCATING_CHECKS = 10
"""The budget for finding the offending return when nothing else locates it, in multiples of the check."""

MIN_STATE_BUDGET = 200
"""Configurations available for finding the state before, however short the history is."""


class Finding(NamedTuple):
    """The reason for a verdict, and the details of a violation; see ``Result``."""

    words: str
    core: tuple[Operation, ...] = ()
    core_is_minimal: bool = False
    anomaly: str | None = None
    clock_error: int | None = None
    before: StateBefore | None = None
    core_is_of_state: bool = False


@dataclass(frozen=True, slots=True)
class Violation:
    """What the check knows about an invalid partition.

    ``operations`` are all of its operations in call order, and ``where`` is its ``partition_suffix``. ``offending``, if
    known, is an operation by whose return it is invalid. ``contradiction`` comes from the fast check, if any.
    ``configurations`` is the number that the search visited. ``is_whole`` means that subsets cannot be checked, because
    ``fast_whole`` or a monitor decided. ``monitored`` runs the model's monitor, and may raise ``Exhausted``.
    """

    operations: Sequence[Operation]
    where: str
    offending: Operation | None
    contradiction: Contradiction | None
    configurations: int
    is_whole: bool
    monitored: Callable[[], Contradiction | None] = lambda: None


def explain_violation(model: Model[Any], bad: Violation, limits: Limits, *, explain: bool) -> Finding:
    """Explain an invalid partition. An error during the explanation does not hide the violation."""
    known = bad.contradiction
    if known is not None and not explain:
        return Finding(known.words, anomaly=known.anomaly, clock_error=known.clock_error)
    general = f"no order of the operations explains all replies{bad.where}"
    if bad.offending is not None:
        general = _unexplained_reply(model, bad.offending, bad.where)
    if not explain:
        return Finding(general)
    try:
        return _explain(model, bad, general, limits)
    except UnhashableState:
        raise
    except Exception as error:
        if known is not None:
            return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error)
        return Finding(f"{general} (looking for the reason failed: {type(error).__name__}: {error})")


def _explain(model: Model[Any], bad: Violation, general: str, limits: Limits) -> Finding:
    known, spend = bad.contradiction, _budget(bad)
    before: StateBefore | None = None
    found: Core | None = None
    is_enough = known is not None and (len(known.operations) <= DRAWN_MOST or known.anomaly is not None or bad.is_whole)
    with suppress(Exhausted):
        if not bad.is_whole and not (is_enough and len(bad.operations) > MAX_TRACED_OPERATIONS):
            offending = bad.offending or (_last_return_of(known) if is_enough else None)
            before = state_before(
                model, fast_check_of(model), bad.operations, offending, limits, spend, briefly=is_enough
            )
        if not is_enough:
            seen = bad.monitored() if before is None else None
            if seen is None or len(bad.operations) <= MAX_SHRUNK_OPERATIONS:
                found = _find_core(model, bad, before, limits)
            if seen is not None and found is None:
                return Finding(prefix_partition(seen.words, bad.where), seen.operations, seen.is_minimal, seen.anomaly)
            if found is None and before is None and known is None and bad.offending is None:
                bad = replace(
                    bad, offending=locate_violation(model, bad.operations, limits, MAX_LOCATING_CHECKS * spend)
                )
                if bad.offending is not None:
                    general = _unexplained_reply(model, bad.offending, bad.where)
                    before = state_before(model, fast_check_of(model), bad.operations, bad.offending, limits, spend)
    if known is not None and is_enough:
        return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error, before)
    if found is not None:
        text = model.explain(found.operations) or _describe_core(model, found, bad.where)
        return Finding(text, found.operations, found.is_minimal, model.classify(found.operations), before=before)
    if before is None and known is not None:
        return Finding(known.words, known.operations, known.is_minimal, known.anomaly, known.clock_error)
    if before is None:
        last = bad.offending or _last_return(bad.operations)
        past = tuple(op for op in bad.operations if op.call <= (last.ret or 0))
        return Finding(general, past if len(past) <= DRAWN_MOST else (last,) if last is bad.offending else ())
    return explain_by_state(model, before, bad)


def explain_by_state(model: Model[Any], before: StateBefore, bad: Violation) -> Finding:
    """Explain a violation by the state before the offending reply."""
    core = tuple(sorted((*before.behind, before.offending), key=by_call))
    text = model.explain(core) or _describe_state_before(model, before, bad)
    return Finding(text, core, True, model.classify(core), before=before, core_is_of_state=True)


def _find_core(model: Model[Any], bad: Violation, before: StateBefore | None, limits: Limits) -> Core | None:
    """Return a few operations that contradict each other whatever else happened, if they are found quickly."""
    operations = bad.operations
    offending = before.offending if before is not None else bad.offending or _last_return(operations)
    if model.explanation_model() is not None:
        return irreducible_core(model, operations, offending, limits)
    if before is None:
        found = quick_core(model, operations, offending, False, limits, 2 * TRIALS * len(operations))
        return found if found is not None and len(found.operations) <= DRAWN_MOST else None
    is_read = model.only_reads(offending.input, offending.output)
    least = MIN_READ_CORE_BUDGET if is_read and before.is_short else MIN_CORE_BUDGET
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


def _budget(bad: Violation) -> int:
    """Return the configurations that one explanation step may visit: about as many as the check did."""
    return bad.configurations + len(bad.operations) + MIN_STATE_BUDGET


def _last_return(operations: Sequence[Operation]) -> Operation:
    """Return the operation that returned last."""
    return max((op for op in operations if op.ret is not None), key=lambda op: (op.ret or 0, op.index))


def _last_return_of(known: Contradiction | None) -> Operation | None:
    """Return the operation of a contradiction that returned last, or None unless all of them are ok."""
    if known is None or not known.operations or any(op.outcome is not Outcome.OK for op in known.operations):
        return None
    return _last_return(known.operations)


def partition_suffix(model: Model[Any], label: Any) -> str:
    """Return " in <partition>" for use in a sentence, or "" for an unpartitioned history."""
    return "" if label == WHOLE else f" in {model.describe_partition(label)}"


def prefix_partition(text: str, where: str) -> str:
    """Prepend a ``partition_suffix`` to the reason from a monitor, which does not know its partition."""
    return f"{where.strip()}: {text}" if where else text


def _name_operation(model: Model[Any], op: Operation) -> str:
    return f"operation {op.index} of process {op.process}: {shorten(model.describe_operation(op))}"


def _unexplained_reply(model: Model[Any], op: Operation, where: str) -> str:
    return (
        f"no order of the operations explains the reply to operation {op.index} of process {op.process}{where}: "
        f"{shorten(model.describe_operation(op))}"
    )


def _describe_core(model: Model[Any], core: Core, where: str) -> str:
    """Describe a core, for models that do not implement ``explain``."""
    reported = "; ".join(_name_operation(model, op) for op in core.operations[:MAX_NAMED_OPERATIONS])
    reported += "; ..." if len(core.operations) > MAX_NAMED_OPERATIONS else ""
    rest = "whatever else happened" if core.is_open_world else "whether or not the others took effect"
    if len(core.operations) == 1:
        return f"this cannot be true{where}, {rest}: {reported}"
    return f"these {len(core.operations)} operations cannot all be true{where}, {rest}: {reported}"


def _describe_state_before(model: Model[Any], before: StateBefore, bad: Violation) -> str:
    """Describe the state before a reply, the calls that produced it, and the concurrent updates."""
    text = [_unexplained_reply(model, before.offending, bad.where)]
    if len(before.states) > 1:
        named = "; ".join(format_state(model, state) for state in before.states[:MAX_NAMED_STATES])
        more = f"; and {len(before.states) - MAX_NAMED_STATES} more" if len(before.states) > MAX_NAMED_STATES else ""
        text.append(f"Every order that explains the replies before it leads to one of these states: {named}{more}")
    elif before.states:
        only = format_state(model, before.states[0])
        text.append(f"Every order that explains the replies before it leads to this state: {only}")
    else:
        text.append(
            f"An order that explains the replies before it leads to this state: {format_state(model, before.reached)}; "
            "and no other order allows this reply"
        )
    if before.behind:
        text.append("It comes from " + "; ".join(_name_operation(model, op) for op in before.behind))
    under_way = _concurrent_updates(model, before, bad.operations)
    if under_way:
        numbers = ", ".join(str(op.index) for op in under_way[:MAX_NAMED_CONCURRENT])
        more = f" and {len(under_way) - MAX_NAMED_CONCURRENT} more" if len(under_way) > MAX_NAMED_CONCURRENT else ""
        text.append(
            f"In progress at that time, but cannot explain it: operation{'s' * (len(under_way) > 1)} {numbers}{more}"
        )
    return ". ".join(text)


def _concurrent_updates(model: Model[Any], before: StateBefore, operations: Sequence[Operation]) -> list[Operation]:
    """Return the updates that were in progress when the offending reply arrived."""
    end = before.offending.ret or 0
    reported = {before.offending.index, *(op.index for op in before.behind)}
    return [
        op
        for op in operations
        if op.call <= end and op.index not in reported
        if op.outcome is Outcome.PENDING or (op.ret is not None and op.ret > end)  # not those of unknown outcome
        if not model.only_reads(op.input, op.output)
    ]


def format_state(model: Model[Any], state: Any) -> str:
    """Describe a state on one line, shortened if necessary."""
    return shorten(model.describe_state(state))
