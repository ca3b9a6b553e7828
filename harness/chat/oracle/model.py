"""Implements the checker's ``Model`` for the chat. Its step is the specification's, and its input a ``Request``."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from harness.chat.oracle.commands import DIRECTORY, NEW_ID, QUERIES
from harness.chat.oracle.conflicts import conflicts_of
from harness.chat.oracle.evidence import NO_POSITION, Evidence, reports_whole_length
from harness.chat.oracle.explanation import explain_reply
from harness.chat.oracle.history_records import Decoder
from harness.chat.oracle.projection import AnyText, with_equal_texts, without_guessed_logs
from harness.chat.oracle.proposer import Proposal, propose, revise
from harness.chat.oracle.requests import Request, requests_of
from harness.chat.oracle.step import State, successors
from harness.chat.oracle.wording import Anomaly, describe_call
from harness.chat.replay.run_files import RECORDING_MARK
from linearizability import Model, Operation, Result, Verdict
from linearizability.contracts.subclass_overrides import built_in
from linearizability.fast_check import Contradiction, FastResult
from linearizability.history import History, validated
from linearizability.limits import MAX_CONFIGURATIONS, Exhausted, Limits, gc_paused, ticking
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation
from linearizability.model import WHOLE
from linearizability.search.just_in_time import Search
from linearizability.search.witness import order_error

METHOD = "chain of all logs"
"""The method of a history whose proposed order passed its replay."""

SEARCH_METHOD = "search"

MOVES_PER_TICK = 20

MAX_CONFIGURATIONS_WITH_CONFLICT = 2_000
"""The limit of the search if two replies conflict in any append-only log. At the limit, that conflict decides."""


@built_in
class ChatModel(Model[State]):
    """The checker's model of ``spec.chat``."""

    name = "chat"

    replay_allowance_s = 0.0005
    """The least default deadline of ``telegraft check``, per call. It is about three times what the replay takes."""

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
        evidence = Evidence(operations, tick)
        requests = requests_of(evidence)
        proposal = propose(evidence, requests)
        if proposal.furthest.stuck and (conflicts := conflicts_of(evidence)):
            return _decide_conflict(requests, proposal, conflicts[0])
        proposal = revise(proposal)
        if proposal.furthest.stuck:
            return _refute_part(requests, proposal) or _decide(requests, proposal)

        order = [request.call.operation for request in proposal.furthest.order()]
        if fault := order_error(operations, order):
            raise Exhausted(f"the proposed order is wrong ({fault}), which is a bug in the checker")
        return FastResult(Verdict.VALID, METHOD, order, is_replayed=True)

    def check_recording(self, history: History, result: Result, deadline_s: float | None) -> Result:
        """If the history's run also stored its requests and its log, check those too."""
        mark = next((record.value for record in history.observations if record.f == RECORDING_MARK), None)
        if not isinstance(mark, dict):
            return result
        from harness.chat.replay.run_check import check_run  # imported late: loading the API's routes is slow

        return check_run(self, history, mark.get("run"), result, deadline_s)

    def logs(self, operations: Sequence[Operation]) -> Mapping[str, Claims]:
        by_log = _length_claims(Evidence(operations, lambda: None))
        return {"directory" if log == DIRECTORY else f"chat {log}": claims for log, claims in by_log.items()}

    def count_violations(self, operations: Sequence[Operation]) -> Mapping[str, int]:
        """Return a lower bound on the number of violations of each class."""
        tick = getattr(operations, "tick", lambda: None)
        return Counter(conflict.name for conflict in conflicts_of(Evidence(validated(operations), tick)))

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
        return anomaly.reason if anomaly else None

    def classify(self, core: Sequence[Operation]) -> str | None:
        anomaly = _anomaly_around(core)
        return anomaly.name if anomaly else "unexplained"


