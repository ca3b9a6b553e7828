"""Implements the ``Model`` interface of the checker for the chat service.

The input of a partitioned operation is a ``Request`` or ``Existence`` (a step of the specification on one log) or an
``Assertion`` (one member of a contradiction). All partitions start in the same state, which an assertion treats as the
empty open world.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

from harness.chat.oracle import explanation, single_chat_check
from harness.chat.oracle.claims import Membership, window_conflicts
from harness.chat.oracle.commands import QUERIES
from harness.chat.oracle.contradictions import Assertion, Nogood, Occurred, OpenWorldState, Shows, nogoods
from harness.chat.oracle.evidence import ObservedLog, collect_evidence
from harness.chat.oracle.log_partitions import assertion_operations, contradiction_partition, length_claims, partitions
from harness.chat.oracle.non_log_checks import all_side_contradictions, run_side_checks
from harness.chat.oracle.search_step import START, Existence, LogState, Request, step
from harness.chat.oracle.total_order import check_total_order
from harness.chat.replay.run_files import RECORDING_MARK
from linearizability import Model, Operation, Result, Verdict, check
from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import History
from linearizability.log.claims import Claims

State: TypeAlias = LogState | OpenWorldState


class ChatModel(Model[State]):
    """The checker's model of ``spec.chat``."""

    name = "chat"

    def init(self) -> State:
        return START

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        """Return the states that can follow an operation produced by ``partition``; none if it is illegal here."""
        if isinstance(input, Assertion):
            if not isinstance(state, OpenWorldState):  # the first step of a contradiction
                state = OpenWorldState()
            return input.step(state)

        assert isinstance(state, LogState)
        if isinstance(input, Existence):
            return input.step(state)
        assert isinstance(input, Request)
        return step(input, state, output)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """Split a history into one part per log, and an extra part for any replies that contradict each other.

        If a check in ``non_log_checks`` fails, return only its contradiction. Raise ``HistoryError`` for a malformed
        operation.
        """
        violation, remaining = run_side_checks(operations)
        if violation is not None:
            return contradiction_partition(violation)
        return partitions(remaining)

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Return a verdict on the whole history if a shortcut finds one, otherwise None.

        The shortcuts are the checks in ``non_log_checks``, replaying one likely order, and, in a long history, checking
        one chat at a time.
        """
        violation, operations = run_side_checks(operations)
        if violation is not None:
            return _confirmed(assertion_operations(violation))

        result = check_total_order(operations, tick)
        if result is not None or len(operations) < single_chat_check.LONG:
            return result

        violation = single_chat_check.first_contradiction(operations, tick)
        if violation is None:
            return None
        return _confirmed(assertion_operations(violation))

    def check_recording(self, history: History, result: Result, deadline_s: float | None) -> Result:
        """If the history's run also stored its requests and its log, check those too."""
        mark = next((record.value for record in history.observations if record.f == RECORDING_MARK), None)
        if not isinstance(mark, dict):
            return result
        from harness.chat.replay.run_check import check_run  # imported late: loading the API's routes is slow

        return check_run(self, history, mark.get("run"), result, deadline_s)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        _, remaining = run_side_checks(operations)
        return length_claims(remaining)

    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        return _count_violations(operations)

    def observes(self, input: Any, output: Any) -> bool:
        return True  # the reply to an update has its position in a log

    def is_read_only(self, input: Any) -> bool:
        if isinstance(input, tuple):  # not partitioned: reports use this to omit queries
            return input[0] in QUERIES
        if isinstance(input, Request):
            return input.changes_nothing
        return isinstance(input, Existence)

    def describe_operation(self, operation: Operation) -> str:
        return explanation.describe(operation)

    def describe_state(self, state: State) -> str:
        if isinstance(state, OpenWorldState):
            return f"a log of {state.length} entries"
        if not state.spec.chats:
            return f"{state.length} users" if state.length else "nothing"
        chat = state.spec.chats[0]
        return f"chat {chat.chat_id} with {chat.as_of} messages and the members {sorted(chat.members)}"

    def describe_partition(self, label: Hashable) -> str:
        return str(label)

    def explanation_model(self) -> OpenWorld:
        return OpenWorld()

    def explain(self, core: Sequence[Operation]) -> str | None:
        return explanation.reason(core)

    def classify(self, core: Sequence[Operation]) -> str | None:
        return explanation.anomaly(core)


