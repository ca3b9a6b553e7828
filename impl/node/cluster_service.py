"""The Raft group as the HTTP API and the operator's commands see it: its members, and changing them.

The HTTP API and the command line talk to this protocol; the node implements it, and forwards to the leader what only
the leader can do. Outcomes are those of ``impl.chat.service``: a value, *not done*, or *outcome unknown*.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from typing import Protocol

import msgspec

from impl.raft.messages import Member, NodeId


class MemberView(msgspec.Struct, frozen=True):
    """One member, as the leader sees it."""

    node_id: NodeId
    incarnation: int
    peer: str  # where other nodes reach it; empty: the address in each node's own configuration
    url: str  # where clients reach it
    role: str  # "voter", "learner", "joining" (votes once the change is done) or "leaving" (votes until then)
    match_index: int  # of the last entry that it is known to hold, durable; 0: unknown
    behind: int  # entries of the leader's log that it is not known to hold


class ClusterView(msgspec.Struct, frozen=True):
    """The group at one instant."""

    cluster: str
    configuration_index: int  # of the entry with the present configuration; 0: as founded. A change names it.
    changing: bool  # a change of the group is under way: wait until it is done
    leader_id: NodeId
    term: int
    commit_index: int
    last_index: int
    members: tuple[MemberView, ...]
    configuration_term: int = 0  # of the same entry, which a change names, too; 0: committed long ago, so unknown


class BackupView(msgspec.Struct, frozen=True):
    """A snapshot that is about to be read."""

    cluster: str
    index: int
    size_bytes: int


class BackupReader(Protocol):
    """A snapshot, piece by piece, exactly as it is on disk."""

    @property
    def view(self) -> BackupView: ...

    async def read(self, offset: int, limit_bytes: int) -> bytes:
        """At most ``limit_bytes`` bytes from ``offset`` on. Raises ``NotDone`` if the snapshot is gone."""
        ...


class ClusterService(Protocol):
    async def cluster(self, *, timeout_s: float) -> ClusterView:
        """The members of the group, and how far each has replicated the log. Raises ``NotDone``."""
        ...

    async def reconfigure(
        self,
        expected_index: int,
        expected_term: int,
        members: tuple[Member, ...],
        voters: tuple[NodeId, ...],
        *,
        timeout_s: float,
        force: bool = False,
    ) -> int:
        """Change the group to these members and voters, if its configuration is still that of this entry. Index and
        term come from the ``ClusterView`` on which the change is based. ``force`` skips the check that a quorum of
        the new voters is reachable.

        Returns the index of the new configuration once it is committed. Raises ``NotDone`` (``configuration-changed``,
        ``change-in-progress``, ``bad-change``, ``not-caught-up``, ``no-quorum`` ...) or ``OutcomeUnknown``.
        """
        ...

    async def transfer(self, target: NodeId, *, timeout_s: float) -> None:
        """Transfer leadership to this voter (0: the one with the longest log). Returns once it has begun its election.

        Raises ``NotDone`` (``unknown-member``, ``transfer-failed`` ...) or ``OutcomeUnknown``.
        """
        ...

    def backup(self, *, fresh: bool, timeout_s: float) -> AbstractAsyncContextManager[BackupReader]:
        """This node's newest snapshot, to be read; with ``fresh`` one that is taken now. Raises ``NotDone``."""
        ...
