"""The single actions on a simulated cluster, such as a tick or a crash. The invariants are checked after each one.

*Disks.* A ``Persist`` batch is pending until ``flush`` makes it durable and tells the Raft core. A crash loses pending
batches, except for a chosen number of the oldest, which reached the disk without the core being told. The state machine
restarts with any prefix of its applied entries.

*Snapshots.* The I/O code around the core is simulated too: requested chunks become messages, received chunks wait for
``store``, and a partial snapshot survives a crash up to its last sync.

*Clocks.* A tick advances a node's clock by ``TICK_MS``. ``elapse`` advances all clocks with a drift of at most
``DRIFT``; simulations with leases must use it.
"""

import random
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import product

from msgspec.structs import replace

from telegraft.impl.raft import Core, Settings, invariants
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.events import (
    ANY_COMMITTED,
    ChunkStored,
    Compact,
    Contact,
    DiskSpace,
    Event,
    Forgot,
    Loaded,
    Persisted,
    Propose,
    Read,
    Receive,
    Reconfigure,
    SendChunk,
    StoreChunk,
    Tick,
    Token,
    Transfer,
    Unreachable,
    Withdraw,
)
from telegraft.impl.raft.invariants import view, violations
from telegraft.impl.raft.messages import (
    NOBODY,
    AppendEntriesResponse,
    Base,
    HardState,
    InstallSnapshot,
    Message,
    NodeId,
)
from telegraft.impl.raft.messages import Member as ListedMember
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.model_checks.raft_cores.invariants import InvariantChecker, Violation
from telegraft.model_checks.raft_cores.member import (
    DiskCopy,
    Member,
    Partial,
    PendingRead,
    Snapshot,
    content_of,
    state_of,
)

LINK_CAPACITY = 64
"""The maximum messages in flight on a directed link; beyond it the oldest is dropped."""

HISTORY_CAPACITY = 400
"""The number of past messages kept for late duplicates."""

RUNS_PER_INCARNATION = 1_000_000
"""The run id range of one incarnation; exceeds any number of restarts."""

TICK_MS = 100
"""The time between two ticks, by the member's own clock."""

DRIFT = 0.1
"""The maximum relative clock drift."""

LEASE_SHARE = (1 - DRIFT) / (1 + DRIFT)
"""The rate of the slowest clock, as a fraction of the fastest clock's."""


