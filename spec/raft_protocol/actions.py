"""The steps of the protocol. Any action may happen at any time, with any arguments that pass its guards."""

from collections.abc import Callable

from telegraft.spec.raft.step_builder import require
from telegraft.spec.raft_protocol.state import State, is_quorum, overlaps_previous_configuration
from telegraft.spec.raft_protocol.values import (
    EMPTY,
    Group,
    Log,
    Round,
    Server,
    Term,
    adds_one_entry,
    is_no_longer,
    is_prefix,
    last_term,
    previous_configuration,
    term_of,
)

# --- elections (paper 5.2, 5.4.1) ------------------------------------------------------------------------------------


def advance_term(s: State, server: Server, term: Term) -> None:
    require(term > s.term[server], "a server's term only increases")
    s.term[server] = term


def campaign(s: State, candidate: Server, term: Term) -> None:
    """Ask for votes. The candidate's own vote is a ``vote`` like any other."""
    require(term > s.term[candidate], "a candidate starts a new term")
    s.term[candidate] = term
    s.campaigned[candidate, term] = True
    s.campaign_log[candidate, term] = s.log[candidate]


def vote(s: State, voter: Server, candidate: Server) -> None:
    term = s.term[voter]
    ours = s.log[voter]
    theirs = s.campaign_log[candidate, term]

    require(s.campaigned[candidate, term], "the candidate campaigned in the voter's term")
    require(not any(s.voted[voter, term, other] for other in s.servers), "a server votes once per term")
    require(last_term(theirs) >= last_term(ours), "the candidate's last term is at least the voter's")
    require(
        last_term(theirs) != last_term(ours) or is_no_longer(ours, theirs),
        "with equal last terms, the candidate's log is at least as long as the voter's",
    )
    s.voted[voter, term, candidate] = True


def inherit_vote(s: State, voter: Server, term: Term, predecessor: Server, candidate: Server) -> None:
    """Count a vote that was given to another candidate of the term.

    A vote names only a node id, so a later incarnation of the candidate can receive it. That one stands only after it
    was added as a learner and then promoted. Its predecessor had stopped before the first of these changes.
    """
    replaced = previous_configuration(s.campaign_log[candidate, term])

    require(s.voted[voter, term, predecessor], "the predecessor had the vote")
    require(s.campaigned[candidate, term], "the heir of a vote campaigned in the same term")
    require(
        not is_prefix(replaced, s.campaign_log[predecessor, term]),
        "the predecessor lacks a configuration that is already replaced in its heir's log",
    )
    s.voted[voter, term, predecessor] = False
    s.voted[voter, term, candidate] = True


def become_leader(s: State, candidate: Server, term: Term, quorum: Group) -> None:
    log = s.campaign_log[candidate, term]

    require(all(s.voted[voter, term, candidate] for voter in quorum), "only durable votes are counted")
    require(is_quorum(s, quorum, log), "a quorum has durably voted for the candidate")
    require(not s.elected[candidate, term], "a server becomes leader once per term")
    s.elected[candidate, term] = True
    s.electors[term] = quorum
    s.has_leader[term] = True
    s.leader_log[term] = log


# --- replication and membership (paper 5.3, 5.4.2, sections 6 and 7) -------------------------------------------------


def append(s: State, term: Term, log: Log) -> None:
    """The leader of the term adds a command or a configuration, which makes ``log`` its log."""
    old = s.leader_log[term]
    replaced = previous_configuration(log)

    require(s.has_leader[term], "only a leader appends")
    require(adds_one_entry(log, old), "a leader only adds to its log")
    require(last_term(log) == term, "a new entry has its leader's term")
    require(overlaps_previous_configuration(s, log), "the voters change through a joint configuration")
    require(
        replaced == previous_configuration(old) or is_prefix(replaced, s.committed[term]),
        "a leader replaces only a configuration that it has committed",
    )
    s.leader_log[term] = log


def accept(s: State, server: Server, log: Log) -> None:
    """Write a part of the leader's log to disk, in place of any conflicting entries. The leader does so too."""
    term = s.term[server]

    require(is_prefix(log, s.leader_log[term]), "a server accepts only the log of its term's leader")
    require(not is_prefix(log, s.log[server]), "only conflicting entries are deleted")
    s.log[server] = log
    s.acknowledged[server, term] = log


def install_snapshot(s: State, server: Server, log: Log, term: Term) -> None:
    """Replace the log by a snapshot of what was committed in ``term``. Its sender may be deposed by now."""
    require(is_prefix(log, s.committed[term]), "a snapshot holds only committed entries")
    require(term <= s.term[server], "a server adopts the term of a snapshot first")
    require(not is_prefix(log, s.log[server]), "entries that follow a snapshot are kept")
    s.log[server] = log


def commit(s: State, term: Term, log: Log, quorum: Group) -> None:
    require(last_term(log) == term, "a leader counts replicas only for entries of its own term")
    require(all(is_prefix(log, s.acknowledged[server, term]) for server in quorum), "only durable entries are counted")
    require(is_quorum(s, quorum, s.leader_log[term]), "a quorum has durably stored the entries")
    require(is_prefix(s.committed[term], log), "a leader's commit index only increases")
    s.committed[term] = log


def apply(s: State, server: Server, log: Log, term: Term) -> None:
    """Pass the entries to the server's state machine, having learned that the leader of ``term`` committed them."""
    require(is_prefix(log, s.committed[term]), "a server applies only committed entries")
    s.applied[server, log] = True


# --- ReadIndex (dissertation 6.4) ------------------------------------------------------------------------------------


def start_round(s: State, round_: Round, any_term: Term) -> None:
    """Fix the read index of the reads that are waiting at a leader.

    No guard depends on ``any_term``, so ``must_see`` stands for everything that any leader has committed so far.
    """
    committed = s.committed[term_of(round_)]

    require(not s.started[round_], "reads wait for a new round")
    require(committed != EMPTY, "a leader takes a read index only after it has committed an entry of its term")
    s.started[round_] = True
    s.read_index[round_] = committed
    s.must_see[round_] = s.committed[any_term]


def confirm_round(s: State, server: Server, round_: Round) -> None:
    require(s.started[round_], "a server confirms a round only after it has started")
    require(s.term[server] <= term_of(round_), "a server confirms no leader of an earlier term")
    s.confirmed[server, round_] = True


def serve_reads(s: State, round_: Round, quorum: Group) -> None:
    require(all(s.confirmed[server, round_] for server in quorum), "only confirmations of this round are counted")
    require(is_quorum(s, quorum, s.leader_log[term_of(round_)]), "a quorum has confirmed the round")
    s.served[round_] = True


ACTIONS: tuple[Callable[..., None], ...] = (
    advance_term,
    campaign,
    vote,
    inherit_vote,
    become_leader,
    append,
    accept,
    install_snapshot,
    commit,
    apply,
    start_round,
    confirm_round,
    serve_reads,
)
