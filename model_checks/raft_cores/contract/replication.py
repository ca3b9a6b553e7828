"""Checks that a core sends, acknowledges, commits and applies entries as soon as it may, and no sooner."""

from telegraft.impl.raft.durability import MAX_HELD_MESSAGES
from telegraft.impl.raft.events import Effects, Event, Forgot, Loaded, Unreachable
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
)
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.model_checks.raft_cores.invariants import claims_of
from telegraft.spec.raft.obligations import detection, flow_control
from telegraft.spec.raft.obligations.flow_control import Hint

PROMISES = (AppendEntriesResponse, InstallSnapshotResponse, RequestVote, RequestVoteResponse)


class ReplicationRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._unanswered = 0  # appends, since all writes were last durable
        self._may_have_dropped = False  # responses, because too many waited for the disk
        self._hints: dict[tuple[int, int], set[Hint | None]] = {}  # of rejected appends, by term and index

    def check(self, event: Event, effects: Effects) -> None:
        history = self._history
        core = self._core
        message = history.message
        if type(event) is Forgot:
            self._unanswered = 0  # the old incarnation owes nothing
        if type(message) is AppendEntries:
            self._unanswered += 1
            if message.term == core.term:
                self._check_append(message, effects)
        elif history.was_leader:
            self._check_commit()
        if core.leader is not None:
            self._check_backtracking(core.leader)
            self._check_windows(event, effects)
            self._check_progress(core.leader, event)
        for node_id in effects.load:
            peer = history.peers.get(node_id)
            lacks_evicted_entries = peer is not None and peer.acknowledged < core.log.evicted
            flow_control.check_load(node_id, lacks_evicted_entries=lacks_evicted_entries)

        for sent in effects.send:
            if isinstance(sent, PROMISES):
                self._check_promise(sent)
        if effects.apply and effects.apply[-1].index > min(history.durable_index, core.commit_index):
            detail = f"applies entry {effects.apply[-1].index} before it is both committed and synced"
            raise history.violation("unsynced-promise", detail)
        if effects.apply:
            last = effects.apply[-1]
            detection.check_apply(last.index, last.term, core.term, history.durable_state.term)
            applied_bytes = core.log.bytes_between(core.log.evicted + 1, effects.apply[0].index - 1)
            flow_control.check_memory(applied_bytes, core.settings.max_log_memory_bytes)
        if effects.store and effects.store[0].base.index <= core.commit_index:
            raise history.violation("wrong-replication", "stores a snapshot of entries that it has committed")

        if not history.unsynced:
            self._check_nothing_waits()
        elif core.durability.held >= MAX_HELD_MESSAGES:
            self._may_have_dropped = True

    def _check_nothing_waits(self) -> None:
        core = self._core
        if core.durability.held or (self._unanswered > 0 and not self._may_have_dropped):
            raise self._history.violation("stalled-replication", "has synced everything, but still owes a response")
        if core.commit_index > max(core.released_index, core.log.evicted):
            detail = f"does not apply entry {core.commit_index}, which is committed and synced"
            raise self._history.violation("stalled-replication", detail)
        self._unanswered = 0
        self._may_have_dropped = False

    def _check_promise(self, message: Message) -> None:
        history = self._history
        disk = history.durable_state
        term, vote, length = claims_of(message)
        lacks_vote = vote and disk.term == term and disk.voted_for != vote
        lacks_entries = type(message) is not RequestVote and term == self._core.term and length > history.durable_index
        if disk.term < term or lacks_vote or lacks_entries:
            detail = f"sends {message}, but has synced only {disk} and {history.durable_index} entries"
            raise history.violation("unsynced-promise", detail)

        if type(message) is AppendEntriesResponse:
            self._unanswered -= 1
            if not message.success and message.round:
                self._check_rejection(message)

    def _check_rejection(self, rejection: AppendEntriesResponse) -> None:
        right_hints = self._hints.get((rejection.term, rejection.index), set())
        flow_control.check_rejection(rejection.index, Hint(rejection.hint_index, rejection.hint_term), right_hints)

    def _check_backtracking(self, leader: Leader) -> None:
        history = self._history
        answer = history.message
        if type(answer) is not AppendEntriesResponse or answer.success or answer.term != history.term:
            return
        peer = history.peers[answer.source]
        peer.window.reset()
        if answer.index == peer.previous_index > peer.acknowledged:
            next_index = leader.progress[answer.source].next
            lowest_index = max(peer.acknowledged, self._core.log.base.index)
            flow_control.check_backtracking(answer.source, next_index, answer.hint_index, lowest_index)

    def _check_windows(self, event: Event, effects: Effects) -> None:
        peers = self._history.peers
        if type(event) is Unreachable and event.peer in peers:
            peers[event.peer].window.reset()
        for sent in effects.send:
            if type(sent) is not AppendEntries:
                continue
            peer = peers[sent.target]
            peer.previous_index = sent.prev_log_index
            if sent.entries:
                peer.is_loading = False
                peer.window.send(sent.prev_log_index, [len(entry.payload) for entry in sent.entries], peer.acknowledged)
        for node_id in peers.keys() & effects.load:
            peers[node_id].is_loading = True

    def _check_append(self, append: AppendEntries, effects: Effects) -> None:
        history = self._history
        core = self._core
        log = core.log
        previous = append.prev_log_index
        is_match = previous < log.base.index or log.term_at(previous) == append.prev_log_term
        if not is_match:
            indexes = range(log.base.index, min(previous, log.last_index) + 1)
            hint = flow_control.last_possible_match(indexes, log.term_at, append.prev_log_term)
            self._hints.setdefault((append.term, previous), set()).add(hint)

        verified = previous + len(append.entries) if is_match else 0
        expected = max(history.commit_index, min(append.leader_commit, verified))
        if core.commit_index != expected:
            detail = f"has the commit index {core.commit_index}, but its leader has shown it {expected}"
            raise history.violation("wrong-commit", detail)

        is_heartbeat = is_match and not append.entries
        if (
            is_heartbeat
            and not effects.send
            and not any(batch.hard_state or batch.base for batch, _ in history.unsynced)
        ):
            raise history.violation("stalled-replication", "lets the response to a heartbeat wait for its disk")

    def _may_commit(self, index: int, configuration: Configuration | None = None) -> bool:
        history = self._history
        return self._core.log.term_at(index) == history.term and history.has_quorum(
            lambda peer: peer.acknowledged >= index, configuration, counts_self=history.durable_index >= index
        )

    def _check_commit(self) -> None:
        history = self._history
        index = self._core.commit_index
        if index != history.commit_index and not (
            self._may_commit(index, history.configuration) or self._may_commit(index)
        ):
            detail = f"commits entry {index}, which is of an earlier term or not synced on a quorum"
            raise history.violation("wrong-commit", detail)

        if self._core.leader is not None and index < history.last_index:
            for reached in {history.durable_index, *[peer.acknowledged for peer in history.peers.values()]}:
                if reached > index and self._may_commit(reached):
                    raise history.violation(
                        "stalled-replication", f"does not commit entry {reached}, which a quorum has"
                    )

    def _check_progress(self, leader: Leader, event: Event) -> None:
        history = self._history
        log = self._core.log
        for node_id, progress in leader.progress.items():
            peer = history.peers[node_id]
            acknowledged = peer.acknowledged
            if progress.match != acknowledged:
                detail = f"counts {progress.match} entries for node {node_id}, which has acknowledged {acknowledged}"
                raise history.violation("wrong-replication", detail)
            peer.acknowledgments.check(reports_loss=progress.has_lost)
            if type(event) is Unreachable and event.peer == node_id:
                peer.window.check_loss(is_pipelining=progress.replicating)
            if not progress.replicating or not log.base.index < progress.next <= log.last_index:
                continue

            # Each append in flight has at least one unacknowledged entry.
            sizes = progress.in_flight.sizes[: progress.next - 1 - acknowledged]
            is_loading = peer.is_loading and not self._has_entry_at_hand(node_id, progress.next, event)
            peer.window.check_unsent(progress.next, sizes, is_loading=is_loading)

    def _has_entry_at_hand(self, node_id: int, index: int, event: Event) -> bool:
        log = self._core.log
        if type(event) is Loaded and event.peer == node_id and event.entries:
            last = event.entries[-1]
            if event.entries[0].index <= index <= last.index and log.term_at(last.index) == last.term:
                return True
        return index > log.evicted
