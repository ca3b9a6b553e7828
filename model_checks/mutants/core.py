"""Bugs injected into the Raft core: historical bugs of Raft implementations, and wrong responses to clients.

Each ``@bug`` function replaces a method and receives the original as its first argument. The decorator cites the
catalog entry: V votes and terms, P pre-vote and leader liveness, R replication and commit, D durability, N snapshots, M
membership, C reads and clients. For each bug, a golden trace in ``impl/raft/tests/traces`` rejects it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from impl.raft import core, leader, quorum
from impl.raft.core import Core
from impl.raft.durability import Durability
from impl.raft.events import Effects, Event, Persist, ProtocolViolation, ReadReady, Refused, Token
from impl.raft.follower import Follower
from impl.raft.leader import Leader
from impl.raft.log import RaftLog
from impl.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    Entry,
    HardState,
    InstallSnapshot,
    Message,
    NodeId,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from impl.raft.progress import Progress
from impl.raft.read_index_requests import ReadIndexRequests
from impl.raft.reads import PendingReads
from model_checks.mutants import Bug, Original, Wrapper, wrap

BUGS: dict[str, Bug] = {}
"""Keyed by function name, with dashes for underscores."""

RESPONSE_BUGS: dict[str, Bug] = {}
"""Wrong responses to clients, which other nodes cannot detect."""


def bug(source: str, *targets: tuple[object, str]) -> Callable[[Wrapper], Wrapper]:
    """Return a decorator that registers a function as a bug that replaces these (owner, attribute) targets."""

    def register(function: Wrapper) -> Wrapper:
        name = function.__name__.replace("_", "-")
        effect = (function.__doc__ or "").strip()
        BUGS[name] = Bug(name, effect, tuple(wrap(*target, function) for target in targets), source)
        return function

    return register


# --- votes and terms -------------------------------------------------------------------------------------------------


@bug("V1", (Durability, "batch"))
def vote_not_persisted(original: Original, self: Durability, hard_state: HardState) -> Any:
    """A node's vote is not written to disk."""
    return original(self, HardState(hard_state.term, NOBODY))


@bug("V1", (Core, "send_gated"))
def vote_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A vote is sent before it is durable."""
    _send_before_fsync(RequestVoteResponse, original, self, message)


@bug("V10", (Core, "send_gated"))
def candidate_asks_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A candidate asks for votes before its own is durable."""
    _send_before_fsync(RequestVote, original, self, message)


def _send_before_fsync(kind: type[Message], original: Original, self: Core, message: Message) -> None:
    if isinstance(message, kind):
        self.effects.send.append(message)
    else:
        original(self, message)


@bug("V2", (Durability, "batch"))
def entries_persisted_before_term(original: Original, self: Durability, hard_state: HardState) -> Any:
    """Entries are written without the new term and the vote."""
    batch: Persist | None = original(self, hard_state)
    return replace(batch, hard_state=None) if batch is not None and batch.entries else batch


@bug("V4", (Durability, "batch"))
def vote_forgotten_with_snapshot(original: Original, self: Durability, hard_state: HardState) -> Any:
    """The vote is lost when the log is rewritten after a snapshot."""
    batch: Persist | None = original(self, hard_state)
    if batch is None or batch.base is None:
        return batch
    return replace(batch, hard_state=HardState(hard_state.term))


@bug("V5", (Core, "become_follower"))
def vote_cleared_in_same_term(original: Original, self: Core, term: int, leader_id: NodeId) -> None:
    """A node that steps down within a term may vote again in it."""
    self.voted_for = NOBODY
    original(self, term, leader_id)


