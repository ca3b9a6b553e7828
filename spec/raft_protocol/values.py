"""The values of the protocol, and the axioms about them.

The protocol has no indexes. It identifies an entry with the log that ends with it, so "the server has this entry" reads
``is_prefix(entry, log)``. Under that order, all possible logs form a tree with ``EMPTY`` at its root.

The axioms are trusted. None is about Raft: they describe numbers, sequences and sets, and tests evaluate them.
"""

from typing import TypeAlias

from telegraft.spec.raft.rules import configuration_index, configuration_of, incarnation_in
from telegraft.spec.raft.state import FIRST_INCARNATION, Configuration, Id
from telegraft.spec.raft.state import Log as Log
from telegraft.spec.raft_protocol.notation import basic_fact, fact, implies, primitive

Server: TypeAlias = int
"""A pair of a node id and an incarnation, numbered by ``server_of``."""
Term: TypeAlias = int
Group: TypeAlias = frozenset[Server]
Round: TypeAlias = tuple[Term, int]
"""A numbered round of heartbeats by the leader of a term."""

EMPTY: Log = ()

NODE_IDS = 1000
"""More than any node id of a model or a trace."""


def server_of(node: Id, incarnation: int) -> Server:
    """Return a different number for each pair. That of a first incarnation is the node's id."""
    return node + NODE_IDS * (incarnation - FIRST_INCARNATION)


# --- terms -----------------------------------------------------------------------------------------------------------


@primitive
def term_of(round_: Round) -> Term:
    return round_[0]


@basic_fact
def terms_start_at_zero(term: Term) -> bool:
    return term >= 0


@basic_fact
def terms_are_totally_ordered(one: Term, other: Term) -> bool:
    return (one <= other or other <= one) and implies(one <= other <= one, one == other)


@basic_fact
def term_order_is_transitive(first: Term, second: Term, third: Term) -> bool:
    return implies(first <= second <= third, first <= third)


# --- logs ------------------------------------------------------------------------------------------------------------


@primitive
def is_prefix(prefix: Log, log: Log) -> bool:
    return log[: len(prefix)] == prefix


@primitive
def is_no_longer(one: Log, other: Log) -> bool:
    return len(one) <= len(other)


@primitive
def adds_one_entry(new: Log, old: Log) -> bool:
    return len(new) == len(old) + 1 and is_prefix(old, new)


@primitive
def last_term(log: Log) -> Term:
    return log[-1].term if log else 0


def is_proper_prefix(prefix: Log, log: Log) -> bool:
    return is_prefix(prefix, log) and prefix != log


def agree(one: Log, other: Log) -> bool:
    """Return whether the logs have the same entry at every index that both have."""
    return is_prefix(one, other) or is_prefix(other, one)


@basic_fact
def logs_start_empty(log: Log) -> bool:
    return is_prefix(EMPTY, log) and is_prefix(log, log) and last_term(EMPTY) == 0


@basic_fact
def prefix_order_is_transitive(first: Log, second: Log, third: Log) -> bool:
    return implies(is_prefix(first, second) and is_prefix(second, third), is_prefix(first, third))


@basic_fact
def prefixes_of_one_log_agree(one: Log, other: Log, log: Log) -> bool:
    return implies(is_prefix(one, log) and is_prefix(other, log), agree(one, other))


@basic_fact
def proper_prefixes_are_shorter(prefix: Log, log: Log) -> bool:
    return implies(is_proper_prefix(prefix, log), not is_no_longer(log, prefix) and not is_prefix(log, prefix))


@basic_fact
def one_entry_adds_one_prefix(new: Log, old: Log, prefix: Log) -> bool:
    return implies(adds_one_entry(new, old), is_proper_prefix(prefix, new) == is_prefix(prefix, old))


# --- configurations --------------------------------------------------------------------------------------------------


@primitive
def is_majority(group: Group, of: Group) -> bool:
    return 2 * len(group & of) > len(of)


@primitive
def new_voters(log: Log, initial: Group) -> Group:
    """Return the voters of the latest configuration in the log: C-new of a joint configuration."""
    latest = configuration_of(log, Configuration(tuple(initial)))
    return frozenset(server_of(node, incarnation_in(latest, node)) for node in latest.voters)


@primitive
def old_voters(log: Log, initial: Group) -> Group:
    """Return C-old of the latest configuration in the log. Unless that is joint, these are its ``new_voters``."""
    latest = configuration_of(log, Configuration(tuple(initial)))
    return frozenset(server_of(node, incarnation_in(latest, node)) for node in latest.outgoing or latest.voters)


@primitive
def previous_configuration(log: Log) -> Log:
    """Return the configuration entry that the latest one replaced, or ``EMPTY`` if the log has fewer than two."""
    before_latest = log[: max(configuration_index(log) - 1, 0)]
    return log[: configuration_index(before_latest)]


@fact
def majorities_intersect(one: Group, other: Group, voters: Group) -> bool:
    return implies(is_majority(one, voters) and is_majority(other, voters), any(server in other for server in one))


@fact
def initial_configuration_is_not_joint(initial: Group) -> bool:
    return old_voters(EMPTY, initial) == new_voters(EMPTY, initial) and previous_configuration(EMPTY) == EMPTY


@fact
def configurations_are_latest_or_replaced(source: Log, log: Log, initial: Group) -> bool:
    """A configuration entry in a log is the latest one, or comes no later than the one before that."""
    configuration = previous_configuration(source)
    is_in_force = new_voters(configuration, initial) == new_voters(log, initial)
    is_replaced = is_prefix(configuration, previous_configuration(log))
    return implies(is_prefix(configuration, log), is_in_force or is_replaced)
