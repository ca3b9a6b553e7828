"""Bugs injected into the Raft core: violations of Raft's rules, mostly historical, and wrong responses to clients.

Each ``@bug`` function replaces a method and receives the original as its first argument. The decorator cites where a
bug of this kind was reported (``project#issue``) or fixed (``project@commit``). For each of ``BUGS``, a golden trace
in ``impl/raft/tests/traces`` rejects it.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Sequence
from copy import deepcopy
from typing import Any

from msgspec.structs import replace

from telegraft.impl.raft import core, leader, quorum
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.durability import Durability
from telegraft.impl.raft.events import Effects, Event, Persist, ProtocolViolation, ReadReady, Refused, Token
from telegraft.impl.raft.follower import Follower
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    Entry,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    NodeId,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.read_index_requests import ReadIndexRequests
from telegraft.impl.raft.reads import PendingReads
from telegraft.model_checks.mutants import Bug, Original, Wrapper, wrap

BUGS: dict[str, Bug] = {}
"""Keyed by function name, with dashes for underscores."""

RESPONSE_BUGS: dict[str, Bug] = {}
"""Wrong responses to clients, which other nodes cannot detect."""

OBLIGATION_BUGS: dict[str, Bug] = {}
"""Steps that the specification's actions allow, and only its obligations forbid."""

NO_SOURCE = ""
"""For a bug of which no report is known."""


def bug(source: str, *targets: tuple[object, str], into: dict[str, Bug] = BUGS) -> Callable[[Wrapper], Wrapper]:
    """Return a decorator that registers a function as a bug that replaces these (owner, attribute) targets."""

    def register(function: Wrapper) -> Wrapper:
        name = function.__name__.replace("_", "-")
        effect = (function.__doc__ or "").strip()
        into[name] = Bug(name, effect, tuple(wrap(*target, function) for target in targets), source)
        return function

    return register


# --- votes and terms -------------------------------------------------------------------------------------------------


@bug("PySyncObj#84", (Durability, "batch"))
def vote_not_persisted(original: Original, self: Durability, hard_state: HardState) -> Any:
    """A node fails to write its vote to disk, so it can vote again in the same term after a restart."""
    return original(self, HardState(hard_state.term, NOBODY))


@bug("PySyncObj#84", (Core, "send_gated"))
def vote_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A node wrongly sends its vote before the vote is safely on disk."""
    _send_before_fsync(RequestVoteResponse, original, self, message)


@bug(NO_SOURCE, (Core, "send_gated"))
def candidate_asks_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A candidate wrongly asks for votes before its new term and its vote for itself are on disk."""
    _send_before_fsync(RequestVote, original, self, message)


def _send_before_fsync(kind: type[Message], original: Original, self: Core, message: Message) -> None:
    if isinstance(message, kind):
        self.effects.send.append(message)
    else:
        original(self, message)


@bug("hashicorp/raft#661", (Durability, "batch"))
def entries_persisted_before_term(original: Original, self: Durability, hard_state: HardState) -> Any:
    """A node writes log entries to disk but fails to write its new term and vote along with them."""
    batch: Persist | None = original(self, hard_state)
    return replace(batch, hard_state=None) if batch is not None and batch.entries else batch


@bug("redisraft@46a6ad0", (Durability, "batch"))
def vote_forgotten_with_snapshot(original: Original, self: Durability, hard_state: HardState) -> Any:
    """A node wrongly drops its vote from disk when it rewrites its log after a snapshot."""
    batch: Persist | None = original(self, hard_state)
    if batch is None or batch.base is None:
        return batch
    return replace(batch, hard_state=HardState(hard_state.term))


@bug("camunda#5356", (Core, "become_follower"))
def vote_cleared_in_same_term(original: Original, self: Core, term: int, leader_id: NodeId) -> None:
    """A node wrongly forgets its vote when it steps down within a term, so it may vote twice in that term."""
    self.voted_for = NOBODY
    original(self, term, leader_id)


