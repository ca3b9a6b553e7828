"""Explains why a partition is invalid, with a few operations and a sentence.

There are two kinds of explanation. The first that needs at most ``MAX_CORE_SIZE`` operations is used:

- A *core*: operations that contradict each other whatever else happened. It comes from the model's fast check or
  from ``minimal_core``.
- The *state before*: every order that explains the earlier replies leads to states in which the next reply is
  impossible (``state_before_violation``). The operations are that reply and the calls that led to the state.
  They contradict each other only given all other replies, like two holders of a lock, which any release would excuse.

If the states are too hard to find, the model's monitor may supply the reason. The work is bounded by that of the check.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from linearizability.explanation.minimal_core import Core, irreducible_core, is_contradiction, quick_core, until
from linearizability.explanation.overwrites import recent_past
from linearizability.explanation.state_before_violation import StateBefore, locate_violation, state_before
from linearizability.fast_check import Contradiction
from linearizability.history import Operation, Outcome, by_call
from linearizability.limits import Exhausted, Limits
from linearizability.message import Message, Text, prefixed, sentences, suffixed
from linearizability.model import Model
from linearizability.model_wrappers import HashableState, fast_check_of
from linearizability.search.step_cache import UnhashableState
from linearizability.subclass_overrides import built_in_name
from linearizability.values import (
    elided_difference,
    in_display_order,
    literal,
    reference,
    shorten,
    string_difference,
    whole_literal,
)
from linearizability.verdict import AnomalyExample, Basis, Dependency, PartitionResult, Result, Verdict

MAX_CORE_SIZE = 4
"""The most operations in an explanation; more are hard to read."""

MAX_OPERATIONS_FOR_STATES = 5_000
"""If a fast check gave the reason, longer histories get no order and states: finding them is slower than the check."""

MAX_OPERATIONS_FOR_CORE = 300
"""If a monitor gave a reason, longer histories are not searched for a core."""

# Limits on the operations, states and concurrent calls that one sentence lists.
MAX_NAMED_OPERATIONS = 8
MAX_NAMED_STATES = 3
MAX_NAMED_CONCURRENT = 3

MIN_CORE_BUDGET = 600
"""Configurations and operations available for finding a core, however fast the check was: a few milliseconds."""

MIN_READ_CORE_BUDGET = 3_000
"""The budget if a read contradicts a state that a few calls produced, where a small core nearly always exists."""

CORE_TRIALS = 20
"""The trials needed to find a small core among all operations. If they cost too much, only the calls that produced the
state are tried."""

MAX_LOCATING_CHECKS = 10
"""The budget for finding the offending return when nothing else locates it, in multiples of the check."""

MIN_STATE_BUDGET = 200
"""Configurations available for finding the state before, however short the history is."""

RECENT_STATE_BUDGET = 5_000
"""Configurations available for finding it from the recent past of a long register."""

NO_ORDER = "no order of the operations explains all replies"


class Finding(NamedTuple):
    """The reason for a violation, and its details. All but ``before`` and ``unexplained`` are fields of ``Result``."""

    reason: Text
    core: tuple[Operation, ...] = ()
    core_is_minimal: bool = False
    anomaly: str | None = None
    clock_error: int | None = None
    before: StateBefore | None = None
    core_is_of_state: bool = False
    invalid_partition: tuple[Operation, ...] = ()
    cycle: tuple[Dependency, ...] = ()
    examples: tuple[AnomalyExample, ...] = ()
    basis: Basis = Basis.REPLIES
    names_partition: bool = False
    unexplained: Operation | None = None  # if there is no core, the reply that the reason names

    @classmethod
    def of(cls, found: Contradiction, before: StateBefore | None = None) -> Finding:
        """Return the finding for a contradiction that a fast check or a monitor found."""
        finding = cls(found.words, found.operations, found.is_minimal, found.anomaly, found.clock_error, before)
        finding = finding._replace(basis=found.basis)
        if found.example is None:
            return finding
        return finding._replace(cycle=found.example.cycle, examples=(found.example,))

    def within(self, where: str) -> Finding:
        """Begin the reason with the partition in which the violation occurred, given its ``partition_suffix``."""
        return (
            self._replace(reason=prefixed(f"{where.strip()}: ", self.reason), names_partition=True) if where else self
        )

    def result(self, model: str, operations: int, seconds: float, parts: tuple[PartitionResult, ...]) -> Result:
        """Return the invalid result of a check with this finding."""
        details = self._asdict()
        del details["reason"], details["unexplained"]
        if (before := details.pop("before")) is not None:
            details["explained_order"] = before.order
            details["states"] = tuple(state.value if type(state) is HashableState else state for state in before.states)
            blamed = {op.index for op in self.core}
            if before.source is not None and before.offending.index in blamed and before.source.index not in blamed:
                details["sources"] = (before.source,)
        return Result(Verdict.INVALID, model, operations, seconds, parts, **details).with_reason(self.reason)


class Violation(NamedTuple):
    """What the check knows about an invalid partition.

    ``operations`` are all of its operations in call order, and ``where`` is its ``partition_suffix``. ``offending``, if
    known, is an operation by whose return it is invalid. ``contradiction`` comes from the fast check, if any.
    ``configurations`` is the number that the search visited. ``is_indivisible`` means that subsets cannot be checked,
    because ``fast_whole`` or a monitor decided. ``run_monitor`` runs the model's monitor, and may raise ``Exhausted``.
    """

    operations: Sequence[Operation]
    where: str
    offending: Operation | None
    contradiction: Contradiction | None
    configurations: int
    is_indivisible: bool
    run_monitor: Callable[[], Contradiction | None] = lambda: None
    is_from_monitor: bool = False

    def finding(self, known: Contradiction, before: StateBefore | None = None) -> Finding:
        """Return the finding for its ``contradiction``. A monitor does not know its partition."""
        return Finding.of(known, before).within(self.where if self.is_from_monitor else "")


def explain_violation(model: Model[Any], violation: Violation, limits: Limits, *, explain: bool) -> Finding:
    """Explain an invalid partition. An error during the explanation does not hide the violation."""
    known = violation.contradiction
    if known is not None and not explain:
        return violation.finding(known)._replace(core=(), core_is_minimal=False, cycle=(), examples=())
    if not explain:
        return _finding_of_reply(model, violation.offending, violation.where)
    try:
        return _explain(model, violation, limits)
    except UnhashableState:
        raise
    except Exception as error:
        if known is not None:
            return violation.finding(known)
        fallback = _finding_of_reply(model, violation.offending, violation.where)
        failure = f" (the explanation failed: {type(error).__name__}: {error})"
        return fallback._replace(reason=suffixed(fallback.reason, failure), unexplained=violation.offending)


def _explain(model: Model[Any], violation: Violation, limits: Limits) -> Finding:
    """Return the best explanation within the limits: a few contradicting operations, or else the state before the
    first impossible reply, or else that reply alone."""
    known = violation.contradiction
    operations = violation.operations
    offending = violation.offending
    budget = violation.configurations + len(operations) + MIN_STATE_BUDGET  # for each step: about what the check took
    if known is not None and _is_sufficient(known, violation):
        return violation.finding(known, _brief_state_before(model, violation, limits, budget))

    before: StateBefore | None = None
    core: Core | None = None
    with suppress(Exhausted):  # the verdict stands; explain it with what was found so far
        if recent := _recent_state_before(model, violation, limits):
            return explain_by_state(model, recent, violation)
        if not violation.is_indivisible:
            before = state_before(model, fast_check_of(model), operations, offending, limits, budget)

        from_monitor = violation.run_monitor() if before is None else None
        if from_monitor is None or len(operations) <= MAX_OPERATIONS_FOR_CORE:
            core = _find_core(model, violation, before, limits)
        if from_monitor is not None and core is None:
            finding = Finding(
                from_monitor.words, from_monitor.operations, from_monitor.is_minimal, from_monitor.anomaly
            )
            return finding.within(violation.where)

        if core is None and before is None and known is None and offending is None:
            offending = locate_violation(model, operations, limits, MAX_LOCATING_CHECKS * budget)
            if offending is not None:
                before = state_before(model, fast_check_of(model), operations, offending, limits, budget)

    if core is not None:
        own = model.explain(core.operations)
        text = own or _describe_core(model, core, violation.where)
        finding = Finding(text, core.operations, core.is_minimal, model.classify(core.operations), before=before)
        return finding._replace(names_partition=bool(violation.where) and not own)
    if before is not None:
        return explain_by_state(model, before, violation)
    if known is not None:
        return violation.finding(known)
    return _explain_by_reply(model, violation, offending)


def _is_sufficient(known: Contradiction, violation: Violation) -> bool:
    """Return whether a fast check's contradiction can be reported without searching for a smaller one."""
    return len(known.operations) <= MAX_CORE_SIZE or known.anomaly is not None or violation.is_indivisible


