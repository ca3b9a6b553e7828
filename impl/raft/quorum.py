"""Majorities and quorums of voters.

The core counts votes and acknowledgements with these functions only. Section 5.3 of the paper: an entry is committed
once the leader has replicated it on a majority of the servers, itself included. Section 6: in a joint configuration, on
a majority of the old voters and a majority of the new voters; never on a majority of their union.
"""

from collections.abc import Collection, Iterable, Mapping

from telegraft.impl.raft.messages import Configuration, NodeId


def majority(voters: Collection[NodeId]) -> int:
    """Return the smallest number that is more than half of the voters, so that any two majorities overlap."""
    return len(voters) // 2 + 1


def has_majority(voters: Collection[NodeId], agreeing: Iterable[NodeId]) -> bool:
    """Whether the agreeing nodes include a majority of the voters. Without voters there is no majority."""
    return len(set(voters) & set(agreeing)) >= majority(voters)


def majority_index(voters: Collection[NodeId], reached: Mapping[NodeId, int]) -> int:
    """Return the greatest index that a majority of the voters has reached. Voters not in ``reached`` count as 0."""
    ascending = [reached.get(voter, 0) for voter in voters]
    ascending.sort()
    return ascending[-majority(voters)] if ascending else 0


def has_quorum(configuration: Configuration, agreeing: Iterable[NodeId]) -> bool:
    """Return whether the agreeing nodes include a majority of the voters and, in a joint configuration, also a majority
    of the outgoing voters. A configuration without voters has no quorum."""
    agreed = set(agreeing)
    return has_majority(configuration.voters, agreed) and (
        not configuration.outgoing or has_majority(configuration.outgoing, agreed)
    )


def quorum_index(configuration: Configuration, reached: Mapping[NodeId, int]) -> int:
    """The greatest index that a quorum has reached; in a joint configuration, the lesser of the two majorities'
    indexes."""
    index = majority_index(configuration.voters, reached)
    return min(index, majority_index(configuration.outgoing, reached)) if configuration.outgoing else index
