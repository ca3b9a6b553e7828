"""``telegraft node --bootstrap``: formats an empty data directory, as an initial member only if that is safe.

An empty directory belongs to a new node, or to a member that lost its votes and entries. Only the peers can tell which:
each pins a node's directory before it handles any message of that node (``telegraft.impl.storage.peer_pins``). So the
node exchanges handshakes with them, without an incarnation. Running nodes refuse it and answer with their own
handshake.

- If any node shows that this one has run before, or that it is not an initial member, the directory is formatted for
  joining. The node then has no vote until an operator adds it.
- If *all* other initial members answer and none does, it is formatted as an initial member. A majority would not be
  enough: two nodes that lost their directories would form an empty cluster while the survivor is down.
- Otherwise the node waits. Nothing is stored until it decides, and formatting is atomic, so it may crash at any time.

``peers`` need not list the members that were added later, and a node that was added may have no ``peers`` at all. So a
node listens for a while before it becomes an initial member, and without ``peers`` only node 1 becomes one.
"""

from collections.abc import Mapping
from random import Random
from typing import NoReturn

import msgspec
import structlog
import trio

from telegraft.impl.cli.node.init import format_node
from telegraft.impl.node.membership.changes import configured_addresses
from telegraft.impl.node.membership.peer_verification import NO_INCARNATION
from telegraft.impl.raft.messages import NodeId
from telegraft.impl.runtime.config import NodeConfig, parse_address
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import NotFormatted, QuarantineInterrupted
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.storage.initialization import check_formatted
from telegraft.impl.transport.framing import Hello, WireMessage
from telegraft.impl.transport.peer_tls import peer_security
from telegraft.impl.transport.tcp import RECONNECT_MAX_S, Identity, NotAdmitted, TcpNetwork

LISTEN_S = 3 * RECONNECT_MAX_S
"""The shortest wait before formatting as an initial member. Every running member dials at least twice in this time."""

POLL_S = 0.05
FIRST_REPORT_S = 3.0
REPORT_INTERVAL_S = 30.0

WAITING_ADVICE = (
    "start these nodes, with the same cluster name and peers, and check that their addresses resolve. If one is gone "
    "for good, see `telegraft manual operations/deployment`"
)

log = structlog.get_logger()


def reason_to_join(config: NodeConfig, hello: Hello) -> str:
    """Return why a peer's handshake rules out formatting as an initial member, or an empty string."""
    if hello.incarnation == NO_INCARNATION:
        return ""
    if any(pin.node_id == config.node_id for pin in hello.pins):
        return f"node {hello.source} knows an earlier data directory of this node, which is lost or not mounted"
    if hello.source not in config.voters and not hello.configuration_index:
        return ""  # it is waiting to be added, perhaps to the cluster that is just being formed
    if hello.incarnation != FIRST_INCARNATION or hello.configuration_index:
        return f"node {hello.source} shows that the cluster exists already"
    if hello.expects != FIRST_INCARNATION:
        return f"node {hello.source} does not count this node among the initial members"
    return ""


def awaited_members(config: NodeConfig, answers: Mapping[NodeId, Hello]) -> list[NodeId]:
    """Return the other initial members that have not yet confirmed that this node is a new initial member.

    A member that has run before and has no directory now cannot confirm that: it may have been the only witness.
    """
    pinned = {pin.node_id for hello in answers.values() for pin in hello.pins}
    confirmed = {
        peer
        for peer, hello in answers.items()
        if hello.expects == FIRST_INCARNATION and (hello.incarnation != NO_INCARNATION or peer not in pinned)
    }
    return sorted({*config.voters} - confirmed - {config.node_id})


async def ask_peers(config: NodeConfig) -> str:
    """Wait until the peers' answers allow a decision. Return the reason to join, or "" to be an initial member."""
    if not config.peers and config.node_id != 1:
        return "the option peers is empty; to start a new cluster instead, list this node there and empty data_dir"
    identity = Identity(config.cluster, config.node_id, "", config.reply_to)
    answers: dict[NodeId, Hello] = {}  # the latest of each node
    reason = ""

    def introduce(peer: NodeId) -> Hello:
        expects = FIRST_INCARNATION if peer in config.voters else NO_INCARNATION
        return msgspec.structs.replace(identity.hello(peer), incarnation=NO_INCARNATION, expects=expects)

    async def record(hello: Hello) -> NoReturn:
        nonlocal reason
        reason = reason or reason_to_join(config, hello)
        if hello.source in config.voters:
            answers[hello.source] = hello
        raise NotAdmitted

    async def ignore(_: WireMessage) -> None:
        """No stream is admitted, so nothing is delivered."""

    network = TcpNetwork(
        identity,
        parse_address(config.peer),
        configured_addresses(config),
        deliver=ignore,
        on_loss=lambda _: None,
        random=Random(),
        admit=record,
        introduce=introduce,
        security=peer_security(config),
        loopback_only=config.dials_only_loopback,
    )
    report_at = trio.current_time() + FIRST_REPORT_S
    async with trio.open_nursery() as nursery:
        await nursery.start(network.run)
        listen_until = trio.current_time() + LISTEN_S
        while not reason and ((awaited := awaited_members(config, answers)) or trio.current_time() < listen_until):
            if awaited and trio.current_time() >= report_at:
                report_at += REPORT_INTERVAL_S
                log.warning(
                    "the data directory is empty; waiting for initial members", peers=awaited, do=WAITING_ADVICE
                )
            await trio.sleep(POLL_S)
        nursery.cancel_scope.cancel()
    return reason


async def format_if_empty(config: NodeConfig) -> None:
    """Format the data directory unless a node has used it. Raises ``StorageError``, and the errors of the transport."""
    try:
        check_formatted(RealDisk(), config.data_dir)
    except QuarantineInterrupted:
        raise
    except NotFormatted:
        reason = await ask_peers(config)
        format_node(config, join=bool(reason))
        if reason:
            log.warning("data directory formatted for joining the cluster", why=reason)
        else:
            log.info("data directory formatted for an initial member", members=config.voters)
