"""Exports a replica's state at one index, as a snapshot or as the digest that replicas compare."""

import hashlib
from collections.abc import Callable, Iterator
from typing import NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.embedded.records import AnyState, Format13State, VersionedState
from telegraft.impl.embedded.values import Canonical, array_header
from telegraft.impl.node.state_machine import SnapshotAbandoned, StateDigest

DIGEST_METHOD = "canonical state_digest"

FROZENDICT_METHOD = "canonical state_digest with frozendicts"
"""Keeps such a state from being compared with that of a member of format 12, which encodes it differently."""


class CapturedState(NamedTuple):
    """A copy that another thread can read while the replica goes on."""

    state: AnyState
    user_digest: Canonical
    is_unchecked_replay: bool
    mismatched_node: int  # this node's id if its state contradicts a receipt, or else 0

    @property
    def applied_index(self) -> int:
        return self.state.applied_index

    @property
    def data(self) -> bytes:
        return b"".join(self._blocks())

    def _blocks(self) -> Iterator[bytes]:
        """Yield the encoded state. The recent ids can take 100 MB, so they are not encoded in one call."""
        state = self.state
        if not isinstance(state, Format13State):
            yield msgpack.encode(state)
            return
        yield msgpack.encode(replace(state, recent_ids=[])).removesuffix(array_header(0))
        yield array_header(len(state.recent_ids))
        yield from map(msgpack.encode, state.recent_ids)

    def digest(self) -> StateDigest:
        """Return what replicas compare. Equal states and results may be serialized differently, as sets are. So only
        the outcomes of the commands and the user's own digest count."""
        state = self.state
        statuses = [(response.index, response.status) for response in state.responses.values()]
        compared: list[object] = [statuses, self.user_digest.data]
        if isinstance(state, VersionedState):
            outcomes = [command.outcome for command in state.unconfirmed]
            # A state that is known to be wrong agrees with no other, so two of them cannot outvote a right one.
            compared += [state.time_ms, state.version, outcomes, self.mismatched_node]
        digest = hashlib.sha256(msgpack.encode(compared))

        if isinstance(state, Format13State):
            for generation in state.recent_ids:
                digest.update(msgpack.encode(generation))
        elif self.user_digest.has_frozendict:
            return StateDigest(digest.digest(), FROZENDICT_METHOD)
        return StateDigest(digest.digest(), DIGEST_METHOD)

    def write_to(self, write: Callable[[bytes], object]) -> None:
        if self.is_unchecked_replay:  # it would replace the entries from which the previous code can recover
            raise SnapshotAbandoned("the replayed commands are not checked yet")
        for block in self._blocks():
            write(block)

    def close(self) -> None:
        pass
