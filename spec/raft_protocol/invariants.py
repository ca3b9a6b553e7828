"""The inductive invariants: they hold initially, and if all hold before an action, all hold after it."""

from telegraft.spec.raft_protocol.notation import basic_fact, fact, implies
from telegraft.spec.raft_protocol.state import (
    State,
    chooses,
    has_stored,
    is_chosen,
    omits,
    overlaps_previous_configuration,
    succeeds,
    was_appended,
    wins,
)
from telegraft.spec.raft_protocol.values import (
    EMPTY,
    Log,
    Round,
    Server,
    Term,
    is_prefix,
    is_proper_prefix,
    last_term,
    previous_configuration,
    term_of,
)

# --- where entries come from -----------------------------------------------------------------------------------------


@basic_fact
def leaders_hold_appended_entries(s: State, term: Term, entry: Log) -> bool:
    return implies(is_prefix(entry, s.leader_log[term]), was_appended(s, entry) and last_term(entry) <= term)


@basic_fact
def leaderless_terms_have_no_log(s: State, term: Term) -> bool:
    return implies(not s.has_leader[term], s.leader_log[term] == EMPTY)


@basic_fact
def disks_hold_appended_entries(s: State, server: Server) -> bool:
    return was_appended(s, s.log[server]) and last_term(s.log[server]) <= s.term[server]


@basic_fact
def candidates_hold_earlier_entries(s: State, candidate: Server, term: Term) -> bool:
    log = s.campaign_log[candidate, term]
    return implies(s.campaigned[candidate, term], was_appended(s, log) and last_term(log) < term <= s.term[candidate])


# --- elections -------------------------------------------------------------------------------------------------------


@basic_fact
def votes_answer_campaigns(s: State, voter: Server, term: Term, candidate: Server) -> bool:
    return implies(s.voted[voter, term, candidate], s.campaigned[candidate, term] and term <= s.term[voter])


@basic_fact
def one_vote_per_term(s: State, voter: Server, term: Term, one: Server, other: Server) -> bool:
    return implies(s.voted[voter, term, one] and s.voted[voter, term, other], one == other)


@basic_fact
def leaders_won_their_election(s: State, leader: Server, term: Term) -> bool:
    keeps_its_log = is_prefix(s.campaign_log[leader, term], s.leader_log[term])
    has_won = wins(s, leader, term, s.electors[term])
    return implies(s.elected[leader, term], s.has_leader[term] and has_won and keeps_its_log)


@fact
def leaders_were_elected(s: State, term: Term) -> bool:
    return implies(s.has_leader[term], any(s.elected[server, term] for server in s.servers))


# --- acknowledgements and commits ------------------------------------------------------------------------------------


@basic_fact
def acknowledgements_match_the_leader(s: State, server: Server, term: Term) -> bool:
    log = s.acknowledged[server, term]
    return implies(log != EMPTY, is_prefix(log, s.leader_log[term]) and term <= s.term[server])


@basic_fact
def acknowledgements_last_for_the_term(s: State, server: Server) -> bool:
    return is_prefix(s.acknowledged[server, s.term[server]], s.log[server])


@basic_fact
def leaders_commit_their_own_entries(s: State, term: Term) -> bool:
    log = s.committed[term]
    return implies(log != EMPTY, last_term(log) == term and is_prefix(log, s.leader_log[term]))


@fact
def committed_entries_are_chosen(s: State, term: Term) -> bool:
    return implies(s.committed[term] != EMPTY, is_chosen(s, s.committed[term]))


@fact
def applied_entries_are_committed(s: State, server: Server, log: Log) -> bool:
    return implies(s.applied[server, log], any(is_prefix(log, s.committed[term]) for term in s.terms))


# --- a stored entry is lost only to a leader that omits it -----------------------------------------------------------


@fact
def disks_keep_stored_entries(s: State, server: Server, entry: Log) -> bool:
    is_lost = has_stored(s, server, entry) and not is_prefix(entry, s.log[server])
    return implies(is_lost, any(omits(s, term, entry) and term <= s.term[server] for term in s.terms))


@fact
def votes_keep_stored_entries(s: State, voter: Server, term: Term, candidate: Server, entry: Log) -> bool:
    """A server that has stored an entry votes only for candidates that have it, unless a leader has omitted it."""
    is_missing = last_term(entry) < term and not is_prefix(entry, s.campaign_log[candidate, term])
    return implies(
        s.voted[voter, term, candidate] and has_stored(s, voter, entry) and is_missing,
        any(omits(s, other, entry) and other <= term for other in s.terms),
    )


@fact
def elections_keep_stored_entries(s: State, voter: Server, term: Term, leader: Server, entry: Log) -> bool:
    """The deciding votes were cast before the term had a leader, so it was an earlier one that omitted the entry."""
    is_missing = last_term(entry) < term and not is_prefix(entry, s.campaign_log[leader, term])
    return implies(
        s.elected[leader, term] and voter in s.electors[term] and has_stored(s, voter, entry) and is_missing,
        any(omits(s, earlier, entry) and earlier < term for earlier in s.terms),
    )


# --- membership ------------------------------------------------------------------------------------------------------


@fact
def consecutive_configurations_overlap(s: State, log: Log) -> bool:
    return implies(was_appended(s, log), overlaps_previous_configuration(s, log))


@fact
def replaced_configurations_are_chosen(s: State, log: Log) -> bool:
    """Before a log grew to this length, its previous configuration was committed, by itself or with a later entry."""
    replaced = previous_configuration(log)
    return implies(
        was_appended(s, log) and replaced != EMPTY,
        any(
            is_prefix(replaced, entry) and is_proper_prefix(view, log) and chooses(s, quorum, entry, view)
            for entry in s.logs
            for view in s.logs
            for quorum in s.groups
        ),
    )


# --- reads -----------------------------------------------------------------------------------------------------------


@basic_fact
def confirmed_rounds_have_started(s: State, server: Server, round_: Round) -> bool:
    return implies(s.confirmed[server, round_], s.started[round_])


@basic_fact
def rounds_have_a_leader(s: State, round_: Round) -> bool:
    return implies(s.started[round_], s.has_leader[term_of(round_)])


@fact
def stale_rounds_are_blocked(s: State, round_: Round) -> bool:
    """If a read index is stale, a successor was elected before the round, and none of its electors confirms it."""
    return implies(
        s.started[round_] and not is_prefix(s.must_see[round_], s.read_index[round_]),
        any(
            succeeds(s, successor, later, term_of(round_))
            and not any(s.confirmed[server, round_] for server in s.electors[later])
            for successor in s.servers
            for later in s.terms
        ),
    )


@fact
def served_rounds_are_current(s: State, round_: Round) -> bool:
    return implies(s.served[round_], s.started[round_] and is_prefix(s.must_see[round_], s.read_index[round_]))


@fact
def read_indexes_are_committed(s: State, round_: Round) -> bool:
    return is_prefix(s.read_index[round_], s.committed[term_of(round_)])
