"""Finds the addresses of members that neither the log nor this node's configuration file has.

A node that joined without ``peers`` has no address for an initial member. Usually that member dials it and announces
one. A member that was down during the join does not know the new node, however, and if the new node leads, nobody tells
it. So a node asks the other members for each address that it lacks. The answers are the last resort, because an address
may be valid only on the node that gives it, and they are not stored.

An address that a member announced itself is stored, and dialed after a restart until a newer one is learned. If that
member has lost its disk and formed a cluster of its own, it dials nobody, and only this tells it of the real cluster.

A log that is outdated or damaged may have the address from which a peer has moved. The node then hears that leader or
candidate but cannot answer, and would never get the entry with the new address. So it also tries the announced one.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec
import trio

from telegraft.impl.node.membership.changes import Address, peer_addresses
from telegraft.impl.node.requests.request_routing import RequestRouter
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import Configuration, NodeId
from telegraft.impl.runtime.config import NodeConfig, parse_address
from telegraft.impl.runtime.event_loop import Wakeup, current_time
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.peer_pins import Pins

QUESTION_KIND = 101
ANSWER_KIND = 102
"""Kinds of messages between nodes. The numbers are part of the wire format."""

ASK_INTERVAL_S = 0.5

TRIAL_S = 1.5
"""How long the link to a peer may be down before its other address is tried: time to connect, also with TLS."""


def _is_valid(address: str) -> bool:
    try:
        parse_address(address)
    except ValueError:
        return False
    return True


class AddressBook:
    """Resolves members to addresses. ``on_change`` is called when ``resolve`` may give a new result."""

    def __init__(
        self,
        config: NodeConfig,
        requests: RequestRouter,
        on_change: Callable[[], None],
        pins: Pins,
        run_blocking: RunBlocking,
    ) -> None:
        self._pins = pins
        self._run_blocking = run_blocking
        self._config = config
        self._requests = requests
        self._on_change = on_change

        self._learned: dict[NodeId, str] = {}
        self._unlisted: list[NodeId] = []  # the members without an address in the log or the configuration file
        self._moved: set[NodeId] = set()  # the members that are dialed where they announced, whatever is listed
        self._trial_ends_s = math.inf
        self._wake = Wakeup()

    def resolve(self, configurations: Sequence[Configuration]) -> dict[NodeId, Address]:
        """Return the known addresses of the other members of these configurations, and start asking for the rest."""
        peers: dict[NodeId, Address] = {}
        for configuration in configurations:
            peers |= peer_addresses(configuration, self._config)

        members = {member.node_id for configuration in configurations for member in configuration.members}
        self._unlisted = sorted(members - peers.keys() - {self._config.node_id})
        if self._lacking():
            self._wake.notify()

        known = self._pins.addresses | self._learned
        for peer in (*self._unlisted, *sorted(self._moved & members)):
            if peer in known:
                peers[peer] = parse_address(known[peer])
        return peers

    def check(self, *, may_be_outdated: bool) -> None:
        """Alternate between the listed and the announced address of each peer that cannot be reached."""
        if not may_be_outdated:
            self._trial_ends_s = math.inf
            self._set_moved(set())
            return

        now_s = current_time()
        self._trial_ends_s = min(self._trial_ends_s, now_s + TRIAL_S)
        if now_s < self._trial_ends_s:
            return
        self._trial_ends_s = now_s + TRIAL_S

        probe = msgspec.msgpack.encode([])
        announced = sorted(self._learned.keys() - self._config.dial.keys())
        unreachable = {peer for peer in announced if not self._requests.notify(peer, QUESTION_KIND, probe)}
        self._set_moved(self._moved ^ unreachable)

    def check_invariants(self) -> None:
        assert self._config.node_id not in self._unlisted, "a node does not look for its own address"
        for peer in self._moved:
            assert peer in self._learned, "only a peer that has announced an address is tried there"
            assert peer not in self._config.dial, "an address in `dial` is never replaced"
            assert self._trial_ends_s < math.inf, "an announced address is tried for a limited time"

    def _set_moved(self, moved: set[NodeId]) -> None:
        if moved != self._moved:
            self._moved = moved
            self._on_change()

    def _lacking(self) -> list[NodeId]:
        return [peer for peer in self._unlisted if peer not in self._learned]

    def learn(self, peer: NodeId, address: str) -> None:
        """Record a node's host:port in place of any that was learned earlier. Ignore an invalid one."""
        if not _is_valid(address):
            return
        is_new = self._learned.get(peer) != address
        self._learned[peer] = address
        if is_new and (peer in self._unlisted or peer in self._moved):
            self._on_change()

    async def store(self, peer: NodeId, address: str) -> None:
        """Store the address that a peer announces, unless it is configured. One task at a time may change the pins."""
        is_stored = address == self._pins.addresses.get(peer)
        if is_stored or peer in self._config.peers or not _is_valid(address):
            return
        with suppress(DiskFull):  # the next handshake tries again
            await self._run_blocking(self._pins.set_address, peer, address)

    async def ask(self) -> None:
        """Background task: ask the other members for addresses for as long as any is lacking."""
        while True:
            await self._wake.wait()
            while lacking := self._lacking():
                self._requests.broadcast(QUESTION_KIND, msgspec.msgpack.encode(lacking))
                await trio.sleep(ASK_INTERVAL_S)

    def receive_question(self, source: NodeId, body: bytes) -> None:
        """Answer with the addresses known here. Those in ``dial`` are left out, since they are for this node alone."""
        known = {**self._config.peers, **self._learned}
        with suppress(msgspec.MsgspecError):
            requested = msgspec.msgpack.decode(body, type=list[int])
            addresses = {peer: known[peer] for peer in requested if peer in known}
            if addresses:
                self._requests.notify(source, ANSWER_KIND, msgspec.msgpack.encode(addresses))

    def receive_answer(self, _source: NodeId, body: bytes) -> None:
        """Take the addresses that are still lacking from another member's answer."""
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):
            addresses = msgspec.msgpack.decode(body, type=dict[int, str])
            for peer in self._lacking():
                self.learn(peer, addresses.get(peer, ""))
