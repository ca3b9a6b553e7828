"""Verifies peers: accepts one incarnation of each node, and one data directory per incarnation.

Before any message is delivered, the peer's directory id is checked against ``telegraft.impl.storage.peer_pins``. An
unknown peer is first recorded durably, with the peers that it reports. A different directory is rejected: it was
formatted or restored a second time and lacks the votes and entries that the first acknowledged.

A replaced node may still be running, as may a whole cluster whose backup was restored under the same name. Log indexes
of different clusters are not comparable, so a peer's configuration counts only if the peer belongs to this cluster: our
configuration names its incarnation, or its configuration names ours. Then:

- Of two incarnations of a node, the one in the newer configuration wins, so a lagging node accepts replacements. A peer
  that shows nothing newer than another known incarnation is obsolete, not yet added, or from another cluster.
- A member rejects any peer from another cluster that knows a different incarnation of this node.
- A peer with a newer configuration can inform this node that it was removed or replaced.

The incarnations that one directory takes in repairs count as one here. Only the Raft core tells them apart.

A peer whose release is too old, or that is from another bootstrap or restore
(``telegraft.impl.node.membership.foreign_peers``), is rejected before anything about it is recorded.

The application may record more about each peer of this cluster before it is accepted (``Application.record_peer``).

A peer is ignored while a full disk prevents storing its pin.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple, NoReturn

import msgspec
import structlog
import trio

from telegraft.impl.node.membership.foreign_peers import SEPARATE_ADVICE, ForeignPeers
from telegraft.impl.node.state_machine import Application
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Configuration, NodeId
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.formats import OLDEST_PEER_FORMAT, OLDEST_PEER_VERSION
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.transport.framing import Hello
from telegraft.impl.transport.tcp import NotAdmitted

REPLACE_ADVICE = (
    "the directory was formatted or restored a second time, and lacks the votes and entries that the first one had "
    "acknowledged: its messages are ignored. Stop that node, move its data directory away, and replace it: telegraft "
    "member remove {node_id}, telegraft init --join, telegraft node, telegraft member add. If two nodes run under one "
    "id, stop the wrong one"
)
"""Instructions for the operator."""

REMOVE_ADVICE = (
    "the cluster uses another data directory for this node. If the node was replaced, stop the old process. If this "
    "one should replace the member: telegraft member remove {node_id}, then telegraft member add"
)

STOP_ONE_ADVICE = (
    "one of the two nodes was replaced, or belongs to a cluster that was restored under the same name: stop it"
)

TOO_OLD = f"it runs a version of Telegraft before {OLDEST_PEER_VERSION}"

UPGRADE_ADVICE = (
    "stop node {node_id}, and start it with this node's version, which opens its data directory. Until then, it has "
    "no vote here. See `telegraft manual operations/upgrading`"
)

NO_INCARNATION = 0
"""Presented by a node without a data directory, which asks how to format one (``telegraft node --bootstrap``)."""

MAX_REMEMBERED_WARNINGS = 1000
"""Limit on refusals that are logged. Each is logged once, although the peer retries twice a second."""

log = structlog.get_logger()


class MemberAt(NamedTuple):
    """The log index of a committed configuration, and the incarnation that it lists for one node (0: none). An
    incarnation is a number that distinguishes successive nodes with the same id."""

    configuration_index: int
    incarnation: int  # 0: none


UNKNOWN = MemberAt(0, 0)

EMPTY_CONFIGURATION = Configuration()


def member_at(index: int, configuration: Configuration, node_id: NodeId) -> MemberAt:
    """Return ``index`` and the incarnation (instance number) that ``configuration`` lists for a node, or 0 if none."""
    member = configuration.member(node_id)
    return MemberAt(index, member.incarnation if member is not None else 0)


class PeerVerifierStatistics(msgspec.Struct, frozen=True):
    """Counts of recorded peer data directories and rejected connections, and whether this node has been replaced."""

    pins: int  # recorded directories (gauge)
    refused: dict[NodeId, int]  # rejected streams, by claimed node id
    superseded: bool  # peers know another directory for this node


class PeerVerifier:
    """Checks the identity of each connecting peer, and rejects those that were replaced or reformatted."""

    def __init__(
        self,
        identity: Identity,
        directory_id: str,
        pins: Pins,
        run_blocking: RunBlocking,
        record_peer: Callable[[Hello], Awaitable[None]] = Application.record_peer,
        record_announcement: Callable[[Hello], Awaitable[None]] = Application.record_peer,
        foreign: ForeignPeers | None = None,
    ) -> None:
        self._identity = identity
        self.directory_id = directory_id
        self._pins = pins
        self._run_blocking = run_blocking
        self._record_peer = record_peer
        self._record_announcement = record_announcement
        self._foreign = foreign  # without it, only the peer's own directory and incarnation are checked

        self.reported = UNKNOWN
        """This node's incarnation in the newest configuration that a peer has reported."""
        self._lock = trio.Lock()
        self._present: dict[NodeId, MemberAt] = {}  # newest incarnation shown by each accepted peer
        self._refused: Counter[NodeId] = Counter()
        self._warned: set[tuple[Pin, str]] = set()  # each refused directory, with the advice that was given

    @property
    def superseded(self) -> bool:
        """Whether peers have shown that another directory has this node's place."""
        return self._foreign is not None and self._foreign.is_superseded

    def known(self) -> tuple[Pin, ...]:
        """Return the data directory ids recorded for peers, and this node's own, to send in a handshake."""
        return (*self._pins.all, Pin(self._identity.node_id, self._identity.incarnation, self.directory_id))

    async def admit(self, hello: Hello, index: int = 0, configuration: Configuration = EMPTY_CONFIGURATION) -> None:
        """Accept a peer unless it is too old or was replaced, or its data directory differs from the recorded one.

        ``configuration`` is the local active configuration, from log index ``index``. Raises ``NotAdmitted``, or the
        fatal ``StorageFailed`` if the directory cannot be recorded.
        """
        if hello.incarnation == NO_INCARNATION:
            raise NotAdmitted  # the peer has no data directory yet, and needs only the handshake in the refusal

        presented = Pin(hello.source, hello.incarnation, hello.directory_id)
        if hello.format < OLDEST_PEER_FORMAT:
            self._refuse(presented, TOO_OLD, UPGRADE_ADVICE)

        listed = member_at(index, configuration, presented.node_id)
        own_incarnation = self._identity.incarnation
        is_member = is_same_directory(
            member_at(index, configuration, self._identity.node_id).incarnation, own_incarnation
        )
        is_listed = is_same_directory(listed.incarnation, presented.incarnation)
        is_same_cluster = is_listed or is_same_directory(hello.expects, own_incarnation)

        async with self._lock:  # or two directories of one node could both pass before either is recorded
            await self._check_directory(hello, presented)
            if is_member and hello.expects and not is_same_cluster:
                problem = "it knows another incarnation of this node"
                self._refuse(presented, problem, STOP_ONE_ADVICE, expected_incarnation=hello.expects)
            claimed_index = hello.configuration_index if is_same_cluster else 0
            self._check_incarnation(MemberAt(claimed_index, presented.incarnation), presented, listed)
            if self._foreign and not self._foreign.is_related(hello):
                raise NotAdmitted  # this node or the peer waits to be added, perhaps to another cluster

            others = [pin for pin in hello.pins if pin.node_id != self._identity.node_id]
            if new_pins := self._pins.new_pins(presented, others):
                await self._remember(presented, new_pins)
            await self._record_announcement(hello)
            if is_same_cluster or not configuration.members:
                await self._record_peer(hello)

        if is_same_cluster:
            self.reported = max(self.reported, MemberAt(hello.configuration_index, hello.expects))

    async def _check_directory(self, hello: Hello, presented: Pin) -> None:
        """Reject a peer that was formatted again, or comes from another bootstrap or restore."""
        # Screening comes first, because even a rejected peer may show that this node is the wrong one.
        why_foreign = await self._foreign.screen(hello) if self._foreign else ""
        known = self._pins.directory_of(presented.node_id, presented.incarnation)
        if known not in ("", presented.directory_id) or not presented.directory_id:
            problem = "its data directory differs from the recorded one"
            self._refuse(presented, problem, REPLACE_ADVICE, known_directory_id=known)
        if why_foreign:
            self._refuse(presented, why_foreign, SEPARATE_ADVICE)

    def _check_incarnation(self, claimed: MemberAt, presented: Pin, listed: MemberAt) -> None:
        """Reject a peer if a configuration at least as new as its own lists a different instance of its node id."""
        last_accepted = self._present.get(presented.node_id, UNKNOWN)
        known = last_accepted
        if listed.incarnation and listed.configuration_index >= last_accepted.configuration_index:
            known = listed

        is_newer = claimed.configuration_index > known.configuration_index
        if known.incarnation and not is_same_directory(known.incarnation, presented.incarnation) and not is_newer:
            problem = "another incarnation of the node is known here"
            self._refuse(presented, problem, REMOVE_ADVICE, known_incarnation=known.incarnation)
        if claimed.configuration_index >= last_accepted.configuration_index:
            self._present[presented.node_id] = claimed

    async def _remember(self, presented: Pin, new_pins: list[Pin]) -> None:
        """Durably record the data directories that a peer's handshake has made known.

        Raises ``NotAdmitted`` if the disk is full.
        """
        assert self._lock.locked(), "one handshake at a time changes the pins"
        try:
            await self._run_blocking(self._pins.add, new_pins)
        except DiskFull as error:
            log.warning(
                f"{log_events.PEER_REFUSED} until its directory can be recorded",
                peer=presented.node_id,
                error=str(error),
            )
            raise NotAdmitted from error

        for pin in new_pins:
            log.info("peer recorded", peer=pin.node_id, incarnation=pin.incarnation, directory_id=pin.directory_id)
        if self._foreign:
            await self._foreign.check_superseded()

    def _refuse(self, presented: Pin, problem: str, advice: str, **known: str | int) -> NoReturn:
        """Reject a peer by raising ``NotAdmitted``. The peer keeps retrying, so log the problem only once."""
        self._refused[presented.node_id] += 1
        if (presented, advice) not in self._warned and len(self._warned) < MAX_REMEMBERED_WARNINGS:
            self._warned.add((presented, advice))
            log.error(
                f"{log_events.PEER_REFUSED}: {problem}",
                peer=presented.node_id,
                incarnation=presented.incarnation,
                directory_id=presented.directory_id,
                **known,
                do=advice.format(node_id=presented.node_id),
            )
        raise NotAdmitted

    def statistics(self) -> PeerVerifierStatistics:
        return PeerVerifierStatistics(
            pins=len(self._pins.all), refused=dict(sorted(self._refused.items())), superseded=self.superseded
        )
