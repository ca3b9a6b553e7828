"""What a replica concludes from a comparison of states, and what it may do then.

In a comparison, each member that takes part reports the digest of its state after the same committed entry, or that
its state is unreadable. Reports can be lost, so each member decides on those that it has seen.

A digest is *agreed* if a quorum of the voters reports it, and at least two members do: a sole voter cannot outvote its
learner. Quorums overlap, so no two members see different agreed digests. As long as no two members are damaged in the
same way, the agreed digest is that of the state which the log defines.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Final, Literal, TypeAlias

UNREADABLE: Final = None

Reports: TypeAlias = Mapping[int, str | None]
"""A digest or ``UNREADABLE``, by member."""

VoterSets: TypeAlias = Sequence[Set[int]]
"""The voters; during a membership change, both the old and the new ones."""

Result: TypeAlias = Literal["confirmed", "diverged", "disputed", "alone", "unconfirmed"]


def is_quorum(voter_sets: VoterSets, members: Set[int]) -> bool:
    return all(2 * len(voters & members) > len(voters) for voters in voter_sets)


def agreeing(voter_sets: VoterSets, reports: Reports) -> Set[int]:
    """Return the members that report the agreed digest; none if no digest is agreed."""
    for digest in set(reports.values()) - {UNREADABLE}:
        members = {member for member in reports if reports[member] == digest}
        if len(members) >= 2 and is_quorum(voter_sets, members):
            return members
    return set()


def result(voter_sets: VoterSets, reports: Reports, member: int) -> Result:
    """Return what the reports show about the state of one member."""
    if member not in reports:
        return "unconfirmed"
    majority = agreeing(voter_sets, reports)
    if member in majority:
        return "confirmed"
    if majority or reports[member] is UNREADABLE:
        return "diverged"
    if len(set(reports.values()) - {UNREADABLE}) > 1:
        return "disputed"
    return "alone" if is_quorum(voter_sets, {member}) else "unconfirmed"


def may_replace_log(voter_sets: VoterSets, reports: Reports, member: int) -> bool:
    """Return whether a snapshot of the compared state may replace the member's log and its earlier snapshot.

    A member that is alone must first verify it against those two.
    """
    return result(voter_sets, reports, member) in ("confirmed", "alone")


def may_replace_state(voter_sets: VoterSets, reports: Reports, member: int, source: int) -> bool:
    """Return whether a member sets its state aside, and takes that of ``source``."""
    return result(voter_sets, reports, member) == "diverged" and source in agreeing(voter_sets, reports)