def _brief_state_before(model: Model[Any], violation: Violation, limits: Limits, budget: int) -> StateBefore | None:
    """Return the state before a contradiction that is already known, if it is cheap to find."""
    if violation.is_indivisible or len(violation.operations) > MAX_OPERATIONS_FOR_STATES:
        return None

    last = violation.offending or _last_return_of(violation.contradiction)
    try:
        return state_before(model, fast_check_of(model), violation.operations, last, limits, budget, is_brief=True)
    except Exhausted:
        return None


def _recent_state_before(model: Model[Any], violation: Violation, limits: Limits) -> StateBefore | None:
    """Return the state before the reply at which the search of a long register ended, if its recent past shows it."""
    offending = violation.offending
    if offending is None or not violation.configurations or len(violation.operations) <= MAX_OPERATIONS_FOR_STATES:
        return None
    past = until(violation.operations, offending)
    recent = recent_past(model, past, offending)
    if recent is past:
        return None

    before = state_before(model, fast_check_of(model), recent, offending, limits, RECENT_STATE_BUDGET)
    if before is None or before.offending in before.order:  # only older replies rule it out
        return None
    named = {op.index for op in (*before.causes, *before.producers)}
    recorded = {op.index: op for op in violation.operations if op.index in named}
    causes = tuple(recorded[op.index] for op in before.causes)
    producers = tuple(recorded[op.index] for op in before.producers)
    return before._replace(order=(), causes=causes, producers=producers, source=None)


