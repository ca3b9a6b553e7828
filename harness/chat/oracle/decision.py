"""Decides a chat history: by a sweep if possible, and else by a search. Today's rules are tried before older ones."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from linearizability import Model, Operation, Verdict
from linearizability.fast_check import Contradiction, FastResult
from linearizability.limits import Exhausted, Limits, limits_of
from linearizability.search.just_in_time import Search
from linearizability.search.witness import order_error
from linearizability.subclass_overrides import built_in
from telegraft.harness.chat.oracle import excuses
from telegraft.harness.chat.oracle.commands import FIRST_RULES, TODAYS_RULES
from telegraft.harness.chat.oracle.conflicts import conflicts_of
from telegraft.harness.chat.oracle.evidence import Evidence, reports_whole_length
from telegraft.harness.chat.oracle.explanation import explain_reply
from telegraft.harness.chat.oracle.history_records import Call
from telegraft.harness.chat.oracle.linked_lists import Linked, items_of
from telegraft.harness.chat.oracle.projection import AnyText, with_equal_texts, without_guessed_logs
from telegraft.harness.chat.oracle.proposer import Proposal, propose, revise
from telegraft.harness.chat.oracle.relaxation import upgrades_shown
from telegraft.harness.chat.oracle.requests import Request, requests_of
from telegraft.harness.chat.oracle.state import State
from telegraft.harness.chat.oracle.step import path_of, successors
from telegraft.harness.chat.oracle.wording import Anomaly, describe_call
from telegraft.spec import chat as spec

METHOD = "chain of all logs"
"""The method of a history whose proposed order passed its replay."""

SEARCH_METHOD = "search"

MOVES_PER_TICK = 20

MAX_CONFIGURATIONS_WITH_CONFLICT = 2_000
"""The limit of the search if two replies conflict in any append-only log. At the limit, that conflict decides."""

MAX_CONFIGURATIONS_WITHOUT_EXCUSE = 200
"""The limit of the search for an order that needs no excuse, beyond one configuration per call."""


class _Order(NamedTuple):
    """An order that explains every reply if the history began under these ``rules``."""

    requests: Sequence[Request]
    rules: int
    method: str
    told_lengths: Linked[Request] = None  # if a sweep has noted them


def decide(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult:
    """Return the verdict, with a warning for each kind of excused reply. Raise ``Exhausted`` at a limit."""
    evidence = Evidence(operations, tick)
    found = _find_order(evidence)
    if isinstance(found, Anomaly):
        return _invalid(found)

    warnings = excuses.warnings_of(_excused(evidence, found))
    order = [request.call.operation for request in found.requests]
    if fault := order_error(operations, order):
        raise Exhausted(f"the proposed order is wrong ({fault}), which is a bug in the checker")
    if found.method == SEARCH_METHOD:
        path_of(found.requests, found.rules)  # a sweep is its own replay, but a search is not
    return FastResult(Verdict.VALID, found.method, order, is_replayed=True, excuses=warnings)


def possible_rules(evidence: Evidence) -> tuple[int, ...]:
    """Return the rules under which the history may have begun, the newest first, without those that change nothing."""
    versions = {TODAYS_RULES}
    for call in evidence.calls:
        versions.update(evidence.rules_that_differ(call.command))
    if evidence.oldest_rules == FIRST_RULES and not all(map(reports_whole_length, evidence.calls)):
        versions.add(FIRST_RULES)
    return tuple(sorted(versions, reverse=True))


def _find_order(evidence: Evidence) -> _Order | Anomaly:
    requests = requests_of(evidence)
    proposal = propose(evidence, requests)
    if not proposal.furthest.stuck:
        return _swept(proposal)
    if conflicts := conflicts_of(evidence):
        oldest_rules = possible_rules(evidence)[-1]
        if oldest_rules != TODAYS_RULES and proposal.furthest.stuck.call not in conflicts[0].calls:
            proposal = propose(evidence, requests, oldest_rules)
        return _try_briefly(requests, proposal, MAX_CONFIGURATIONS_WITH_CONFLICT) or conflicts[0]

    proposals = [revise(proposal)]
    older_rules = () if _is_stuck_under_all_rules(requests, proposal) else possible_rules(evidence)[1:]
    if older_rules and (order := _try_briefly(requests, proposals[0], _budget_without_excuse(proposals[0]))):
        return order
    for rules in older_rules:
        if proposals[-1].furthest.stuck:
            proposals.append(revise(propose(evidence, requests, rules)))

    # The rules may change at any time. So a search from the oldest covers the others, whichever sweep got furthest.
    furthest = max((proposal.furthest for proposal in proposals), key=lambda sweep: sweep.returned)
    proposal = Proposal(furthest, proposals[-1].forced)
    if not furthest.stuck:
        return _swept(proposal)
    if spec.RULES_V6 in older_rules and (anomaly := refute_relaxed(evidence)):
        return anomaly
    return _refute_part(requests, proposal) or _search_whole(requests, proposal)


def refute_relaxed(evidence: Evidence) -> Anomaly | None:
    """Return the violation in the history's ``relaxation``, or None if that has none."""
    relaxed = evidence.relaxed({})
    requests = requests_of(relaxed)
    proposal = revise(propose(relaxed, requests, FIRST_RULES))

    # Old rules explain every reply so far, but a refusal may show that they had ended.
    if not proposal.furthest.stuck:
        forced = proposal.forced.order()
        relaxed = evidence.relaxed(upgrades_shown(relaxed, zip(forced, path_of(forced, FIRST_RULES), strict=True)))
        requests = requests_of(relaxed)
        proposal = revise(propose(relaxed, requests, FIRST_RULES))
    if not proposal.furthest.stuck:
        return None

    found = _refute_part(requests, proposal) or _search_whole(requests, proposal)
    return found if isinstance(found, Anomaly) else None


