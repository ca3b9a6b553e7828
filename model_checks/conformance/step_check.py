"""Finds the actions of the specification that one step of a core was, and compares the two.

Theory of operation
-------------------
There is no search: the event and the effects determine the action. One step of a core is one action of the
specification, or none (a *stutter*), followed by actions that a server may take at any time and that the effects show:
send entries, begin a round, ask another server to stand for election, step down after it was removed. Late, lost,
repeated and overtaken messages need no actions here: a message may arrive if it was ever sent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from impl.raft import events
from impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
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
from impl.raft.observation import HiddenState, Observed
from model_checks.conformance import client_replies as answers
from model_checks.conformance import refinement
from model_checks.conformance.shadow_state import Counterpart, NotRefined, dense, piece
from spec.raft import state
from spec.raft.rules import stable_index
from spec.raft.state import Action, Read, Server


@dataclass(slots=True)
class StepCheck:
    """One step of one core, and the same step in the specification."""

    counterpart: Counterpart
    node_id: NodeId
    event: events.Event
    effects: events.Effects
    after: Observed
    hidden_before: HiddenState
    doing: str = "stutter"
    synced: int = 0  # writes that this step has made durable
    said: Counter[state.Message] = field(default_factory=Counter)  # messages sent by the specification in this step
    served: list[Read] = field(default_factory=list)  # reads served by the specification in this step
    taken: Counter[str] = field(default_factory=Counter)  # actions, by name
    begun: int = 0  # the newest round before ``own_accord``

    @property
    def server(self) -> Server:
        return self.counterpart.server(self.node_id)

    def problem(self, text: str) -> NotRefined:
        return NotRefined(self.node_id, self.event, f"{self.doing}: {text}")

    def take(self, name: str, *arguments: Hashable) -> None:
        action = Action(name, self.node_id, arguments)
        self.doing = repr(action)
        outcome = self.counterpart.take(self.node_id, action)
        self.said.update(outcome.sent)
        self.served += outcome.served
        self.taken[name] += 1

    def run(self, instead: tuple[Action | None, ...] = ()) -> None:
        """Take the action that the event names, or another one instead, and compare."""
        before = self.server
        for action in instead:
            if action is not None:
                self.take(action.name, *action.arguments)
        if not instead:
            self.main()
        if self.doing == "stutter":
            self.taken["stutter"] += 1
        self.own_accord()
        self.check_persist(before.disk)
        self.check_sent()
        self.check_applied()
        self.counterpart.compare(self.node_id, self.event, self.after)
        self.check_numbers()
        self.check_answers(before)

    # --- the action that the event names ---------------------------------------------------------------------------

    def main(self) -> None:
        match self.event:
            case events.Receive(message):
                self.receive(message)
            case events.Propose(proposals):
                accepted = {one.token for one in self.effects.accepted}
                taken = [payload for token, payload in proposals if token in accepted]
                if taken:
                    self.take("ClientRequest", *taken)
            case events.Persisted(sequence):
                if sequence < 1:
                    raise self.problem(f"no batch has the number {sequence}: they are counted from 1")
                self.synced = max(sequence - self.counterpart.durable[self.node_id], 0)
                if self.synced:
                    self.counterpart.durable[self.node_id] = sequence
                    self.take("Fsync", self.synced)
            case events.Read():
                if self.server.role == state.LEADER:
                    for _ in self.readers():
                        self.take("ReadRequest")
            case events.Reconfigure(_, _, members, voters):
                if self.after.last_index > len(self.server.log):
                    learners = {member.node_id for member in members} - set(voters)
                    self.take("Reconfigure", tuple(sorted(voters)), tuple(sorted(learners)))
            case events.Compact(snapshot, up_to):
                base_index = max(up_to, self.server.base_index)
                snapshot_index = max(snapshot.index, self.server.snapshot_index)
                if (snapshot_index, base_index) != (self.server.snapshot_index, self.server.base_index):
                    self.take("Compact", snapshot_index, base_index)
            case events.ChunkStored(base, _, complete):
                self.stored(base.index, complete=complete)
            case events.Tick():
                self.tick()

    def tick(self) -> None:
        server, after = self.server, self.after
        if server.role == state.LEADER:
            return  # what a leader does on a tick shows in its messages
        asks = any(isinstance(said, RequestVote) for said in self.effects.send) or after.held > len(server.held)
        if asks or after.current_term != server.current_term or after.role not in (server.role, state.FOLLOWER):
            self.take("Timeout")
        elif (after.leader, after.role) != (server.leader, server.role):
            self.take("Abandon")

    def receive(self, message: Message) -> None:
        counterpart, server = self.counterpart, self.server
        if message.target != self.node_id or message.source == self.node_id:
            return
        if isinstance(message, ReadIndex):
            if server.role == state.LEADER and message.term <= server.current_term and not self._refuses(message):
                self.take("ReadRequest")
            return
        said = counterpart.translated(message)
        if said is None:
            return
        if said not in counterpart.sent:
            raise self.problem(f"{said} was never sent")
        if isinstance(message, RequestVoteResponse | AppendEntriesResponse | InstallSnapshotResponse):
            if message.source not in self.hidden_before.heard:
                return  # ignored, as if it were lost
        elif isinstance(message, TimeoutNow):
            if self.after.current_term == server.current_term:
                return  # ignored
        elif isinstance(message, InstallSnapshot):
            assert isinstance(said, state.InstallSnapshot)
            counterpart.arrived.setdefault(self.node_id, []).append(said)
        elif isinstance(message, RequestVote) and self._disregards(message):
            self.take("Disregard", said)
            return
        self.take("Receive", said)

    def readers(self) -> Sequence[answers.Reader]:
        """The readers that begin to wait for a read index with this event, if the node is a leader."""
        match self.event:
            case events.Read(tokens, lease):
                done = {one.token for one in self.effects.refused}
                if lease:
                    done |= {one.token for one in self.effects.reads}  # answered by the lease
                return [token for token in tokens if token not in done]
            case events.Receive(ReadIndex() as asked):
                return [answers.Question(asked.source, asked.run_id, asked.context)]
        return []

    def _refuses(self, question: ReadIndex) -> bool:
        return any(
            isinstance(said, ReadIndexResponse)
            and (said.target, said.run_id, said.context) == (question.source, question.run_id, question.context)
            and not said.granted
            for said in self.effects.send
        )

    def _disregards(self, message: RequestVote) -> bool:
        """Whether the core ignores a request for a vote because it has heard from a leader."""
        current_term = self.server.current_term
        newer = message.term > current_term if message.pre_vote else message.term >= current_term
        return newer and not message.transfer and self.hidden_before.promised

    def stored(self, index: int, *, complete: bool) -> None:
        """A piece of a snapshot is on the disk. The core answers the leader that sent the last received piece, if that
        piece is of the same snapshot. It installs a complete snapshot, whichever member sent it."""
        server, said = self.server, self.hidden_before.receiving
        answers = (
            said is not None and said[2] == index and said[1] == server.current_term and server.role != state.LEADER
        )
        installs = complete and index > server.commit_index and server.role != state.LEADER
        self.counterpart.receive_again(self.node_id, index, said if answers else None)
        if installs or (answers and index <= server.commit_index):
            self.take("Install")
        elif answers:
            self.take("Acknowledge")

    # --- actions without an event ----------------------------------------------------------------------------------

    def own_accord(self) -> None:
        """Take the other actions that the effects show: entries sent, rounds begun, leadership transferred or given
        up."""
        self.begun = self.server.round
        for said in self.effects.send:
            if isinstance(said, AppendEntries):
                self.rounds(said.round)
                commit_index = min(said.leader_commit, self.server.commit_index)
                self.take("AppendEntries", said.target, said.prev_log_index, len(said.entries), commit_index)
            elif isinstance(said, TimeoutNow):
                self.take("Transfer", said.target)
        for asked in self.effects.chunks:
            self.counterpart.sends(piece(self.node_id, asked))
        if self.server.role == state.LEADER and self.after.role != state.LEADER:
            self.take("StepDown")
        self.rounds(self.after.round)

    def rounds(self, number: int) -> None:
        most = self.begun + 1 + sum(isinstance(said, AppendEntries) for said in self.effects.send)
        if number > most and self.server.role == state.LEADER and self.counterpart.features.reads:
            raise self.problem(f"round {number}: a step goes no further than to {most}, each round sends appends")
        while self.counterpart.features.reads and self.server.role == state.LEADER and self.server.round < number:
            self.take("BeginRound")

    # --- comparisons -----------------------------------------------------------------------------------------------

    def check_persist(self, before: tuple[state.Image, ...]) -> None:
        """Check that the core asks for the same write as the specification."""
        batch, disk = self.effects.persist, self.server.disk
        pending = len(before) - self.synced
        if batch is None:
            if len(disk) != pending:
                raise self.problem(f"the specification writes {disk[-1]}, the core writes nothing")
            return
        if len(disk) != pending + 1:
            raise self.problem(f"the core writes {batch}, the specification writes nothing")
        sequence = self.counterpart.durable[self.node_id] + pending
        if batch.sequence != sequence:
            raise self.problem(
                f"the core writes batch {batch.sequence}, and it is number {sequence} since the last start"
            )
        old, new = disk[-2], disk[-1]
        hard_state = batch.hard_state or HardState(old.current_term, old.voted_for)
        entries = refinement.log(batch.entries)
        kept = batch.entries[0].index - 1 if batch.entries else len(new.log)
        base_index = batch.base.index if batch.base is not None else old.base_index
        expected = state.Image(hard_state.term, hard_state.voted_for, new.log[:kept] + entries, base_index)
        if new != expected or (batch.base is None and new.log[:kept] != old.log[:kept]):
            raise self.problem(f"the core writes {batch}, the specification {new} after {old}")

    def check_sent(self) -> None:
        """Check that the core sends the same messages as the specification."""
        translated = [self.counterpart.translated(said) for said in self.effects.send]
        difference = Counter(self.said)
        difference.subtract(said for said in translated if said is not None)
        for said, count in difference.items():
            if count > 0:
                raise self.problem(f"the specification sends {said}, the core does not")
            if count < 0:
                raise self.problem(f"the core sends {said}, the specification does not")

    def check_numbers(self) -> None:
        """Check the indexes that entries carry: in the specification they follow from the positions."""
        messages = [self.event.message] if isinstance(self.event, events.Receive) else []
        for said in (*messages, *self.effects.send):
            if isinstance(said, AppendEntries) and not dense(said.entries, said.prev_log_index):
                raise self.problem(f"the entries of {said} do not follow entry {said.prev_log_index} one by one")
        batch = self.effects.persist
        if batch is not None and batch.entries and not dense(batch.entries, batch.entries[0].index - 1):
            raise self.problem(f"the entries of {batch} do not follow each other")

    def check_applied(self) -> None:
        """Check that the core hands out all entries that are committed and durable here, in order and once."""
        counterpart, node_id = self.counterpart, self.node_id
        server, committed = self.server, counterpart.committed
        stable = stable_index(server.disk)
        durable = min(server.commit_index, stable)
        released = counterpart.released[node_id]
        if self.effects.restore is not None:
            released = self.effects.restore.index
        for one in self.effects.apply:
            if one.index > durable or committed[one.index - 1] != refinement.entry(one):
                raise self.problem(f"{one} is handed out, with {durable} entries committed and durable")
            if one.index != released + 1:
                raise self.problem(f"{one} is handed out after entry {released}")
            released = one.index
        if released < durable and stable >= server.base_index:
            raise self.problem(f"entries up to {durable} are committed and durable, those up to {released} handed out")
        counterpart.released[node_id] = released

    def check_answers(self, before: Server) -> None:
        """Check the answers to clients, and to followers that ask for a read index, against the specification."""
        counterpart, node_id = self.counterpart, self.node_id
        told = answers.CoreStep(
            node_id,
            self.event,
            self.effects,
            before,
            self.server,
            counterpart.constants.configuration,
            self.hidden_before.heard,
            self.readers()[: self.taken["ReadRequest"]],
            self.served,
            self.taken["Reconfigure"] > 0,
        )
        try:
            counterpart.pending[node_id] = answers.settled(counterpart.pending.get(node_id, answers.NOTHING), told)
        except answers.WrongAnswer as difference:
            raise self.problem(str(difference)) from difference
