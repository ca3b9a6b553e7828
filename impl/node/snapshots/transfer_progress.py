"""Tracks how far each outgoing snapshot has got, for Raft's transfers and for peers that rebuild their state.

A transfer is *active* while its peer asks for chunks and makes progress. A stalled one holds nothing up, so a member's
full disk cannot make the leader's log grow.
"""

import msgspec
import trio

from telegraft.impl.raft.events import SendChunk
from telegraft.impl.raft.messages import Base, NodeId
from telegraft.impl.runtime.limits import Limits


class _Transfer(msgspec.Struct):
    """The progress of an outgoing snapshot."""

    reached: tuple[int, int]  # snapshot index and highest requested offset
    progressed_s: float  # when that offset was first requested
    requested_s: float  # time of the latest request

    def ends_s(self, limits: Limits) -> float:
        """Return the time at which the transfer is no longer considered active, unless another chunk is requested."""
        return min(self.requested_s + limits.transfer_active_s, self.progressed_s + limits.transfer_stalled_s)


class TransferProgress:
    """The outgoing transfers of one node."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._transfers: dict[NodeId, _Transfer] = {}  # only those whose snapshot is readable
        self._sent: dict[NodeId, tuple[Base, int]] = {}  # member -> last snapshot sent, byte offset

    def check_invariants(self) -> None:
        for transfer in self._transfers.values():
            assert transfer.progressed_s <= transfer.requested_s, "a transfer advances only by a request"

    def sends_until_s(self) -> float:
        """Return the trio time at which no outgoing transfer is active, assuming no more chunks are requested."""
        return max((transfer.ends_s(self._limits) for transfer in self._transfers.values()), default=float("-inf"))

    def receivers(self) -> set[NodeId]:
        """Return the peers whose transfers are active."""
        now = trio.current_time()
        return {peer for peer, transfer in self._transfers.items() if now < transfer.ends_s(self._limits)}

    def partly_sent(self) -> set[int]:
        """Return the indexes of the snapshots whose active transfers have got past the first chunk."""
        reached = [self._transfers[peer].reached for peer in self.receivers()]
        return {index for index, offset in reached if offset}

    def begins(self, request: SendChunk) -> bool:
        """Return whether a chunk request starts or restarts a snapshot transfer, and is not just a retransmission."""
        return request.offset == 0 and self._sent.get(request.target) != (request.base, 0)

    def note_request(self, peer: NodeId, index: int, offset: int) -> None:
        """Record that ``peer`` needs the chunk at ``offset`` of snapshot ``index``, keeping its transfer active."""
        now = trio.current_time()
        reached = (index, offset)
        transfer = self._transfers.get(peer)
        if transfer is None or now >= transfer.requested_s + self._limits.transfer_active_s:
            transfer = _Transfer(reached, now, now)  # any earlier transfer to this peer has ended
            self._transfers[peer] = transfer

        transfer.requested_s = now
        if reached > transfer.reached:
            transfer.reached = reached
            transfer.progressed_s = now

    def note_sent(self, peer: NodeId, base: Base, position: int) -> None:
        self._sent[peer] = (base, position)

    def end(self, peer: NodeId) -> None:
        self._transfers.pop(peer, None)

    def reverify_all(self) -> None:
        """Make outgoing transfers verify the snapshot's checksums again. Called when the newest snapshot changes."""
        self._sent.clear()