def _is_stuck_under_all_rules(requests: Sequence[Request], proposal: Proposal) -> bool:
    """Return whether the sweep got stuck without a guess, before any call that older rules could treat differently."""
    stuck = proposal.furthest.stuck
    if stuck is None or proposal.furthest is not proposal.forced:
        return False

    begun = [request for request in requests if request.not_before_ns <= stuck.call.end_ns]
    if any(request.may_show_upgrade for request in begun):
        return False
    taken = set(proposal.forced.order())
    return all(request in taken or reports_whole_length(request.call) for request in begun)


def _search_whole(requests: Sequence[Request], proposal: Proposal) -> _Order | Anomaly:
    limits = limits_of(proposal.furthest.plan.evidence.tick)
    search = _search(proposal, [request.operation() for request in requests], limits)
    return _completed(proposal, search) if search.verdict is Verdict.VALID else _explained(requests, proposal, search)


def _excused(evidence: Evidence, order: _Order) -> dict[str, list[Call]]:
    excused = {excuses.EXPIRED_RESPONSE: excuses.repeated_executions(order.requests)}
    if not evidence.counts_users:
        excused[excuses.USER_COUNT] = excuses.excess_counts(evidence) or _first_inexact_count(evidence, order.rules)
        excused[excuses.CLOSED_REGISTRATION] = excuses.refused_registrations(evidence)

    # To find out which old rule a call needed takes two more replays. The first release had no such calls.
    if order.told_lengths and not any(request.depends_on_rules for request in order.requests):
        excused[excuses.TOLD_LENGTH] = [request.call for request in items_of(order.told_lengths)]
    elif order.rules != TODAYS_RULES:
        excused.update(excuses.by_old_rules(order.requests, order.rules))
    return excused


def _first_inexact_count(evidence: Evidence, rules: int) -> list[Call]:
    """Return the call, if any, at which a valid history fails if it has no users but its own."""
    exact = Evidence([call.operation for call in evidence.calls], evidence.tick, counts_users=True)
    requests = requests_of(exact)
    proposal = revise(propose(exact, requests, rules))
    stuck = proposal.furthest.stuck
    if stuck is None or _try_briefly(requests, proposal, _budget_without_excuse(proposal)):
        return []
    return [stuck.call]


def _budget_without_excuse(proposal: Proposal) -> int:
    return MAX_CONFIGURATIONS_WITHOUT_EXCUSE + len(proposal.forced.plan.calls) - proposal.forced.returned


