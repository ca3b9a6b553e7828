"""Tracks which release each member runs, so that nothing is sent or logged that one of them cannot read.

A peer announces its release in its ``Hello``. The record is stored with the pins and passed on in handshakes, so it
outlasts restarts and leader changes: a member that is down counts as what it ran last. Without a record:

- A pinned member last connected before releases were recorded. It counts as the last such release, or as the oldest
  one that another member was seen to run.
- A member without a pin has never connected and holds no data. It holds nothing back, so a new cluster works before
  all its nodes have started, and adding a node turns no feature off.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Configuration, NodeId
from telegraft.impl.runtime.formats import CHAT_VERSIONS
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.peer_pins import PeerVersion, Pins, peer_key
from telegraft.impl.transport.framing import Hello

LAST_UNRECORDED_SCHEMA = CHAT_VERSIONS[5].commands
"""The schema version of the last release that did not record its peers' versions."""

ASSUMED = 0
"""The revision of a record that no node has observed."""


class MemberVersions:
    """The releases that the other members are known to run."""

    def __init__(self, pins: Pins, run_blocking: RunBlocking, configuration: Callable[[], Configuration]) -> None:
        self._pins = pins
        self._run_blocking = run_blocking
        self._configuration = configuration
        self._records = {record.key: record for record in pins.versions}
        self._connected: dict[NodeId, int] = {}  # the incarnation of each peer whose own announcement is current
        self._members: tuple[PeerVersion, ...] = ()
        self._members_of: Configuration | None = None  # the configuration for which ``_members`` is valid
        self._assume(LAST_UNRECORDED_SCHEMA)

    def check_invariants(self) -> None:
        if self._members_of is not None:
            assert all(member in self._records.values() for member in self._members), "the cached records are current"

    def supports(self, format_number: int) -> bool:
        """Return whether every member can read a format. This changes back if a node of an earlier release connects."""
        return all(member.format >= format_number for member in self.members())

    def peer_supports(self, node_id: NodeId, format_number: int) -> bool:
        """Return whether a member or a connected peer has announced that it can read a format."""
        if node_id in self._connected:
            incarnation = self._connected[node_id]
            return self._records[peer_key(node_id, incarnation)].format >= format_number
        return any(member.node_id == node_id and member.format >= format_number for member in self.members())

    def members(self) -> tuple[PeerVersion, ...]:
        """Return the records of the other members that have ever connected."""
        configuration = self._configuration()
        if configuration is not self._members_of:
            keys = [peer_key(member.node_id, member.incarnation) for member in configuration.members]
            self._members = tuple(self._records[key] for key in keys if key in self._records)
            self._members_of = configuration
        return self._members

    def known(self) -> tuple[PeerVersion, ...]:
        """Return all records, to send in a handshake."""
        return tuple(self._records.values())

    async def record(self, hello: Hello) -> None:
        """Record the releases that a peer's handshake reports for the peer itself and for other nodes.

        The peer's directory must already be pinned. The caller ensures that no other task changes the pins meanwhile.
        """
        self._assume(min(hello.schema, LAST_UNRECORDED_SCHEMA))
        for reported in hello.versions:
            if self._is_newer(reported):
                self._records[reported.key] = reported

        known = self._records[peer_key(hello.source, hello.incarnation)]
        announced = known._replace(format=hello.format, schema=hello.schema, has_program=hello.has_program)
        if announced != known or known.revision == ASSUMED:
            self._records[known.key] = announced._replace(revision=known.revision + 1)
        assert self._records[known.key].schema == hello.schema, "a peer's own announcement overrides any other record"
        self._connected[hello.source] = hello.incarnation
        self._members_of = None

        if self.known() != self._pins.versions:
            with suppress(DiskFull):  # the node must still vote; the next handshake tries again
                await self._run_blocking(self._pins.set_versions, self.known())

    def on_loss(self, peer: NodeId) -> None:
        """Note that a peer may have restarted, so that other nodes may know better what it runs."""
        self._connected.pop(peer, None)

    def _assume(self, schema: int) -> None:
        """Make sure that exactly the pinned peers have a version record.

        A peer whose release no node has observed is assumed to support at most schema version ``schema``.
        """
        records = {}
        for pin in self._pins.all:
            assumed = PeerVersion(pin.node_id, pin.incarnation, ASSUMED, format=0, schema=schema, has_program=True)
            known = self._records.get(assumed.key, assumed)
            if known.revision == ASSUMED:
                known = min(known, assumed)
            records[assumed.key] = known
        self._records = records

    def _is_newer(self, reported: PeerVersion) -> bool:
        """Return whether a record from a third node should replace ours. A connected peer speaks for itself."""
        known = self._records.get(reported.key)
        if known is None:
            return False
        if peer_key(reported.node_id, self._connected.get(reported.node_id, 0)) == reported.key:
            # Take only the count of changes that this node has missed. Otherwise the next change that it observes
            # would look older than the third node's record.
            return reported.revision > known.revision and reported._replace(revision=known.revision) == known
        if reported.revision == known.revision == ASSUMED:
            return reported.schema < known.schema
        return reported.revision > known.revision
