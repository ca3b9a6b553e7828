"""Tells whether this node is a member, from its own log and from what its peers report."""

import structlog

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import FENCED, Alarms
from telegraft.impl.node.membership.changes import (
    membership_status,
)
from telegraft.impl.node.membership.peer_verification import PeerVerifier, member_at
from telegraft.impl.node.service import (
    NotDone,
)
from telegraft.impl.raft import Core
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.impl.transport.framing import Hello

MEMBERSHIP_LOST_MESSAGES = {
    "superseded": "the cluster uses another data directory for this node and ignores this one: stop it, and start the "
    "other one, or replace the node (telegraft member remove, init --join, member add)",
    "removed": "this node was removed from the cluster: stop it, and keep or remove its data directory",
}

NOT_LISTED = "its peers do not list it as a member: if `telegraft member list` agrees, stop it"

log = structlog.get_logger()


class OwnMembership:
    """The place of this node's data directory in the cluster."""

    def __init__(self, core: Core, peers: PeerVerifier, alarms: Alarms, first_incarnation: int) -> None:
        self._core = core
        self._peers = peers
        self._alarms = alarms
        self._first_incarnation = first_incarnation
        self._logged_loss = ""  # the last of ``MEMBERSHIP_LOST_MESSAGES`` that was logged
        self._was_member = False  # outlasts the compaction of the entries that show it

    def status(self) -> str:
        peers = self._peers
        return membership_status(self._core, peers.reported, superseded=peers.superseded, was_member=self._was_member)

    def is_member(self) -> bool:
        return self.status() in ("voter", "learner")

    def check(self) -> None:
        """Raise ``NotDone`` if this node is not a member, since it would never find a leader."""
        if not self.is_member():
            membership = self.status()
            raise NotDone(
                reasons.NO_PLACE,
                f"node {self._core.node_id} is {membership}, not a member: ask a member of the cluster",
            )

    def listed_incarnation(self) -> int:
        """Return the incarnation by which the cluster knows this directory. During a repair, it may be a retired one.

        Operators' tools would take any other for a second directory.
        """
        core = self._core
        index, configuration = core.log.committed_configuration(core.commit_index)
        listed = max(member_at(index, configuration, core.node_id), self._peers.reported).incarnation
        return listed if is_same_directory(listed, core.incarnation) else core.incarnation

    def update_alarms(self) -> None:
        advice = MEMBERSHIP_LOST_MESSAGES.get(self.status(), "")

        # A damaged log may lack the entry that added this node, which then cannot tell a removal from an outdated peer.
        reported = self._peers.reported
        is_unlisted = reported.configuration_index > self._core.configuration_index and not reported.incarnation
        if not advice and is_unlisted and FENCED in self._alarms:
            advice = NOT_LISTED
        self._alarms.advice_without_membership = advice

    def note_handshake(self, hello: Hello) -> None:
        """Log once if a verified handshake has shown that this node was removed or replaced."""
        membership = self.status()
        has_lost_membership = membership in MEMBERSHIP_LOST_MESSAGES
        if has_lost_membership or is_same_directory(hello.expects, self._first_incarnation):
            self._was_member = True
        self.update_alarms()
        if has_lost_membership and membership != self._logged_loss:
            self._logged_loss = membership
            log.error(
                MEMBERSHIP_LOST_MESSAGES[membership],
                peer=hello.source,
                incarnation=self._first_incarnation,
                known=hello.expects,
            )