def _confirmed(assertions: Sequence[Operation]) -> FastResult | None:
    """Have the general checker confirm a contradiction. Return an ``invalid`` result if it does, and None otherwise."""
    result = check(OpenWorld(), assertions)
    if result.verdict is not Verdict.INVALID:
        return None
    reason = explanation.reason(result.core) or result.reason
    anomaly = explanation.anomaly(result.core)
    contradiction = Contradiction(result.core, reason, anomaly, result.offending, result.core_is_minimal)
    return FastResult(Verdict.INVALID, single_chat_check.METHOD, contradiction=contradiction)


class OpenWorld(Model[OpenWorldState]):
    """A permissive model for explaining violations: any step is legal, unless its reply contradicts earlier ones."""

    name = "chat, open world"

    def init(self) -> OpenWorldState:
        return OpenWorldState()

    def step(self, state: OpenWorldState, input: Any, output: Any) -> Iterable[OpenWorldState]:
        if isinstance(input, Assertion):
            return input.step(state)
        return (state,)

    def is_read_only(self, input: Any) -> bool:
        return not isinstance(input, Assertion)

    def describe_operation(self, operation: Operation) -> str:
        return explanation.describe(operation)


def _count_violations(operations: Sequence[Operation]) -> Counter[str]:
    """Return a lower bound on the number of violations of each anomaly class.

    One violation can cause several conflicts: a message stored three times makes three conflicting pairs. So each
    conflict is blamed on a user's membership, a log position or an operation, and the distinct culprits are counted.
    Culprits of different kinds may stem from one violation, so only the most frequent kind counts.

    Violations across chats and those that only the search finds are not counted.
    """
    violations, remaining = all_side_contradictions(operations)
    culprits = [_culprit(0, violation.nogood) for violation in violations if violation.nogood is not None]

    evidence = collect_evidence(remaining)
    order_anomalies: dict[int, str] = {}  # by operation, because a chat list can be stale in several logs
    for log, observed in evidence.logs.items():
        replaced = _replaced_positions(observed)
        for nogood in nogoods(observed, evidence.scopes):
            if not _is_consequence(nogood, observed, replaced):
                culprits.append(_culprit(log, nogood))

        undisputed = [claimed for claimed in observed.claimed if claimed.claim.least not in replaced]
        for earlier, later in window_conflicts(undisputed):
            order_anomalies.setdefault(later.call.index, explanation.order_anomaly(earlier.call, later.call))
    culprits += [_Culprit(anomaly, Occurred, index) for index, anomaly in order_anomalies.items()]

    distinct = dict.fromkeys(culprits)
    by_kind = Counter((culprit.anomaly, culprit.kind) for culprit in distinct)
    counts: Counter[str] = Counter()
    for (anomaly, _), count in by_kind.items():
        counts[anomaly] = max(counts[anomaly], count)
    return counts


def _replaced_positions(observed: ObservedLog) -> set[int]:
    """Return the positions that were shown with different ids. Texts are ignored, because they can be deleted."""
    positions = set()
    for position, entries in observed.variants.items():
        ids = {entry.message_id for entry in entries}
        if len(ids) > 1:
            positions.add(position)
    return positions


def _is_consequence(nogood: Nogood, observed: ObservedLog, replaced: set[int]) -> bool:
    """Return whether a conflict is only a side effect of replies that show different entries at one position.

    Such conflicts are not counted as violations of their own. ``replaced`` holds the positions at which even the
    entries' ids differ.
    """
    disputed = _positions_in(nogood) & observed.variants.keys()
    if not disputed:
        return False
    if disputed & replaced:
        return nogood.anomaly not in ("lost-write", "diverged")
    return nogood.anomaly != "duplicate"


def _positions_in(nogood: Nogood) -> set[int]:
    return {statement.entry.seq for statement in nogood.statements if isinstance(statement, Shows)}


class _Culprit(NamedTuple):
    """The membership, position or operation to which a violation is attributed."""

    anomaly: str
    kind: type  # of the statement that names it
    key: Hashable


def _culprit(log: int, nogood: Nogood) -> _Culprit:
    """Return what to blame for a conflict: a user's membership, else its last log position, else its last operation."""
    for statement in nogood.statements:
        if isinstance(statement, Membership):
            return _Culprit(nogood.anomaly, Membership, (log, statement.user))

    positions = _positions_in(nogood)
    if positions:
        return _Culprit(nogood.anomaly, Shows, (log, max(positions)))

    operations = [statement.operation for statement in nogood.statements if isinstance(statement, Occurred)]
    return _Culprit(nogood.anomaly, Occurred, max(operations))
