"""Implements the ``Model`` interface of the checker for the chat service.

The input of a partitioned operation is a ``Request`` or ``Existence`` (a step of the specification on one log) or an
``Assertion`` (one member of a contradiction). All partitions start in the same state, which an assertion treats as the
empty open world.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from harness.chat.oracle import explanation, single_chat_check
from harness.chat.oracle.claims import Membership, window_conflicts
from harness.chat.oracle.commands import QUERIES
from harness.chat.oracle.contradictions import Assertion, Nogood, Occurred, OpenWorldState, Shows, nogoods
from harness.chat.oracle.evidence import collect_evidence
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
        if isinstance(input, Assertion):
            return input.step(state if isinstance(state, OpenWorldState) else OpenWorldState())
        assert isinstance(state, LogState)
        if isinstance(input, Existence):
            return input.step(state)
        assert isinstance(input, Request)
        return step(input, state, output)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """Return one partition per log and one for a contradiction. Raise ``HistoryError`` if malformed."""
        violation, logged = run_side_checks(operations)
        return partitions(logged) if violation is None else contradiction_partition(violation)

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Return a verdict on the whole history if a shortcut finds one, otherwise None. The shortcuts are the checks
        in ``non_log_checks``, replaying one likely order, and, in a long history, checking one chat at a time."""
        violation, operations = run_side_checks(operations)
        if violation is not None:
            return _confirmed(assertion_operations(violation))
        found = check_total_order(operations, tick)
        if found is None and len(operations) >= single_chat_check.LONG:
            contradiction = single_chat_check.first_contradiction(operations, tick)
            found = None if contradiction is None else _confirmed(assertion_operations(contradiction))
        return found

    def check_recording(self, history: History, result: Result, deadline_s: float | None) -> Result:
        """If the history's run also stored its requests and its log, check those too."""
        mark = next((record.value for record in history.observations if record.f == RECORDING_MARK), None)
        if not isinstance(mark, dict):
            return result
        from harness.chat.replay.run_check import check_run  # it loads the API's routes, which takes time

        return check_run(self, history, mark.get("run"), result, deadline_s)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        return length_claims(run_side_checks(operations)[1])

    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        return _count_violations(operations)

    def is_read_only(self, input: Any) -> bool:
        if isinstance(input, tuple):  # not partitioned: reports use this to omit queries
            return input[0] in QUERIES
        return isinstance(input, Existence) or (isinstance(input, Request) and input.changes_nothing)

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
        return input.step(state) if isinstance(input, Assertion) else (state,)

    def is_read_only(self, input: Any) -> bool:
        return not isinstance(input, Assertion)

    def describe_operation(self, operation: Operation) -> str:
        return explanation.describe(operation)


def _count_violations(operations: Sequence[Operation]) -> Counter[str]:
    """Return a lower bound on the number of violations of each anomaly class.

    One violation can break a rule several times: a message stored three times makes three pairs. So each nogood is
    attributed to the last position, operation or membership that it names, and the largest of the three counts is used.
    Violations across chats and those that only the search finds are not counted.
    """
    violations, logged = all_side_contradictions(operations)
    found = [(0, contradiction.nogood) for contradiction in violations if contradiction.nogood is not None]
    evidence = collect_evidence(logged)
    order_anomalies: dict[int, str] = {}  # by operation, because a chat list can be stale in several logs
    for log, observed in evidence.logs.items():
        # Compare ids only: the two copies of a duplicate also differ in their texts if one of them was deleted.
        replaced = {seq for seq, shown in observed.variants.items() if len({m.message_id for m in shown}) > 1}
        for nogood in nogoods(observed, evidence.scopes):
            # Where replies disagree about an entry, other rules only find the consequences of that.
            disputed = {s.entry.seq for s in nogood.statements if isinstance(s, Shows)} & observed.variants.keys()
            causes = ("lost-write", "diverged") if disputed & replaced else ("duplicate",)
            if not disputed or nogood.anomaly in causes:
                found.append((log, nogood))
        certain = [one for one in observed.claimed if one.claim.least not in replaced]
        for earlier, later in window_conflicts(certain):
            order_anomalies.setdefault(later.call.index, explanation.order_anomaly(earlier.call, later.call))
    culprits = [(nogood.anomaly, *_culprit(log, nogood)) for log, nogood in found]
    culprits += [(anomaly, Occurred, index) for index, anomaly in order_anomalies.items()]
    counts: Counter[str] = Counter()
    for (anomaly, _), count in Counter(culprit[:2] for culprit in dict.fromkeys(culprits)).items():
        counts[anomaly] = max(counts[anomaly], count)
    return counts


def _culprit(log: int, nogood: Nogood) -> tuple[type, Hashable]:
    if facts := [one for one in nogood.statements if isinstance(one, Membership)]:
        return Membership, (log, facts[0].user)
    if positions := [one.entry.seq for one in nogood.statements if isinstance(one, Shows)]:
        return Shows, (log, max(positions))
    return Occurred, max(nogood.statements)[0]
