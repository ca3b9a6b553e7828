"""The model: the methods that the checker calls.

Theory of operation
-------------------
Inputs of partitions are ``Request`` and ``Existence`` (steps of the specification on one log) or ``Assertion`` (one
member of a contradiction, judged in the open world). All partitions begin in the same state; an assertion takes it
for the empty open world.

The open-world variant for explanations judges assertions in the same way, and lets every request pass. In partitions of
requests no rule found a contradiction: there the checker makes a core by relaxing operations one by one.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from harness.chat.oracle import explanation, single_chat_check, violation_counts
from harness.chat.oracle.commands import QUERIES
from harness.chat.oracle.contradictions import Asserted, Assertion
from harness.chat.oracle.projection import Label, asserted, logs_of, partitions
from harness.chat.oracle.side_checks import beside_the_logs
from harness.chat.oracle.spec_steps import START, Existence, LogState, Request, step
from harness.chat.oracle.total_order import check_whole
from linearizability import Model, Operation, Verdict, check
from linearizability.fast_check import Contradiction, FastResult
from linearizability.log.claims import Claims

State: TypeAlias = LogState | Asserted


class ChatModel(Model[State]):
    """``spec.chat`` for the checker."""

    name = "chat"

    def init(self) -> State:
        return START

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        if isinstance(input, Assertion):
            return input.step(state if isinstance(state, Asserted) else Asserted())
        assert isinstance(state, LogState)
        if isinstance(input, Existence):
            return input.step(state)
        assert isinstance(input, Request)
        return step(input, state, output)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """One partition for each log, and one for a contradiction. Raises ``HistoryError`` for damaged operations."""
        wrong, logged = beside_the_logs(operations)
        if wrong is not None:
            return {Label(wrong.assertions[0].subject, True): asserted(wrong)}
        return partitions(logged)

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """One order of everything, or in a long history a contradiction in one chat, if either is easily found."""
        wrong, operations = beside_the_logs(operations)
        if wrong is not None:
            return _judged(asserted(wrong))
        found = check_whole(operations, tick)
        if found is None and len(operations) >= single_chat_check.LONG:
            contradiction = single_chat_check.first_contradiction(operations, tick)
            found = None if contradiction is None else _judged(asserted(contradiction))
        return found

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        return logs_of(beside_the_logs(operations)[1])

    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        return violation_counts.count_violations(operations)

    def is_read_only(self, input: Any) -> bool:
        if isinstance(input, tuple):  # as it was recorded: reports leave out queries
            return input[0] in QUERIES
        return isinstance(input, Existence) or (isinstance(input, Request) and input.changes_nothing)

    def describe_operation(self, operation: Operation) -> str:
        return explanation.describe(operation)

    def describe_state(self, state: State) -> str:
        if isinstance(state, Asserted):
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


def _judged(assertions: Sequence[Operation]) -> FastResult | None:
    """The verdict on a contradiction, by the general search and in the open world; None if it is none."""
    result = check(OpenWorld(), assertions)
    if result.verdict is not Verdict.INVALID:
        return None
    words = explanation.reason(result.core) or result.reason
    contradiction = Contradiction(
        result.core, words, explanation.anomaly(result.core), result.offending, result.core_is_minimal
    )
    return FastResult(Verdict.INVALID, single_chat_check.METHOD, contradiction=contradiction)


class OpenWorld(Model[Asserted]):
    """The open-world variant: between any two operations, others may have done anything."""

    name = "chat, open world"

    def init(self) -> Asserted:
        return Asserted()

    def step(self, state: Asserted, input: Any, output: Any) -> Iterable[Asserted]:
        return input.step(state) if isinstance(input, Assertion) else (state,)

    def is_read_only(self, input: Any) -> bool:
        return not isinstance(input, Assertion)

    def describe_operation(self, operation: Operation) -> str:
        return explanation.describe(operation)
