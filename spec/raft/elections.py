"""Elections, pre-votes, leadership transfer and step-down (paper 5.2; dissertation 3.10, 4.2.3, 6.2, 9.6).

Without leases there are no clocks, and an election timeout may occur at any time. With leases, each server's clock
determines its election timeout.
"""

from telegraft.spec.raft.commitment import advance_commit_index, append, is_counted_member, is_from_named_incarnation
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.reads import start_round
from telegraft.spec.raft.rules import (
    all_members,
    all_voters,
    configuration_index,
    configuration_of,
    grants_vote,
    incarnation_in,
    is_quorum,
    is_up_to_date,
    last_term,
)
from telegraft.spec.raft.state import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    NO_MORE_LEASES,
    NO_OP,
    NOBODY,
    PRE_CANDIDATE,
    Configuration,
    Id,
    RequestVoteRequest,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.spec.raft.step_builder import Step, follow, require


def timeout(step: Step) -> None:
    """Handle an election timeout: start a pre-vote if the model has pre-votes, and otherwise an election."""
    server = step.server
    require(server.role != LEADER, "a leader does not wait for another one")
    require(may_campaign(step), "only a voter of a configuration that may still be in force stands for election")
    require(
        not step.features.leases or server.elapsed >= step.constants.election_timeout,
        "the election timeout has not passed",
    )
    require(
        campaigns_in_model(step.constants, step.id, server.current_term + 1),
        "in this model another server stands in this term",
    )
    if not step.features.pre_vote:
        start_election(step)
        return
    step.become(role=PRE_CANDIDATE, votes=(step.id,), leader=NOBODY, elapsed=0)
    request_votes(step, step.server.current_term + 1, pre_vote=True, transfer=False)
    count_votes(step)


def campaigns_in_model(constants: Constants, i: Id, term: int) -> bool:
    """Return whether the model's constants allow server ``i`` to be a candidate in this term."""
    standing = constants.standing
    if not standing:
        return True
    return i == standing[(term - constants.initial_term - 1) % len(standing)] if constants.in_turn else i in standing


def may_campaign(step: Step) -> bool:
    """Return whether this server is a voter in some configuration that may still be in force. A removed server may run
    for election until it knows that its removal is committed, because it may be the only server that has the log entry
    for the removal (dissertation 4.2.2)."""
    server = step.server
    if names_another_incarnation(step, step.configuration):
        return False  # its own vote and log would count for that one
    return any(
        is_voter_in(step, configuration_of(server.log[:index], step.constants.configuration))
        for index in range(server.commit_index, len(server.log) + 1)
    )


def is_voter_in(step: Step, configuration: Configuration) -> bool:
    return step.id in all_voters(configuration) and not names_another_incarnation(step, configuration)


def names_another_incarnation(step: Step, configuration: Configuration) -> bool:
    return step.id in all_members(configuration) and incarnation_in(configuration, step.id) != step.server.incarnation


def start_election(step: Step, *, transfer: bool = False) -> None:
    """Become a candidate in the next term, with its own vote, and request the other votes (figure 2, Candidates)."""
    require(not step.server.has_forgotten, "a server that has forgotten votes only as a new incarnation")
    step.become(
        role=CANDIDATE,
        current_term=step.server.current_term + 1,
        voted_for=step.id,
        votes=() if step.features.fsync else (step.id,),
        leader=NOBODY,
        elapsed=0,
    )
    request_votes(step, step.server.current_term, pre_vote=False, transfer=transfer)
    count_votes(step)


def request_votes(step: Step, term: int, *, pre_vote: bool, transfer: bool) -> None:
    for j in all_voters(step.configuration):
        if j != step.id:
            log = step.server.log
            step.gated.append(
                RequestVoteRequest(
                    step.id,
                    j,
                    term,
                    last_log_term=last_term(log),
                    last_log_index=len(log),
                    pre_vote=pre_vote,
                    transfer=transfer,
                )
            )


def count_votes(step: Step) -> None:
    if not is_quorum(step.configuration, step.server.votes):
        return
    if step.server.role == PRE_CANDIDATE:
        start_election(step)
    elif step.server.role == CANDIDATE:
        become_leader(step)


def become_leader(step: Step) -> None:
    server = step.server
    constants = step.constants
    everyone = constants.servers
    step.become(
        role=LEADER,
        votes=(),
        leader=step.id if constants.tracks_leader else NOBODY,
        next_index=() if step.features.pipelining else (len(server.log) + 1,) * everyone,
        match_index=(0,) * everyone,
    )
    if step.features.no_op:
        append(step, NO_OP)
    if constants.has_rounds:
        step.become(acked=(0,) * everyone, round=0)
        start_round(step)
    advance_commit_index(step)


