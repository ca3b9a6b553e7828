"""Tracks which release each member runs, so that nothing is sent or logged that one of them cannot read.

A peer announces its release in its ``Hello``. The record is stored with the pins and passed on in handshakes, so it
outlasts restarts and leader changes: a member that is down counts as what it ran last.

- A stored record may be older than ``OLDEST_PEER_FORMAT``. That member can return only with this format or a later one,
  so it holds back just the features that are newer.
- The same goes for a pinned member without a record, which last connected before releases were recorded.
- A member without a pin has never connected and holds no data. It holds nothing back, so a new cluster works before
  all its nodes have started, and adding a node turns no feature off.
"""

from collections.abc import Callable
from contextlib import suppress

from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Configuration, NodeId
from telegraft.impl.runtime.formats import CHAT_VERSIONS, OLDEST_PEER_FORMAT
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.peer_pins import PeerVersion, Pins, peer_key
from telegraft.impl.transport.framing import Hello

OLDEST_PEER_SCHEMA = CHAT_VERSIONS[OLDEST_PEER_FORMAT].commands
"""The schema version of chat commands that every admitted peer knows."""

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
        self._match_pins()

    def check_invariants(self) -> None:
        if self._members_of is not None:
            assert all(member in self._records.values() for member in self._members), "the cached records are current"

    def supports(self, format_number: int) -> bool:
        """Return whether every member can read a format after ``OLDEST_PEER_FORMAT``. A downgrade changes this back."""
        return all(member.format >= format_number for member in self.members())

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
        self._match_pins()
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

    def _match_pins(self) -> None:
        """Make sure that exactly the pinned peers have a version record."""
        records = {}
        for pin in self._pins.all:
            assumed = PeerVersion(
                pin.node_id, pin.incarnation, ASSUMED, format=0, schema=OLDEST_PEER_SCHEMA, has_program=True
            )
            records[pin.key] = self._records.get(pin.key, assumed)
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
        return reported.revision > known.revision