@built_in
class _Resumed(Model[State]):
    """The chat's model from some state on, which also takes the inputs of a ``projection``."""

    def __init__(self, state: State) -> None:
        self._state = state

    def init(self) -> State:
        return self._state

    def step(self, state: State, input: Any, output: Any) -> Iterable[State]:
        requests = input.requests.values() if isinstance(input, AnyText) else [input]
        return tuple([after for request in requests for after in successors(state, request)])

    def observes(self, input: Any, output: Any) -> bool:
        return True

    def is_read_only(self, input: Any) -> bool:
        return isinstance(input, Request) and input.only_reads


def _search(proposal: Proposal, operations: Sequence[Operation], limits: Limits) -> Search:
    """Search from the end of the forced prefix. Raise ``Exhausted`` at a limit."""
    stuck = proposal.furthest.stuck
    assert stuck is not None
    taken = set(proposal.forced.order())
    rest = [op for op in operations if op.input not in taken]
    try:
        search = Search(_Resumed(proposal.forced.state), rest, limits)
        while not search.run(MOVES_PER_TICK):
            stuck.evidence.tick()
    except Exhausted as exhausted:
        raise exhausted.suffixed(f", with {describe_call(stuck.call)} as the suspect,") from None
    return search


def _try_briefly(requests: Sequence[Request], proposal: Proposal, max_configurations: int) -> _Order | None:
    """Return the order of the sweep, or else one that a short search finds. That counts toward the check's limits."""
    if not proposal.furthest.stuck:
        return _swept(proposal)

    whole = limits_of(proposal.furthest.plan.evidence.tick)
    limits = whole.for_subtask(min(max_configurations, whole.max_configurations - whole.configurations))
    order = None
    with suppress(Exhausted):
        search = _search(proposal, [request.operation() for request in requests], limits)
        if search.verdict is Verdict.VALID:
            order = _completed(proposal, search)
    whole.configurations += limits.configurations
    return order


def _refute_part(requests: Sequence[Request], proposal: Proposal) -> Anomaly | None:
    """Return the violation in the history's ``projection``, or None if that has none."""
    part = without_guessed_logs(requests, proposal.furthest)
    if part is None:
        return None

    requests = requests_of(part)
    oldest_rules = proposal.forced.plan.rules
    furthest, forced = revise(propose(part, requests, proposal.furthest.plan.rules))
    if furthest.stuck is None:
        return None
    if forced.plan.rules != oldest_rules:
        forced = propose(part, requests, oldest_rules).forced

    proposal = Proposal(furthest, forced)
    search = _search(proposal, with_equal_texts(requests), limits_of(part.tick))
    return _explained(requests, proposal, search) if search.verdict is Verdict.INVALID else None


def _swept(proposal: Proposal) -> _Order:
    return _Order(proposal.furthest.order(), proposal.furthest.plan.rules, METHOD, proposal.furthest.told_lengths)


def _completed(proposal: Proposal, search: Search) -> _Order:
    requests = proposal.forced.order() + [op.input for op in search.order()]
    return _Order(requests, proposal.forced.plan.rules, SEARCH_METHOD)


def _explained(requests: Sequence[Request], proposal: Proposal, search: Search) -> Anomaly:
    """Explain the first reply that an exhaustive search could not."""
    found = search.furthest()
    assert found is not None
    stuck: Request = found.unexplained.input
    if stuck is proposal.furthest.stuck:
        return explain_reply(requests, proposal.furthest.order(), proposal.furthest.state, stuck)

    by_index = {request.call.index: request for request in requests}
    order = proposal.forced.order() + [by_index[op.index] for op in found.order]
    state: Any = found.states[0]
    return explain_reply(requests, order, state, stuck)


def _invalid(anomaly: Anomaly) -> FastResult:
    # The calls are those that the sentence names. One may show what was right, although the other is wrong by itself.
    core = tuple(call.operation for call in anomaly.calls)
    offending = max(core, key=lambda op: op.ret or 0)
    contradiction = Contradiction(core, anomaly.reason, anomaly.name, offending, is_minimal=len(core) == 1)
    return FastResult(Verdict.INVALID, SEARCH_METHOD, contradiction=contradiction)