def _explain_by_reply(model: Model[Any], violation: Violation, offending: Operation | None) -> Finding:
    """Report the impossible reply, with all calls before it if they are few."""
    operations = violation.operations
    last = offending or _last_return(operations)
    past = tuple(op for op in operations if op.call <= (last.ret or 0))
    if len(past) > MAX_CORE_SIZE:
        past = () if offending is None else (offending,)
    return _finding_of_reply(model, offending, violation.where)._replace(core=past)


def _finding_of_reply(model: Model[Any], op: Operation | None, where: str) -> Finding:
    return Finding(_unexplained_reply(model, op, where), names_partition=bool(where))


def explain_by_state(model: Model[Any], before: StateBefore, violation: Violation) -> Finding:
    """Explain a violation by the states that the object could have had before the first impossible reply."""
    core = tuple(sorted((*before.causes, before.offending), key=by_call))
    own = model.explain(core)
    text = own or _describe_state_before(model, before, violation)
    finding = Finding(text, core, len(core) == 1, model.classify(core), before=before, core_is_of_state=True)
    return finding._replace(names_partition=bool(violation.where) and not own)


def _find_core(model: Model[Any], violation: Violation, before: StateBefore | None, limits: Limits) -> Core | None:
    """Return a few operations that contradict each other whatever else happened, if they are found quickly."""
    operations = violation.operations
    offending = before.offending if before is not None else violation.offending or _last_return(operations)
    if model.explanation_model() is not None:
        return irreducible_core(model, operations, offending, limits)

    if before is None:
        budget = 2 * CORE_TRIALS * len(operations)
        core = quick_core(model, operations, offending, is_first=False, limits=limits, budget=budget)
        return core if core is not None and len(core.operations) <= MAX_CORE_SIZE else None

    is_read = model.only_reads(offending.input, offending.output)
    min_budget = MIN_READ_CORE_BUDGET if is_read and before.is_short else MIN_CORE_BUDGET
    if len(operations) * CORE_TRIALS <= min_budget:
        core = quick_core(model, operations, offending, is_first=True, limits=limits, budget=min_budget, before=before)
        return core if core is not None and core.is_minimal and len(core.operations) <= MAX_CORE_SIZE else None
    return _contradicting_pair(model, operations, before, limits, None if is_read else violation.configurations)


def _contradicting_pair(
    model: Model[Any], operations: Sequence[Operation], before: StateBefore, limits: Limits, budget: int | None
) -> Core | None:
    """Return the impossible reply and one call that contradicts it, if one of the two likeliest calls does."""
    if before.since is None:
        return None

    offending = before.offending
    # The reply was possible before ``since``, and all returns before it are explained: neither suffices alone.
    for guess in {op.index: op for op in (*before.causes[-1:], before.since)}.values():
        if is_contradiction(model, operations, (guess, offending), limits, budget):
            return Core(tuple(sorted((guess, offending), key=by_call)), True, False)
    return None


def _last_return(operations: Sequence[Operation]) -> Operation:
    return max((op for op in operations if op.ret is not None), key=lambda op: (op.ret or 0, op.index))


def _last_return_of(known: Contradiction | None) -> Operation | None:
    """Return the last operation of a contradiction to return, or None unless all have the outcome ok."""
    if known is None or not known.operations or any(op.outcome is not Outcome.OK for op in known.operations):
        return None
    return _last_return(known.operations)


