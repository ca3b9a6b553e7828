"""The argument from the invariants to the theorems. Each lemma is about one state in which the invariants hold.

With fixed members, any two quorums intersect. With membership changes, they do if each of the two logs has the
configuration that the other one replaced. A replaced configuration is committed, so this condition and leader
completeness depend on each other. Two nested inductions, over terms and over logs, prove both.
"""

from collections.abc import Callable

from telegraft.spec.raft_protocol import actions, invariants, values
from telegraft.spec.raft_protocol.notation import by_induction, fact, implies, use
from telegraft.spec.raft_protocol.state import (
    State,
    chooses,
    is_chosen,
    is_quorum,
    omits,
    succeeds,
    was_appended,
    wins,
)
from telegraft.spec.raft_protocol.values import (
    Group,
    Log,
    Round,
    Server,
    Term,
    is_prefix,
    last_term,
    previous_configuration,
    term_of,
)

# --- quorums ---------------------------------------------------------------------------------------------------------


@fact
def quorums_are_not_empty(s: State, quorum: Group, log: Log) -> bool:
    use(values.majorities_intersect, one=quorum, other=quorum)
    return implies(is_quorum(s, quorum, log), any(server in quorum for server in s.servers))


@fact
def neighboring_quorums_intersect(s: State, one: Group, log: Log, other: Group, other_log: Log) -> bool:
    """The two configurations are equal, consecutive, or successors of the same one. Each case shares a majority."""
    use(invariants.consecutive_configurations_overlap, log=log)
    use(invariants.consecutive_configurations_overlap, log=other_log)
    use(values.configurations_are_latest_or_replaced, source=log, log=other_log)
    use(values.configurations_are_latest_or_replaced, source=other_log, log=log)
    use(values.majorities_intersect, one=one, other=other)
    return implies(
        was_appended(s, log)
        and was_appended(s, other_log)
        and is_prefix(previous_configuration(log), other_log)
        and is_prefix(previous_configuration(other_log), log)
        and is_quorum(s, one, log)
        and is_quorum(s, other, other_log),
        any(server in other for server in one),
    )


# --- leader completeness ---------------------------------------------------------------------------------------------


def earlier_leaders_are_complete(s: State, term: Term) -> bool:
    return not any(
        earlier < term and omits(s, earlier, entry) and is_chosen(s, entry) for earlier in s.terms for entry in s.logs
    )


@by_induction("view")
def next_leader_has_chosen_entries(s: State, leader: Server, term: Term, view: Log, entry: Log, quorum: Group) -> bool:
    """By induction, the leader has the configuration that ``view`` replaced. So an elector has stored the entry."""
    log = s.campaign_log[leader, term]
    use(invariants.replaced_configurations_are_chosen, log=view)
    use(invariants.replaced_configurations_are_chosen, log=log)
    use(neighboring_quorums_intersect, one=quorum, log=view, other=s.electors[term], other_log=log)
    use(invariants.elections_keep_stored_entries, term=term, leader=leader, entry=entry)
    return implies(
        s.elected[leader, term]
        and earlier_leaders_are_complete(s, term)
        and chooses(s, quorum, entry, view)
        and last_term(entry) < term,
        is_prefix(entry, log),
    )


@by_induction("term")
def leaders_have_chosen_entries(s: State, term: Term, entry: Log) -> bool:
    use(invariants.leaders_were_elected, term=term)
    use(next_leader_has_chosen_entries, term=term, entry=entry)
    return implies(is_chosen(s, entry), not omits(s, term, entry))


@fact
def leaders_have_committed_entries(s: State, earlier: Term, term: Term) -> bool:
    use(invariants.committed_entries_are_chosen, term=earlier)
    use(leaders_have_chosen_entries, term=term, entry=s.committed[earlier])
    return implies(earlier <= term and s.has_leader[term], is_prefix(s.committed[earlier], s.leader_log[term]))


@fact
def leaders_have_replaced_configurations(s: State, term: Term, log: Log) -> bool:
    use(invariants.replaced_configurations_are_chosen, log=log)
    use(leaders_have_chosen_entries, term=term)
    return implies(
        s.has_leader[term] and was_appended(s, log) and last_term(log) <= term,
        is_prefix(previous_configuration(log), s.leader_log[term]),
    )


# --- election safety -------------------------------------------------------------------------------------------------


@by_induction("view")
def winners_have_chosen_entries(
    s: State, candidate: Server, term: Term, voters: Group, view: Log, entry: Log, quorum: Group
) -> bool:
    """The argument for a leader also covers a candidate that has not counted its votes yet."""
    log = s.campaign_log[candidate, term]
    use(invariants.replaced_configurations_are_chosen, log=view)
    use(invariants.replaced_configurations_are_chosen, log=log)
    use(neighboring_quorums_intersect, one=quorum, log=view, other=voters, other_log=log)
    use(invariants.votes_keep_stored_entries, term=term, candidate=candidate, entry=entry)
    use(leaders_have_chosen_entries)
    return implies(
        wins(s, candidate, term, voters) and chooses(s, quorum, entry, view) and last_term(entry) < term,
        is_prefix(entry, log),
    )