def hears_from_leader(step: Step) -> bool:
    """Return whether this server may have heard from a leader within the minimum election timeout. In a model without
    clocks, this is true if the server knows a leader or if the model has restarts, because a restarted server assumes
    that it has just heard from one."""
    server = step.server
    if server.role == LEADER:
        return True
    if step.features.leases:
        return server.elapsed < step.constants.election_timeout
    return server.leader != NOBODY or step.features.restarts


def receive_request_vote(step: Step, message: RequestVoteRequest) -> None:
    """Grant or refuse a vote (figure 2, RequestVote receiver)."""
    server = step.server
    if step.features.leases and message.term >= server.current_term and not message.transfer:
        require(not hears_from_leader(step), "it has heard from a leader within the election timeout")
    if message.term > server.current_term and not message.pre_vote:
        follow(step, message.term, NOBODY)
        server = step.server
    log = server.log
    up_to_date = is_up_to_date(message.last_log_term, message.last_log_index, last_term(log), len(log))
    if message.pre_vote:
        respond_to_vote(step, message, granted=message.term > server.current_term and up_to_date)
        return
    granted = grants_vote(message.term, message.source, server.current_term, server.voted_for, up_to_date)
    if granted:
        step.become(voted_for=message.source, role=FOLLOWER, votes=(), elapsed=0)
    respond_to_vote(step, message, granted=granted)


def disregard(step: Step, message: RequestVoteRequest) -> None:
    """Dismiss a vote request because this server has recently heard from a leader (dissertation 4.2.3). Pre-vote
    requests and requests of the server's own term get a refusal; others get no response."""
    require(isinstance(message, RequestVoteRequest), "only a request for a vote is disregarded")
    require(step.features.pre_vote or step.features.leases, "without pre-votes or leases every request is considered")
    require(message.term > step.server.current_term - (not message.pre_vote), "a request of an older term is answered")
    require(not message.transfer, "the leader itself asked for this election")
    require(hears_from_leader(step), "it has not heard from a leader")
    if message.pre_vote or message.term == step.server.current_term:
        respond_to_vote(step, message, granted=False)


def respond_to_vote(step: Step, message: RequestVoteRequest, *, granted: bool) -> None:
    term = step.server.current_term
    response = RequestVoteResponse(step.id, message.source, term, granted, message.term, message.pre_vote)
    step.gated.append(step.signed(response))


def receive_request_vote_response(step: Step, message: RequestVoteResponse) -> None:
    server = step.server
    if not is_counted_member(step, message.source):
        return
    if not is_from_named_incarnation(step, message):
        return
    if message.term > server.current_term:
        follow(step, message.term, NOBODY)
        return
    if message.pre_vote:
        expected = server.role == PRE_CANDIDATE and message.round == server.current_term + 1
    else:
        expected = server.role == CANDIDATE and message.round == message.term == server.current_term
    if expected and message.vote_granted:
        step.become(votes=tuple(sorted({*server.votes, message.source})))
        count_votes(step)


def transfer(step: Step, j: Id) -> None:
    """Ask voter ``j`` to start an election, and give up leases for this term, because ``j`` may win at any time."""
    server = step.server
    require(step.features.transfer, "leadership is not transferred in this model")
    require(server.role == LEADER, "only a leader transfers its leadership")
    require(j != step.id and j in all_voters(step.configuration), "leadership is transferred to another voter")
    step.become(lease=0, round_age=NO_MORE_LEASES if step.features.leases else -1)
    step.sent.append(TimeoutNow(step.id, j, server.current_term))


def receive_timeout_now(step: Step, message: TimeoutNow) -> None:
    """Handle the leader's request to take over: start an election at once, without a pre-vote (dissertation 3.10)."""
    server = step.server
    if message.term == server.current_term and server.leader == message.source and may_campaign(step):
        start_election(step, transfer=True)


def step_down(step: Step) -> None:
    """A leader steps down if it has not heard from a quorum lately (dissertation 6.2, check-quorum), or once its own
    removal is committed (paper section 6)."""
    server = step.server
    require(server.role == LEADER, "only a leader steps down")
    gone = configuration_index(server.log) <= server.commit_index and step.id not in all_voters(step.configuration)
    require(step.features.check_quorum or gone, "leaders do not step down in this model")
    follow(step, server.current_term, NOBODY)


def abandon(step: Step) -> None:
    """Give up the current election or forget the current leader, and wait as a follower without campaigning."""
    server = step.server
    require(server.role != LEADER, "a leader steps down instead")
    require(server.role != FOLLOWER or server.leader != NOBODY, "it already waits for a leader")
    step.become(role=FOLLOWER, votes=(), leader=NOBODY)