def _name_operation(model: Model[Any], op: Operation) -> str:
    return f"{reference(op, with_process=True)}: {shorten(model.describe_operation(op))}"


def _unexplained_reply(model: Model[Any], op: Operation | None, where: str) -> str:
    if op is None:
        return NO_ORDER + where
    reply = f"the reply to operation {op.index} of process {op.process}{where}"
    return f"no order of the operations explains {reply}: {shorten(model.describe_operation(op))}"


def _describe_core(model: Model[Any], core: Core, where: str) -> str:
    """Return a generic sentence saying that the operations in ``core`` contradict each other."""
    reported = "; ".join(_name_operation(model, op) for op in core.operations[:MAX_NAMED_OPERATIONS])
    reported += "; ..." if len(core.operations) > MAX_NAMED_OPERATIONS else ""
    rest = "whatever else happened" if core.is_open_world else "whether or not the others took effect"
    count = len(core.operations)
    claim = "this cannot be true" if count == 1 else f"these {count} operations cannot all be true"
    return f"{claim}{where}, {rest}: {reported}"


def _describe_state_before(model: Model[Any], before: StateBefore, violation: Violation) -> Message:
    """Describe the state before a reply, the calls that produced it, and the concurrent updates."""
    text = [_unexplained_reply(model, before.offending, violation.where)]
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
    text += hidden_difference(model, before.offending, before.states[:MAX_NAMED_STATES] or [before.reached])
    text += _describe_causes(model, before)
    concurrent = _concurrent_updates(model, before, violation.operations)
    if concurrent:
        numbers = ", ".join(str(op.index) for op in concurrent[:MAX_NAMED_CONCURRENT])
        more = f" and {len(concurrent) - MAX_NAMED_CONCURRENT} more" if len(concurrent) > MAX_NAMED_CONCURRENT else ""
        text.append(
            f"Concurrent updates that cannot explain it: operation{'s' * (len(concurrent) > 1)} {numbers}{more}"
        )
    return sentences(*text)


def _describe_causes(model: Model[Any], before: StateBefore) -> Iterator[str]:
    """Yield a sentence about the calls that produced the state, and one about the other calls in the core."""
    if before.producers:
        state = f"The state {format_state(model, before.reached)}" if len(before.states) > 1 else "The state"
        yield f"{state} was produced by " + "; ".join(_name_operation(model, op) for op in before.producers)

    others = [op for op in before.causes if op not in before.producers]
    named = "; ".join(_name_operation(model, op) for op in others)
    if others == [before.since]:
        yield f"The reply was last possible before {named}"
    elif others:
        yield f"The calls that led to it include {named}"


def _concurrent_updates(model: Model[Any], before: StateBefore, operations: Sequence[Operation]) -> list[Operation]:
    """Return the state-changing operations that were in progress when the first impossible reply arrived."""
    end = before.offending.ret or 0
    reported = {before.offending.index, *(op.index for op in (*before.causes, *before.producers))}
    updates = []
    for op in operations:
        if op.call > end or op.index in reported:
            continue
        # A call of unknown outcome is not in progress: its client gave up.
        is_in_progress = op.outcome is Outcome.PENDING or (op.ret is not None and op.ret > end)
        if is_in_progress and not model.only_reads(op.input, op.output):
            updates.append(op)
    return updates


def format_state(model: Model[Any], state: Any) -> str:
    """Describe a state on one line, shortened if necessary."""
    return shorten(model.describe_state(state))


def _whole_description(model: Model[Any], state: Any) -> str:
    """Describe a state. If the model shows it as a literal, restore the middle that a long one loses."""
    text = model.describe_state(state)
    value = in_display_order(state.value if type(state) is HashableState else state)
    return whole_literal(value) if text == literal(value) else text


def hidden_difference(model: Model[Any], op: Operation, states: Iterable[Any]) -> list[str]:
    """Return a sentence about a difference in the elided middle of a reply and the most similar state, or none.

    Except for ``kv``, only descriptions are compared, so a reply that does not begin like any state gets no sentence.
    """
    if built_in_name(model) == "kv" and isinstance(op.output, str):  # it describes only the end of a string
        quotes = None if op.input[0] == "cas" else string_difference(op.output, states)
    else:
        quotes = elided_difference(whole_literal(op.output), (_whole_description(model, state) for state in states))
    if quotes is None:
        return []
    return [f"At its first difference, the reply has ({quotes[0]}) instead of ({quotes[1]})"]