@fact
def winners_have_replaced_configurations(s: State, candidate: Server, term: Term, voters: Group, log: Log) -> bool:
    use(invariants.replaced_configurations_are_chosen, log=log)
    use(winners_have_chosen_entries, candidate=candidate, term=term, voters=voters)
    return implies(
        wins(s, candidate, term, voters) and was_appended(s, log) and last_term(log) < term,
        is_prefix(previous_configuration(log), s.campaign_log[candidate, term]),
    )


@fact
def one_winner_per_term(s: State, term: Term, one: Server, voters: Group, other: Server, other_voters: Group) -> bool:
    log = s.campaign_log[one, term]
    other_log = s.campaign_log[other, term]
    use(winners_have_replaced_configurations, candidate=one, term=term, voters=voters, log=other_log)
    use(winners_have_replaced_configurations, candidate=other, term=term, voters=other_voters, log=log)
    use(neighboring_quorums_intersect, one=voters, log=log, other=other_voters, other_log=other_log)
    return implies(wins(s, one, term, voters) and wins(s, other, term, other_voters), one == other)


# --- reads -----------------------------------------------------------------------------------------------------------


@by_induction("latest")
def deposed_leaders_have_a_successor(s: State, term: Term, latest: Term) -> bool:
    """The first leader after a term cannot have an entry of a term in between."""
    use(invariants.leaders_were_elected, term=latest)
    return implies(
        s.has_leader[latest] and term < latest,
        any(succeeds(s, successor, later, term) for successor in s.servers for later in s.terms),
    )


@fact
def deposed_leaders_have_no_quorum(s: State, term: Term, quorum: Group, successor: Server, later: Term) -> bool:
    """However a deposed leader changes its configuration, each of its quorums has an elector of its successor."""
    log = s.leader_log[term]
    electors = s.electors[later]
    successor_log = s.campaign_log[successor, later]
    use(values.logs_start_empty, log=log)
    use(invariants.leaders_hold_appended_entries, term=term, entry=log)
    use(winners_have_replaced_configurations, candidate=successor, term=later, voters=electors, log=log)
    use(leaders_have_replaced_configurations, term=term, log=successor_log)
    use(neighboring_quorums_intersect, one=quorum, log=log, other=electors, other_log=successor_log)
    return implies(
        s.has_leader[term] and succeeds(s, successor, later, term) and is_quorum(s, quorum, log),
        any(server in electors for server in quorum),
    )


# --- why the actions preserve the invariants -------------------------------------------------------------------------


def before_vote(s: State, voter: Server, candidate: Server) -> None:
    use(invariants.disks_keep_stored_entries, server=voter)


def before_inherit_vote(s: State, voter: Server, term: Term, predecessor: Server, candidate: Server) -> None:
    """The predecessor lacks a committed entry that its heir has. So it cannot win, and its log is the older one."""
    log = s.campaign_log[candidate, term]
    use(winners_have_replaced_configurations, candidate=predecessor, term=term, voters=s.electors[term], log=log)
    use(leaders_have_replaced_configurations, term=last_term(s.campaign_log[predecessor, term]), log=log)
    use(invariants.replaced_configurations_are_chosen, log=log)
    use(invariants.votes_keep_stored_entries, voter=voter, term=term, candidate=predecessor)


def before_become_leader(s: State, candidate: Server, term: Term, quorum: Group) -> None:
    use(quorums_are_not_empty, quorum=quorum, log=s.campaign_log[candidate, term])
    use(invariants.leaders_were_elected, term=term)
    use(one_winner_per_term, term=term, one=candidate, voters=quorum, other_voters=s.electors[term])
    use(invariants.votes_keep_stored_entries, term=term, candidate=candidate)


def before_append(s: State, term: Term, log: Log) -> None:
    use(invariants.committed_entries_are_chosen, term=term)
    use(invariants.replaced_configurations_are_chosen, log=s.leader_log[term])


def before_install_snapshot(s: State, server: Server, log: Log, term: Term) -> None:
    use(leaders_have_committed_entries, earlier=term)


def before_commit(s: State, term: Term, log: Log, quorum: Group) -> None:
    use(quorums_are_not_empty, quorum=quorum, log=s.leader_log[term])


def before_start_round(s: State, round_: Round, any_term: Term) -> None:
    use(leaders_have_committed_entries, earlier=any_term, term=term_of(round_))
    use(deposed_leaders_have_a_successor, term=term_of(round_), latest=any_term)


def before_serve_reads(s: State, round_: Round, quorum: Group) -> None:
    use(quorums_are_not_empty, quorum=quorum, log=s.leader_log[term_of(round_)])
    use(invariants.stale_rounds_are_blocked, round_=round_)
    use(deposed_leaders_have_no_quorum, term=term_of(round_), quorum=quorum)


HINTS: dict[Callable[..., None], Callable[..., None]] = {
    actions.vote: before_vote,
    actions.inherit_vote: before_inherit_vote,
    actions.become_leader: before_become_leader,
    actions.append: before_append,
    actions.install_snapshot: before_install_snapshot,
    actions.commit: before_commit,
    actions.start_round: before_start_round,
    actions.serve_reads: before_serve_reads,
}
"""For the other actions, the basic facts are enough."""
