"""The safety properties. They hold in every reachable state, for any number of servers, terms, entries and changes."""

from telegraft.spec.raft_protocol import invariants, lemmas
from telegraft.spec.raft_protocol.notation import fact, implies, use
from telegraft.spec.raft_protocol.state import State, is_quorum
from telegraft.spec.raft_protocol.values import (
    EMPTY,
    Log,
    Round,
    Server,
    Term,
    agree,
    is_no_longer,
    is_prefix,
    last_term,
)


@fact
def election_safety(s: State, term: Term, one: Server, other: Server) -> bool:
    """At most one server is ever elected in a term."""
    use(lemmas.one_winner_per_term, term=term, one=one, other=other)
    return implies(s.elected[one, term] and s.elected[other, term], one == other)


@fact
def log_matching(s: State, server: Server, entry: Log, other_server: Server, other_entry: Log) -> bool:
    """If two logs have an entry with the same index and term, they are identical up to that entry."""
    are_on_disk = is_prefix(entry, s.log[server]) and is_prefix(other_entry, s.log[other_server])
    have_same_index = is_no_longer(entry, other_entry) and is_no_longer(other_entry, entry)
    have_same_term = last_term(entry) == last_term(other_entry)
    return implies(are_on_disk and have_same_index and have_same_term, entry == other_entry)


@fact
def leader_completeness(s: State, earlier: Term, term: Term, leader: Server) -> bool:
    """From its election on, a leader has every entry that is ever committed in an earlier term."""
    committed = s.committed[earlier]
    use(invariants.committed_entries_are_chosen, term=earlier)
    use(lemmas.winners_have_chosen_entries, candidate=leader, term=term, voters=s.electors[term], entry=committed)
    return implies(
        committed != EMPTY and earlier < term and s.elected[leader, term],
        is_prefix(committed, s.campaign_log[leader, term]) and is_prefix(committed, s.leader_log[term]),
    )


@fact
def state_machine_safety(s: State, server: Server, log: Log, other_server: Server, other_log: Log) -> bool:
    """No two servers ever apply different entries at the same index."""
    use(invariants.applied_entries_are_committed)
    use(lemmas.leaders_have_committed_entries)
    return implies(s.applied[server, log] and s.applied[other_server, other_log], agree(log, other_log))


@fact
def durability(s: State, term: Term) -> bool:
    """Committed entries stay on the disks of a quorum, in a configuration that their leader had with them."""
    committed = s.committed[term]
    use(invariants.committed_entries_are_chosen, term=term)
    use(invariants.disks_keep_stored_entries, entry=committed)
    use(lemmas.leaders_have_chosen_entries, entry=committed)
    return implies(
        committed != EMPTY,
        any(
            is_prefix(committed, view)
            and is_prefix(view, s.leader_log[term])
            and is_quorum(s, quorum, view)
            and all(is_prefix(committed, s.log[server]) for server in quorum)
            for view in s.logs
            for quorum in s.groups
        ),
    )


@fact
def read_index_safety(s: State, round_: Round) -> bool:
    """A ReadIndex read sees everything that was committed before its round started, and only committed entries."""
    seen = s.read_index[round_]
    is_committed = any(is_prefix(seen, s.committed[term]) for term in s.terms)
    use(invariants.served_rounds_are_current, round_=round_)
    use(invariants.read_indexes_are_committed, round_=round_)
    return implies(s.served[round_], is_prefix(s.must_see[round_], seen) and is_committed)
