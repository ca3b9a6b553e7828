"""Derives the specification actions for one step of a core, and compares their results.

The event and effects determine the action, so there is no search. A step is one action or none (a *stutter*), followed
by spontaneous actions that its effects reveal: sending entries, starting a round, serving reads, transferring
leadership, stepping down. Delay, loss, duplication and reordering need no actions, because any message ever sent may
arrive.

    core event                      action
    Tick at the election timeout    Timeout, or Abandon if the server may not campaign
    Tick on a leader                BeginRound, AppendEntries; StepDown without a quorum
    Receive                         Receive; Disregard for a vote request while a leader is active
    Propose, Read                   ClientRequest, ReadRequest; none if refused
    Reconfigure, Transfer, Compact  the action of that name; none if refused
    Persisted                       Fsync
    ChunkStored                     Install if the snapshot is complete, else Acknowledge
    Forgot                          Reincarnate
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from telegraft.impl.raft import events
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    NodeId,
    ReadIndex,
    ReadIndexResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.observation import HiddenState, Observed
from telegraft.model_checks.conformance import client_replies, refinement_mapping
from telegraft.model_checks.conformance.shadow_state import NotRefined, ShadowState, chunk_message, is_contiguous
from telegraft.spec.raft import state
from telegraft.spec.raft.obligations import detection, snapshots
from telegraft.spec.raft.rules import (
    all_members,
    configuration_index,
    configuration_of,
    named_incarnation,
    stable_index,
)
from telegraft.spec.raft.server_actions import apply_action
from telegraft.spec.raft.state import Action, Read, Server

RESPONSES = (RequestVoteResponse, AppendEntriesResponse, InstallSnapshotResponse, ReadIndexResponse)


@dataclass(slots=True)
class StepCheck:
    """Checks one step of a Raft core by taking the same step in the specification and comparing the results."""

    shadow: ShadowState
    node_id: NodeId
    event: events.Event
    effects: events.Effects
    after: Observed
    hidden_before: HiddenState
    current_action: str = "stutter"
    synced: int = 0  # writes that this step has made durable
    sent: Counter[state.Message] = field(default_factory=Counter)  # messages sent by the specification in this step
    served: list[Read] = field(default_factory=list)  # reads served by the specification in this step
    taken: Counter[str] = field(default_factory=Counter)  # actions, by name
    first_round: int = 0  # the latest round before ``spontaneous_actions``
    is_from_another_incarnation: bool = False  # the event is a response, and its sender is not the one that counts

    @property
    def server(self) -> Server:
        return self.shadow.server(self.node_id)

    def problem(self, text: str) -> NotRefined:
        return NotRefined(self.node_id, self.event, f"{self.current_action}: {text}")

    def take(self, name: str, *arguments: Hashable) -> None:
        action = Action(name, self.node_id, arguments)
        self.current_action = repr(action)
        outcome = self.shadow.take(self.node_id, action)
        self.sent.update(outcome.sent)
        self.served += outcome.served
        self.taken[name] += 1

    def run(self, instead: tuple[Action | None, ...] = ()) -> None:
        """Take the specification action that the event implies (or ``instead``), and compare with the core's step."""
        before = self.server
        for action in filter(None, instead):
            self.take(action.name, *action.arguments)
        if not instead:
            self.event_action()
        if self.current_action == "stutter":
            self.taken["stutter"] += 1
        self.spontaneous_actions()
        self.check_persist(before.disk)
        self.check_sent(before)
        self.check_applied()
        self.shadow.compare(self.node_id, self.event, self.after)
        self.check_indexes()
        self.check_responses(before)
        self.check_snapshots()
        if not self.shadow.is_recorded:
            self.check_stored_chunks()
            self.check_configuration(before)

    # --- the action that the event names ---------------------------------------------------------------------------

    def event_action(self) -> None:
        match self.event:
            case events.Receive(message):
                self.receive(message)
            case events.Propose():
                self.propose(self.event)
            case events.Persisted(sequence):
                self.persisted(sequence)
            case events.Read():
                if self.server.role == state.LEADER:
                    for _ in self.readers():
                        self.take("ReadRequest")
            case events.Reconfigure(_, _, members, voters):
                if self.after.last_index > len(self.server.log):
                    self.take("Reconfigure", *refinement_mapping.change(members, voters))
            case events.Compact(snapshot, up_to):
                base_index = max(up_to, self.server.base_index)
                snapshot_index = max(snapshot.index, self.server.snapshot_index)
                if (snapshot_index, base_index) != (self.server.snapshot_index, self.server.base_index):
                    self.take("Compact", snapshot_index, base_index)
            case events.ChunkStored(base, _, complete):
                self.chunk_stored(base.index, complete=complete)
            case events.Tick():
                self.tick()
            case events.Forgot(incarnation):
                self.take("Reincarnate", incarnation)

    def propose(self, event: events.Propose) -> None:
        tokens = {accepted.token for accepted in self.effects.accepted}
        payloads = [payload for token, payload in event.proposals if token in tokens]
        if payloads:
            self.take("ClientRequest", *payloads)

    def persisted(self, sequence: int) -> None:
        if sequence < 1:
            raise self.problem(f"no batch has the number {sequence}: they are counted from 1")
        self.synced = max(sequence - self.shadow.durable[self.node_id], 0)
        if self.synced:
            self.shadow.durable[self.node_id] = sequence
            self.take("Fsync", self.synced)

    def tick(self) -> None:
        server = self.server
        after = self.after
        if server.role == state.LEADER:
            return  # what a leader does on a tick shows in its messages
        asks = any(isinstance(sent, RequestVote) for sent in self.effects.send) or after.held > len(server.held)
        if asks or after.current_term != server.current_term or after.role not in (server.role, state.FOLLOWER):
            self.take("Timeout")
        elif (after.leader, after.role) != (server.leader, server.role):
            self.take("Abandon")

    def receive(self, message: Message) -> None:
        shadow = self.shadow
        server = self.server
        if message.target != self.node_id or message.source == self.node_id:
            return
        if isinstance(message, RESPONSES):
            named = named_incarnation(server.log, shadow.constants.configuration, message.source)
            self.is_from_another_incarnation = message.incarnation != named
        if isinstance(message, ReadIndex):
            if server.role == state.LEADER and message.term <= server.current_term and not self._refuses(message):
                self.take("ReadRequest")
            return

        sent = shadow.to_spec_message(message)
        if sent is None:
            return
        if sent not in shadow.sent:
            raise self.problem(f"{sent} was never sent")

        if isinstance(message, RequestVoteResponse | AppendEntriesResponse | InstallSnapshotResponse):
            if message.source not in self.hidden_before.heard:
                return  # ignored, as if it were lost
        elif isinstance(message, TimeoutNow):
            if self.after.current_term == server.current_term:
                return  # ignored
        elif isinstance(message, InstallSnapshot):
            assert isinstance(sent, state.InstallSnapshot)
            shadow.arrived.setdefault(self.node_id, []).append(sent)
        elif isinstance(message, RequestVote) and self._disregards(message):
            self.take("Disregard", sent)
            return
        self.take("Receive", sent)

    def readers(self) -> Sequence[client_replies.Reader]:
        """Return the client reads or follower requests in this event that a leader must give a read index."""
        match self.event:
            case events.Read(tokens, lease):
                done = {one.token for one in self.effects.refused}
                if lease:
                    done |= {one.token for one in self.effects.reads}  # answered by the lease
                return [token for token in tokens if token not in done]
            case events.Receive(ReadIndex() as request):
                return [client_replies.ReadIndexId(request.source, request.run_id, request.context)]
        return []

    def _refuses(self, request: ReadIndex) -> bool:
        return any(
            isinstance(sent, ReadIndexResponse)
            and (sent.target, sent.run_id, sent.context) == (request.source, request.run_id, request.context)
            and not sent.granted
            for sent in self.effects.send
        )

    def _disregards(self, message: RequestVote) -> bool:
        """Return whether the core ignores a vote request because it recently heard from a leader."""
        current_term = self.server.current_term
        newer = message.term > current_term if message.pre_vote else message.term >= current_term
        return newer and not message.transfer and self.hidden_before.promised

    def chunk_stored(self, index: int, *, complete: bool) -> None:
        """Take the specification action, if any, that corresponds to the node having stored a snapshot chunk.

        The core responds to the sender of the last chunk if that belongs to the same snapshot. It installs a complete
        snapshot regardless of the sender.
        """
        server = self.server
        sent = self.hidden_before.receiving
        responds = (
            sent is not None and sent[2] == index and sent[1] == server.current_term and server.role != state.LEADER
        )
        installs = complete and index > server.commit_index and server.role != state.LEADER
        self.shadow.select_snapshot(self.node_id, index, sent if responds else None)
        if installs or (responds and index <= server.commit_index):
            self.take("Install")
        elif responds:
            self.take("Acknowledge")

    # --- actions without an event ----------------------------------------------------------------------------------

    def spontaneous_actions(self) -> None:
        """Take the specification actions that a leader starts itself: appends, heartbeats, transfers, stepping down."""
        self.first_round = self.server.round
        for sent in self.effects.send:
            if isinstance(sent, AppendEntries):
                self.begin_rounds(sent.round)
                commit_index = min(sent.leader_commit, self.server.commit_index)
                self.take("AppendEntries", sent.target, sent.prev_log_index, len(sent.entries), commit_index)
            elif isinstance(sent, TimeoutNow):
                self.take("Transfer", sent.target)
        for chunk in self.effects.chunks:
            self.send_chunk(chunk)
        if self.server.role == state.LEADER and self.after.role != state.LEADER:
            self.take("StepDown")
        self.begin_rounds(self.after.round)
        if self.after.role == state.LEADER and len(self.after.reads) < len(self.server.reads):
            self.take("ServeReads")

    def send_chunk(self, chunk: events.SendChunk) -> None:
        """Check a chunk against the guards of ``SendSnapshot``. It may belong to an older snapshot than the newest."""
        shadow = self.shadow
        server = self.server
        action = Action("SendSnapshot", self.node_id, (chunk.target,))
        self.current_action = repr(action)
        apply_action(shadow.constants, self.node_id, server, action, committed=0)
        is_current_round = not shadow.features.reads or self.first_round <= chunk.round <= server.round
        if chunk.term != server.current_term or not is_current_round:
            raise self.problem(f"{chunk} is sent in round {server.round} of term {server.current_term}")
        shadow.sends(chunk_message(self.node_id, chunk))

    def begin_rounds(self, number: int) -> None:
        max_round = self.first_round + 1 + sum(isinstance(sent, AppendEntries) for sent in self.effects.send)
        if number > max_round and self.server.role == state.LEADER and self.shadow.features.reads:
            raise self.problem(f"round {number} is beyond {max_round}, although each round must send appends")
        while self.shadow.features.reads and self.server.role == state.LEADER and self.server.round < number:
            self.take("BeginRound")

    # --- comparisons -----------------------------------------------------------------------------------------------

    def check_persist(self, before: tuple[state.Image, ...]) -> None:
        """Check that the Raft core requests the same disk write as the specification makes in this step."""
        batch = self.effects.persist
        disk = self.server.disk
        pending = len(before) - self.synced
        if batch is None:
            if len(disk) != pending:
                raise self.problem(f"the specification writes {disk[-1]}, the core writes nothing")
            return
        if len(disk) != pending + 1:
            raise self.problem(f"the core writes {batch}, the specification writes nothing")
        sequence = self.shadow.durable[self.node_id] + pending
        if batch.sequence != sequence:
            raise self.problem(
                f"the core writes batch {batch.sequence}, and it is number {sequence} since the last start"
            )
        old = disk[-2]
        new = disk[-1]
        hard_state = batch.hard_state or HardState(old.current_term, old.voted_for)
        entries = refinement_mapping.log(batch.entries)
        kept = batch.entries[0].index - 1 if batch.entries else len(new.log)
        base_index = batch.base.index if batch.base is not None else old.base_index
        expected = state.Image(hard_state.term, hard_state.voted_for, new.log[:kept] + entries, base_index)
        if new != expected or (batch.base is None and new.log[:kept] != old.log[:kept]):
            raise self.problem(f"the core writes {batch}, the specification {new} after {old}")

    def check_sent(self, before: Server) -> None:
        """Check that the core sends the same messages as the specification."""
        if not self.sent and not self.effects.send:
            return

        commit_indexes = range(before.commit_index, self.server.commit_index + 1)
        for message in self.effects.send:
            if isinstance(message, ReadIndex | ReadIndexResponse):
                self.check_read_index_message(message, before.incarnation)
            elif isinstance(message, AppendEntries) and message.leader_commit not in commit_indexes:
                raise self.problem(f"{message} is sent at the commit index {self.server.commit_index}")

        translated = [self.shadow.to_spec_message(sent) for sent in self.effects.send]
        difference = Counter(self.sent)
        difference.subtract(sent for sent in translated if sent is not None)
        for sent, count in difference.items():
            if count > 0:
                raise self.problem(f"the specification sends {sent}, the core does not")
            if count < 0:
                raise self.problem(f"the core sends {sent}, the specification does not")

    def check_read_index_message(self, message: ReadIndex | ReadIndexResponse, incarnation: int) -> None:
        server = self.server
        if (message.source, message.term) != (self.node_id, server.current_term):
            raise self.problem(f"{message} is sent in term {server.current_term}")
        if isinstance(message, ReadIndexResponse) and message.incarnation != incarnation:
            raise self.problem(f"{message} is sent by incarnation {incarnation}")
        if isinstance(message, ReadIndex) and message.target != server.leader:
            raise self.problem(f"{message} is not sent to the leader, node {server.leader}")

    def check_indexes(self) -> None:
        """Check that the log entries in messages and disk writes have consecutive indexes, as their positions imply."""
        messages = [self.event.message] if isinstance(self.event, events.Receive) else []
        for sent in (*messages, *self.effects.send):
            if isinstance(sent, AppendEntries) and not is_contiguous(sent.entries, sent.prev_log_index):
                raise self.problem(f"the entries of {sent} do not follow entry {sent.prev_log_index} one by one")
        batch = self.effects.persist
        if batch is not None and batch.entries and not is_contiguous(batch.entries, batch.entries[0].index - 1):
            raise self.problem(f"the entries of {batch} do not follow each other")

    def check_applied(self) -> None:
        """Check that the core hands each committed, locally durable entry to the state machine once, in order."""
        shadow = self.shadow
        node_id = self.node_id
        server = self.server
        committed = shadow.committed
        stable = stable_index(server.disk)
        durable = min(server.commit_index, stable)
        released = shadow.released[node_id]
        if self.effects.restore is not None:
            index = self.effects.restore.index
            if not released < index == server.base_index <= stable:
                raise self.problem(f"snapshot {index} is restored after entry {released}, but is not the durable base")
            released = index
        for one in self.effects.apply:
            if one.index > durable or committed[one.index - 1] != refinement_mapping.entry(one):
                raise self.problem(f"{one} is released, but only {durable} entries are committed and durable")
            if one.index != released + 1:
                raise self.problem(f"{one} is released after entry {released}")
            released = one.index
        if released < durable and stable >= server.base_index and not self._may_wait_for_term(durable):
            raise self.problem(f"entries up to {durable} are committed and durable, only {released} released")
        shadow.released[node_id] = released

    def _may_wait_for_term(self, index: int) -> bool:
        server = self.server
        synced = server.disk[0]
        is_synced = (synced.current_term, synced.voted_for) == (server.current_term, server.voted_for)
        return not is_synced and detection.may_lack(server.log[index - 1].term, server.current_term)

    def check_snapshots(self) -> None:
        """Check that each snapshot that the core describes, sends or restores stands for the committed entries."""
        effects = self.effects
        for chunk in effects.chunks:
            self.check_base(chunk.base)
        if isinstance(self.event, events.Compact):
            self.check_base(self.event.snapshot)
        if effects.persist is not None and effects.persist.base is not None:
            self.check_base(effects.persist.base)
        if effects.restore is not None:
            self.check_base(effects.restore)

    def check_base(self, base: Base) -> None:
        shadow = self.shadow
        if not 0 <= base.index <= len(shadow.committed):
            raise self.problem(f"{base} is not among the {len(shadow.committed)} committed entries")
        expected = snapshots.metadata(shadow.committed, base.index, shadow.constants.configuration)  # type: ignore[arg-type]
        found = expected._replace(term=base.term)
        if not shadow.is_recorded:
            found = snapshots.Metadata(base.term, self.configuration(base.configuration), base.configuration_index)
        if found != expected:
            raise self.problem(f"snapshot {base.index} has {found}, and {expected} in the specification")

    def configuration(self, known: Configuration) -> state.Configuration:
        """Convert a core's configuration. A node that joined later has an empty one in place of the initial one."""
        if known == Configuration():
            return self.shadow.constants.configuration
        return refinement_mapping.configuration(known)

    def needed_chunk(self) -> InstallSnapshot | None:
        """Return the chunk of this step if the specification holds its snapshot for installing."""
        message = self.event.message if isinstance(self.event, events.Receive) else None
        if not isinstance(message, InstallSnapshot) or not self.taken["Receive"]:
            return None
        is_needed = message.term == self.server.current_term and message.base.index > self.server.commit_index
        return message if is_needed else None

    def check_stored_chunks(self) -> None:
        expected = []
        if chunk := self.needed_chunk():
            expected = [events.StoreChunk(chunk.base, chunk.offset, chunk.data, chunk.total_bytes)]
        if self.effects.store != expected:
            raise self.problem(f"the core stores {self.effects.store}, the specification {expected}")

    def check_configuration(self, before: Server) -> None:
        """Check that the driver is told whenever another configuration comes into force."""
        told = self.effects.configuration
        if told is None and before.log is self.server.log:
            return
        initial = self.shadow.constants.configuration
        known = configuration_of(before.log, initial) if told is None else self.configuration(told)
        in_force = configuration_of(self.server.log, initial)
        if known != in_force:
            raise self.problem(f"the driver is left with {known}, and {in_force} is in force")

    def check_hidden(self, hidden: HiddenState) -> None:
        """Check the state by which later steps are mapped, so that a core cannot excuse itself with it."""
        chunk = self.needed_chunk()
        if chunk is not None:
            number = chunk.round if self.shadow.features.reads else 0
            if hidden.receiving != (chunk.source, chunk.term, chunk.base.index, number):
                raise self.problem(f"the core will answer {hidden.receiving} in place of this chunk")

        server = self.server
        if hidden.heard or configuration_index(server.log):  # else it has yet to learn a configuration
            members = all_members(configuration_of(server.log, self.shadow.constants.configuration))
            if ignored := set(members) - {self.node_id, *hidden.heard}:
                raise self.problem(f"the core ignores the responses of members {sorted(ignored)}")

    def check_responses(self, before: Server) -> None:
        """Check the responses to clients and read-index requests."""
        shadow = self.shadow
        node_id = self.node_id
        pending = shadow.pending.get(node_id, client_replies.NOTHING)
        if not self.served and not client_replies.involves_requests(pending, self.event, self.effects):
            return

        step = client_replies.CoreStep(
            node_id=node_id,
            event=self.event,
            effects=self.effects,
            before=before,
            after=self.server,
            initial_configuration=shadow.constants.configuration,
            heard=() if self.is_from_another_incarnation else self.hidden_before.heard,
            arrived=self.readers()[: self.taken["ReadRequest"]],
            served=self.served,
            changes=self.taken["Reconfigure"] > 0,
        )
        try:
            shadow.pending[node_id] = client_replies.check_responses(pending, step)
        except client_replies.WrongResponse as difference:
            raise self.problem(str(difference)) from difference