@bug("xraft#33", (Core, "_receive_vote"))
def stale_votes_counted(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """A candidate wrongly counts votes from an earlier election toward the current election."""
    stale = not message.pre_vote and message.term < self.term
    original(self, replace(message, term=self.term, round=self.term) if stale else message)


@bug(NO_SOURCE, (Core, "_receive_vote"))
def pre_votes_counted_as_votes(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """A candidate wrongly counts a late response to its pre-vote request as a real vote."""
    late = message.pre_vote and self.role == "candidate"
    original(self, replace(message, pre_vote=False, term=self.term) if late else message)


@bug("daos-stack/raft#70", (Core, "hears_leader"))
def leader_helps_candidates(original: Original, self: Core) -> bool:
    """An active leader wrongly grants votes to candidates instead of ignoring their requests."""
    return self.leader is None and original(self)


@bug("openraft@a48a3282", (RaftLog, "is_up_to_date"))
def up_to_date_by_length_first(original: Original, self: RaftLog, last_index: int, last_term: int) -> bool:
    """A voter wrongly treats the longer log as more up to date, even if that log ends in an older term."""
    return (last_index, last_term) >= (self.last_index, self.last_term)


@bug("openraft#1220", (Core, "_receive_vote"))
def refusals_counted_as_votes(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """A candidate wrongly counts every response to its vote request as a vote, even a refusal."""
    original(self, replace(message, granted=True))


@bug("hashicorp/raft#695", (Core, "become_follower"))
def leader_goes_on_in_a_newer_term(original: Original, self: Core, term: int, leader_id: NodeId) -> None:
    """A leader that learns of a newer term fails to step down, and leads that term without being elected."""
    if self.leader is not None and term > self.term:
        self.term = self.leader.term = term
    else:
        original(self, term, leader_id)


@bug("hashicorp/raft@163a55f", (quorum, "majority"))
def majority_is_half(original: Original, voters: Sequence[NodeId]) -> int:
    """Exactly half of the voters of an even-sized cluster wrongly count as a majority."""
    return (len(voters) + 1) // 2


# --- pre-vote, check-quorum, leadership transfer ---------------------------------------------------------------------


@bug("etcd#8243, openraft#1796", (Core, "_receive_vote"))
def term_in_refused_pre_vote_ignored(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """A node fails to adopt the newer term that it is told in a rejection of its pre-vote request."""
    original(self, replace(message, term=min(message.term, self.term)) if message.pre_vote else message)


@bug(NO_SOURCE, (Follower, "_answer_old"))
def old_append_not_answered(original: Original, self: Follower, message: AppendEntries) -> None:
    """A follower fails to answer an append of an older term, so a deposed leader does not learn the newer term."""


@bug("dragonboat#223", (Core, "_receive_request_vote"))
def transfer_refused(original: Original, self: Core, message: RequestVote) -> None:
    """Voters wrongly refuse to vote for the node to which the leader is transferring its leadership."""
    original(self, replace(message, transfer=False))


@bug("Cloudflare's outage of 2020-11-02", (Core, "_become_pre_candidate"))
def no_pre_vote(original: Original, self: Core) -> None:
    """A node wrongly skips the pre-vote, so after a partition it rejoins with a higher term and deposes the leader."""
    self._become_candidate(transfer=False)


@bug("Cloudflare's outage of 2020-11-02", (leader, "has_quorum"))
def no_check_quorum(original: Original, configuration: Configuration, agreeing: Sequence[NodeId]) -> bool:
    """A leader fails to step down although it no longer hears from a quorum."""
    return True


@bug("hashicorp/raft#503", (Durability, "tick"))
def leader_with_hung_disk_stays(original: Original, self: Durability, count: int) -> None:
    """A leader whose disk has stalled fails to step down, and keeps sending heartbeats forever."""
    original(self, count)
    self.stalled_ticks = 0


@bug(NO_SOURCE, (Core, "disk_lacks_only_entries"))
def heartbeats_wait_for_the_disk(original: Original, self: Core) -> bool:
    """A follower whose disk is full fails to acknowledge heartbeats, although they need no disk write."""
    return False


@bug("hashicorp/raft#696", (Leader, "_end_transfer"))
def transfer_never_given_up(original: Original, self: Leader, *, done: bool) -> None:
    """A leader fails to abandon an unsuccessful leadership transfer, which then blocks proposals forever."""
    if done:
        original(self, done=done)


@bug(NO_SOURCE, (Core, "_receive_timeout_now"))
def late_timeout_now_obeyed(original: Original, self: Core, message: TimeoutNow) -> None:
    """A node wrongly starts an election on a leadership transfer request (TimeoutNow) from an earlier term."""
    original(self, replace(message, term=self.term, source=self.leader_id))


@bug("openraft#1805", (Leader, "_begin_transfer"))
def transfer_before_caught_up(original: Original, self: Leader, token: Token | None, target: NodeId) -> None:
    """A leader wrongly tells its chosen successor to start an election before the successor has the full log."""
    original(self, token, target)
    self._send_timeout_now(target)


# --- replication and commitment --------------------------------------------------------------------------------------


@bug("LogCabin#44", (Leader, "maybe_commit"))
def commit_counts_older_terms(original: Original, self: Leader) -> None:
    """A leader wrongly commits an entry of an older term merely because a majority has stored that entry."""
    reached = {peer: progress.match for peer, progress in self.progress.items()}
    reached[self._core.node_id] = self._log.stable
    index = quorum.quorum_index(self._core.configuration, reached)
    if self._log.term_at(index) != self.term:
        self._core.advance_commit(index)
    original(self)


@bug("raftos#30", (Leader, "maybe_commit"))
def commit_stops_at_older_terms(original: Original, self: Leader) -> None:
    """A leader that inherits uncommitted entries from an older term fails to commit them or any later entry."""
    if self._log.term_at(self._core.commit_index + 1) == self.term:
        original(self)


@bug("PySyncObj#166", (Core, "advance_commit"))
def commit_index_goes_back(original: Original, self: Core, index: int) -> None:
    """A follower wrongly lowers its commit index when a delayed append arrives."""
    self.commit_index = index


@bug("PySyncObj#167", (Progress, "succeeded"))
def match_index_goes_back(original: Original, self: Progress, index: int) -> Any:
    """A leader wrongly lowers a follower's match index when a delayed response arrives."""
    advanced = original(self, index)
    self.match = index
    return advanced


@bug("raftos#26", (Follower, "_store"))
def truncate_on_every_append(original: Original, self: Follower, entries: Sequence[Entry]) -> None:
    """On a delayed append, a follower wrongly truncates later entries that it has already acknowledged."""
    if entries:
        self._core.append(entries)


@bug("copycat#265", (Follower, "append_entries"))
def commit_to_last_index(original: Original, self: Follower, message: AppendEntries) -> None:
    """A follower wrongly commits entries at the end of its log that it has not checked against the leader's log."""
    original(self, message)
    if message.term == self._core.term:
        self._core.advance_commit(min(message.leader_commit, self._log.last_index))


@bug(NO_SOURCE, (Core, "_receive"))
def answers_of_older_terms_counted(original: Original, self: Core, message: Message) -> None:
    """A leader wrongly counts an acknowledgement from an earlier term as if it were from the current term."""
    late = isinstance(message, AppendEntriesResponse) and message.term < self.term
    original(self, replace(message, term=self.term) if late else message)


@bug("yugabyte#8196", (RaftLog, "agreement_before"))
def back_tracking_entry_by_entry(original: Original, self: RaftLog, index: int, term: int) -> int:
    """A leader fails to skip a follower's conflicting entries in bulk, and needs a round trip for each entry."""
    return max(min(index, self.last_index) - 1, 0)


@bug("yugabyte#23453", (Follower, "_store"))
def conflict_with_committed_entry_ignored(original: Original, self: Follower, entries: Sequence[Entry]) -> None:
    """A follower silently ignores an append that conflicts with a committed entry, instead of reporting an error."""
    with contextlib.suppress(ProtocolViolation):
        original(self, entries)


@bug("yugabyte#32875", (Core, "send_gated"))
def follower_acknowledges_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A follower wrongly acknowledges entries before they are safely on its disk."""
    _send_before_fsync(AppendEntriesResponse, original, self, message)


@bug("etcd/raft#54", (Progress, "probe"))
def window_not_emptied(original: Original, self: Progress, next_index: int) -> None:
    """A leader wrongly keeps counting lost appends toward its limit on appends in flight to a follower."""
    in_flight = deepcopy(self.in_flight)
    original(self, next_index)
    self.in_flight = in_flight


@bug("etcd/raft@49bac48", (Leader, "_send_append"))
def lost_probe_not_repeated(original: Original, self: Leader, peer: NodeId, entries: tuple[Entry, ...]) -> None:
    """A leader fails to resend a lost probe, the append that finds where a follower's log matches its own."""
    progress = self.progress[peer]
    if progress.replicating or not progress.probe_pending:
        original(self, peer, entries)


@bug("etcd/raft@a370b6f", (Leader, "propose"))
def proposals_never_settled(original: Original, self: Leader, proposals: Sequence[tuple[Token, bytes]]) -> None:
    """A leader wrongly counts committed proposals toward its limit on uncommitted proposals."""
    commit_index = self._core.commit_index
    self._core.commit_index = 0
    original(self, proposals)
    self._core.commit_index = commit_index


@bug("NuRaft#531", (Core, "follow"))
def second_leader_followed(original: Original, self: Core, term: int, source: NodeId) -> None:
    """A node follows a second leader in the same term instead of reporting a protocol violation."""
    self.leader_id = source
    original(self, term, source)


# --- durability ------------------------------------------------------------------------------------------------------


@bug("etcd#14370", (Core, "_release_committed"))
def applied_before_durable(original: Original, self: Core) -> None:
    """A node wrongly applies committed entries before they are safely on its own disk."""
    _treating_memory_as_durable(self.log, lambda: original(self))


@bug("openraft@a9f696a9", (Leader, "maybe_commit"))
def leader_counts_before_fsync(original: Original, self: Leader) -> None:
    """A leader wrongly counts its own copy of an entry toward a quorum before that copy is on disk."""
    _treating_memory_as_durable(self._log, lambda: original(self))


def _treating_memory_as_durable(log: RaftLog, action: Callable[[], None]) -> None:
    stable = log.stable
    log.stable = log.last_index
    action()
    log.stable = stable


@bug("etcd#13766", (Core, "__init__"))
def applied_again_after_restart(original: Original, self: Core, *args: Any, **kwargs: Any) -> None:
    """After a restart, a node wrongly applies entries that its state machine has already applied."""
    original(self, *args, **kwargs)
    self.released_index = self.log.base.index


@bug(NO_SOURCE, (RaftLog, "append"))
def overtaken_write_counts(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """When the fsync of since-overwritten log entries completes, their replacements wrongly count as durable."""
    open_writes = self._open.copy()
    changed = original(self, entries)
    self._open = open_writes
    return changed


@bug("ClickHouse#102629", (RaftLog, "append"))
def stable_not_cut_by_truncation(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """New log entries that overwrite durable entries wrongly count as durable before they are written to disk."""
    stable = self.stable
    changed = original(self, entries)
    self.stable = min(stable, self.last_index)
    return changed


@bug("RethinkDB#5289", (Core, "_counts"))
def wiped_node_counts(original: Original, self: Core, source: NodeId, incarnation: int) -> bool:
    """The votes and acknowledgements of a node that lost its disk wrongly still count toward a quorum."""
    return self.configuration.member(source) is not None


# --- snapshots -------------------------------------------------------------------------------------------------------


@bug(NO_SOURCE, (RaftLog, "matches"))
def gap_accepted(original: Original, self: RaftLog, index: int, term: int) -> Any:
    """A follower wrongly accepts an append that starts beyond the end of its log and so leaves a gap."""
    return index > self.last_index or original(self, index, term)


@bug("etcd/raft#31", (RaftLog, "term_at"))
def term_of_the_base_forgotten(original: Original, self: RaftLog, index: int) -> Any:
    """A node wrongly treats the last entry that its snapshot covers as having term 0."""
    return 0 if index == self.base.index else original(self, index)


@bug("SandTable's WRaft bug 4", (Core, "install"))
def snapshot_sets_the_term(original: Original, self: Core, base: Base) -> None:
    """A node wrongly lowers its current term to that of the last entry in a snapshot that it installs."""
    original(self, base)
    self.term = base.term


@bug("RedisLabs/raft#14", (RaftLog, "last_term"))
def empty_log_ends_with_term_0(original: Original, self: RaftLog) -> Any:
    """A node whose log is fully compacted wrongly reports 0 as its last log term, and so wins no election."""
    return original(self) if self.last_index > self.base.index else 0


@bug("openraft#543", (Follower, "install_snapshot"))
def old_snapshot_received(original: Original, self: Follower, message: InstallSnapshot) -> None:
    """A follower wrongly accepts a snapshot although it has already committed every entry in that snapshot."""
    commit_index = self._core.commit_index
    self._core.commit_index = 0
    original(self, message)
    self._core.commit_index = commit_index


@bug("hashicorp/raft#697", (RaftLog, "install"))
def conflicting_suffix_kept(original: Original, self: RaftLog, base: Base) -> Any:
    """After installing a snapshot that conflicts with its log, a node fails to discard the later log entries."""
    return original(self, replace(base, term=self.term_at(base.index) or base.term))


@bug("redisraft#44", (RaftLog, "base_at"))
def snapshot_without_group(original: Original, self: RaftLog, index: int) -> Any:
    """A new snapshot wrongly records the previous snapshot's cluster membership, ignoring later changes."""
    before = self.base
    return replace(
        original(self, index),
        configuration=before.configuration,
        configuration_index=before.configuration_index,
    )


@bug(NO_SOURCE, (Leader, "_tick_snapshots"))
def piece_not_sent_again(original: Original, self: Leader, count: int) -> None:
    """A leader fails to resend a lost snapshot chunk, so the snapshot transfer stalls."""


@bug("dragonboat#414", (RaftLog, "base_at"))
def configuration_index_of_the_snapshot(original: Original, self: RaftLog, index: int) -> Any:
    """A snapshot records the wrong configuration index, so valid membership changes are refused afterward."""
    return replace(original(self, index), configuration_index=index)


# --- membership ------------------------------------------------------------------------------------------------------

QUORUM_FUNCTIONS = ((core, "has_quorum"), (leader, "has_quorum"), (leader, "quorum_index"))
"""The functions that count votes, acknowledgments and read confirmations."""


@bug("the dissertation's errata, etcd#7331", (Leader, "_has_committed"))
def own_term_not_awaited(original: Original, self: Leader) -> bool:
    """A new leader wrongly changes membership and serves reads before it has committed an entry of its own term."""
    return True


@bug("etcd#7280", (Core, "configuration"))
def committed_configuration_in_force(original: Original, self: Core) -> Configuration:
    """A node wrongly counts votes by the newest committed configuration instead of the newest in its log."""
    return self.log.configurations_since(self.commit_index)[0]


@bug("etcd#10998", (Core, "_receive_request_vote"))
def voter_that_does_not_know_refuses(original: Original, self: Core, message: RequestVote) -> None:
    """A node that has not yet learned of its promotion to voter wrongly ignores vote requests."""
    if self.is_voter:
        original(self, message)


@bug("etcd#12136", (Leader, "_configuration_committed"))
def joint_never_left(original: Original, self: Leader) -> None:
    """A leader fails to finish a membership change, so the joint (old plus new) configuration stays in force."""
    if not self._core.configuration.joint:
        original(self)


@bug("etcd#11038", (Leader, "_configuration_committed"))
def removed_leader_leads_on(original: Original, self: Leader) -> None:
    """A leader fails to step down after its own removal from the cluster is committed."""
    configuration = self._core.configuration
    if configuration.joint or self._core.node_id in configuration.voters:
        original(self)


@bug("CCF#3948", *QUORUM_FUNCTIONS)
def majority_of_the_union(original: Original, configuration: Configuration, counted: Any) -> Any:
    """During a membership change, one majority of all voters wrongly replaces separate old and new majorities."""
    union = tuple({*configuration.voters, *configuration.outgoing})
    return original(replace(configuration, voters=union, outgoing=()), counted)


@bug(NO_SOURCE, *QUORUM_FUNCTIONS)
def leaving_voters_not_asked(original: Original, configuration: Configuration, counted: Any) -> Any:
    """During a membership change, a majority of the new voters wrongly suffices without a majority of the old."""
    return original(replace(configuration, outgoing=()), counted)


@bug("camunda#57393", (RaftLog, "append"))
def configuration_not_rolled_back(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """A node wrongly keeps using a cluster configuration after the log entry that held it is truncated."""
    before = self._configurations.copy()
    changed = original(self, entries)
    self._configurations = before + [found for found in self._configurations if found not in before]
    return changed


# --- reads and clients -----------------------------------------------------------------------------------------------


@bug("etcd#741", (Leader, "read"))
def reads_without_confirmation(original: Original, self: Leader, tokens: Sequence[Token], lease: bool) -> None:
    """A leader wrongly serves reads without confirming with a quorum that it is still the leader."""
    self._core.effects.reads.extend(ReadReady(token, self._core.commit_index) for token in tokens)


@bug("etcd#20418", (Leader, "answered"))
def any_answer_confirms_reads(original: Original, self: Leader, message: AppendEntriesResponse) -> None:
    """A leader wrongly accepts responses to heartbeats sent before a read as proof that it may serve that read."""
    original(self, replace(message, round=self.round))


@bug("etcd#20418", (Follower, "_answer_old"))
def old_append_confirms_reads(original: Original, self: Follower, message: AppendEntries) -> None:
    """The response to an append of an older term wrongly counts as confirming the leadership for a current read."""
    self._answer_append(message, success=False, index=0)


@bug("etcd#20418", (ReadIndexRequests, "answered"))
def late_read_index_believed(original: Original, self: ReadIndexRequests, context: int) -> Any:
    """A follower wrongly serves reads at a read index that it requested before those reads arrived."""
    return original(self, self._context)


@bug("SOFAJRaft#34", (PendingReads, "has_lease"))
def lease_without_end(original: Original, self: PendingReads, now_ms: int, lease_ms: int) -> Any:
    """A leader's read lease fails to expire, so a deposed leader can serve stale reads."""
    return original(self, now_ms, 1 << 62)


@bug(NO_SOURCE, (PendingReads, "forget_lease"))
def lease_kept_after_handing_over(original: Original, self: PendingReads, *, for_good: bool) -> None:
    """A leader wrongly keeps serving reads from its lease after starting a leadership transfer."""
    if not for_good:
        original(self, for_good=for_good)


@bug(NO_SOURCE, (Core, "__init__"))
def restarted_node_votes_at_once(original: Original, self: Core, *args: Any, **kwargs: Any) -> None:
    """A restarted node wrongly votes at once, although the leader's lease may still be valid."""
    original(self, *args, **kwargs)
    self._hears_leader_ticks = 0


@bug("MicroRaft@c768342", *QUORUM_FUNCTIONS)
def learners_counted(original: Original, configuration: Configuration, counted: Any) -> Any:
    """Learners (non-voting members) wrongly count toward a majority."""
    members = tuple(member.node_id for member in configuration.members)
    return original(replace(configuration, voters=members), counted)


@bug("redisraft#23", (Core, "step"))
def refused_but_done(original: Original, self: Core, event: Event) -> Any:
    """A proposal is wrongly reported as definitely failed although the leader accepted it into the log."""
    effects: Effects = original(self, event)
    effects.refused += [Refused(accepted.token, "overloaded") for accepted in effects.accepted]
    return effects


# --- obligations -----------------------------------------------------------------------------------------------------


@bug(NO_SOURCE, (Leader, "_end_transfer"), into=OBLIGATION_BUGS)
def lease_after_failed_transfer(original: Original, self: Leader, *, done: bool) -> None:
    """A leader wrongly resumes leases after a failed transfer, although its request to take over may still arrive."""
    original(self, done=done)
    self.reads._lease_allowed = True


@bug(NO_SOURCE, (Leader, "_confirm_reads"), into=OBLIGATION_BUGS)
def lease_from_the_response(original: Original, self: Leader) -> None:
    """A leader wrongly counts its lease from the arrival of the responses, not from the start of their round."""
    self.reads._round_starts = deque((number, self._core.now_ms) for number, _ in self.reads._round_starts)
    original(self)


@bug(NO_SOURCE, (Leader, "_append_answered"), into=OBLIGATION_BUGS)
def lease_from_a_learner(original: Original, self: Leader, progress: Progress, message: AppendEntriesResponse) -> None:
    """The response of a learner wrongly renews the lease."""
    original(self, progress, message)
    if message.source in self._core.configuration.learners:
        self.reads._lease_from_ms = dict(self.reads._round_starts).get(message.round, self.reads._lease_from_ms)


@bug(NO_SOURCE, (Core, "become_follower"), into=OBLIGATION_BUGS)
def promise_ends_with_the_term(original: Original, self: Core, term: int, leader_id: NodeId) -> None:
    """A voter that learns of a newer term wrongly votes at once, although the old leader's lease may be valid."""
    if term > self.term and leader_id == NOBODY:
        self._hears_leader_ticks = 0
    original(self, term, leader_id)


@bug(NO_SOURCE, (leader, "has_quorum"), into=OBLIGATION_BUGS)
def check_quorum_counts_learners(original: Original, configuration: Configuration, agreeing: Sequence[NodeId]) -> Any:
    """A leader that hears only learners wrongly stays in office."""
    return original(configuration, agreeing) or len(agreeing) >= quorum.majority(configuration.voters)


@bug(NO_SOURCE, (leader, "has_quorum"), into=OBLIGATION_BUGS)
def check_quorum_of_new_voters(original: Original, configuration: Configuration, agreeing: Sequence[NodeId]) -> Any:
    """During a membership change, a leader that hears only the new voters wrongly stays in office."""
    return original(replace(configuration, outgoing=()), agreeing)


@bug(NO_SOURCE, (Leader, "_most_current_voter"), into=OBLIGATION_BUGS)
def successor_with_the_shortest_log(original: Original, self: Leader) -> Any:
    """A leader wrongly chooses the voter that is furthest behind as its successor."""
    voters = [peer for peer in self.progress if peer in self._core.configuration.voters]
    return original(self) and min(voters, key=lambda peer: self.progress[peer].match)


@bug(NO_SOURCE, (Leader, "_snapshot_answered"), into=OBLIGATION_BUGS)
def offset_of_another_snapshot(
    original: Original, self: Leader, peer: NodeId, progress: Progress, message: InstallSnapshotResponse
) -> None:
    """A leader wrongly continues a snapshot at the offset in a late response to an earlier snapshot."""
    if progress.snapshot is not None and not message.done:
        message = replace(message, index=progress.snapshot.index)
    original(self, peer, progress, message)


@bug(NO_SOURCE, (Leader, "_send_chunks"), into=OBLIGATION_BUGS)
def snapshot_switched_midway(original: Original, self: Leader, peer: NodeId, progress: Progress) -> None:
    """A leader wrongly takes each chunk from its newest snapshot, even if the transfer began with an older one."""
    progress.snapshot = self._core.snapshot
    original(self, peer, progress)


# --- responses to clients --------------------------------------------------------------------------------------------


def response_bug(change: Callable[[Effects], None]) -> None:
    """Register a bug in which ``change`` corrupts the output (``Effects``) of every ``Core.step`` call."""

    def step(original: Original, self: Core, event: Event) -> Effects:
        effects: Effects = original(self, event)
        change(effects)
        return effects

    name = change.__name__.replace("_", "-")
    RESPONSE_BUGS[name] = Bug(name, change.__doc__ or "", (wrap(Core, "step", step),))


@response_bug
def read_at_0(effects: Effects) -> None:
    """Every read wrongly gets read index 0, so it may be served before any entry is applied."""
    effects.reads = [replace(ready, index=0) for ready in effects.reads]


@response_bug
def read_not_told(effects: Effects) -> None:
    """A node fails to answer the last of the reads that become ready in one step."""
    del effects.reads[-1:]


@response_bug
def accepted_at_1(effects: Effects) -> None:
    """Every accepted proposal is wrongly reported at log index 1 instead of its real index."""
    effects.accepted = [replace(accepted, index=1) for accepted in effects.accepted]


@response_bug
def completed_without_index(effects: Effects) -> None:
    """Every completed change is wrongly reported with log index 0 instead of its real index."""
    effects.completed = [replace(completed, index=0) for completed in effects.completed]
