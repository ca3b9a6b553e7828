"""The nodes to which a node keeps a link: members of its group, members that have just left, and nodes that connect.

Theory of operation
-------------------
A link is one direction: the messages that this node sends to another. A node has one in three cases.

- It is a *peer*: ``set_peers`` has named it.
- It was a peer until a moment ago. The last messages to it (that it is removed, that the change it made is committed)
  are still on their way; the owner ends such a link after ``LINGER_S``.
- It is a *stranger*: no peer, but it has opened a stream to this node, or still sends on the one that it has. The link
  back lasts as long as that stream. A leader that was removed and added again is a stranger to a member that has not
  yet received the entry that adds it.

This class has neither streams nor time: the real network and the simulated one make the links, end them and wait.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from impl.raft.messages import NodeId

Address = tuple[str, int]

LINGER_S = 2.0
"""Some election timeouts: enough for the last messages to a removed member, and its answers, over a common link."""

MAX_STRANGERS = 16
"""Links to nodes that are not peers: more than ever join or leave at one time."""

L = TypeVar("L")


class Links(Generic[L]):
    """The links of one node. ``make`` begins one, ``end`` ends one; ``linger`` is called for a peer that has left, and
    calls ``let_go`` after ``LINGER_S``."""

    def __init__(
        self, make: Callable[[NodeId, Address], L], end: Callable[[L], None], linger: Callable[[NodeId, L], None]
    ) -> None:
        self._make = make
        self._end = end
        self._linger = linger
        self._peers: dict[NodeId, tuple[Address, L]] = {}
        self._others: dict[NodeId, tuple[Address, L]] = {}  # former peers and strangers, the oldest link first

    def set_peers(self, peers: Mapping[NodeId, Address]) -> None:
        """From now on, keep a link to each of these; links to former peers last a little longer."""
        for peer, (address, link) in list(self._peers.items()):
            if peer not in peers:
                del self._peers[peer]
                self._put(peer, address, link)
                self._linger(peer, link)
            elif peers[peer] != address:
                del self._peers[peer]
                self._end(link)
        for peer, address in peers.items():
            if peer not in self._peers:
                there = self._others.pop(peer, None)
                if there is not None and there[0] != address:
                    self._end(there[1])
                    there = None
                self._peers[peer] = there or (address, self._make(peer, address))

    def turned_up(self, stranger: NodeId, address: Address) -> None:
        """A node that is no peer has opened a stream, or sends and has no link: begin one to this address."""
        self.forget(stranger)
        self._put(stranger, address, self._make(stranger, address))

    def _put(self, node_id: NodeId, address: Address, link: L) -> None:
        while len(self._others) >= MAX_STRANGERS:
            self.forget(next(iter(self._others)))
        self._others[node_id] = address, link

    def let_go(self, peer: NodeId, link: L) -> None:
        """End the link to a former peer, unless it was replaced meanwhile."""
        if peer in self._others and self._others[peer][1] is link:
            self.forget(peer)

    def forget(self, node_id: NodeId) -> None:
        """End the link to a node that is no peer, if there is one: its stream has ended."""
        if node_id in self._others:
            self._end(self._others.pop(node_id)[1])

    @property
    def peers(self) -> set[NodeId]:
        return set(self._peers)

    def is_peer(self, node_id: NodeId) -> bool:
        return node_id in self._peers

    def to(self, node_id: NodeId) -> L | None:
        """The link to a node, if there is any."""
        there = self._peers.get(node_id) or self._others.get(node_id)
        return None if there is None else there[1]

    def all(self) -> dict[NodeId, L]:
        return {node_id: link for node_id, (_, link) in sorted({**self._others, **self._peers}.items())}