class _Resumed(ChatModel):
    """The model from some state on, which also takes the inputs of a ``projection``."""

    def __init__(self, state: State) -> None:
        self._state = state

    def init(self) -> State:
        return self._state

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        requests = input.requests.values() if isinstance(input, AnyText) else [input]
        return tuple([after for request in requests for after in successors(state, request)])

    def is_read_only(self, input: Any) -> bool:
        return isinstance(input, Request) and input.only_reads


def _search(
    proposal: Proposal, operations: Sequence[Operation], max_configurations: int = MAX_CONFIGURATIONS
) -> Search:
    """Search from the end of the forced prefix. Raise ``Exhausted`` at a limit."""
    stuck = proposal.furthest.stuck
    assert stuck is not None
    taken = set(proposal.forced.order())
    rest = [op for op in operations if op.input not in taken]
    limits = Limits(time.monotonic, max_configurations=max_configurations, max_bytes=None)
    search = Search(_Resumed(proposal.forced.state), rest, limits)
    try:
        while not search.run(MOVES_PER_TICK):
            stuck.evidence.tick()
    except Exhausted as exhausted:
        raise Exhausted(f"{exhausted}, with {describe_call(stuck.call)} as the suspect,") from None
    return search


def _decide(requests: Sequence[Request], proposal: Proposal) -> FastResult:
    search = _search(proposal, [request.operation() for request in requests])
    return _valid(proposal, search) if search.verdict is Verdict.VALID else _explained(requests, proposal, search)


def _decide_conflict(requests: Sequence[Request], proposal: Proposal, conflict: Anomaly) -> FastResult:
    with suppress(Exhausted):
        search = _search(proposal, [request.operation() for request in requests], MAX_CONFIGURATIONS_WITH_CONFLICT)
        if search.verdict is Verdict.VALID:
            return _valid(proposal, search)
    return _invalid(conflict)


def _refute_part(requests: Sequence[Request], proposal: Proposal) -> FastResult | None:
    """Return the violation in the history's ``projection``, or None if that has none."""
    part = without_guessed_logs(requests, proposal.furthest)
    if part is None:
        return None

    requests = requests_of(part)
    proposal = revise(propose(part, requests))
    if proposal.furthest.stuck is None:
        return None
    search = _search(proposal, with_equal_texts(requests))
    return _explained(requests, proposal, search) if search.verdict is Verdict.INVALID else None


def _valid(proposal: Proposal, search: Search) -> FastResult:
    """Return the order that a search has completed. The checker replays it from the start."""
    return FastResult(Verdict.VALID, SEARCH_METHOD, [*map(Request.operation, proposal.forced.order()), *search.order()])


def _explained(requests: Sequence[Request], proposal: Proposal, search: Search) -> FastResult:
    """Explain the first reply that an exhaustive search could not."""
    found = search.furthest()
    assert found is not None
    stuck: Request = found.unexplained.input
    if stuck is proposal.furthest.stuck:
        return _invalid(explain_reply(requests, proposal.furthest.order(), proposal.furthest.state, stuck))

    by_index = {request.call.index: request for request in requests}
    order = proposal.forced.order() + [by_index[op.index] for op in found.order]
    state: Any = found.states[0]
    return _invalid(explain_reply(requests, order, state, stuck))


def _invalid(anomaly: Anomaly) -> FastResult:
    core = tuple(call.operation for call in anomaly.calls)
    offending = max(core, key=lambda op: op.ret or 0)
    contradiction = Contradiction(core, anomaly.reason, anomaly.name, offending)
    return FastResult(Verdict.INVALID, SEARCH_METHOD, contradiction=contradiction)


def _anomaly_around(core: Sequence[Operation]) -> Anomaly | None:
    """Return the first anomaly in the history of these requests, which a search without ``fast_whole`` rejected."""
    evidence = core[0].input.evidence
    if conflicts := conflicts_of(evidence):
        return conflicts[0]

    requests = requests_of(evidence)
    sweep = revise(propose(evidence, requests)).furthest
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
