"""Keeps commands out of the log until every member can apply them, during a rolling upgrade.

A node stops at a committed entry that its release does not know, and at a plug-in command if it has no plug-in.
``telegraft.impl.node.membership.member_versions`` knows each member's schema version
(``telegraft.impl.chat.commands``), and whether it has a plug-in. A member that was last seen before
``OLDEST_PEER_SCHEMA`` is refused until it knows that version, so only later ones are ever held back.

Once the log has an entry under new rules, a member of an earlier release can only stop there. It then holds nothing
back, or adding one would bring back rules that let strangers in.
"""

from collections.abc import Callable

from telegraft.impl.chat.commands import (
    RULES_VERSIONS,
    SCHEMA_VERSION,
    CustomCommand,
    Send,
    Write,
    in_session,
    schema_of,
)
from telegraft.impl.chat.commands.batch_entry import BatchEntry
from telegraft.impl.node import reasons
from telegraft.impl.node.membership.member_versions import OLDEST_PEER_SCHEMA, MemberVersions
from telegraft.impl.node.service import NotDone
from telegraft.impl.raft.messages import NodeId


class VersionGate:
    """Rejects commands that some member cannot apply."""

    def __init__(
        self, versions: MemberVersions, node_id: NodeId, adopted: Callable[[], int], *, has_program: bool
    ) -> None:
        """``adopted`` returns a version of the rules that the log already has, or 0."""
        self._adopted = adopted
        self._versions = versions
        self._node_id = node_id
        self._has_program = has_program

    def check(self, command: Write | BatchEntry) -> None:
        """Raise ``NotDone`` if some member cannot apply the command."""
        if type(command) is Send:
            return  # every release can apply a plain message
        if isinstance(command, BatchEntry):
            return  # and every command that a batch may hold

        _, request = in_session(command)
        self._check_schema(schema_of(command))
        if isinstance(request, CustomCommand):
            self._check_plugins()

    def _check_plugins(self) -> None:
        """Raise ``NotDone`` unless every member has a state-machine plug-in."""
        lacking = [member.node_id for member in self._versions.members() if not member.has_program]
        if not self._has_program:
            lacking.append(self._node_id)
        if lacking:
            problem = f"node {min(lacking)} has no state machine plug-in: set its option state_machine"
            raise NotDone(reasons.NO_STATE_MACHINE, problem)

    def supports(self, schema: int) -> bool:
        """Return whether every member supports the schema version."""
        return self._member_without(schema) is None

    def rules_version(self) -> int:
        """Return the newest version of the rules that every member can apply."""
        return next(version for version in reversed(RULES_VERSIONS) if self.supports(version))

    def _check_schema(self, schema: int) -> None:
        """Raise ``NotDone`` if some member, or this release, does not support the schema version of a command."""
        if schema > SCHEMA_VERSION:
            raise NotDone(reasons.EARLIER_RELEASE, "this command has no schema version in impl/chat/commands")
        if (node_id := self._member_without(schema)) is not None:
            raise NotDone(
                reasons.EARLIER_RELEASE,
                f"node {node_id} runs an earlier release, which does not support this command: upgrade all nodes "
                "first, and remove any that is gone for good",
            )

    def _member_without(self, schema: int) -> NodeId | None:
        """Return the first member that does not support the schema version, if any."""
        if schema <= OLDEST_PEER_SCHEMA or schema <= self._adopted():
            return None
        for member in self._versions.members():
            if member.schema < schema:
                return member.node_id
        return None