@dataclass(slots=True)
class Actions(InvariantChecker):
    """A simulated Raft cluster with one method per action. It has ``size`` initial members, numbered from 1."""

    size: int
    core_class: type[Core] = Core
    election_ticks: int = 10
    heartbeat_ticks: int = 2
    max_entries_per_append: int = 256
    max_append_bytes: int = 512 * 1024
    max_in_flight_appends: int = 64
    max_uncommitted_entries: int = 4096
    max_pending_reads: int = 4096
    max_in_flight_bytes: int = 8 * 1024 * 1024
    snapshot_bytes: int = 64
    snapshot_chunk_bytes: int = 1024 * 1024
    max_in_flight_chunks: int = 3
    lease_ms: int = 0
    priorities: tuple[int, ...] = ()  # of the initial members; later ones get the highest
    batches_ticks: bool = False  # ``elapse`` delivers quiet ticks only before the next event, as a node does
    short_leases_ms: dict[NodeId, int] = field(default_factory=dict)  # of the nodes that do not have ``lease_ms``
    max_uncommitted_bytes: int = DEFAULT_LIMITS.max_uncommitted_bytes
    max_log_memory_bytes: int = DEFAULT_LIMITS.max_log_memory_bytes

    cuts: set[tuple[NodeId, NodeId]] = field(default_factory=set)
    history: deque[Message] = field(default_factory=lambda: deque(maxlen=HISTORY_CAPACITY))
    journal: list[tuple[object, ...]] = field(default_factory=list)
    _next_token: Token = 1
    _next_incarnation: int = 2

    def __post_init__(self) -> None:
        ids = range(1, self.size + 1)
        self.links = {(a, b): [] for a in ids for b in ids if a != b}
        self.founding = initial_configuration(ids)
        self.members = {}
        for i in ids:
            self._add(i, 1, Base(configuration=self.founding))

    def _add(self, node_id: NodeId, incarnation: int, base: Base) -> Member:
        """Add a node with an empty data directory."""
        priority = self.priorities[node_id - 1] if node_id <= len(self.priorities) else 2
        run_id = 1 + (incarnation - 1) * RUNS_PER_INCARNATION  # unique per process, like a driver's random id
        core = self.core_class(self._settings(node_id, incarnation, run_id, priority), base=base)
        member = Member(node_id, core, incarnation=incarnation, run_id=run_id, priority=priority)
        member.disk_base = base
        member.written_base = base
        self.members[node_id] = member
        return member

    def _settings(self, node_id: NodeId, incarnation: int, run_id: int, priority: int) -> Settings:
        """Return the Raft settings for one process of a node: its identity, and the cluster's common limits."""
        return Settings(
            node_id=node_id,
            incarnation=incarnation,
            run_id=run_id,
            priority=priority,
            election_ticks=self.election_ticks,
            heartbeat_ticks=self.heartbeat_ticks,
            lease_ms=self.short_leases_ms.get(node_id, self.lease_ms),
            max_entries_per_append=self.max_entries_per_append,
            max_append_bytes=self.max_append_bytes,
            max_in_flight_appends=self.max_in_flight_appends,
            max_in_flight_bytes=self.max_in_flight_bytes,
            max_uncommitted_entries=self.max_uncommitted_entries,
            max_uncommitted_bytes=self.max_uncommitted_bytes,
            max_log_memory_bytes=self.max_log_memory_bytes,
            max_pending_reads=self.max_pending_reads,
            snapshot_chunk_bytes=self.snapshot_chunk_bytes,
            max_in_flight_chunks=self.max_in_flight_chunks,
        )

    def _new_tokens(self, count: int) -> list[Token]:
        self._next_token += count
        return list(range(self._next_token - count, self._next_token))

    # --- Node actions ---

    def core(self, node_id: NodeId) -> Core:
        return self.members[node_id].core

    def tick(self, node_id: NodeId, times: int = 1, entropy: int = 0) -> None:
        for _ in range(times):
            member = self.members[node_id]
            self.journal.append(("tick", node_id, entropy))
            member.clock_ms += TICK_MS
            self._step(member, Tick(entropy, int(member.clock_ms)))

    def elapse(self, chance: random.Random, quarters: int = 4, paused: NodeId = NOBODY) -> None:
        """Let ``quarters`` quarter ticks pass on every node's clock, and deliver the ticks that become due.

        Each clock runs at its own rate. The clock of node ``paused`` advances too, but that node misses its ticks.
        """
        self.journal.append(("elapse", quarters, paused))
        for _ in range(quarters):
            nodes = list(self.members.values())
            chance.shuffle(nodes)
            for member in nodes:
                member.clock_ms += member.rate * TICK_MS / 4
                if member.clock_ms - member.ticked_ms >= TICK_MS:
                    member.ticked_ms += TICK_MS
                    if member.up and member.node_id != paused:
                        self._pass_tick(member, chance.randrange(1 << 16))

    def _pass_tick(self, member: Member, entropy: int) -> None:
        count = member.owed_tick.count + 1 if member.owed_tick else 1
        member.owed_tick = Tick(entropy, int(member.clock_ms), count)
        if not self.batches_ticks or count > member.core.quiet_ticks:
            self._deliver_ticks(member)

    def _deliver_ticks(self, member: Member) -> None:
        if tick := member.owed_tick:
            member.owed_tick = None
            self._step(member, tick)

    def propose(self, node_id: NodeId, count: int = 1, size_bytes: int = 0) -> list[Token]:
        """Propose ``count`` entries at a node and return their request ids. Each payload is its id plus padding."""
        tokens = self._new_tokens(count)
        self.journal.append(("propose", node_id, tokens))
        proposals = tuple((token, (b"%d" % token).ljust(size_bytes, b".")) for token in tokens)
        self._step(self.members[node_id], Propose(proposals))
        return tokens

    def read(self, node_id: NodeId, count: int = 1, *, lease: bool = False) -> list[Token]:
        """Request ``count`` reads at a node and return their request ids. With ``lease``, they may use its lease."""
        tokens = self._new_tokens(count)
        self.journal.append(("read", node_id, tokens, lease))
        member = self.members[node_id]
        for token in tokens:
            member.reads[token] = PendingRead(committed=len(self.committed), step=self.clock + 1)
        if lease:
            member.lease_reads.update(tokens)
        self._step(member, Read(tuple(tokens), lease, int(member.clock_ms)))
        return tokens

    def withdraw(self, node_id: NodeId, token: Token) -> None:
        self.journal.append(("withdraw", node_id, token))
        self._step(self.members[node_id], Withdraw(token))

    def contact(self, node_id: NodeId, peer: NodeId, is_large: bool = False) -> None:
        """Tell a node the term and the leader of a running peer, as a ping does."""
        self.journal.append(("contact", node_id, peer, is_large))
        sender = self.core(peer)
        self._step(self.members[node_id], Contact(peer, sender.term, sender.leader_id, is_large=is_large))

    def unreachable(self, node_id: NodeId, peer: NodeId) -> None:
        self.journal.append(("unreachable", node_id, peer))
        self._step(self.members[node_id], Unreachable(peer))

    # --- Membership actions ---

    def _ask(self, node_id: NodeId) -> Token:
        """Open a request for a membership change or a transfer at a node."""
        (token,) = self._new_tokens(1)
        self.members[node_id].asked.add(token)
        return token

    def reconfigure(
        self,
        node_id: NodeId,
        voters: Iterable[NodeId],
        learners: Iterable[NodeId] = (),
        expected_index: int | None = None,
        renewed: NodeId = NOBODY,
    ) -> Token:
        """Ask a node to change the membership, and return the request id.

        Existing members keep the incarnation (disk identity) that the configuration lists; new members and ``renewed``
        get their current one. ``expected_index`` is the log index of the configuration to replace, by default the
        node's latest.
        """
        token = self._ask(node_id)
        core = self.core(node_id)
        voters = sorted(voters)
        members = []
        for member_id in sorted({*voters, *learners}):
            listed = None if member_id == renewed else core.configuration.member(member_id)
            members.append(listed or ListedMember(member_id, self.members[member_id].incarnation))

        expected = core.configuration_index if expected_index is None else expected_index
        self.journal.append(("reconfigure", node_id, voters, sorted(learners), expected))
        expected_term = core.log.configuration_term if expected == core.configuration_index else ANY_COMMITTED
        self._step(self.members[node_id], Reconfigure(token, expected, tuple(members), tuple(voters), expected_term))
        return token

    def add_learner(self, node_id: NodeId, who: NodeId) -> Token:
        config = self.core(node_id).configuration
        return self.reconfigure(node_id, config.voters, {*config.learners, who})

    def promote(self, node_id: NodeId, who: NodeId) -> Token:
        config = self.core(node_id).configuration
        return self.reconfigure(node_id, {*config.voters, who}, set(config.learners) - {who})

    def demote(self, node_id: NodeId, who: NodeId) -> Token:
        config = self.core(node_id).configuration
        return self.reconfigure(node_id, set(config.voters) - {who}, {*config.learners, who})

    def remove(self, node_id: NodeId, who: NodeId) -> Token:
        config = self.core(node_id).configuration
        return self.reconfigure(node_id, set(config.voters) - {who}, set(config.learners) - {who})

    def readmit(self, node_id: NodeId, who: NodeId) -> Token:
        """Ask for the next of the three changes that give a node's current incarnation the place of a dead one."""
        config = self.core(node_id).configuration
        listed = config.member(who)
        if listed is None or not self.is_wiped(listed):
            return self.promote(node_id, who)
        if who in config.voters:
            return self.demote(node_id, who)
        return self.reconfigure(node_id, config.voters, config.learners, renewed=who)

    def transfer(self, node_id: NodeId, target: NodeId = NOBODY) -> Token:
        token = self._ask(node_id)
        self.journal.append(("transfer", node_id, target))
        self._step(self.members[node_id], Transfer(token, target))
        return token

    def join(self, node_id: NodeId) -> None:
        """Start a new node with an empty disk, without adding it to the configuration."""
        self.journal.append(("join", node_id))
        for other in self.members:
            self.links[node_id, other] = []
            self.links[other, node_id] = []
        self._next_incarnation += 1
        self._add(node_id, self._next_incarnation, Base())

    def wipe(self, node_id: NodeId) -> None:
        """Erase a node's disk and restart it as a new incarnation, which the cluster treats as a different server."""
        self.journal.append(("wipe", node_id))
        member = self.members[node_id]
        self._retire(member)

        new = self._add(node_id, member.incarnation, Base())
        new.clock_ms = member.clock_ms
        new.ticked_ms = member.ticked_ms
        new.rate = member.rate
        self.reached["wipe"] += 1

    def _retire(self, member: Member) -> None:
        """End a node's incarnation, and give it the next."""
        self.lost_disks[member.node_id, member.incarnation] = list(member.disk_entries)
        self.votes = {(term, voter): vote for (term, voter), vote in self.votes.items() if voter != member.node_id}
        self._next_incarnation += 1
        member.incarnation = self._next_incarnation
        member.rolled_back_to = 0

    def reincarnate(self, node_id: NodeId) -> None:
        """Tell a running node that it may have forgotten something."""
        self.journal.append(("reincarnate", node_id))
        member = self.members[node_id]
        self._retire(member)
        self._step(member, Forgot(member.incarnation))
        self.reached["forgot while running"] += 1

    def forget(self, node_id: NodeId, length: int, hard_state: HardState) -> None:
        """Leave a crashed node with ``length`` entries and this term and vote. It restarts as a new incarnation."""
        self.journal.append(("forget", node_id, length, hard_state))
        member = self.members[node_id]
        self._retire(member)
        del member.disk_entries[length:]
        member.disk_hard_state = hard_state
        member.applied = min(member.applied, length)
        self._keep_only_snapshot(member, member.disk_base)
        self.reached["log damaged"] += 1

    def roll_back(self, copy: DiskCopy) -> None:
        """Put an older disk into a crashed node. It restarts unaware, and finds out just before its first message."""
        self.journal.append(("roll_back", copy.node_id, copy.incarnation, copy.hard_state, len(copy.entries)))
        member = self.members[copy.node_id]
        self._retire(member)
        member.rolled_back_to = copy.incarnation
        member.disk_hard_state = copy.hard_state
        member.disk_base = copy.base
        member.disk_entries = list(copy.entries)
        member.snapshots = dict(copy.snapshots)
        member.applied = copy.applied
        self.reached["rollback"] += 1

    def lost_members(self) -> set[NodeId]:
        """Return the nodes whose disk was wiped but which some configuration still lists under their old identity."""
        configs = [member.core.configuration for member in self.members.values()]
        configs.append(self.configuration_at(len(self.committed)))

        lost: set[NodeId] = set()
        for config in configs:
            lost.update(named.node_id for named in config.members if self.is_wiped(named))
        return lost

    def is_wiped(self, named: ListedMember) -> bool:
        """Return whether a configuration's member has lost the disk with which it was added."""
        return self.members[named.node_id].incarnation != named.incarnation

    # --- Snapshot actions ---

    def compact(self, node_id: NodeId, index: int | None = None, keep: int = 0) -> None:
        """Snapshot a node's state at the applied ``index``, and discard its log up to ``index - keep``.

        Does nothing if the log has no configuration yet, or if there is a snapshot at that index or after it.
        """
        member = self.members[node_id]
        if index is None:
            index = member.applied
        if index <= max(member.snapshots, default=0):
            return  # this includes a received snapshot that the node has not restored yet
        base = member.core.base_at(index)
        if not base.configuration.voters:
            return

        self.journal.append(("compact", node_id, index, keep))
        self._check_base(member, base)
        member.snapshots[index] = Snapshot(base, content_of(base, self.states[index], self.snapshot_bytes))
        self._step(member, Compact(base, max(index - keep, 0)))
        for older in sorted(member.snapshots)[:-2]:  # all but the newest two
            del member.snapshots[older]
        self.reached["compact"] += 1

    def rebase(self, node_id: NodeId, index: int) -> None:
        """Rewrite a crashed node's log to begin after an applied ``index``, and leave it no snapshot but that one."""
        self.journal.append(("rebase", node_id, index))
        member = self.members[node_id]
        term = self.committed[index - 1].term if index else 0
        changed_at = max((at for at, _ in self.configurations if at <= index), default=0)
        member.disk_base = Base(index, term, self.configuration_at(index), changed_at)
        self._keep_only_snapshot(member, member.disk_base)
        self.reached["rebase"] += 1

    def _keep_only_snapshot(self, member: Member, base: Base) -> None:
        member.snapshots = {}
        if base.index:
            # The log of a node that joined later may begin without a configuration, but no snapshot does.
            base = Base(base.index, base.term, self.configuration_at(base.index), base.configuration_index)
            member.snapshots[base.index] = Snapshot(
                base, content_of(base, self.states[base.index], self.snapshot_bytes)
            )

    def report_old_snapshot(self, node_id: NodeId) -> None:
        """Report a node's oldest snapshot to its core, as if writing it had taken until now."""
        member = self.members[node_id]
        index = min(member.snapshots, default=0)
        if 0 < index <= member.applied:
            self.journal.append(("report_old_snapshot", node_id, index))
            self._step(member, Compact(member.snapshots[index].base, index))

    def store(self, node_id: NodeId, *, report: bool = True) -> None:
        """Write the node's oldest received snapshot chunk to disk. Notify its Raft core only if ``report`` is set."""
        member = self.members[node_id]
        if not member.to_store:
            return
        self.journal.append(("store", node_id, report))
        stored = self._store_chunk(member, member.to_store.popleft())
        if report:
            self._step(member, stored)

    def _store_chunk(self, member: Member, chunk: StoreChunk) -> ChunkStored:
        """Append a chunk to the snapshot that a node is receiving, and return the event that reports the progress."""
        existing = member.snapshots.get(chunk.base.index)
        if existing is not None and existing.base == chunk.base:
            return ChunkStored(chunk.base, chunk.total_bytes, complete=True)

        if member.partial is None or member.partial.base != chunk.base:
            member.partial = Partial(chunk.base)
        partial = member.partial
        if chunk.offset == len(partial.data):
            partial.synced = len(partial.data)  # so a crash loses the newest chunk
            partial.data += chunk.data
        if len(partial.data) < chunk.total_bytes:
            return ChunkStored(chunk.base, len(partial.data))

        # The snapshot is complete. If its checksum is wrong, report 0 bytes so that the transfer starts over.
        member.partial = None
        if state_of(chunk.base, partial.data) is None:
            self.reached["damaged snapshot"] += 1
            return ChunkStored(chunk.base, 0)
        member.snapshots[chunk.base.index] = Snapshot(chunk.base, partial.data)
        self.reached["snapshot received"] += 1
        return ChunkStored(chunk.base, chunk.total_bytes, complete=True)

    def damage(self, node_id: NodeId) -> None:
        """Flip a bit of the partly received snapshot on the disk."""
        partial = self.members[node_id].partial
        if partial is not None and partial.data:
            self.journal.append(("damage", node_id))
            partial.data = bytes([partial.data[0] ^ 1]) + partial.data[1:]

    def send_snapshot(self, leader: NodeId, target: NodeId) -> None:
        """Send a leader's newest snapshot in one chunk, whether or not the target needs it."""
        core = self.core(leader)
        if core.leader is not None and core.snapshot is not None:
            self.journal.append(("send_snapshot", leader, target))
            chunk = SendChunk(target, core.term, core.snapshot, 0, self.snapshot_bytes, core.leader.round)
            self._send_chunk(self.members[leader], chunk)

    def _send_chunk(self, member: Member, request: SendChunk) -> None:
        """Send the snapshot chunk that a node's Raft core has asked for."""
        snapshot = member.snapshots.get(request.base.index)
        if snapshot is None or snapshot.base != request.base:
            # The snapshot has been deleted since the transfer began. Report that as a failed send.
            self._step(member, Unreachable(request.target))
            return

        chunk = InstallSnapshot(
            group=0,
            source=member.node_id,
            target=request.target,
            term=request.term,
            base=request.base,
            offset=request.offset,
            data=snapshot.content[request.offset : request.offset + request.limit_bytes],
            total_bytes=len(snapshot.content),
            round=request.round,
        )
        self._send(chunk)

    # --- Disk actions ---

    def flush(self, node_id: NodeId, batches: int | None = None) -> None:
        """Make a node's oldest ``batches`` pending writes (default: all) durable, and notify its Raft core."""
        member = self.members[node_id]
        if member.full or member.hung:
            return
        count = len(member.pending)
        if batches is not None:
            count = min(count, batches)
        if not count:
            return

        self.journal.append(("flush", node_id, count))
        for _ in range(count):
            sequence = self._make_durable(member)
        self._report(member, sequence, count)

    def _report(self, member: Member, sequence: int, count: int) -> None:
        """Tell Raft that write ``sequence`` is durable; if ``count`` > 1, report the previous write out of order."""
        self._step(member, Persisted(sequence))
        if count > 1:
            self._step(member, Persisted(sequence - 1))

    def disk_space(self, node_id: NodeId, *, full: bool) -> None:
        """Mark a node's disk as full, so that its writes stay pending, or as having space again."""
        self.journal.append(("disk_space", node_id, full))
        self.members[node_id].full = full
        if self.members[node_id].up:
            self._step(self.members[node_id], DiskSpace(full))

    def hang(self, node_id: NodeId, *, hung: bool = True) -> None:
        """Make a node's disk stop completing writes without reporting an error; ``hung=False`` undoes this."""
        self.journal.append(("hang", node_id, hung))
        self.members[node_id].hung = hung

    def repair_disks(self) -> None:
        """Clear all disk-full and hang faults."""
        for member in self.members.values():
            if member.full:
                self.disk_space(member.node_id, full=False)
            if member.hung:
                self.hang(member.node_id, hung=False)

    def crash(self, node_id: NodeId, survive: int = 0, applied: int | None = None) -> None:
        """Crash a node, keeping its oldest ``survive`` pending writes and its state up to log index ``applied``."""
        member = self.members[node_id]
        self.journal.append(("crash", node_id, survive, applied))
        for _ in range(min(survive, len(member.pending))):
            self._make_durable(member)
        if member.pending:
            self.reached["crash that lost a write"] += 1
        member.pending.clear()

        member.up = False
        member.owed_tick = None
        if applied is not None:
            member.applied = min(applied, member.applied)
        member.proposals.clear()  # their clients get no response
        member.reads.clear()
        member.lease_reads.clear()
        member.asked.clear()
        member.to_store.clear()
        if member.partial is not None:
            member.partial.data = member.partial.data[: member.partial.synced]

    def restart(self, node_id: NodeId) -> None:
        """Start a crashed node from what its disk holds."""
        member = self.members[node_id]
        self.journal.append(("restart", node_id))
        member.run_id += 1

        # If the log no longer has the entries that the state machine needs next, restore a snapshot.
        base = member.disk_base
        if member.applied < base.index:
            snapshot = _newest_matching_snapshot(member)
            member.applied = snapshot.base.index
            member.state = state_of(snapshot.base, snapshot.content) or b""
        else:
            member.state = self.states[member.applied]

        newest_index = max(member.snapshots, default=0)
        newest = member.snapshots.get(newest_index)
        member.core = self.core_class(
            self._settings(node_id, member.stored_incarnation, member.run_id, member.priority),
            member.disk_hard_state,
            tuple(member.disk_entries[base.index :]),
            member.applied,
            base,
            newest.base if newest else None,
        )

        member.written_base = base
        member.written_hard_state = member.disk_hard_state
        member.written_entries = list(member.disk_entries)
        member.full = False
        member.hung = False
        member.sequence = 0
        member.view = None
        member.up = True
        self.reached["restart"] += 1

    # --- Network actions ---

    def deliver(self, source: NodeId, target: NodeId, position: int = 0, *, keep: bool = False) -> Message:
        """Deliver and return the in-flight message at ``position`` on a link. With ``keep``, a copy stays in flight."""
        link = self.links[source, target]
        message = link[position] if keep else link.pop(position)
        self.journal.append(("deliver", source, target, position, keep, message))
        self.receive(message)
        return message

    def deliver_all(self, source: NodeId, target: NodeId) -> None:
        """Deliver the messages that are in flight on a link now, in order."""
        for _ in range(len(self.links[source, target])):
            self.deliver(source, target)

    def drop(self, source: NodeId, target: NodeId, position: int = 0) -> Message:
        self.journal.append(("drop", source, target, position))
        return self.links[source, target].pop(position)

    def drop_all(self, source: NodeId, target: NodeId) -> None:
        self.links[source, target].clear()

    def receive(self, message: Message) -> None:
        """Hand a message directly to its target node, bypassing the simulated links. Drop it if the node is down."""
        member = self.members[message.target]
        if not member.up:
            return
        if member.rolled_back_to:
            self.reincarnate(member.node_id)
        self._step(member, Receive(message))

    def repeat(self, message: Message) -> None:
        """Deliver a duplicate of an old message."""
        self.journal.append(("repeat", message))
        self.receive(message)

    def cut(self, source: NodeId, target: NodeId) -> None:
        """Drop all future messages from ``source`` to ``target``. Messages in flight are only delayed."""
        self.journal.append(("cut", source, target))
        self.cuts.add((source, target))

    def cut_between(self, one: Iterable[NodeId], other: Iterable[NodeId]) -> None:
        """Cut both directions of every link between two groups."""
        for a, b in product(one, other):
            self.cut(a, b)
            self.cut(b, a)

    def isolate(self, *node_ids: NodeId) -> None:
        self.cut_between(node_ids, [i for i in self.members if i not in node_ids])

    def heal(self) -> None:
        self.journal.append(("heal",))
        self.cuts.clear()

    # --- Stepping ---

    def _step(self, member: Member, event: Event) -> None:
        """Give a core one event, check all invariants, and execute the effects."""
        if not member.up:
            raise ValueError(f"node {member.node_id} is down; call restart() first")

        self._deliver_ticks(member)
        self.clock += 1
        before = member.view or view(member.core)
        self._config_before = member.core.configuration
        try:
            effects = member.core.step(event)
        except Violation:  # raised by a check inside the core's class
            raise
        except Exception as error:
            raise Violation(type(error).__name__, f"{event!r} at node {member.node_id}: {error}") from error

        member.view = view(member.core)
        if broken := violations(before, member.view, member.core):
            rule = " ".join((getattr(invariants, broken[0]).__doc__ or "").split())
            raise Violation(broken[0], f"{rule} After {event!r}, node {member.node_id} violates {', '.join(broken)}")

        # The checks also record the step, and later ones need what earlier ones record: writes first, then commits.
        self._check_persist(member, effects)
        self._check_role(member, before)
        self._check_sends(member, effects)
        if isinstance(event, Receive):
            self._check_received(member, before, event.message)
        self._check_commit(member, before)
        self._check_configuration(member, effects)
        self._check_outcomes(member, event, effects)
        self._check_changes(member, effects)
        if isinstance(event, Reconfigure):
            self._check_expected_configuration(member, before, event)
        self._check_no_loss_reported(member)

        if effects.restore is not None:
            self._restore(member, effects.restore)
        self._check_apply(member, effects)
        for message in effects.send:
            if member.backlog and isinstance(message, AppendEntriesResponse):
                self._send(replace(message, backlog=member.backlog))
            else:
                self._send(message)
        member.to_store.extend(effects.store)
        for request in effects.chunks:
            self._send_chunk(member, request)
        for peer in effects.load:
            self._load(member, peer)

    def _load(self, member: Member, peer: NodeId) -> None:
        """Read the evicted entries that a leader has to send next."""
        if progress := member.core.progress.get(peer):
            self.reached["entries loaded"] += 1
            self._step(member, Loaded(peer, tuple(member.disk_entries[progress.next - 1 :])))

    def _send(self, message: Message) -> None:
        self.history.append(message)
        pair = (message.source, message.target)
        if pair in self.cuts:
            return
        link = self.links[pair]
        link.append(message)
        if len(link) > LINK_CAPACITY:
            del link[0]

    # --- Diagnostics ---

    def describe(self) -> str:
        """Return one line of state per member."""
        lines = []
        for node_id, member in self.members.items():
            core = member.core
            terms = "".join(f" {entry.term}" for entry in member.written_entries[-12:])
            lines.append(
                f"{node_id} {'' if member.up else 'DOWN '}{core.role} term {core.term} voted {core.voted_for} leader "
                f"{core.leader_id} commit {core.commit_index} applied {member.applied} disk {len(member.disk_entries)} "
                f"log {core.log.base.index}-{len(member.written_entries)} [..{terms}] "
                f"{'full ' if member.full else ''}{'hung ' if member.hung else ''}{_format_config(member)}"
            )
        return "\n    " + "\n    ".join(lines)


def _newest_matching_snapshot(member: Member) -> Snapshot:
    """Return the snapshot that a restarting node restores: the newest whose index and term match its log on disk."""
    base = member.disk_base
    terms = {entry.index: entry.term for entry in member.disk_entries[base.index :]}
    terms[base.index] = base.term

    matching = [index for index, snapshot in member.snapshots.items() if terms.get(index) == snapshot.base.term]
    if not matching:
        raise Violation("snapshot_holds_the_prefix", f"node {member.node_id} starts at {base}, but has no snapshot")
    return member.snapshots[max(matching)]


def _format_config(member: Member) -> str:
    config = member.core.configuration
    text = ",".join(map(str, config.voters))
    if config.outgoing:
        text += f"<-{','.join(map(str, config.outgoing))}"
    learners = "".join(f"+{i}" for i in config.learners)
    return f"{{{text}{learners}}}@{member.core.configuration_index} incarnation {member.incarnation}"
