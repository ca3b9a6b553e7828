"""Keeps commands out of the log until every member can apply them, during a rolling upgrade.

A node stops at a committed entry that its release does not know, and at a plug-in command if it has no plug-in. Each
member announces its schema version (``impl.chat.commands``) in its ``Hello``. A member that has not connected
since this process started is ignored: it is assumed to be down for its upgrade.
"""

from __future__ import annotations

from impl.chat.commands import SCHEMA_VERSION, CustomCommand, Send, Write, in_session, schema_of
from impl.chat.commands.batch_entry import BATCH_SCHEMA, BatchEntry
from impl.node.driver import Driver
from impl.node.service import EARLIER_RELEASE, NotDone
from impl.raft.messages import NodeId
from impl.transport.framing import Hello


class VersionGate:
    """Tracks the members' schema versions and rejects commands that one of them cannot apply."""

    def __init__(self, driver: Driver, node_id: NodeId, *, has_program: bool) -> None:
        self._driver = driver
        self._without_plugin = set() if has_program else {node_id}
        self._older_peers: dict[NodeId, int] = {}
        """The schema version of each node that is older than this one."""

    def on_peer(self, hello: Hello) -> None:
        (self._without_plugin.discard if hello.has_program else self._without_plugin.add)(hello.source)
        if hello.schema < SCHEMA_VERSION:
            self._older_peers[hello.source] = hello.schema
        else:
            self._older_peers.pop(hello.source, None)

    def check(self, command: Write | BatchEntry) -> None:
        """Raise ``NotDone`` if some member cannot apply the command."""
        if type(command) is Send:
            return  # every release knows it
        if isinstance(command, BatchEntry):
            if self._older_peers:
                self.check_schema(max([BATCH_SCHEMA, *map(schema_of, command.commands)]))
            return
        schema = schema_of(command)
        if self._older_peers or schema > SCHEMA_VERSION:
            self.check_schema(schema)
        if self._without_plugin and isinstance(in_session(command)[1], CustomCommand):
            for member in self._driver.core.configuration.members:
                if member.node_id in self._without_plugin:
                    problem = f"node {member.node_id} has no state machine plug-in: set its option state_machine"
                    raise NotDone("no-state-machine", problem)

    def supports(self, schema: int) -> bool:
        """Return whether every member supports the schema version."""
        return not self._older_peers or self._member_without(schema) is None

    def check_schema(self, schema: int) -> None:
        """Raise ``NotDone`` if some member, or this release, does not support the schema version."""
        if schema > SCHEMA_VERSION:
            raise NotDone(EARLIER_RELEASE, "this command has no schema version in impl.chat.commands")
        if (node_id := self._member_without(schema)) is not None:
            raise NotDone(
                EARLIER_RELEASE,
                f"node {node_id} runs an earlier release, which does not support this command: upgrade all nodes first",
            )

    def _member_without(self, schema: int) -> NodeId | None:
        """Return the first member that does not support the schema version, if any."""
        for member in self._driver.core.configuration.members:
            if self._older_peers.get(member.node_id, SCHEMA_VERSION) < schema:
                return member.node_id
        return None