@bug("V6", (Core, "_receive_vote"))
def stale_votes_counted(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """Votes of an earlier election count in this one."""
    stale = not message.pre_vote and message.term < self.term
    original(self, replace(message, term=self.term, round=self.term) if stale else message)


@bug("V6", (Core, "_receive_vote"))
def pre_votes_counted_as_votes(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """A late pre-vote counts as a vote."""
    late = message.pre_vote and self.role == "candidate"
    original(self, replace(message, pre_vote=False, term=self.term) if late else message)


@bug("V7", (Core, "hears_leader"))
def leader_helps_candidates(original: Original, self: Core) -> bool:
    """An active leader grants votes to candidates instead of ignoring their requests."""
    return self.leader is None and original(self)


@bug("V8", (RaftLog, "is_up_to_date"))
def up_to_date_by_length_first(original: Original, self: RaftLog, last_index: int, last_term: int) -> bool:
    """In an election, the longer log counts as more up to date, whatever its last term is."""
    return (last_index, last_term) >= (self.last_index, self.last_term)


@bug("V9", (Core, "_receive_vote"))
def refusals_counted_as_votes(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """Any response to a vote request counts as a vote."""
    original(self, replace(message, granted=True))


@bug("V11", (Core, "become_follower"))
def leader_goes_on_in_a_newer_term(original: Original, self: Core, term: int, leader_id: NodeId) -> None:
    """A leader that learns of a newer term keeps leading in it."""
    if self.leader is not None and term > self.term:
        self.term = self.leader.term = term
    else:
        original(self, term, leader_id)


@bug("V12", (quorum, "majority"))
def majority_is_half(original: Original, voters: Sequence[NodeId]) -> int:
    """Half of an even-sized cluster counts as a majority."""
    return (len(voters) + 1) // 2


# --- pre-vote, check-quorum, leadership transfer ---------------------------------------------------------------------


@bug("P1, P4", (Core, "_receive_vote"))
def term_in_refused_pre_vote_ignored(original: Original, self: Core, message: RequestVoteResponse) -> None:
    """The newer term in a rejected pre-vote is ignored."""
    original(self, replace(message, term=min(message.term, self.term)) if message.pre_vote else message)


@bug("P1", (Follower, "_answer_old"))
def old_append_not_answered(original: Original, self: Follower, message: AppendEntries) -> None:
    """A stale append gets no response, so a deposed leader does not learn the newer term."""


@bug("P6", (Core, "_receive_request_vote"))
def transfer_refused(original: Original, self: Core, message: RequestVote) -> None:
    """Voters reject the target of a leadership transfer."""
    original(self, replace(message, transfer=False))


@bug("P7", (Core, "_become_pre_candidate"))
def no_pre_vote(original: Original, self: Core) -> None:
    """Pre-voting is skipped, so a partitioned node rejoins with a higher term."""
    self._become_candidate(transfer=False)


@bug("P7", (leader, "has_quorum"))
def no_check_quorum(original: Original, configuration: Configuration, agreeing: Sequence[NodeId]) -> bool:
    """A leader without a quorum does not step down."""
    return True


@bug("P8", (Durability, "tick"))
def leader_with_hung_disk_stays(original: Original, self: Durability) -> None:
    """A leader with a stalled disk sends heartbeats forever."""
    original(self)
    self.stalled_ticks = 0


@bug("P8", (Core, "disk_lacks_only_entries"))
def heartbeats_wait_for_the_disk(original: Original, self: Core) -> bool:
    """A follower with a full disk acknowledges no heartbeats."""
    return False


@bug("P9", (Leader, "_end_transfer"))
def transfer_never_given_up(original: Original, self: Leader, *, done: bool) -> None:
    """A failed transfer never times out and blocks proposals."""
    if done:
        original(self, done=done)


@bug("P9", (Core, "_receive_timeout_now"))
def late_timeout_now_obeyed(original: Original, self: Core, message: TimeoutNow) -> None:
    """A TimeoutNow from an earlier term starts an election."""
    original(self, replace(message, term=self.term, source=self.leader_id))


@bug("P10", (Leader, "_begin_transfer"))
def transfer_before_caught_up(original: Original, self: Leader, token: Token | None, target: NodeId) -> None:
    """The transfer target starts an election before it has the full log."""
    original(self, token, target)
    self._send_timeout_now(target)


# --- replication and commitment --------------------------------------------------------------------------------------


@bug("R1", (Leader, "maybe_commit"))
def commit_counts_older_terms(original: Original, self: Leader) -> None:
    """An entry of an older term is committed because a majority has it."""
    reached = {peer: progress.match for peer, progress in self.progress.items()}
    reached[self._core.node_id] = self._log.stable
    index = quorum.quorum_index(self._core.configuration, reached)
    if self._log.term_at(index) != self.term:
        self._core.advance_commit(index)
    original(self)


@bug("R2", (Leader, "maybe_commit"))
def commit_stops_at_older_terms(original: Original, self: Leader) -> None:
    """A leader never commits entries of an older term, or any entries after them."""
    if self._log.term_at(self._core.commit_index + 1) == self.term:
        original(self)


@bug("R3", (Core, "advance_commit"))
def commit_index_goes_back(original: Original, self: Core, index: int) -> None:
    """A late append lowers the commit index."""
    self.commit_index = index


@bug("R4", (Progress, "succeeded"))
def match_index_goes_back(original: Original, self: Progress, index: int) -> Any:
    """A late response lowers a follower's match index."""
    advanced = original(self, index)
    self.match = index
    return advanced


@bug("R5", (Follower, "_store"))
def truncate_on_every_append(original: Original, self: Follower, entries: Sequence[Entry]) -> None:
    """A late append truncates acknowledged entries."""
    if entries:
        self._core.append(entries)


@bug("R6", (Follower, "append_entries"))
def commit_to_last_index(original: Original, self: Follower, message: AppendEntries) -> None:
    """A follower commits entries at the end of its log that it has not checked against the leader's log."""
    original(self, message)
    if message.term == self._core.term:
        self._core.advance_commit(min(message.leader_commit, self._log.last_index))


@bug("R7", (Core, "_receive"))
def answers_of_older_terms_counted(original: Original, self: Core, message: Message) -> None:
    """An acknowledgement from an earlier term counts in this one."""
    late = isinstance(message, AppendEntriesResponse) and message.term < self.term
    original(self, replace(message, term=self.term) if late else message)


@bug("R9", (RaftLog, "agreement_before"))
def back_tracking_entry_by_entry(original: Original, self: RaftLog, index: int, term: int) -> int:
    """A conflict costs a round trip for each entry."""
    return max(min(index, self.last_index) - 1, 0)


@bug("R10", (Follower, "_store"))
def conflict_with_committed_entry_ignored(original: Original, self: Follower, entries: Sequence[Entry]) -> None:
    """An append that conflicts with a committed entry is silently ignored."""
    with contextlib.suppress(ProtocolViolation):
        original(self, entries)


@bug("R11", (Core, "send_gated"))
def follower_acknowledges_before_fsync(original: Original, self: Core, message: Message) -> None:
    """A follower acknowledges entries that its disk lacks."""
    _send_before_fsync(AppendEntriesResponse, original, self, message)


@bug("R13", (Progress, "probe"))
def window_not_emptied(original: Original, self: Progress, next_index: int) -> None:
    """Lost appends still count as in flight."""
    in_flight = self._in_flight.copy()
    original(self, next_index)
    self._in_flight = in_flight


@bug("R14", (Leader, "_send_append"))
def lost_probe_not_repeated(original: Original, self: Leader, peer: NodeId, entries: tuple[Entry, ...]) -> None:
    """A lost append that probes where a follower's log matches the leader's is never resent."""
    progress = self.progress[peer]
    if progress.replicating or not progress.probe_pending:
        original(self, peer, entries)


@bug("R15", (Leader, "propose"))
def proposals_never_settled(original: Original, self: Leader, proposals: Sequence[tuple[Token, bytes]]) -> None:
    """Committed proposals still count toward the limit on uncommitted ones."""
    commit_index, self._core.commit_index = self._core.commit_index, 0
    original(self, proposals)
    self._core.commit_index = commit_index


@bug("R19", (Core, "follow"))
def second_leader_followed(original: Original, self: Core, term: int, source: NodeId) -> None:
    """A node follows a second leader in the same term instead of reporting a protocol violation."""
    self.leader_id = source
    original(self, term, source)


# --- durability ------------------------------------------------------------------------------------------------------


@bug("D1", (Core, "_release_committed"))
def applied_before_durable(original: Original, self: Core) -> None:
    """Entries are applied before the node's own disk has them."""
    _treating_memory_as_durable(self.log, lambda: original(self))


@bug("D4", (Leader, "maybe_commit"))
def leader_counts_before_fsync(original: Original, self: Leader) -> None:
    """A leader counts entries that its own disk lacks."""
    _treating_memory_as_durable(self._log, lambda: original(self))


def _treating_memory_as_durable(log: RaftLog, action: Callable[[], None]) -> None:
    stable, log.stable = log.stable, log.last_index
    action()
    log.stable = stable


@bug("D2", (Core, "__init__"))
def applied_again_after_restart(original: Original, self: Core, *args: Any, **kwargs: Any) -> None:
    """Entries are applied a second time after a restart."""
    original(self, *args, **kwargs)
    self.released_index = self.log.base.index


@bug("D4", (RaftLog, "append"))
def overtaken_write_counts(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """The fsync of an older write marks the entries that replaced it as durable."""
    open_writes = self._open.copy()
    changed = original(self, entries)
    self._open = open_writes
    return changed


@bug("D5", (RaftLog, "append"))
def stable_not_cut_by_truncation(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """Entries that replace durable ones count as durable."""
    stable = self.stable
    changed = original(self, entries)
    self.stable = min(stable, self.last_index)
    return changed


@bug("D9", (Core, "_counts"))
def wiped_node_counts(original: Original, self: Core, source: NodeId, incarnation: int) -> bool:
    """The votes and acknowledgements of a node that lost its disk still count toward a quorum."""
    return self.configuration.member(source) is not None


# --- snapshots -------------------------------------------------------------------------------------------------------


@bug("N1", (RaftLog, "matches"))
def gap_accepted(original: Original, self: RaftLog, index: int, term: int) -> Any:
    """An append beyond the end of the log skips the consistency check."""
    return index > self.last_index or original(self, index, term)


@bug("N2", (RaftLog, "term_at"))
def term_of_the_base_forgotten(original: Original, self: RaftLog, index: int) -> Any:
    """The last entry of a snapshot is treated as having term 0."""
    return 0 if index == self.base.index else original(self, index)


@bug("N3", (Core, "install"))
def snapshot_sets_the_term(original: Original, self: Core, base: Base) -> None:
    """A snapshot of an older term lowers the term."""
    original(self, base)
    self.term = base.term


@bug("N4", (RaftLog, "last_term"))
def empty_log_ends_with_term_0(original: Original, self: RaftLog) -> Any:
    """A fully compacted log reports last term 0 and so wins no election."""
    return original(self) if self.last_index > self.base.index else 0


@bug("N6", (Follower, "install_snapshot"))
def old_snapshot_received(original: Original, self: Follower, message: InstallSnapshot) -> None:
    """A snapshot is accepted although all its entries are already committed."""
    commit_index, self._core.commit_index = self._core.commit_index, 0
    original(self, message)
    self._core.commit_index = commit_index


@bug("N7", (RaftLog, "install"))
def conflicting_suffix_kept(original: Original, self: RaftLog, base: Base) -> Any:
    """Conflicting entries are kept after a snapshot is installed."""
    return original(self, replace(base, term=self.term_at(base.index) or base.term))


@bug("N8", (RaftLog, "base_at"))
def snapshot_without_group(original: Original, self: RaftLog, index: int) -> Any:
    """A snapshot carries an outdated configuration."""
    before = self.base
    return replace(
        original(self, index),
        configuration=before.configuration,
        configuration_index=before.configuration_index,
    )


@bug("N9", (Leader, "_tick_snapshots"))
def piece_not_sent_again(original: Original, self: Leader) -> None:
    """A snapshot transfer stalls when a chunk is lost."""


@bug("N11", (RaftLog, "base_at"))
def configuration_index_of_the_snapshot(original: Original, self: RaftLog, index: int) -> Any:
    """A snapshot records the wrong configuration index, so valid membership changes are refused afterward."""
    return replace(original(self, index), configuration_index=index)


# --- membership ------------------------------------------------------------------------------------------------------

QUORUM_FUNCTIONS = ((core, "has_quorum"), (leader, "has_quorum"), (leader, "quorum_index"))
"""The functions that count votes, acknowledgments and read confirmations."""


@bug("M1, C2", (Leader, "_has_committed"))
def own_term_not_awaited(original: Original, self: Leader) -> bool:
    """A new leader changes membership and serves reads before committing an entry of its term."""
    return True


@bug("M2", (Core, "configuration"))
def committed_configuration_in_force(original: Original, self: Core) -> Configuration:
    """Votes are counted by the newest committed configuration, not by the newest in the log."""
    return self.log.configurations_since(self.commit_index)[0]


@bug("M3", (Core, "_receive_request_vote"))
def voter_that_does_not_know_refuses(original: Original, self: Core, message: RequestVote) -> None:
    """A node that does not know yet that it is a voter refuses to vote."""
    if self.is_voter:
        original(self, message)


@bug("M4", (Leader, "_configuration_committed"))
def joint_never_left(original: Original, self: Leader) -> None:
    """The cluster never leaves a joint configuration."""
    if not self._core.configuration.joint:
        original(self)


@bug("M5", (Leader, "_configuration_committed"))
def removed_leader_leads_on(original: Original, self: Leader) -> None:
    """A removed leader does not step down."""
    configuration = self._core.configuration
    if configuration.joint or self._core.node_id in configuration.voters:
        original(self)


@bug("M6", *QUORUM_FUNCTIONS)
def majority_of_the_union(original: Original, configuration: Configuration, counted: Any) -> Any:
    """A joint configuration accepts one majority of all voters instead of separate old and new majorities."""
    union = tuple({*configuration.voters, *configuration.outgoing})
    return original(replace(configuration, voters=union, outgoing=()), counted)


@bug("M7", *QUORUM_FUNCTIONS)
def leaving_voters_not_asked(original: Original, configuration: Configuration, counted: Any) -> Any:
    """Outgoing voters are ignored as soon as a change starts."""
    return original(replace(configuration, outgoing=()), counted)


@bug("M8", (RaftLog, "append"))
def configuration_not_rolled_back(original: Original, self: RaftLog, entries: Sequence[Entry]) -> Any:
    """A configuration stays in effect after its entry is truncated."""
    before = self._configurations.copy()
    changed = original(self, entries)
    self._configurations = before + [found for found in self._configurations if found not in before]
    return changed


# --- reads and clients -----------------------------------------------------------------------------------------------


@bug("C1", (Leader, "read"))
def reads_without_confirmation(original: Original, self: Leader, tokens: Sequence[Token], lease: bool) -> None:
    """A leader serves reads without confirming its leadership."""
    self._core.effects.reads.extend(ReadReady(token, self._core.commit_index) for token in tokens)


@bug("C3", (Leader, "answered"))
def any_answer_confirms_reads(original: Original, self: Leader, message: AppendEntriesResponse) -> None:
    """A late heartbeat response confirms a later read."""
    original(self, replace(message, round=self.round))


@bug("C3", (Follower, "_answer_old"))
def old_append_confirms_reads(original: Original, self: Follower, message: AppendEntries) -> None:
    """The response to an append of an older term confirms a read in the current term."""
    self._answer_append(message, success=False, index=0)


@bug("C3", (ReadIndexRequests, "answered"))
def late_read_index_believed(original: Original, self: ReadIndexRequests, context: int) -> Any:
    """A follower serves reads with a late response to a read-index request that it sent before they arrived."""
    return original(self, self._context)


@bug("C4", (PendingReads, "has_lease"))
def lease_without_end(original: Original, self: PendingReads, now_ms: int, lease_ms: int) -> Any:
    """A confirmed lease never expires."""
    return original(self, now_ms, 1 << 62)


@bug("C4", (PendingReads, "forget_lease"))
def lease_kept_after_handing_over(original: Original, self: PendingReads, *, for_good: bool) -> None:
    """A leader still serves lease reads after starting a leadership transfer."""
    if not for_good:
        original(self, for_good=for_good)


@bug("C4", (Core, "__init__"))
def restarted_node_votes_at_once(original: Original, self: Core, *args: Any, **kwargs: Any) -> None:
    """A restarted node votes while the leader's lease is still valid."""
    original(self, *args, **kwargs)
    self._hears_leader_ticks = 0


@bug("C5", *QUORUM_FUNCTIONS)
def learners_counted(original: Original, configuration: Configuration, counted: Any) -> Any:
    """Learners count towards a majority."""
    members = tuple(member.node_id for member in configuration.members)
    return original(replace(configuration, voters=members), counted)


@bug("C6", (Core, "step"))
def refused_but_done(original: Original, self: Core, event: Event) -> Any:
    """An accepted proposal is also reported as definitely failed."""
    effects: Effects = original(self, event)
    effects.refused += [Refused(accepted.token, "overloaded") for accepted in effects.accepted]
    return effects


# --- responses to clients --------------------------------------------------------------------------------------------


def response_bug(change: Callable[[Effects], None]) -> None:
    """Register a bug that applies ``change`` to the effects of every step."""

    def step(original: Original, self: Core, event: Event) -> Effects:
        effects: Effects = original(self, event)
        change(effects)
        return effects

    name = change.__name__.replace("_", "-")
    RESPONSE_BUGS[name] = Bug(name, change.__doc__ or "", (wrap(Core, "step", step),))


@response_bug
def read_at_0(effects: Effects) -> None:
    """Every read gets read index 0, so it may be served before anything is applied."""
    effects.reads = [replace(ready, index=0) for ready in effects.reads]


@response_bug
def read_not_told(effects: Effects) -> None:
    """The last of several reads gets no response."""
    del effects.reads[-1:]


@response_bug
def accepted_at_1(effects: Effects) -> None:
    """Every proposal is reported as accepted at log index 1."""
    effects.accepted = [replace(accepted, index=1) for accepted in effects.accepted]


@response_bug
def completed_without_index(effects: Effects) -> None:
    """Every completed change is reported with log index 0 instead of its real index."""
    effects.completed = [replace(completed, index=0) for completed in effects.completed]
