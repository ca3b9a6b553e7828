"""Compute membership changes with joint consensus (paper section 6), as pure functions.

Changing the voters takes two entries: the *joint* configuration, which needs a majority of both the old and the new
voters, and once that is committed, the *final* one. Each takes effect when appended and is undone if truncated. A
change that keeps the voters (a learner or an address) takes one entry.

Learners receive the log without voting, so they can catch up before promotion. A demoted voter stays in ``members``.
The joint configuration lists removed members in ``leaving``, so that any later leader can finish the change.
"""

from collections.abc import Collection, Iterable

import msgspec

from telegraft.impl.raft.messages import CONFIGURATION, Configuration, Entry, Member, NodeId

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Configuration)


class BadChange(ValueError):
    """The requested configuration is invalid, so a retry cannot succeed. The message says why."""


def initial_configuration(voters: Iterable[NodeId]) -> Configuration:
    """Return a new cluster's configuration, in which every member is a voter with incarnation 1 and no address."""
    ids = tuple(sorted(voters))
    return Configuration(tuple(Member(node_id) for node_id in ids), ids)


def encode_configuration(configuration: Configuration) -> bytes:
    """Return the payload of a configuration entry."""
    return _encoder.encode(configuration)


def configuration_of(entry: Entry) -> Configuration | None:
    """Return the configuration in an entry, or None for other kinds of entry."""
    return _decoder.decode(entry.payload) if entry.kind == CONFIGURATION else None


def all_voters(configuration: Configuration) -> frozenset[NodeId]:
    """Return all voters of a configuration, including the outgoing ones during a membership change."""
    return frozenset(configuration.voters) | frozenset(configuration.outgoing)


def changed(current: Configuration, members: Collection[Member], voters: Collection[NodeId]) -> Configuration:
    """Return the configuration to append to reach these members and voters. ``current`` must not be joint.

    Raises ``BadChange`` if there are no voters, if a voter is not a member, if an id occurs twice, or if a node would
    keep its vote under another incarnation: its state is lost, so it has to be removed and added again.
    """
    new_members = tuple(sorted(members, key=lambda member: member.node_id))
    ids = [member.node_id for member in new_members]
    new_voters = tuple(sorted(voters))
    _check_ids(ids, new_voters)
    for member in new_members:
        known = current.member(member.node_id)
        if known is not None and known.incarnation != member.incarnation and member.node_id in current.voters:
            raise BadChange(
                f"node {member.node_id} votes as incarnation {known.incarnation}: remove it before another "
                "incarnation of it is added"
            )

    if new_voters == current.voters:
        return Configuration(new_members, new_voters)
    leaving = tuple(member.node_id for member in current.members if member.node_id not in ids)
    leaving_members = tuple(member for member in current.members if member.node_id in leaving)
    combined = tuple(sorted(new_members + leaving_members, key=lambda member: member.node_id))
    return Configuration(combined, new_voters, current.voters, leaving)


def _check_ids(members: Collection[NodeId], voters: Collection[NodeId]) -> None:
    has_duplicates = len(set(members)) != len(members) or len(set(voters)) != len(voters)
    if has_duplicates or any(node_id < 1 for node_id in members):
        raise BadChange("node ids must be positive and distinct")
    if not voters:
        raise BadChange("a cluster needs a voter")
    if not set(voters) <= set(members):
        raise BadChange(f"voters must be members: {sorted(set(voters) - set(members))} are not")


def final(joint: Configuration) -> Configuration:
    """Return the configuration that ends a joint-consensus change: the new voters only, without the removed members."""
    return Configuration(tuple(member for member in joint.members if member.node_id not in joint.leaving), joint.voters)
