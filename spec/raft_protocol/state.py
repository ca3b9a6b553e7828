"""The variables of the protocol, and the predicates that actions and proofs share.

A server's state is its disk. A step happens when its write becomes durable, so a crash changes nothing. There is no
network either: a request, vote or acknowledgement is recorded for good, and any server may act on it at any later time,
repeatedly or never. That covers the delay, duplication, reordering and loss of messages.
"""

from itertools import combinations
from typing import Any

from telegraft.spec.raft_protocol.notation import Table
from telegraft.spec.raft_protocol.values import (
    EMPTY,
    Group,
    Log,
    Round,
    Server,
    Term,
    is_majority,
    is_prefix,
    last_term,
    new_voters,
    old_voters,
    previous_configuration,
)


class State:
    """The state of a cluster. The argument of each table is its initial value."""

    def __init__(self, servers: Group, initial_voters: Group) -> None:
        self.servers = servers
        self.initial_voters = initial_voters

        # Disks
        self.term: Table[Server, Term] = Table(0)
        self.log: Table[Server, Log] = Table(EMPTY)

        # Elections
        self.campaigned: Table[tuple[Server, Term], bool] = Table(False)
        self.campaign_log: Table[tuple[Server, Term], Log] = Table(EMPTY)
        self.voted: Table[tuple[Server, Term, Server], bool] = Table(False)  # voter, term, candidate
        self.elected: Table[tuple[Server, Term], bool] = Table(False)
        self.electors: Table[Term, Group] = Table(frozenset())
        self.has_leader: Table[Term, bool] = Table(False)  # it stays true when the leader is gone

        # Replication
        self.leader_log: Table[Term, Log] = Table(EMPTY)  # in the leader's memory, so it may be ahead of its disk
        self.acknowledged: Table[tuple[Server, Term], Log] = Table(EMPTY)
        self.committed: Table[Term, Log] = Table(EMPTY)  # by the leader of this term
        self.applied: Table[tuple[Server, Log], bool] = Table(False)  # at any time, also before a crash

        # Reads
        self.started: Table[Round, bool] = Table(False)
        self.read_index: Table[Round, Log] = Table(EMPTY)
        self.must_see: Table[Round, Log] = Table(EMPTY)  # for the theorem only: committed before the round started
        self.confirmed: Table[tuple[Server, Round], bool] = Table(False)
        self.served: Table[Round, bool] = Table(False)

    @property
    def tables(self) -> dict[str, Table[Any, Any]]:
        return {name: value for name, value in vars(self).items() if isinstance(value, Table)}

    def copy(self) -> State:
        other = State(self.servers, self.initial_voters)
        for name, table in other.tables.items():
            table.update(getattr(self, name))
        return other

    # For the solver, a sort may have any size. Evaluated in Python, it has the values that occur in this state.

    @property
    def terms(self) -> range:
        return range(max(self.term.values(), default=0) + 1)

    @property
    def logs(self) -> list[Log]:
        longest = (EMPTY, *self.leader_log.values())
        return list(dict.fromkeys(log[:index] for log in longest for index in range(len(log) + 1)))

    @property
    def groups(self) -> list[Group]:
        sizes = range(len(self.servers) + 1)
        return [frozenset(group) for size in sizes for group in combinations(self.servers, size)]


def is_quorum(s: State, group: Group, log: Log) -> bool:
    """The group has both majorities of the latest configuration in the log (paper section 6)."""
    has_new_majority = is_majority(group, new_voters(log, s.initial_voters))
    has_old_majority = is_majority(group, old_voters(log, s.initial_voters))
    return has_new_majority and has_old_majority


def overlaps_previous_configuration(s: State, log: Log) -> bool:
    """The latest configuration needs a majority of the voters that the previous one introduced."""
    return old_voters(log, s.initial_voters) == new_voters(previous_configuration(log), s.initial_voters)


def was_appended(s: State, entry: Log) -> bool:
    """The leader of the entry's term created it."""
    return is_prefix(entry, s.leader_log[last_term(entry)])


def has_stored(s: State, server: Server, entry: Log) -> bool:
    """The server acknowledged the entry to the leader that created it."""
    return is_prefix(entry, s.acknowledged[server, last_term(entry)])


def wins(s: State, candidate: Server, term: Term, quorum: Group) -> bool:
    """The candidate has the votes to lead the term, whether or not it has received them."""
    return (
        s.campaigned[candidate, term]
        and is_quorum(s, quorum, s.campaign_log[candidate, term])
        and all(s.voted[voter, term, candidate] for voter in quorum)
    )


def chooses(s: State, quorum: Group, entry: Log, view: Log) -> bool:
    """The quorum allows the entry's leader to commit it. ``view`` is that leader's log when it counts the replicas."""
    return (
        entry != EMPTY
        and is_prefix(entry, view)
        and is_prefix(view, s.leader_log[last_term(entry)])
        and is_quorum(s, quorum, view)
        and all(has_stored(s, server, entry) for server in quorum)
    )


def is_chosen(s: State, entry: Log) -> bool:
    """The entry can be committed, whether or not its leader ever finds out."""
    return any(chooses(s, quorum, entry, view) for view in s.logs for quorum in s.groups)


def omits(s: State, term: Term, entry: Log) -> bool:
    """The term has a leader that lacks this entry of an earlier term."""
    return s.has_leader[term] and last_term(entry) < term and not is_prefix(entry, s.leader_log[term])


def succeeds(s: State, successor: Server, later: Term, term: Term) -> bool:
    """The successor was elected after this term, without an entry of a term in between."""
    return s.elected[successor, later] and last_term(s.campaign_log[successor, later]) <= term < later
