"""Contracts for quorums, which the specification computes by counting and the core by sorting."""

from typing import Any

from telegraft.impl.raft import quorum
from telegraft.impl.raft.messages import Configuration
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.spec.raft import rules
from telegraft.spec.raft.state import Configuration as SpecConfiguration

THREE = (1, 2, 3)
FOUR = (1, 2, 3, 4)
FIVE = (1, 2, 3, 4, 5)
JOINT_OF_FOUR = Configuration((), (2, 3, 4), (1, 2, 3))
JOINT_OF_FIVE = Configuration((), (3, 4, 5), (1, 2, 3))


def agreeing_servers(*answers: bool) -> list[int]:
    """Return the servers, numbered from 1, whose answer is True."""
    return [server for server, yes in enumerate(answers, 1) if yes]


def to_spec(configuration: Configuration) -> SpecConfiguration:
    """Convert a configuration to the specification's type."""
    return SpecConfiguration(configuration.voters, configuration.outgoing)


def ignores_outgoing_voters(original: Any) -> Any:
    return lambda configuration, answers: original(Configuration((), configuration.voters), answers)


NEW_VOTERS_DECIDE = bug("the-new-voters-decide", quorum, "has_quorum", ignores_outgoing_voters)
ONE_TOO_FEW = bug("one-too-few", quorum, "majority", lambda original: lambda voters: original(voters) - 1)


@contract("paper 5.2", ONE_TOO_FEW)
def majority(voters: int, a: bool, b: bool, c: bool, d: bool, e: bool) -> bool:
    """Core and specification find the same majorities of 0 to 5 voters, ignoring non-voters.

    pre: 0 <= voters <= 5
    post: _
    """
    ids = [server for server in FIVE if server <= voters]
    agreeing = agreeing_servers(a, b, c, d, e)
    return quorum.has_majority(ids, agreeing) == rules.is_majority(ids, agreeing)


@contract("paper section 6", NEW_VOTERS_DECIDE)
def joint_quorum(a: bool, b: bool, c: bool, d: bool, e: bool) -> bool:
    """In a joint configuration, both require separate majorities of the old and the new voters.

    post: _
    """
    agreeing = agreeing_servers(a, b, c, d, e)
    return quorum.has_quorum(JOINT_OF_FIVE, agreeing) == rules.is_quorum(to_spec(JOINT_OF_FIVE), agreeing)


@contract("paper section 6", NEW_VOTERS_DECIDE, is_slow=True)
def quorums_meet(a: bool, b: bool, c: bool, d: bool, e: bool, a2: bool, b2: bool, c2: bool, d2: bool, e2: bool) -> bool:
    """Every quorum of the old or the new voters intersects every joint quorum.

    post: _
    """
    joint = agreeing_servers(a, b, c, d, e)
    other = agreeing_servers(a2, b2, c2, d2, e2)
    old = Configuration((), JOINT_OF_FIVE.outgoing)
    new = Configuration((), JOINT_OF_FIVE.voters)
    if not quorum.has_quorum(JOINT_OF_FIVE, joint):
        return True
    if not quorum.has_quorum(old, other) and not quorum.has_quorum(new, other):
        return True
    return any(server in other for server in joint)


@contract("paper 5.3", ONE_TOO_FEW)
def quorum_index_of_three(a: int, b: int, c: int) -> bool:
    """With three servers, sorting and counting find the same greatest index held by a majority.

    pre: 0 <= a and 0 <= b and 0 <= c
    post: _
    """
    index = quorum.quorum_index(Configuration((), THREE), {1: a, 2: b, 3: c})
    return index == rules.quorum_index(SpecConfiguration(THREE), (a, b, c))


@contract("paper 5.3", ONE_TOO_FEW, is_slow=True)
def quorum_index_of_four(a: int, b: int, c: int, d: int) -> bool:
    """With four servers, where half is not a majority, sorting and counting find the same index.

    pre: 0 <= a and 0 <= b and 0 <= c and 0 <= d
    post: _
    """
    index = quorum.quorum_index(Configuration((), FOUR), {1: a, 2: b, 3: c, 4: d})
    return index == rules.quorum_index(SpecConfiguration(FOUR), (a, b, c, d))


@contract("paper 5.3", ONE_TOO_FEW, is_slow=True)
def quorum_index_of_five(a: int, b: int, c: int, d: int, e: int) -> bool:
    """With five servers, a quorum has reached the index that the core finds, and no quorum has reached the next.

    pre: 0 <= a and 0 <= b and 0 <= c and 0 <= d and 0 <= e
    post: _
    """
    reached = (a, b, c, d, e)
    index = quorum.quorum_index(Configuration((), FIVE), dict(zip(FIVE, reached, strict=True)))
    group = SpecConfiguration(FIVE)
    here = [here >= index for here in reached]
    beyond = [here > index for here in reached]
    return rules.is_quorum(group, agreeing_servers(*here)) and not rules.is_quorum(group, agreeing_servers(*beyond))


@contract(
    "paper section 6", bug("the-new-voters-decide", quorum, "quorum_index", ignores_outgoing_voters), is_slow=True
)
def joint_quorum_index(a: int, b: int, c: int, d: int) -> bool:
    """In a joint configuration, the lower of the two majority indexes equals the index found by counting.

    pre: 0 <= a and 0 <= b and 0 <= c and 0 <= d
    post: _
    """
    index = quorum.quorum_index(JOINT_OF_FOUR, {1: a, 2: b, 3: c, 4: d})
    return index == rules.quorum_index(to_spec(JOINT_OF_FOUR), (a, b, c, d))
