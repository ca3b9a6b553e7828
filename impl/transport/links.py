"""Track a node's outbound links. Has no I/O or clock.

A node keeps a link to:

- each *peer* passed to ``set_peers``;
- each former peer, for ``LINGER_S``, so that it learns of its removal or that its change was committed;
- each *stranger*, a non-peer with an open stream to this node, for as long as that stream lasts. For example, a leader
  that was removed and added again is a stranger to a member that lacks the entry that adds it.
"""

from collections.abc import Callable, Mapping

from telegraft.impl.raft.messages import NodeId

Address = tuple[str, int]

LINGER_S = 2.0
"""How long a link to a former peer stays open. Several election timeouts are enough for the last messages to a removed
member and for its responses."""

MAX_STRANGERS = 16
"""Maximum links to non-peers: more than ever join or leave at once."""


class Links[L]:
    """One node's links. The callbacks ``make`` and ``end`` open and close a link; ``linger`` is called for a removed
    peer and must call ``end_linger`` after ``LINGER_S``."""

    def __init__(
        self, make: Callable[[NodeId, Address], L], end: Callable[[L], None], linger: Callable[[NodeId, L], None]
    ) -> None:
        self._make = make
        self._end = end
        self._linger = linger
        self._peers: dict[NodeId, tuple[Address, L]] = {}
        self._others: dict[NodeId, tuple[Address, L]] = {}  # former peers and strangers, the oldest link first

    def set_peers(self, peers: Mapping[NodeId, Address]) -> None:
        """Replace the set of peers. Links to former peers stay open until ``end_linger`` is called."""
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
                entry = self._others.pop(peer, None)
                if entry is not None and entry[0] != address:
                    self._end(entry[1])
                    entry = None
                self._peers[peer] = entry or (address, self._make(peer, address))
        assert len(self._peers) == len(peers), "exactly the peers have a permanent link"

    def add_stranger(self, stranger: NodeId, address: Address) -> None:
        """Open a link to a node that is not a peer, replacing any existing link to it."""
        self.forget(stranger)
        self._put(stranger, address, self._make(stranger, address))

    def _put(self, node_id: NodeId, address: Address, link: L) -> None:
        assert self.to(node_id) is None, "a link is closed before another takes its place"
        while len(self._others) >= MAX_STRANGERS:
            self.forget(next(iter(self._others)))
        self._others[node_id] = address, link

    def end_linger(self, peer: NodeId, link: L) -> None:
        """Close ``link`` when a former peer's grace period ends, unless a newer link has replaced it."""
        if peer in self._others and self._others[peer][1] is link:
            self.forget(peer)

    def forget(self, node_id: NodeId) -> None:
        """Close the link to a non-peer, if there is one."""
        if node_id in self._others:
            self._end(self._others.pop(node_id)[1])

    def check_invariants(self) -> None:
        assert self._peers.keys().isdisjoint(self._others), "there is at most one link to a node"
        assert len(self._others) <= MAX_STRANGERS, "the links to non-peers are bounded"

    @property
    def peers(self) -> set[NodeId]:
        return set(self._peers)

    def is_peer(self, node_id: NodeId) -> bool:
        return node_id in self._peers

    def to(self, node_id: NodeId) -> L | None:
        """Return the link to a node, or None."""
        entry = self._peers.get(node_id) or self._others.get(node_id)
        return None if entry is None else entry[1]

    def all(self) -> dict[NodeId, L]:
        return {node_id: link for node_id, (_, link) in sorted({**self._others, **self._peers}.items())}
