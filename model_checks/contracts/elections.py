"""Contracts for granting and counting votes, and for the election timeout."""

from typing import Any

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Persisted, Receive, Tick
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import NOBODY, RequestVote, RequestVoteResponse
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import GROUP, base, follower, step
from telegraft.spec.raft import rules

CANDIDATE = 2


def vote_responses(core: Core, message: RequestVote) -> list[bool]:
    return [one.granted for one in step(core, Receive(message)) if isinstance(one, RequestVoteResponse)]


def forgets_its_vote(original: Any) -> Any:
    def receive(core: Core, message: RequestVote) -> None:
        core.voted_for = NOBODY
        original(core, message)

    return receive


def counts_refusals(original: Any) -> Any:
    def receive(core: Core, message: RequestVoteResponse) -> None:
        original(
            core,
            RequestVoteResponse(
                GROUP, 2, 1, message.term, round=message.round, granted=True, pre_vote=message.pre_vote
            ),
        )

    return receive


@contract(
    "paper 5.4.1",
    bug(
        "longer-only",
        RaftLog,
        "is_up_to_date",
        lambda original: lambda log, index, term: original(log, index - 1, term),
    ),
)
def up_to_date(term: int, index: int, own_term: int, own_index: int) -> bool:
    """The core's pair comparison matches the paper's definition of an up-to-date log.

    pre: 0 <= term and 0 <= index and 0 <= own_term and 0 <= own_index
    post: _
    """
    log = RaftLog(base=base(own_index, own_term))
    return log.is_up_to_date(index, term) == rules.is_up_to_date(term, index, own_term, own_index)


@contract("paper figure 2, RequestVote", bug("votes-twice", Core, "_receive_request_vote", forgets_its_vote))
def vote(term: int, voted_for: int, asked: int, last_term: int, last_index: int, own_term: int, own_index: int) -> bool:
    """The core grants a vote exactly when figure 2 allows it, records the vote, and never lowers its term.

    pre: 1 <= term and 0 <= voted_for <= 3 and 0 <= asked and 0 <= last_term and 0 <= last_index
    pre: 0 <= own_term <= term and 0 <= own_index
    post: _
    """
    core = follower(term, voted_for, log_base=base(own_index, own_term))
    message = RequestVote(GROUP, CANDIDATE, 1, asked, last_index, last_term, transfer=True)
    granted = vote_responses(core, message)
    now = asked if asked > term else term
    vote_in_term = 0 if asked > term else voted_for
    up_to_date = rules.is_up_to_date(last_term, last_index, own_term, own_index)
    expected = rules.grants_vote(asked, CANDIDATE, now, vote_in_term, up_to_date)
    return granted == [expected] and core.term == now and core.voted_for == (CANDIDATE if expected else vote_in_term)


@contract(
    "dissertation 9.6",
    bug("promises-without-looking-at-the-log", RaftLog, "is_up_to_date", lambda original: lambda *log: True),
)
def pre_vote(
    term: int, voted_for: int, asked: int, last_term: int, last_index: int, own_term: int, own_index: int
) -> bool:
    """A pre-vote is granted for a later term and an up-to-date log, and changes neither term nor vote.

    pre: 1 <= term and 0 <= voted_for <= 3 and 0 <= asked and 0 <= last_term and 0 <= last_index
    pre: 0 <= own_term <= term and 0 <= own_index
    post: _
    """
    core = follower(term, voted_for, log_base=base(own_index, own_term))
    message = RequestVote(GROUP, CANDIDATE, 1, asked, last_index, last_term, pre_vote=True, transfer=True)
    granted = vote_responses(core, message)
    expected = asked > term and rules.is_up_to_date(last_term, last_index, own_term, own_index)
    return granted == [expected] and core.term == term and core.voted_for == voted_for


@contract(
    "dissertation 4.2.3, 9.6; paper figure 2, Candidates",
    bug("counts-refusals", Core, "_receive_vote", counts_refusals),
)
def vote_counted(term: int, round: int, granted: bool, pre_vote: bool) -> bool:
    """A candidate that is one vote short wins only through a granted vote of its own term.

    pre: 0 <= term <= 9 and 0 <= round <= 9
    post: _
    """
    core = candidate()
    own = core.term
    core.step(Receive(RequestVoteResponse(GROUP, 2, 1, term, round=round, granted=granted, pre_vote=pre_vote)))
    wins = granted and not pre_vote and term == own and round == own
    return (core.role == "leader") == wins and core.term == (term if term > own else own)


def candidate() -> Core:
    """Return server 1 of three as a candidate of term 2 whose own vote is durable."""
    core = follower(1)
    while core.role == "follower":
        core.step(Tick(0, 0))
    effects = core.step(Receive(RequestVoteResponse(GROUP, 2, 1, 1, 2, True, pre_vote=True)))
    assert effects.persist is not None
    core.step(Persisted(effects.persist.sequence))
    assert core.role == "candidate"
    return core


@contract(
    "paper 5.2, 9.3",
    bug("never-random", Core, "_tick", lambda original: lambda core, _, *rest: original(core, 0, *rest)),
)
def election_timeout(entropy: int) -> bool:
    """For any random value, an isolated follower starts an election after T to 2T - 1 ticks (T = election_ticks).

    pre: 0 <= entropy
    post: _
    """
    core = follower(1)
    ticks = 0
    while core.role == "follower" and ticks < 9:
        core.step(Tick(entropy, 0))
        ticks += 1
    least = core.settings.election_ticks
    return ticks == least + entropy % least
