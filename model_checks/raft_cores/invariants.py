"""The invariants of a simulated cluster, checked after every step of a ``World``.

All checks are exact and incremental: each step is compared with what earlier steps established, so that a long run
costs no more per step than a short one. The checker counts quorums with its own code, not with the core's. The
invariants of single members (``telegraft.impl.raft.invariants``) are checked, too.

    election_safety            at most one leader in a term (paper 5.2)
    elected_by_a_majority      a leader's votes for its term are on a majority of disks (5.2)
    votes_for_fresh_logs       a vote goes only to a log at least as up-to-date as the voter's (5.4.1)
    no_vote_after_a_lost_disk  no leader needs the vote of a node that has lost its disk since it joined
    one_vote_per_term          across crashes, too (5.2)
    log_matching               an index and a term name one entry and one predecessor (5.3)
    leader_completeness        the leader of a term has all entries that were committed in earlier terms (5.4)
    commits_its_own_term       a leader counts only entries of its own term, older ones follow (5.4.2)
    state_machine_safety       all members commit and apply the same entries, in order, once (5.4.3)
    committed_is_durable       committed entries are on the disks of a majority, and stay there
    durable_before_said        no message leaves before the state that it depends on is durable (5.2, 5.3; figure 2)
    durable_before_applied     no entry is applied that the member's own disk does not hold
    all_is_written             the state in memory is on the disk or in a pending batch (figure 2, persistent state)
    acknowledged_matches       a member that acknowledges an index has the leader's entry there (5.3)
    match_is_true              a follower's disk holds the entries up to its match index
    linearizable_reads         a read's index is at least the commit index at the time of the request (dissertation 6.4)
    confirmed_reads            before that, a majority has received a round that began after the request (6.4)
    leases_are_true            lease reads are linearizable, too, as long as clocks stay within the drift bound
    configuration_in_force     every member uses the latest configuration in its log, also after a truncation (6)
    joint_consensus            voters change only through a joint configuration of the old and the new ones (6)
    change_is_of_this_group    a change starts from the configuration that its operator had seen
    one_change_at_a_time       and only once the change before and an entry of the leader's own term are committed
    snapshot_holds_the_prefix  a log begins after committed entries, with their last term, configuration and state
    honest_outcomes            one response for each request; refused and lost proposals never commit
    losses_are_true            no member is reported to have lost entries that its disk holds
    quiescence                 when all messages arrive, the members stop sending
    caught_up_before_it_votes  a new voter has nearly all of the log (4.2.1)
    handed_over_whole          the target of a transfer has all of the leader's log, durable (3.10)
    told_to_stand              and starts an election at once, without a pre-vote (3.10)
    removed_do_not_lead        a leader without a vote steps down once that configuration is committed (4.2.2)
    removed_do_not_disturb     after healing, removed members do not make the leader change (4.2.3)
    liveness_*                 after healing: a leader, then progress, changes completed, equal logs and states, and no
                               request forgotten

*History.* ``disk_entries`` and ``written_entries`` of a member begin at index 1, even after a compaction: the entries
up to a base are the committed prefix, which the checker knows. A core that starts gets only what a real disk holds.

*Incarnations.* A member that loses durable state comes back as another incarnation. To the cluster, the old one is down
forever. ``lost_disks`` keeps the entries that it had made durable, since the cluster may still count its
acknowledgements.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.events import ANY_COMMITTED, Effects, Event, Persist, Propose, Reconfigure, Token
from telegraft.impl.raft.invariants import View
from telegraft.impl.raft.messages import (
    CONFIGURATION,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    Entry,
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
from telegraft.model_checks.raft_cores.member import INITIAL_STATE, Member, after_entry, state_of, token_of


class Violation(AssertionError):
    """An invariant of the cluster does not hold."""

    def __init__(self, invariant: str, detail: str) -> None:
        super().__init__(f"{invariant}: {detail}")
        self.invariant = invariant
        self.detail = detail


def majority_of(voters: Collection[NodeId], agreeing: Collection[NodeId]) -> bool:
    return 2 * sum(voter in agreeing for voter in voters) > len(voters)


def is_quorum(config: Configuration, agreeing: Collection[NodeId]) -> bool:
    """Return whether ``agreeing`` is a quorum: a majority of the voters and of any outgoing voters (section 6)."""
    return majority_of(config.voters, agreeing) and (not config.outgoing or majority_of(config.outgoing, agreeing))


def _holds(log: list[Entry], entry: Entry) -> bool:
    return log[entry.index - 1 : entry.index] == [entry]


def _agree_at(log: list[Entry], other: list[Entry], index: int) -> bool:
    """Return whether two logs have the same entry at an index, or both have none."""
    return log[index - 1 : index] == other[index - 1 : index]


def _term_at(log: list[Entry], index: int) -> int | None:
    """Return the term of an entry, or None if the log ends before it."""
    if index > len(log):
        return None
    return log[index - 1].term


def _latest_configuration(member: Member) -> tuple[Configuration, int]:
    """Return the last configuration that a node has written, and its index."""
    base = member.written_base
    for entry in reversed(member.written_entries[base.index :]):
        configuration = configuration_of(entry)
        if configuration is not None:
            return configuration, entry.index
    return base.configuration, base.configuration_index


def _kind_of_change(old: Configuration, new: Configuration) -> str:
    """Classify a step between two configurations. Raises ``Violation`` if joint consensus does not allow it."""
    if not old.joint and new.outgoing == old.voters:
        return "joint"
    if not new.joint and new.voters == old.voters:
        return "final" if old.joint else "learners"
    raise Violation("joint_consensus", f"from {old} to {new}")


def claims_of(message: Message) -> tuple[int, NodeId, int]:
    """Return the term, vote and log length that must be on a node's disk before it sends ``message``.

    A vote or length of 0 means that the message does not depend on it.
    """
    if isinstance(message, AppendEntriesResponse) and message.success:
        return message.term, 0, message.index
    if isinstance(message, InstallSnapshotResponse) and message.done:
        return message.term, 0, message.index
    if isinstance(message, RequestVote):
        if message.pre_vote:  # a pre-vote names a term that the sender has not entered yet
            return message.term - 1, 0, message.last_log_index
        return message.term, message.source, message.last_log_index
    if isinstance(message, RequestVoteResponse) and message.granted and not message.pre_vote:
        return message.term, message.target, 0
    return message.term, 0, 0


@dataclass(slots=True)
class InvariantChecker:
    """Checks Raft's invariants after each simulation step, using the votes, leaders and commits seen so far."""

    members: dict[NodeId, Member] = field(init=False)
    links: dict[tuple[NodeId, NodeId], list[Message]] = field(init=False)
    founding: Configuration = field(init=False, default_factory=Configuration)
    reached: Counter[str] = field(init=False, default_factory=Counter)  # coverage: event counts
    clock: int = field(init=False, default=0)  # steps
    votes: dict[tuple[int, NodeId], NodeId] = field(init=False, default_factory=dict)  # by term and voter, durable
    ballots: dict[tuple[int, NodeId, int], NodeId] = field(init=False, default_factory=dict)  # also by incarnation
    rounds: dict[tuple[NodeId, int, int], int] = field(init=False, default_factory=dict)  # (leader, term, round): step
    # By leader and term: the newest round that each member, by incarnation, has heard of.
    hearing: dict[tuple[NodeId, int], dict[tuple[NodeId, int], int]] = field(init=False, default_factory=dict)
    leaders: dict[int, NodeId] = field(init=False, default_factory=dict)  # by term, ever
    known: dict[tuple[int, int], tuple[int, bytes]] = field(init=False, default_factory=dict)  # by (index, term)
    committed: list[Entry] = field(init=False, default_factory=list)
    commit_terms: list[int] = field(init=False, default_factory=list)  # of the member that was first to commit it
    states: list[bytes] = field(init=False, default_factory=lambda: [INITIAL_STATE])  # after each committed entry
    configurations: list[tuple[int, Configuration]] = field(init=False, default_factory=list)  # committed
    deciding: Configuration = field(init=False, default_factory=Configuration)  # by which the last entry was committed
    lost_disks: dict[tuple[NodeId, int], list[Entry]] = field(init=False, default_factory=dict)  # by incarnation
    acknowledged: dict[Token, int] = field(init=False, default_factory=dict)  # log index, once applied
    never: set[Token] = field(init=False, default_factory=set)  # proposals reported as refused or lost
    refused: dict[Token, str] = field(init=False, default_factory=dict)
    released: dict[Token, int] = field(init=False, default_factory=dict)  # reads: the index of their release
    completed: dict[Token, int] = field(init=False, default_factory=dict)  # changes and transfers
    _config_before: Configuration = field(
        init=False, default_factory=Configuration
    )  # of the member in the current step

    def configuration_at(self, index: int) -> Configuration:
        """The configuration in force after the committed entry ``index``."""
        for changed_at, configuration in reversed(self.configurations):
            if changed_at <= index:
                return configuration
        return self.founding

    def describe(self) -> str:
        raise NotImplementedError

    def _disk_of(self, node_id: NodeId, incarnation: int) -> list[Entry]:
        """Return the log entries on a node's disk, or on its earlier, wiped disk if ``incarnation`` names that."""
        member = self.members[node_id]
        if member.incarnation == incarnation:
            return member.disk_entries
        return self.lost_disks.get((node_id, incarnation), [])

    # --- Writes ---

    def _submit(self, member: Member, batch: Persist) -> None:
        """Add a batch to a node's pending writes, and to what its disk will hold once they are durable."""
        member.sequence += 1
        if batch.sequence != member.sequence:
            raise Violation("all_is_written", f"batch {batch.sequence} follows batch {member.sequence - 1}")
        member.pending.append(batch)

        if batch.base is not None:
            self._check_base(member, batch.base, of_log=True)
            dropped = self._install_base(member.written_entries, batch.base)
            self._check_discarded(dropped)
            member.written_base = batch.base
        if batch.hard_state is not None:
            member.written_hard_state = batch.hard_state
        if batch.entries:
            self._write_entries(member, batch.entries)

    def _write_entries(self, member: Member, entries: Sequence[Entry]) -> None:
        """Write entries to a node's log, replacing any from the same index on, and check the Log Matching property.

        On all nodes, entries with the same index and term must have the same payload and the same preceding term.
        """
        log = member.written_entries
        kept = entries[0].index - 1
        replaced = log[kept:]
        if replaced:
            self.reached["truncation"] += 1
            del log[kept:]

        for entry in entries:
            previous_term = log[-1].term if log else 0
            content = (previous_term, entry.payload)
            first_content = self.known.setdefault((entry.index, entry.term), content)
            if content != first_content or entry.index != len(log) + 1:
                raise Violation("log_matching", f"node {member.node_id} writes {entry} after term {previous_term}")
            log.append(entry)
        self._check_discarded(replaced)

    def _check_persist(self, member: Member, effects: Effects) -> None:
        """Queue a step's disk write, if any, and check that the node has no unwritten term, vote or log entry."""
        if effects.persist is not None:
            self._submit(member, effects.persist)

        core = member.core
        written_term = member.written_entries[-1].term if member.written_entries else 0
        if (
            member.written_hard_state.term != core.term
            or member.written_hard_state.voted_for != core.voted_for
            or len(member.written_entries) != core.log.last_index
            or written_term != core.log.last_term
        ):
            raise Violation(
                "all_is_written",
                f"node {member.node_id} is at term {core.term}, voted for {core.voted_for}, log to "
                f"{core.log.last_index} of term {core.log.last_term}; "
                f"written: {member.written_hard_state}, {member.written_entries[-1:]}",
            )

    def _install_base(self, log: list[Entry], base: Base) -> list[Entry]:
        """Overwrite ``log`` with the committed entries up to a snapshot's last index, ``base.index``.

        If the log disagreed with the committed entry at that index, also remove its later entries and return them.
        """
        dropped: list[Entry] = []
        if not _agree_at(log, self.committed, base.index):
            dropped = log[base.index :]
            log.clear()
            self.reached["log replaced by a snapshot"] += 1

        log[: base.index] = self.committed[: base.index]
        return dropped

    def _check_discarded(self, entries: Iterable[Entry]) -> None:
        """Check that any committed entries among those that a node is discarding remain on enough other disks."""
        for old in entries:
            if _holds(self.committed, old):
                self.reached["committed entry replaced at a minority"] += 1
                self._check_durable(old)

    def _check_base(self, member: Member, base: Base, *, of_log: bool = False) -> None:
        """Check that a snapshot's metadata (``base``) names a committed entry, with the right term and configuration.

        ``of_log`` means that ``base`` is the start of a node's log. On a newly joined node, that has no configuration.
        """
        if base.index > len(self.committed):
            raise Violation("snapshot_holds_the_prefix", f"node {member.node_id}: {base} is not committed")
        if base.index and base.term != self.committed[base.index - 1].term:
            raise Violation("snapshot_holds_the_prefix", f"{base} for {self.committed[base.index - 1]}")

        is_newly_joined = of_log and base.configuration_index == 0 and not base.configuration.members
        if base.configuration != self.configuration_at(base.index) and not is_newly_joined:
            raise Violation("snapshot_holds_the_prefix", f"{base}: not {self.configuration_at(base.index)}")
        changed_at = max((index for index, _ in self.configurations if index <= base.index), default=0)
        if base.configuration_index != changed_at:
            raise Violation("snapshot_holds_the_prefix", f"{base}: its configuration is that of entry {changed_at}")

    def _check_configuration(self, member: Member, effects: Effects) -> None:
        """Check that a node uses the latest configuration in its log and, as leader, changes membership legally."""
        core = member.core
        if effects.persist is None:
            return

        expected, index = _latest_configuration(member)
        if core.configuration != expected or core.configuration_index != index:
            raise Violation("configuration_in_force", f"node {member.node_id}: {core.configuration}, not {expected}")
        if member.written_base != core.log.base:
            raise Violation("all_is_written", f"node {member.node_id}: {core.log.base} was not submitted to the disk")
        if core.configuration != self._config_before and (effects.configuration != core.configuration):
            raise Violation("configuration_in_force", f"node {member.node_id} does not report the configuration change")

        if core.role != "leader":
            return
        current = self._config_before
        for entry in effects.persist.entries:
            new = configuration_of(entry)
            if new is not None and entry.term == core.term:
                self._check_proposed_change(member, current, new)
                current = new

    def _check_proposed_change(self, leader: Member, old: Configuration, new: Configuration) -> None:
        """Check that a leader may append the configuration ``new`` after ``old``.

        New voters must have caught up, no other change may be uncommitted, and the leader must have committed an entry
        of its own term.
        """
        kind = _kind_of_change(old, new)
        if kind == "joint":
            self._check_caught_up(leader, old, new)
        self.reached[kind] += 1

        uncommitted = leader.written_entries[len(self.committed) :]
        open_changes = [entry.index for entry in uncommitted if entry.kind == CONFIGURATION]
        if len(open_changes) > 1:
            raise Violation("one_change_at_a_time", f"node {leader.node_id} has open changes at {open_changes}")
        core = leader.core
        if core.log.term_at(core.commit_index) != core.term:
            raise Violation("one_change_at_a_time", f"node {leader.node_id} changes membership before its own commit")

    def _check_caught_up(self, leader: Member, old: Configuration, new: Configuration) -> None:
        """Check that each new voter's disk lags the leader's log by at most one append (Raft dissertation, 4.2.1)."""
        entries_before_change = len(leader.written_entries) - 1
        needed = entries_before_change - leader.core.settings.max_entries_per_append
        for named in new.members:
            if named.node_id in old.voters or named.node_id not in new.voters:
                continue
            if any(node_id == named.node_id for node_id, _ in self.lost_disks):
                self.reached["new incarnation promoted"] += 1
            disk = self._disk_of(named.node_id, named.incarnation)
            if needed > 0 and not _agree_at(disk, leader.written_entries, needed):
                raise Violation("caught_up_before_it_votes", f"node {named.node_id} has {len(disk)} of {needed}")

    # --- Leaders ---

    def _check_role(self, member: Member, before: View) -> None:
        """If a node is a leader after a step, check that it was properly elected and is still entitled to lead."""
        core = member.core
        if core.role != "leader":
            return

        first_leader = self.leaders.setdefault(core.term, member.node_id)
        if first_leader != member.node_id:
            raise Violation("election_safety", f"nodes {first_leader} and {member.node_id} lead term {core.term}")
        if before.role != "leader" or before.term != core.term:
            self.reached["leader"] += 1
            self._check_votes(member)
            self._check_earlier_commits(member)

        config = core.configuration
        is_change_complete = not config.joint and core.configuration_index <= core.commit_index
        if is_change_complete and member.node_id not in config.voters:
            raise Violation("removed_do_not_lead", f"node {member.node_id} is the leader but not a voter")
        self._check_match_indexes(member)

    def _check_votes(self, leader: Member) -> None:
        """Check that a new leader has the durable votes of a quorum, from the disks that its configuration lists."""
        term = leader.core.term
        config = self._config_before
        voters = [
            named.node_id
            for named in config.members
            if self.ballots.get((term, named.node_id, named.incarnation)) == leader.node_id
        ]
        if is_quorum(config, voters):
            return

        # The election is invalid. To name the cause, count again with the votes of other incarnations of the members.
        detail = f"node {leader.node_id} leads term {term}, elected by {voters}"
        voters_with_any_disk = []
        for (ballot_term, voter, _), candidate in self.ballots.items():
            if ballot_term == term and candidate == leader.node_id:
                voters_with_any_disk.append(voter)
        if is_quorum(config, voters_with_any_disk):
            raise Violation("no_vote_after_a_lost_disk", detail)
        raise Violation("elected_by_a_majority", detail)

    def _check_earlier_commits(self, leader: Member) -> None:
        """Check that a new leader has the last entry committed in an earlier term. Log matching implies the others."""
        for entry, term in zip(reversed(self.committed), reversed(self.commit_terms), strict=True):
            if term < leader.core.term:
                self._check_complete(leader, entry)
                return

    def _check_match_indexes(self, leader: Member) -> None:
        """Check that each follower's disk really has the entry at the match index that the leader has for it."""
        for peer, progress in leader.core.progress.items():
            follower = self.members.get(peer)
            if follower is None or follower.incarnation != progress.incarnation or not progress.match:
                continue
            if not follower.up or follower.core.term != leader.core.term:
                continue  # a later leader may have replaced its entries
            if _term_at(follower.disk_entries, progress.match) != leader.written_entries[progress.match - 1].term:
                raise Violation("match_is_true", f"node {leader.node_id} assumes that {peer} has {progress.match}")

    def _check_complete(self, leader: Member, entry: Entry) -> None:
        if not _holds(leader.written_entries, entry):
            raise Violation("leader_completeness", f"node {leader.node_id} leads {leader.core.term} without {entry}")

    def _check_received(self, member: Member, before: View, message: Message) -> None:
        """Check how a node has reacted to a vote request or ``TimeoutNow``, and record the heartbeats it receives."""
        core = member.core
        if isinstance(message, RequestVote) and core.voted_for == message.source and not message.pre_vote:
            has_just_voted = before.voted_for != message.source or before.term != core.term
            candidate_log_end = (message.last_log_term, message.last_log_index)
            if has_just_voted and candidate_log_end < (core.log.last_term, core.log.last_index):
                raise Violation("votes_for_fresh_logs", f"node {member.node_id} votes for {message}: {self.describe()}")

        if isinstance(message, TimeoutNow) and core.role == "pre-candidate" and before.role != "pre-candidate":
            raise Violation("told_to_stand", f"node {member.node_id} starts a pre-vote after TimeoutNow")

        # ``_check_confirmed`` needs the step at which the newest heartbeat round to reach this node began. That step is
        # unknown (0) if the leader has sent only snapshot chunks in the round.
        from_leader = (core.term, core.leader_id) == (message.term, message.source)
        if isinstance(message, AppendEntries | InstallSnapshot) and from_leader:
            round_step = self.rounds.get((message.source, message.term, message.round), 0)
            hearing = self.hearing.setdefault((message.source, message.term), {})
            receiver = (member.node_id, member.incarnation)
            hearing[receiver] = max(round_step, hearing.get(receiver, 0))

    # --- Messages ---

    def _check_sends(self, member: Member, effects: Effects) -> None:
        """Check that the term, vote and log entries that each outgoing message relies on are on the sender's disk."""
        disk = member.disk_hard_state
        for message in effects.send:
            if isinstance(message, ReadIndex | ReadIndexResponse):
                continue  # these messages promise nothing about the sender's disk

            claimed_term, claimed_vote, claimed_length = claims_of(message)
            lacks_vote = claimed_vote and disk.term == claimed_term and disk.voted_for != claimed_vote
            if disk.term < claimed_term or lacks_vote:
                raise Violation("durable_before_said", f"{message} while the disk has {disk}")
            if claimed_length and member.core.term == claimed_term:
                self._check_claimed_length(member, message, claimed_length)

            if isinstance(message, TimeoutNow) and member.core.role == "leader":
                self._check_transfer_target(member, message)
            if isinstance(message, AppendEntries):
                self.rounds.setdefault((message.source, message.term, message.round), self.clock)
                # Only a leader sends appends, so its vote for itself must be durable.
                if (disk.term, disk.voted_for) != (claimed_term, member.node_id):
                    raise Violation("durable_before_said", f"{message} while the disk has {disk}")

    def _check_transfer_target(self, member: Member, message: TimeoutNow) -> None:
        """Check that a leadership transfer's target has the whole log on disk (dissertation 3.10)."""
        target = member.core.configuration.member(message.target) or self.members[message.target]
        disk = self._disk_of(target.node_id, target.incarnation)
        if disk[: len(member.written_entries)] != member.written_entries:
            raise Violation("handed_over_whole", f"{message}: {len(disk)} of {len(member.written_entries)} entries")

    def _check_claimed_length(self, member: Member, message: Message, length: int) -> None:
        """Check a message that claims that its sender's log has ``length`` entries.

        The last of those entries must be on the sender's disk. If the message is an acknowledgement, that entry must
        also match the leader's.
        """
        log = member.core.log
        if isinstance(message, RequestVote) and (length, message.last_log_term) != (log.last_index, log.last_term):
            return  # the log changed while the request waited for a disk write; a stale request is harmless

        disk_term = _term_at(member.disk_entries, length)
        if disk_term is None or disk_term != _term_at(member.written_entries, length):
            raise Violation("durable_before_said", f"{message} while the disk ends {member.disk_entries[-1:]}")

        if isinstance(message, AppendEntriesResponse | InstallSnapshotResponse):
            leader = self.members[message.target]
            if leader.leads and leader.core.term == message.term and length <= len(leader.written_entries):
                term = leader.written_entries[length - 1].term
                if term != disk_term:
                    raise Violation("acknowledged_matches", f"{message}: term {disk_term} here, {term} at the leader")

    # --- Commits ---

    def _check_commit(self, member: Member, before: View) -> None:
        """Record the entries that a step has committed, and check that they agree with what other nodes committed."""
        core = member.core
        if core.commit_index == before.commit_index:
            return

        is_first_to_commit = core.commit_index > len(self.committed)
        for entry in core.log.slice(before.commit_index + 1, core.commit_index):
            if entry.index > len(self.committed):
                self._record_commit(entry, core.term)
            elif entry != self.committed[entry.index - 1]:
                detail = f"node {member.node_id} commits {entry}, but {self.committed[entry.index - 1]} was committed"
                raise Violation("state_machine_safety", detail)

        if core.role == "leader" and core.log.term_at(core.commit_index) != core.term:
            raise Violation("commits_its_own_term", f"node {member.node_id} of term {core.term}: {core.commit_index}")
        if is_first_to_commit:
            self._check_new_commit(member)

    def _record_commit(self, entry: Entry, term: int) -> None:
        """Record an entry that is committed for the first time, by a node whose current term is ``term``."""
        if token_of(entry) in self.never:
            raise Violation("honest_outcomes", f"{entry} commits after it was reported as refused or lost")

        self.committed.append(entry)
        self.commit_terms.append(term)
        self.states.append(after_entry(self.states[-1], entry))
        configuration = configuration_of(entry)
        if configuration is not None:
            self.configurations.append((entry.index, configuration))

    def _check_new_commit(self, member: Member) -> None:
        """Check that the last committed entry is on the disks of a quorum, and in the log of every later leader."""
        core = member.core
        last = self.committed[-1]
        self.reached["commit"] += 1

        # The step may have changed the configuration, before or after it committed the entry.
        holders = self._holders(last, core.configuration)
        if is_quorum(core.configuration, holders):
            self.deciding = core.configuration
        elif is_quorum(self._config_before, self._holders(last, self._config_before)):
            self.deciding = self._config_before
        else:
            raise Violation("committed_is_durable", f"{last} is committed, but on the disks of {holders} only")

        for other in self.members.values():
            if other.leads and other.core.term > core.term:
                self.reached["commit by a deposed leader"] += 1
                self._check_complete(other, last)

    def _holders(self, entry: Entry, config: Configuration) -> list[NodeId]:
        """Return the members of ``config`` that have ``entry`` on disk, with no pending write that would truncate it.

        If a node was wiped, this looks at the disk that it had when it was added to ``config``.
        """
        holders = []
        for named in config.members:
            member = self.members[named.node_id]
            truncates = any(batch.entries[0].index <= entry.index for batch in member.pending if batch.entries)
            if truncates and member.incarnation == named.incarnation:
                continue
            if _holds(self._disk_of(named.node_id, named.incarnation), entry):
                holders.append(named.node_id)
        return holders

    def _check_durable(self, entry: Entry) -> None:
        """Check that a committed entry is on enough disks that no candidate without it can win."""
        configs = (self.configuration_at(len(self.committed)), self.deciding)
        if not any(is_quorum(config, self._holders(entry, config)) for config in configs):
            holders = self._holders(entry, configs[0])
            raise Violation("committed_is_durable", f"{entry} is committed, but on the disks of {holders} only")

    # --- Client responses ---

    def _check_outcomes(self, member: Member, event: Event, effects: Effects) -> None:
        """Check that a step accepts or refuses exactly the proposals that it was given, and check its reads."""
        answered: list[Token] = []
        if effects.accepted and member.full:
            raise Violation("honest_outcomes", f"node {member.node_id} accepts {effects.accepted} with a full disk")
        for accepted in effects.accepted:
            answered.append(accepted.token)
            entry = member.core.log.slice(accepted.index, accepted.index)
            if len(entry) != 1 or entry[0].term != accepted.term or token_of(entry[0]) != accepted.token:
                raise Violation("honest_outcomes", f"{accepted}, but the log has {entry}")
            member.proposals.setdefault(accepted.index, []).append((accepted.token, accepted.term))

        for refused in effects.refused:
            self.refused[refused.token] = refused.reason
            self.reached[f"refused: {refused.reason}"] += 1
            if refused.token in member.asked:  # a membership change or a leadership transfer
                member.asked.remove(refused.token)
            elif refused.token in member.reads:
                del member.reads[refused.token]
            else:  # a proposal, which must now never commit
                answered.append(refused.token)
                self.never.add(refused.token)

        if isinstance(event, Propose):
            proposed = [token for token, _ in event.proposals]
            if sorted(answered) != proposed:
                raise Violation("honest_outcomes", f"proposed {proposed}, answered {sorted(answered)}")
        elif answered:
            raise Violation("honest_outcomes", f"responses without a request: {answered}")

        for ready in effects.reads:
            self._check_read(member, ready.token, ready.index)

    def _check_read(self, member: Member, token: Token, index: int) -> None:
        """Check that it is linearizable for a node to serve the read ``token`` at log index ``index``.

        The index must be committed, and must cover everything that was committed when the read was requested.
        """
        core = member.core
        if token not in member.reads:
            raise Violation("honest_outcomes", f"read {token} at {index} is not open")

        read = member.reads.pop(token)
        if not read.committed <= index <= len(self.committed):
            detail = f"node {member.node_id} reads {token} at {index}"
            detail += f", but {read.committed} was committed when it was asked"
            if token in member.lease_reads and core.role == "leader":
                raise Violation("leases_are_true", detail)
            raise Violation("linearizable_reads", detail)
        self.released[token] = index
        self.reached["read released"] += 1

        is_follower = member.node_id != self.leaders.get(core.term) or core.leader_id not in (member.node_id, 0)
        if is_follower:
            self.reached["follower read"] += 1
        elif core.leader is not None:
            self._check_confirmed(member, token, read.step)

    def _check_confirmed(self, member: Member, token: Token, request_step: int) -> None:
        """Check that a quorum has received a heartbeat round that began after the read was requested.

        Only a lease read may do without that.
        """
        core = member.core
        hearing = self.hearing.get((member.node_id, core.term), {})
        confirming = {member.node_id}
        for named in (*self._config_before.members, *core.configuration.members):
            if hearing.get((named.node_id, named.incarnation), -1) >= request_step:
                confirming.add(named.node_id)

        if is_quorum(self._config_before, confirming) or is_quorum(core.configuration, confirming):
            return
        if token not in member.lease_reads:
            raise Violation("confirmed_reads", f"read {token} is confirmed by {sorted(confirming)} only")
        self.reached["lease read"] += 1

    def _check_changes(self, member: Member, effects: Effects) -> None:
        """Check the membership changes and leadership transfers that a step reports as completed."""
        for done in effects.completed:
            if done.token not in member.asked:
                raise Violation("honest_outcomes", f"{done} answers no open request")
            member.asked.remove(done.token)
            self.completed[done.token] = done.index
            if not done.index:  # a leadership transfer writes no log entry
                self.reached["transfer completed"] += 1
                continue

            self.reached["change completed"] += 1
            if done.index > len(self.committed) or self.committed[done.index - 1].kind != CONFIGURATION:
                raise Violation("honest_outcomes", f"{done}, but that is not a committed configuration change")
            if self.configuration_at(done.index).joint:
                raise Violation("honest_outcomes", f"{done}, but the configuration is still joint")

    def _check_no_loss_reported(self, leader: Member) -> None:
        """Simulated disks lose no durable entries, so no leader may report that a member has lost some."""
        for peer, progress in leader.core.progress.items():
            if progress.has_lost:
                raise Violation("losses_are_true", f"node {leader.node_id} reports that node {peer} has lost entries")

    def _check_expected_configuration(self, member: Member, before: View, request: Reconfigure) -> None:
        """Check that a node refuses a membership change based on a configuration other than its current one."""
        same_index = request.expected_index == before.configuration_index
        same_term = request.expected_term in (ANY_COMMITTED, before.configuration_term)
        if not (same_index and same_term) and request.token in member.asked:
            at = f"{before.configuration_index} of term {before.configuration_term}"
            raise Violation("change_is_of_this_group", f"{request} is accepted at {at}")

    # --- Applied entries ---

    def _check_apply(self, member: Member, effects: Effects) -> None:
        """Apply a step's entries to the node's state machine, and record the outcome of the proposals at their indexes.

        Each entry must be the next in order, committed, and on the node's own disk.
        """
        for entry in effects.apply:
            member.applied += 1
            if entry.index != member.applied or entry != self.committed[entry.index - 1]:
                raise Violation("state_machine_safety", f"node {member.node_id} applies {entry} as {member.applied}")
            if not _holds(member.disk_entries, entry):
                raise Violation("durable_before_applied", f"node {member.node_id} applies {entry}")
            member.state = after_entry(member.state, entry)

            for token, term in member.proposals.pop(entry.index, ()):
                if term != entry.term:  # overwritten by another leader's entry, so certainly lost
                    self.reached["proposal lost"] += 1
                    self.never.add(token)
                elif token_of(entry) != token:
                    raise Violation("honest_outcomes", f"proposal {token} is answered with {entry}")
                else:
                    self.acknowledged[token] = entry.index
                    self.reached["proposal acknowledged"] += 1

        if member.applied != member.core.released_index:
            raise Violation("state_machine_safety", f"{member.core.released_index} released, {member.applied} applied")
        if effects.apply:
            self._check_state(member)

    def _restore(self, member: Member, base: Base) -> None:
        """Check that a node may restore the snapshot described by ``base``, and load it into its state machine."""
        snapshot = member.snapshots.get(base.index)
        if base.index <= member.applied:
            raise Violation("state_machine_safety", f"node {member.node_id} goes back from {member.applied} to {base}")
        if snapshot is None or snapshot.base != base:
            raise Violation(
                "snapshot_holds_the_prefix", f"node {member.node_id} restores {base}, which it does not have"
            )
        if not _agree_at(member.disk_entries, self.committed, base.index):
            raise Violation(
                "durable_before_applied", f"node {member.node_id} restores {base} before its log reaches that index"
            )
        self._check_base(member, base)

        member.applied = base.index
        member.state = state_of(base, snapshot.content) or b""
        self._check_state(member)
        for index in [index for index in member.proposals if index <= base.index]:
            del member.proposals[index]  # the outcome is inside the snapshot; clients retry
        self.reached["restore"] += 1

    def _check_state(self, member: Member) -> None:
        if member.state != self.states[member.applied]:
            raise Violation(
                "state_machine_safety", f"node {member.node_id} has a different state after {member.applied}"
            )

    # --- Disks ---

    def _make_durable(self, member: Member) -> int:
        """Move a node's oldest pending batch to its disk, and return its sequence number."""
        batch = member.pending.popleft()
        if batch.base is not None:
            self._install_base(member.disk_entries, batch.base)
            member.disk_base = batch.base
        if batch.hard_state is not None:
            member.disk_hard_state = batch.hard_state
            if batch.hard_state.voted_for:
                self._record_vote(member, batch.hard_state.term, batch.hard_state.voted_for)
        if batch.entries:
            member.disk_entries[batch.entries[0].index - 1 :] = batch.entries
        return batch.sequence

    def _record_vote(self, voter: Member, term: int, candidate: NodeId) -> None:
        first = self.votes.setdefault((term, voter.node_id), candidate)
        if first != candidate:
            detail = f"node {voter.node_id} votes for {first} and {candidate} in term {term}"
            raise Violation("one_vote_per_term", detail)
        self.ballots[term, voter.node_id, voter.incarnation] = candidate
