"""Implements the checker's ``Model`` for the chat. Its step is the specification's, and its input a ``Request``.

A run ends by reading every chat, which shows what the calls without a reply did. If a history lacks those reads, a
wrong reply after many such calls can be *unknown*, with that reply as the suspect.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import Any

from linearizability import Model, Operation, Result, Verdict, check
from linearizability.fast_check import FastResult
from linearizability.history import History, validated
from linearizability.limits import Exhausted, gc_paused, ticking
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation
from linearizability.model import WHOLE
from linearizability.subclass_overrides import built_in
from linearizability.verdict import AnomalyExample
from telegraft.harness.chat.oracle.commands import DIRECTORY, NEW_ID, QUERIES, log_name
from telegraft.harness.chat.oracle.conflicts import conflicts_of
from telegraft.harness.chat.oracle.decision import decide, possible_rules
from telegraft.harness.chat.oracle.evidence import NO_POSITION, Evidence, reports_whole_length
from telegraft.harness.chat.oracle.excuses import is_from_release_without_log, unless_excused
from telegraft.harness.chat.oracle.explanation import explain_reply
from telegraft.harness.chat.oracle.history_records import Decoder
from telegraft.harness.chat.oracle.proposer import propose, revise
from telegraft.harness.chat.oracle.requests import Request, requests_of
from telegraft.harness.chat.oracle.state import State
from telegraft.harness.chat.oracle.step import successors
from telegraft.harness.chat.oracle.wording import Anomaly, describe_call
from telegraft.harness.chat.replay.run_files import RECORDING_MARK
lazy from telegraft.harness.chat.replay.run_check import check_run


@built_in
class ChatModel(Model[State]):
    """The checker's model of ``telegraft.spec.chat``. A history that needs one of the ``excuses`` is unknown."""

    name = "chat"

    accepts_excuses = False

    replay_allowance_s = 0.002
    """The least default deadline of ``telegraft check``, per call. It is about three times what a run takes."""

    def init(self) -> State:
        return State()

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        return tuple(successors(state, input))

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """Return one partition, since all chats share their users and their ids. May raise ``HistoryError``."""
        tick = getattr(operations, "tick", lambda: None)
        return {WHOLE: [request.operation() for request in ticking(requests_of(Evidence(operations, tick)), tick)]}

    @gc_paused()
    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        """Replay the order that the ids propose. If that fails, search from the end of its forced prefix."""
        decided = decide(operations, tick)
        if decided.excuses and not self.accepts_excuses:
            raise Exhausted(f"{'; '.join(decided.excuses)}, which only the log of its run can confirm,")
        return decided

    def find_excuses(self, operations: Sequence[Operation], tick: Callable[[], None]) -> tuple[str, ...]:
        """Name the excused replies after a check without ``fast_whole``, whose order may use old rules needlessly."""
        try:
            return decide(operations, tick).excuses
        except Exhausted as exhausted:
            return (f"excused replies, if any, are not named: {exhausted}",)

    def check_recording(self, history: History, result: Result, deadline_s: float | None) -> Result:
        """If the history's run also stored its requests and its log, check those too. They can confirm an excuse."""
        model = copy(self)
        model.accepts_excuses = True
        remaining_s = None if deadline_s is None else deadline_s - result.seconds
        if result.verdict is Verdict.UNKNOWN and (remaining_s is None or remaining_s > 0):
            excused = check(model, [*history.operations, *history.failed], deadline_s=remaining_s)
            result = replace(excused, seconds=result.seconds + excused.seconds)

        mark = next((record.value for record in history.observations if record.f == RECORDING_MARK), None)
        if not isinstance(mark, dict):
            return result if self.accepts_excuses or is_from_release_without_log(history) else unless_excused(result)
        return check_run(model, history, mark.get("run"), result, deadline_s)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        by_log = _length_claims(Evidence(operations, lambda: None))
        return {"directory" if log == DIRECTORY else f"chat {log}": claims for log, claims in by_log.items()}

    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        """Return a lower bound on the number of violations of each class."""
        tick = getattr(operations, "tick", lambda: None)
        return Counter(conflict.name for conflict in conflicts_of(Evidence(validated(operations), tick)))

    def first_violations(self, operations: Sequence[Operation]) -> Mapping[str, AnomalyExample]:
        """Return the first conflict of each class that ``count_violations`` counts."""
        tick = getattr(operations, "tick", lambda: None)
        first: dict[str, AnomalyExample] = {}
        for conflict in conflicts_of(Evidence(validated(operations), tick)):
            core = tuple(call.operation for call in conflict.calls)
            text = f"in {log_name(conflict.log)}: {conflict.text}"
            first.setdefault(conflict.name, AnomalyExample(conflict.name, text, core))
        return first

    def observes(self, input: Any, output: Any) -> bool:
        return True  # the reply to an update has its position in a log

    def is_read_only(self, input: Any) -> bool:
        if isinstance(input, Request):
            return input.only_reads
        return input[0] in QUERIES  # as recorded: reports use this to omit queries

    def describe_operation(self, operation: Operation) -> str:
        request = operation.input
        return describe_call(request.call if isinstance(request, Request) else Decoder().call(operation))

    def describe_state(self, state: State) -> str:
        chats = [f"chat {chat.chat_id} with {chat.as_of} messages" for chat in state.service.chats()]
        return ", ".join([f"{state.service.length(DIRECTORY)} users", *chats])

    def explain(self, core: Sequence[Operation]) -> str | None:
        anomaly = _anomaly_around(core)
        return anomaly.reason.text if anomaly else None

    def classify(self, core: Sequence[Operation]) -> str | None:
        anomaly = _anomaly_around(core)
        return anomaly.name if anomaly else "unexplained"


@built_in
class ExcusingChatModel(ChatModel):
    """For the simulator, which checks every reply against the log by itself."""

    accepts_excuses = True


def _anomaly_around(core: Sequence[Operation]) -> Anomaly | None:
    """Return the first anomaly in the history of these requests, which a search without ``fast_whole`` rejected."""
    evidence = core[0].input.evidence
    if conflicts := conflicts_of(evidence):
        return conflicts[0]

    requests = requests_of(evidence)
    sweeps = (revise(propose(evidence, requests, rules)).furthest for rules in possible_rules(evidence))
    sweep = max(sweeps, key=lambda sweep: sweep.returned)
    return explain_reply(requests, sweep.order(), sweep.state, sweep.stuck) if sweep.stuck else None


def _length_claims(evidence: Evidence) -> dict[int, Claims]:
    """Return the bounds that the calls put on the length of each log, for the plots in reports."""
    by_log: dict[int, Claims] = {}
    for call, lengths in evidence.lengths.items():
        is_first = evidence.first_call(call) is call
        for log, length in lengths:
            claims = by_log.setdefault(log, Claims())
            if not (is_first and type(call.reply) in NEW_ID):
                most = length if is_first and reports_whole_length(call) else NO_BOUND
                claims.observations.append(Observation(call.operation, length, most))

    for entry in evidence.sightings:
        if entry.seq != NO_POSITION and entry.scope in evidence.transactions:
            calls = evidence.transactions[entry.scope]
            author = next((call for call in calls if call is entry.call or not call.is_certain), calls[0])
            by_log.setdefault(entry.log, Claims()).appends.append(Append(author.operation, entry.seq, entry.seq))
    for claims in by_log.values():
        claims.appends.sort(key=lambda append: append.op.call)
    return {log: claims for log, claims in by_log.items() if claims.appends}
