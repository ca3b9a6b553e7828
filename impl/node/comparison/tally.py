"""Counts the digests of one comparison of states, by the rule of ``telegraft.spec.state_comparison``."""

from collections import defaultdict

import msgspec

from telegraft.impl.node.service import ComparisonResult
from telegraft.impl.node.state_machine import StateDigest
from telegraft.impl.raft.messages import Configuration, NodeId
from telegraft.impl.raft.quorum import has_quorum

TRUSTED: tuple[ComparisonResult, ...] = ("confirmed", "alone")
"""The results after which a node may serve its state and take a snapshot, which it verifies itself if it is alone."""


class Round(msgspec.Struct, frozen=True, array_like=True):
    """One comparison, as the leader announces it."""

    round_id: str
    index: int  # a committed entry, after which the states are compared
    is_full: bool  # members also verify what snapshots omit, such as indexes
    configuration: Configuration  # only its voters
    invited: tuple[NodeId, ...]  # the members that the leader could reach
    is_abridged: bool = False  # a full round that omits the ``Bulk`` of the state, and so gives no snapshot

    def satisfies(self, *, is_full: bool, is_abridged: bool = False) -> bool:
        """Return whether this round does all that a request asks for."""
        if self.is_abridged:
            return is_abridged
        return self.is_full or not is_full


class Reading(msgspec.Struct, frozen=True, array_like=True):
    """What a member found in its state. One that could not take part has neither a digest nor damage."""

    digest: StateDigest | None = None
    is_damaged: bool = False
    was_abandoned: bool = False  # the member was busy, or its export was ended; another attempt may succeed


class Tally:
    """The readings of one round that a member has seen."""

    def __init__(self, configuration: Configuration) -> None:
        self._configuration = configuration
        self.readings: dict[NodeId, Reading] = {}

    def _digests(self) -> dict[NodeId, StateDigest]:
        readings = sorted(self.readings.items())
        return {member: reading.digest for member, reading in readings if reading.digest is not None}

    def groups(self) -> list[list[NodeId]]:
        """Return the members that have a digest, grouped by it."""
        groups: dict[tuple[str, bytes], list[NodeId]] = defaultdict(list)
        for member, digest in self._digests().items():
            groups[digest.method, digest.value].append(member)
        return list(groups.values())

    def agreeing(self) -> list[NodeId]:
        """Return the members with the agreed digest; none if no digest is agreed."""
        for group in self.groups():
            if len(group) > 1 and has_quorum(self._configuration, group):
                return group
        return []

    def result(self, member: NodeId) -> ComparisonResult:
        """Return what the digests received so far show about the state of ``member``.

        The state is "confirmed" if a quorum shares its digest, and "diverged" if it is damaged or a quorum agrees on
        another digest. It is "disputed" if digests differ but no quorum decides, "alone" if the member is a quorum by
        itself, and otherwise "unconfirmed".
        """
        reading = self.readings.get(member, Reading())
        if reading.is_damaged:
            return "diverged"
        digest = reading.digest
        if digest is None:
            return "unconfirmed"

        agreeing = self.agreeing()
        if member in agreeing:
            return "confirmed"

        comparable = {peer: other for peer, other in self._digests().items() if other.method == digest.method}
        differing = {peer for peer, other in comparable.items() if other.value != digest.value}
        if differing.intersection(agreeing):
            return "diverged"
        if differing:
            return "disputed"
        if has_quorum(self._configuration, [member]):
            return "alone"
        return "unconfirmed"

    def is_final(self, member: NodeId) -> bool:
        """Return whether further readings cannot change what a member concludes."""
        return member in self.readings and bool(self.agreeing())
