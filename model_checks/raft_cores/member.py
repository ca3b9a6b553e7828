"""One simulated node: its core, disk, snapshots and state machine.

The state machine's state is a hash chain over the applied entries. A snapshot is that state, checksummed and padded.
"""

import hashlib
from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Persist, StoreChunk, Tick, Token
from telegraft.impl.raft.invariants import View
from telegraft.impl.raft.messages import CONFIGURATION, Base, Entry, HardState, NodeId

STATE_BYTES = 16
INITIAL_STATE = bytes(STATE_BYTES)
CHECKSUM_BYTES = 8


class PendingRead(NamedTuple):
    """The moment at which a read was requested."""

    committed: int  # the number of entries that were committed by then
    step: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A complete snapshot on a member's disk."""

    base: Base
    content: bytes


@dataclass(slots=True)
class Partial:
    """A partly received snapshot. The last chunk is unsynced and is lost in a crash."""

    base: Base
    data: bytes = b""
    synced: int = 0


class DiskCopy(NamedTuple):
    """What a node's disk held at some time."""

    node_id: NodeId
    incarnation: int
    hard_state: HardState
    base: Base
    entries: tuple[Entry, ...]
    snapshots: dict[int, Snapshot]
    applied: int


@dataclass(slots=True)
class Member:
    """One simulated node: its Raft core, which a restart replaces, and its disk, state machine and open requests."""

    node_id: NodeId
    core: Core
    up: bool = True
    disk_hard_state: HardState = field(default_factory=HardState)
    disk_entries: list[Entry] = field(default_factory=list)
    pending: deque[Persist] = field(default_factory=deque)  # submitted but not yet durable
    written_hard_state: HardState = field(default_factory=HardState)  # including pending batches
    written_entries: list[Entry] = field(default_factory=list)
    sequence: int = 0
    view: View | None = None  # after its last step
    applied: int = 0
    proposals: dict[int, list[tuple[Token, int]]] = field(default_factory=dict)  # pending, by index: token and term
    reads: dict[Token, PendingRead] = field(default_factory=dict)
    lease_reads: set[Token] = field(default_factory=set)  # the reads that may use the lease
    asked: set[Token] = field(default_factory=set)  # pending reconfigurations and transfers
    incarnation: int = 1
    rolled_back_to: int = 0  # the earlier incarnation that its disk names, until a peer tells it
    run_id: int = 1
    priority: int = 2
    disk_base: Base = field(default_factory=Base)
    written_base: Base = field(default_factory=Base)
    snapshots: dict[int, Snapshot] = field(default_factory=dict)  # complete and durable, by index
    partial: Partial | None = None
    to_store: deque[StoreChunk] = field(default_factory=deque)  # received chunks not yet stored
    state: bytes = INITIAL_STATE  # the state machine's hash chain
    full: bool = False  # the disk is full, so batches wait
    hung: bool = False  # the disk completes no writes
    backlog: int = 0  # unapplied entries that its driver reports to the leader
    clock_ms: float = 0.0
    rate: float = 1.0  # clock rate, within the drift bound that leases assume
    ticked_ms: float = 0.0  # when the last tick was due, by that clock
    owed_tick: Tick | None = None  # the quiet ticks that its core has not been given yet

    @property
    def leads(self) -> bool:
        return self.up and self.core.role == "leader"

    @property
    def stored_incarnation(self) -> int:
        return self.rolled_back_to or self.incarnation

    def copy_disk(self) -> DiskCopy:
        return DiskCopy(
            node_id=self.node_id,
            incarnation=self.stored_incarnation,
            hard_state=self.disk_hard_state,
            base=self.disk_base,
            entries=tuple(self.disk_entries),
            snapshots=dict(self.snapshots),
            applied=self.applied,
        )


def content_of(base: Base, state: bytes, size_bytes: int) -> bytes:
    """Return a snapshot's bytes: a checksum, the state, and padding derived from the state."""
    padded = state + hashlib.sha256(state).digest() * (size_bytes // 32 + 1)
    body = padded[: max(size_bytes - CHECKSUM_BYTES, len(state))]
    return _checksum(base, body) + body


def _checksum(base: Base, body: bytes) -> bytes:
    return hashlib.sha256(b"%d/%d" % (base.index, base.term) + body).digest()[:CHECKSUM_BYTES]


def state_of(base: Base, content: bytes) -> bytes | None:
    """Return the state in a snapshot, or None if it is corrupt."""
    body = content[CHECKSUM_BYTES:]
    if content[:CHECKSUM_BYTES] != _checksum(base, body):
        return None
    return body[:STATE_BYTES]


def after_entry(state: bytes, entry: Entry) -> bytes:
    """Return the simulated state machine's next state: a hash of ``state`` and ``entry``."""
    encoded = b"%d/%d/%d/" % (entry.index, entry.term, entry.kind) + entry.payload
    return hashlib.sha256(state + encoded).digest()[:STATE_BYTES]


def token_of(entry: Entry) -> Token:
    """Return the request id of the proposal that created this log entry, or 0 for a no-op or a configuration entry."""
    if entry.kind == CONFIGURATION:
        return 0
    return int(entry.payload.rstrip(b".") or b"0")
